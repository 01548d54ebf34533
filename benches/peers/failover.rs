//! Locks per second while a primary of a Redis Cluster is killed, and while etcd's leader is.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use everlock::{AcquireOptions, Error, Redlock};
use everlock_benches::{Connection, LEASE, connect, runtime};
use everlock_testkit::{ClusterMode, SETTLED, eventually};
use serde_json::{Value, json};
use tokio::task::{JoinSet, spawn_blocking};
use tokio::time::{Instant, sleep, timeout};

use crate::table::{Row, Table};
use crate::{Plan, etcd};

pub(crate) const TITLE: &str = "One server is killed";
/// The locks of each such interval are one point of the chart.
pub(crate) const STEP: Duration = Duration::from_millis(100);
/// The time before the kill.
pub(crate) const BEFORE: Duration = Duration::from_secs(1);
/// The time after it. The run goes on if the server has no successor by then.
const AFTER: Duration = Duration::from_secs(5);
const MOST_ROUNDS: usize = 3;
const TASKS: usize = 16;
/// etcd loses the requests that it has passed to the dead leader, and would answer them only after seven seconds.
const ETCD_TIMEOUT: Duration = Duration::from_millis(100);
const RETRY_DELAY: Duration = Duration::from_millis(5);

pub(crate) fn run(plan: Plan) -> Vec<Table> {
    let mut rows = vec![Row::of("a primary", "everlock")];
    rows.extend(etcd::is_installed().then(|| Row::of("the leader", "etcd")));
    for _ in 0..plan.rounds.min(MOST_ROUNDS) {
        runtime(1).block_on(kill_primary(&mut rows[0]));
        if let Some(row) = rows.get_mut(1) {
            runtime(1).block_on(kill_leader(row));
        }
    }
    vec![Table {
        title: TITLE,
        about: "16 tasks acquire and release a key each, and one server gets SIGKILL. everlock's \
                library uses a Redis Cluster of three primaries with a replica each, and a node \
                timeout of 1 s. etcd has three members with the default election timeout of 1 s. \
                Its clients use the members that survive, and repeat a request after 100 ms. The \
                pause is the longest time between two locks of a task, from the kill until after \
                the server has a successor. There are three rounds, and the chart shows the one \
                with the median pause.",
        rows,
    }]
}

async fn kill_primary(row: &mut Row) {
    let cluster = ClusterMode::start(3, 1);
    let redlock = connect(vec![cluster.url()]).await;
    let (primary, replica) = (cluster.server(0), cluster.server(cluster.replicas_of(0)[0]));
    let clients = (0..TASKS).map(|_| Client::Everlock(redlock.clone())).collect();
    let is_promoted = async || replica.info("role").as_deref() == Some("master");
    measure(row, clients, move || primary.kill(), is_promoted).await;
    let has_lock = |index| cluster.server(index).keys().iter().any(|key| !key.contains('~'));
    let is_clean = eventually(LEASE + SETTLED, || async { !(1..6).any(has_lock) });
    assert!(is_clean.await, "a lock was left behind");
}

async fn kill_leader(row: &mut Row) {
    let (_data, mut members) = etcd::start(3).await;
    let leader = members.pop();
    let addrs: Vec<_> = members.iter().map(|member| member.addr).collect();
    let mut clients = Vec::new();
    for addr in addrs.iter().cycle().take(TASKS) {
        let mut member = Member { addr: *addr, connection: None };
        let lease = member.insist("/v3/lease/grant", &json!({"TTL": 60})).await["ID"].take();
        clients.push(Client::Etcd(member, lease));
    }
    measure(row, clients, move || drop(leader), async || etcd::leader(&addrs).await.is_some())
        .await;
}

