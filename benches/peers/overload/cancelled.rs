//! Callers that cancel their acquires, compared with callers that state how long they wait, on a slow link.

use std::net::SocketAddr;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use everlock::Redlock;
use everlock_benches::{Connection, LEASE, Relay, Server, connect, runtime};
use everlock_testkit::RedisCluster;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, sleep_until, timeout};

use super::ROW;
use super::holders::Holders;
use crate::Plan;
use crate::table::{Row, Table};

pub(crate) const TITLE: &str = "Cancelled acquires";
const CALLS_PER_SECOND: u32 = 600;
const SECONDS: u32 = 12;
const PATIENCE: Duration = Duration::from_millis(200);
const STALL: Duration = Duration::from_millis(500);
const HOLDERS: usize = 10;
/// Callers that cancel must get this share of the grants of those that state their wait.
const LEAST_SHARE: f64 = 0.7;

#[derive(Clone, Copy)]
struct Setup {
    /// If there are several, one is dead.
    nodes: usize,
    /// What the link to each node carries in a second.
    kilobytes: u32,
    is_http: bool,
}

struct Outcome {
    /// For each second.
    granted: f64,
    /// The least validity that each holder has had.
    validities: Vec<Duration>,
}

#[derive(Clone)]
enum Client {
    Library(Redlock),
    /// The proxy, and the idle connections to it.
    Http(SocketAddr, Arc<Mutex<Vec<Connection>>>),
}

pub(crate) fn run(_: Plan) -> Vec<Table> {
    let wanted = std::env::var(ROW).unwrap_or_default();
    let (mut rows, mut failures) = (Vec::new(), Vec::new());
    for (name, is_http) in [("library", false), ("HTTP", true)] {
        for (servers, nodes) in [("1 node", 1), ("2 of 3 nodes", 3)] {
            for kilobytes in [300, 230] {
                let mut row = Row::of(&format!("{servers}, {kilobytes} kB/s"), name);
                let label = format!("{}: {name}.", row.load);
                if label.contains(&wanted) {
                    if !compare(Setup { nodes, kilobytes, is_http }, &mut row) {
                        failures.push(label);
                    }
                    rows.push(row);
                }
            }
        }
    }
    let table = Table {
        title: TITLE,
        about: "For 12 s, 600 callers a second each acquire a new name, and release it. They either state a wait of \
                200 ms (`max_wait`, or `wait` over HTTP), or cancel after that time (`timeout`, or by hanging up). \
                The link to each node carries requests at the given rate, and stalls for 0.5 s after the first \
                second. With *2 of 3 nodes*, the third is dead. Ten holders with leases of 10 s use the same client \
                or proxy. Without load, their validity falls to 6.6 s. Each row is one run of each kind.",
        rows,
    };
    assert!(failures.is_empty(), "lost holders, or too few grants: {failures:?}\n\n{table}");
    vec![table]
}

/// Adds the figures to the row, and returns whether they are good enough.
fn compare(setup: Setup, row: &mut Row) -> bool {
    let [waiting, cancelling] = [false, true].map(|cancels| measure(setup, cancels));
    let least = |it: &Outcome| it.validities.iter().min().map_or(f64::NAN, Duration::as_secs_f64);
    let validities = waiting.validities.iter().chain(&cancelling.validities);
    let lost = validities.filter(|left| left.is_zero()).count();
    let share = cancelling.granted / waiting.granted;
    row.add(vec![
        ("locks/s, stated wait", waiting.granted),
        ("locks/s, cancelling", cancelling.granted),
        ("ratio", share),
        ("holders lost", lost as f64),
        ("least validity, s, stated wait", least(&waiting)),
        ("least validity, s, cancelling", least(&cancelling)),
    ]);
    lost == 0 && share.is_finite() && share >= LEAST_SHARE
}

fn measure(setup: Setup, cancels: bool) -> Outcome {
    let nodes = RedisCluster::start(setup.nodes);
    let link = |node| Relay::limited(nodes[node].addr(), 1_000 * setup.kilobytes);
    let links: Vec<_> = (0..setup.nodes).map(link).collect();
    let mut urls: Vec<_> = links.iter().map(Relay::url).collect();
    if setup.nodes > 1 {
        // A relay would accept the connections that a dead node refuses.
        urls[0] = nodes[0].url();
    }
    runtime(1).block_on(async {
        // Initialises the nodes.
        connect(nodes.urls()).await;
        let proxy =
            if setup.is_http { Some(Server::everlock_at(&urls, &[], &[]).await) } else { None };
        let (client, holders) = if let Some(proxy) = &proxy {
            let holders = Holders::new(HOLDERS);
            holders.over_http(proxy.addr);
            (Client::Http(proxy.addr, Arc::default()), holders)
        } else {
            let (redlock, holders) = (connect(urls).await, Holders::new(HOLDERS));
            holders.with_guards(&redlock).await;
            (Client::Library(redlock), holders)
        };
        if setup.nodes > 1 {
            nodes.kill(0);
        }
        let stall = async {
            sleep(Duration::from_secs(1)).await;
            for link in &links {
                link.stall(STALL);
            }
        };
        let (granted, ()) = tokio::join!(call(&client, cancels), stall);
        Outcome { granted, validities: holders.least() }
    })
}

/// Starts the callers at a fixed rate, whatever becomes of earlier ones. Returns the grants of each second.
async fn call(client: &Client, cancels: bool) -> f64 {
    let (started, mut callers) = (Instant::now(), JoinSet::new());
    for number in 0..SECONDS * CALLS_PER_SECOND {
        sleep_until(started + Duration::from_secs(number.into()) / CALLS_PER_SECOND).await;
        callers.spawn(client.clone().lock(format!("crowd:{number}"), cancels));
    }
    let ended = std::iter::from_fn(|| callers.try_join_next());
    let granted = ended.filter_map(|caller| caller.expect("no caller panics")).count();
    granted as f64 / started.elapsed().as_secs_f64()
}

impl Client {
    /// Acquires and releases a lock. `None` if it is not granted.
    async fn lock(self, name: String, cancels: bool) -> Option<()> {
        let (wait, limit) = if cancels { (LEASE, PATIENCE) } else { (PATIENCE, LEASE) };
        match self {
            Self::Library(redlock) => {
                let mutex = redlock.mutex(name).max_wait(wait);
                timeout(limit, mutex.lock()).await.ok()?.ok().map(drop)
            }
            Self::Http(addr, idle) => {
                let unused = idle.lock().expect("no caller panics").pop();
                let mut connection = match unused {
                    Some(connection) => connection,
                    None => Connection::open(addr).await,
                };
                let lock = format!(r#""key":"{name}","uuid":"{}""#, uuid::Uuid::new_v4());
                let body = format!(r#"{{{lock},"wait":{}}}"#, wait.as_millis());
                let acquire = connection.succeeds("/lock/acquire", &body);
                timeout(limit, acquire).await.ok()?.then_some(())?;
                tokio::spawn(async move {
                    connection.succeeds("/lock/release", &format!("{{{lock}}}")).await;
                    idle.lock().expect("no caller panics").push(connection);
                });
                Some(())
            }
        }
    }
}
