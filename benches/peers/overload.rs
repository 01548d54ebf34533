//! Far more requests than the machine can serve, beside holders that must keep their locks.
//!
//! Each run has new servers, and a process of its own for the load.

pub(crate) mod cancelled;
mod crowd;
mod holders;
mod pressure;

use std::net::SocketAddr;
use std::process::{Command, Stdio};
use std::time::Duration;

use everlock_benches::{LEASE, Server, connect, memory_of, runtime};
use everlock_testkit::RedisCluster;
use serde::{Deserialize, Serialize};

use crate::table::{Figures, Row, Table, count};
use crate::{Plan, http_peers};

pub(crate) const TITLE: &str = "Overload";
/// The unit of each kind of client, and the numbers that are measured.
pub(crate) const SIZES: [(&str, [usize; 4]); 2] =
    [("task", [64, 512, 10_000, 50_000]), ("connection", [64, 512, 3_000, 9_000])];
/// The variable with the [`Order`] for the process of the load.
const ORDER: &str = "EVERLOCK_BENCH_OVERLOAD";
/// Only runs whose row has the text of this variable are made.
const ROW: &str = "EVERLOCK_BENCH_ROW";

#[derive(Clone, Copy, PartialEq, Eq, Deserialize, Serialize)]
enum Load {
    Plain,
    Rslock,
    DeadNode,
    Readers,
    Permits,
    Fifo,
    NoReleases,
    FewDescriptors,
    UnknownReleases,
    UnknownExtensions,
    Statuses,
    Lists,
}

const LOADS: [(&str, Load); 7] = [
    ("everlock", Load::Plain),
    ("rslock", Load::Rslock),
    ("everlock, a dead node", Load::DeadNode),
    ("everlock, readers", Load::Readers),
    ("everlock, permits", Load::Permits),
    ("everlock, FIFO", Load::Fifo),
    ("everlock, no releases", Load::NoReleases),
];

/// The loads that only a proxy has, each with its number of connections.
const PRESSURES: [(&str, Load, usize); 5] = [
    ("everlock, few descriptors", Load::FewDescriptors, 2_000),
    ("everlock, unknown releases", Load::UnknownReleases, 6_000),
    ("everlock, unknown extensions", Load::UnknownExtensions, 6_000),
    ("everlock, statuses", Load::Statuses, 6_000),
    ("everlock, lists", Load::Lists, pressure::LISTERS),
];

#[derive(Clone, Deserialize, Serialize)]
struct Order {
    load: Load,
    clients: usize,
    urls: Vec<String>,
    /// `None` for the library.
    server: Option<SocketAddr>,
    /// The time that is measured.
    time: Duration,
    has_holders: bool,
}

#[derive(Deserialize, Serialize)]
struct Outcome {
    /// For each second.
    granted: f64,
    failed: f64,
    /// The least validity that each holder has had.
    validities: Vec<Duration>,
    bytes: u64,
}