/// Runs the clients through one failure, and adds the round to the row.
async fn measure(
    row: &mut Row,
    clients: Vec<Client>,
    kill: impl FnOnce() + Send + 'static,
    has_successor: impl AsyncFn() -> bool,
) {
    let is_over = Arc::new(AtomicBool::new(false));
    let mut running = JoinSet::new();
    for (task, client) in clients.into_iter().enumerate() {
        running.spawn(client.run(format!("bench:{task}"), Arc::clone(&is_over)));
    }
    // The first part warms up.
    sleep(BEFORE / 2 + BEFORE).await;
    let killed = Instant::now();
    spawn_blocking(kill).await.expect("the server can be killed");
    sleep(AFTER).await;
    while !has_successor().await {
        assert!(killed.elapsed() < 6 * AFTER, "the server gets no successor");
        sleep(AFTER / 2).await;
    }
    is_over.store(true, Ordering::Relaxed);
    let tasks = running.join_all().await;
    let pairs = tasks.iter().flat_map(|times| times.windows(2));
    let pause = pairs.filter(|pair| pair[1] >= killed).map(|pair| pair[1] - pair[0]).max();
    let rate = |from: Instant, time: Duration| {
        let until = |times: &[Instant], end| times.partition_point(|time| *time < end);
        let locks = tasks.iter().map(|times| until(times, from + time) - until(times, from));
        locks.sum::<usize>() as f64 / time.as_secs_f64()
    };
    let starts = (0..).map(|step| killed - BEFORE + STEP * step);
    let starts = starts.take_while(|start| *start < killed + AFTER);
    row.timelines.push(starts.map(|start| rate(start, STEP)).collect());
    row.add(vec![
        ("longest pause, ms", pause.expect("locks follow the kill").as_secs_f64() * 1e3),
        ("locks/s before", rate(killed - BEFORE, BEFORE)),
        ("in the 5 s after", rate(killed, AFTER)),
    ]);
}

/// The client of one task.
enum Client {
    Everlock(Redlock),
    /// With the id of its lease.
    Etcd(Member, Value),
}

impl Client {
    /// Returns the time of each lock. The last one is after the end, so that no pause is missed.
    async fn run(mut self, key: String, is_over: Arc<AtomicBool>) -> Vec<Instant> {
        let (mut times, mut last_token) = (Vec::new(), 0);
        loop {
            let is_last = is_over.load(Ordering::Relaxed);
            let token = self.cycle(&key).await;
            assert!(token > last_token, "token {token} after {last_token}");
            last_token = token;
            times.push(Instant::now());
            if is_last {
                return times;
            }
        }
    }

    /// Acquires and releases the lock, and returns its token.
    async fn cycle(&mut self, key: &str) -> u64 {
        match self {
            Self::Everlock(redlock) => {
                let options = AcquireOptions::new().lease(LEASE).wait(6 * AFTER);
                let grant = redlock.acquire(key, options.delay(RETRY_DELAY).jitter(RETRY_DELAY));
                let grant = grant.await.expect("the lock is acquired");
                // Without a quorum of answers, the client completes the release in the background.
                let released = redlock.release(&grant).await;
                assert!(matches!(released, Ok(_) | Err(Error::Unavailable { .. })), "{released:?}");
                grant.token().as_u64()
            }
            Self::Etcd(member, lease) => {
                let acquire = json!({"name": STANDARD.encode(key), "lease": lease});
                let held = member.insist("/v3/lock/lock", &acquire).await;
                member.insist("/v3/lock/unlock", &json!({"key": held["key"]})).await;
                let revision = held["header"]["revision"].as_str().and_then(|it| it.parse().ok());
                revision.expect("a response has a revision")
            }
        }
    }
}

/// A connection to a member of etcd.
struct Member {
    addr: SocketAddr,
    connection: Option<Connection>,
}

impl Member {
    /// Repeats a request until it succeeds.
    async fn insist(&mut self, path: &str, body: &Value) -> Value {
        let (body, started) = (body.to_string(), Instant::now());
        loop {
            let mut connection = match self.connection.take() {
                Some(connection) => connection,
                None => Connection::open(self.addr).await,
            };
            let outcome = timeout(ETCD_TIMEOUT, connection.try_post(path, &body)).await;
            if let Ok(Ok(response)) = outcome {
                self.connection = Some(connection);
                return response;
            }
            assert!(started.elapsed() < 6 * AFTER, "{path}: {outcome:?}");
            if outcome.is_ok() {
                sleep(RETRY_DELAY).await;
            }
        }
    }
}
