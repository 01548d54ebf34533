//! How the load spreads over the primaries of a Redis Cluster, and its rate against independent nodes.

use std::sync::Arc;
use std::time::Duration;

use everlock::Redlock;
use everlock_benches::{Locker, Way, cpu_nanos, on_own_keys, runtime};
use everlock_testkit::InitialiseNew;
use everlock_testkit::{ClusterMode, RedisCluster, RedisServer, SETTLED, eventually};

use crate::Plan;
use crate::table::{Row, Table};

const PRIMARIES: [usize; 3] = [3, 6, 12];
const TASKS: usize = 64;
/// With so many names, all groups get about the same share of the locks.
const KEYS_PER_TASK: usize = 64;

/// The default of Redis. With the kit's short timeout, gossip would take a part of the CPU.
const NODE_TIMEOUT: Duration = Duration::from_secs(15);

/// The node timeout of the client. On a busy machine, repeated attempts would distort the counts.
const ANSWER_WITHIN: Duration = Duration::from_secs(5);

/// Servers, and a client for them.
struct Setup<'a> {
    row: Row,
    servers: Vec<&'a RedisServer>,
    locker: Locker,
}

/// The results of one round on one set of servers. Costs are for each lock.
struct Sample {
    rate: f64,
    busiest_commands: f64,
    busiest_micros: f64,
    servers_micros: f64,
    client_micros: f64,
}

pub(crate) fn run(plan: Plan) -> Vec<Table> {
    let nodes = RedisCluster::start(PRIMARIES[0]);
    let start =
        |primaries| ClusterMode::builder().primaries(primaries).node_timeout(NODE_TIMEOUT).start();
    let clusters = PRIMARIES.map(start);
    let servers = clusters.each_ref().map(ClusterMode::servers);
    let rows = runtime(1).block_on(async {
        let mut setups =
            vec![Setup::new("independent", nodes.urls(), nodes.servers().iter()).await];
        for (cluster, servers) in clusters.iter().zip(&servers) {
            let servers = servers.iter().map(Arc::as_ref);
            setups.push(Setup::new("Redis Cluster", vec![cluster.url()], servers).await);
        }
        compare(plan, setups).await
    });
    vec![Table {
        title: "Redis Cluster",
        about: "64 tasks of one application thread acquire and release 64 names each. The servers have no \
                replicas and no persistence. Commands include those that scripts call. Commands and CPU \
                are for each lock, and *busiest* is the server with the most of them.",
        rows,
    }]
}

/// The first setup has independent nodes, and the second is the smallest Redis Cluster.
async fn compare(plan: Plan, mut setups: Vec<Setup<'_>>) -> Vec<Row> {
    for _ in 0..plan.rounds {
        let mut samples = Vec::new();
        for setup in &setups {
            samples.push(setup.measure(plan.time).await);
        }
        for (setup, sample) in setups.iter_mut().zip(&samples) {
            setup.row.add(vec![
                ("locks/s", sample.rate),
                ("÷ independent", sample.rate / samples[0].rate),
                ("busiest: commands", sample.busiest_commands),
                ("÷ 3 primaries", sample.busiest_commands / samples[1].busiest_commands),
                ("busiest: CPU, µs", sample.busiest_micros),
                ("all servers' CPU, µs", sample.servers_micros),
                ("client CPU, µs", sample.client_micros),
            ]);
        }
    }
    setups.into_iter().map(|setup| setup.row).collect()
}

impl<'a> Setup<'a> {
    async fn new(
        kind: &'static str,
        urls: Vec<String>,
        servers: impl Iterator<Item = &'a RedisServer>,
    ) -> Self {
        let servers: Vec<_> = servers.collect();
        let builder =
            Redlock::builder().node_urls(urls).node_timeout(ANSWER_WITHIN).initialise_new(None);
        let redlock = builder.connect().await.expect("the nodes can be opened");
        let row = Row::of(&format!("{} primaries", servers.len()), kind);
        Self { row, servers, locker: Locker::Everlock(redlock, Way::Grants) }
    }

    /// Measures for about `time`.
    async fn measure(&self, time: Duration) -> Sample {
        const TRIAL: u64 = 16 * TASKS as u64;
        let run = |cycles| on_own_keys(&self.locker, TASKS, KEYS_PER_TASK, cycles);
        let trials = time.as_secs_f64() / run(TRIAL).await.took.as_secs_f64();
        #[allow(
            clippy::cast_possible_truncation,
            clippy::cast_sign_loss,
            reason = "a number of cycles"
        )]
        let cycles = (trials * TRIAL as f64).max((TASKS * KEYS_PER_TASK) as f64) as u64;

        let commands = self.read(commands_of);
        let cpu = self.read(cpu_of);
        let own_cpu = cpu_nanos("self");
        let took = run(cycles).await.took;
        let own_cpu = cpu_nanos("self") - own_cpu;
        let cpu = self.increase(&cpu, cpu_of);
        let commands = self.increase(&commands, commands_of);
        self.assert_no_lock().await;

        let for_each_lock = |total: u64| total as f64 / cycles as f64;
        let highest =
            |values: &[u64]| for_each_lock(values.iter().copied().max().unwrap_or_default());
        Sample {
            rate: cycles as f64 / took.as_secs_f64(),
            busiest_commands: highest(&commands),
            busiest_micros: highest(&cpu) / 1_000.0,
            servers_micros: for_each_lock(cpu.iter().sum()) / 1_000.0,
            client_micros: for_each_lock(own_cpu) / 1_000.0,
        }
    }

    fn read(&self, counter: fn(&RedisServer) -> u64) -> Vec<u64> {
        self.servers.iter().map(|server| counter(server)).collect()
    }

    fn increase(&self, before: &[u64], counter: fn(&RedisServer) -> u64) -> Vec<u64> {
        self.read(counter).iter().zip(before).map(|(now, before)| now - before).collect()
    }

    async fn assert_no_lock(&self) {
        let has_lock = |server: &&RedisServer| server.keys().iter().any(|key| !key.contains('~'));
        let is_clean = eventually(SETTLED, || async { !self.servers.iter().any(has_lock) });
        assert!(is_clean.await, "a lock was left behind");
    }
}

fn commands_of(server: &RedisServer) -> u64 {
    let total = server.info("total_commands_processed").and_then(|total| total.parse().ok());
    total.expect("the server counts its commands")
}

fn cpu_of(server: &RedisServer) -> u64 {
    cpu_nanos(&server.pid().expect("the server runs").to_string())
}