pub(crate) fn run(plan: Plan) -> Vec<Table> {
    let (wanted, mut rows) = (std::env::var(ROW).unwrap_or_default(), Vec::new());
    for (unit, sizes) in SIZES {
        let is_http = unit == "connection";
        for (name, load) in LOADS.into_iter().filter(|it| is_http || it.1 != Load::NoReleases) {
            let is_curve = matches!(load, Load::Plain | Load::Rslock);
            let mut runs = Vec::new();
            for clients in sizes.into_iter().filter(|clients| is_curve || *clients == sizes[3]) {
                let row = Row::of(&count(clients, unit), name);
                // The server for rslock has no extensions.
                let has_holders = clients == sizes[3] && !(is_http && load == Load::Rslock);
                let time = if has_holders { LEASE } else { 2 * plan.time };
                let order =
                    Order { load, clients, urls: Vec::new(), server: None, time, has_holders };
                if format!("{}: {name}.", row.load).contains(&wanted) {
                    runs.push((row, order));
                }
            }
            for _ in 0..if load == Load::Plain { plan.rounds.min(3) } else { 1 } {
                let outcomes: Vec<_> =
                    runs.iter().map(|(_, it)| measure(it.clone(), is_http)).collect();
                let peak = outcomes.iter().map(|outcome| outcome.granted).fold(1.0, f64::max);
                for ((row, _), outcome) in runs.iter_mut().zip(&outcomes) {
                    row.add(figures(outcome, is_curve.then_some(peak)));
                }
            }
            rows.extend(runs.into_iter().map(|(row, _)| row));
        }
    }
    for (name, load, clients) in PRESSURES {
        let mut row = Row::of(&count(clients, "connection"), name);
        if format!("{}: {name}.", row.load).contains(&wanted) {
            let order = Order {
                load,
                clients,
                urls: Vec::new(),
                server: None,
                time: LEASE,
                has_holders: true,
            };
            row.add(figures(&measure(order, true), None));
            rows.push(row);
        }
    }
    vec![Table {
        title: TITLE,
        about: "Each task of the library, or each connection to one proxy, acquires and releases its own name \
                without a pause, on three nodes. Connections make single attempts, and ignore `Retry-After`. With \
                *readers*, *permits* (10) and *FIFO*, 50 clients share a name and wait for it. With *no releases*, \
                each acquire has a new name. With *few descriptors*, the proxy has `ulimit -n 1024`, and two busy \
                threads run for each CPU. With *unknown* locks, *statuses* and *lists* (of 1,000 locks), the \
                connections send only these requests, and the rates are those of eight others. \
                The largest loads last 11 s, beside 100 holders with leases of 10 s. \
                These share the tasks' client and thread, or open a new connection for each renewal. \
                Without load, their validity falls to 6.6 s. Over HTTP, rslock is behind hyper. The rows for \
                *everlock* alone are medians of three runs, each compared with its own peak. The others are one run.",
        rows,
    }]
}

fn figures(outcome: &Outcome, peak: Option<f64>) -> Figures {
    let least = outcome.validities.iter().min();
    let lost = outcome.validities.iter().filter(|left| left.is_zero()).count();
    vec![
        ("locks/s", outcome.granted),
        ("÷ peak", peak.map_or(f64::NAN, |peak| outcome.granted / peak)),
        ("errors/s", outcome.failed),
        ("holders lost", least.map_or(f64::NAN, |_| lost as f64)),
        ("least validity, s", least.map_or(f64::NAN, Duration::as_secs_f64)),
        ("peak memory, MiB", outcome.bytes as f64 / f64::from(1 << 20)),
    ]
}

fn measure(mut order: Order, is_http: bool) -> Outcome {
    let nodes = RedisCluster::start(3);
    let server = runtime(1).block_on(async {
        // Initialises the nodes.
        connect(nodes.urls()).await;
        match order.load {
            _ if !is_http => None,
            Load::Rslock => Some(http_peers::own(Some(nodes.urls())).await),
            Load::FewDescriptors => Some(pressure::proxy_with_few_descriptors(&nodes).await),
            _ => Some(Server::everlock(&nodes, &[], &[]).await),
        }
    });
    (order.urls, order.server) = (nodes.urls(), server.as_ref().map(|server| server.addr));
    let mut command = Command::new(std::env::current_exe().expect("this program has a path"));
    command.env(ORDER, serde_json::to_string(&order).expect("settings are JSON"));
    let load = command.stdout(Stdio::piped()).spawn().expect("this program can be started");
    if order.load == Load::DeadNode {
        std::thread::sleep(2 * crowd::WARM_UP);
        nodes.kill(0);
    }
    let output = load.wait_with_output().expect("the load ends");
    let mut outcome: Outcome = serde_json::from_slice(&output.stdout).expect("the load has run");
    if let Some(server) = server {
        outcome.bytes = memory_of(&server.pid().to_string(), "VmHWM:");
    }
    outcome
}

/// Runs a load and exits, if this process was started for one.
pub(crate) fn work_if_asked() {
    let Ok(order) = std::env::var(ORDER) else { return };
    let order: Order = serde_json::from_str(&order).expect("valid settings");
    runtime(1).block_on(async {
        let outcome = crowd::run(&order).await;
        println!("{}", serde_json::to_string(&outcome).expect("results are JSON"));
        // The nodes end, too, so nothing must be released.
        std::process::exit(0)
    });
}
