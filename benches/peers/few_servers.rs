//! One server and three, as most deployments have: locks through the library and over HTTP.

use std::time::Duration;

use everlock_benches::{Locker, Relay, Way, connect, runtime};
use everlock_testkit::RedisCluster;

use crate::table::{Row, Table, count};
use crate::{Plan, RSLOCK_DELAY, http, http_peers, own_keys};

pub(crate) const TITLE: &str = "One server and three";
pub(crate) const OVER_HTTP: &str = "One server over HTTP";

pub(crate) const DROPPED: &str = "everlock, dropped guard";
pub(crate) const AWAY: &str = "1 server 0.4 ms away, 1 task";
/// The relay and the kernel add about 0.1 ms to this.
const DELAY: Duration = Duration::from_micros(300);

pub(crate) fn run(plan: Plan) -> Vec<Table> {
    let (plan, runtime) = (plan.in_short_turns(), runtime(1));
    let library = Table {
        title: TITLE,
        about: "Each task acquires and releases its own key. On three servers, everlock asks two for a lock that \
                is released at once, and rslock all three. With a *dropped guard*, the task does not wait for \
                its release. That is not equal work, since rslock must wait for it. *Cores in use* is the CPU time of \
                the client and the servers, divided by the time. The distance comes from a relay, which shares the cores.",
        rows: [1, 3].into_iter().flat_map(|nodes| runtime.block_on(locks(plan, nodes))).collect(),
    };
    let over_http = Table {
        title: OVER_HTTP,
        about: "The same through a proxy, as [on five nodes](#over-http).",
        rows: runtime.block_on(requests(plan)),
    };
    vec![library, over_http]
}

async fn locks(plan: Plan, servers: usize) -> Vec<Row> {
    let nodes = RedisCluster::start(servers);
    let compare = async |load: &str, urls: Vec<String>, tasks| {
        let client = connect(urls.clone()).await;
        let lockers = [
            ("everlock", Locker::Everlock(client.clone(), Way::Handles)),
            (DROPPED, Locker::Everlock(client, Way::Dropped)),
            ("rslock", Locker::rslock(urls, RSLOCK_DELAY)),
        ];
        let measure = async |it: &Locker| own_keys::measure(it, &nodes, tasks, plan.time).await;
        plan.compare(&nodes, load, &lockers, measure).await
    };
    let mut rows = Vec::new();
    for tasks in [1, 8, 64] {
        let load = format!("{}, {}", count(servers, "server"), count(tasks, "task"));
        rows.extend(compare(&load, nodes.urls(), tasks).await);
    }
    if servers == 1 {
        let relay = Relay::start(nodes[0].addr(), DELAY);
        rows.extend(compare(AWAY, vec![relay.url()], 1).await);
        eprintln!("the relay's round trip is {:?}", relay.round_trip());
    }
    rows
}

async fn requests(plan: Plan) -> Vec<Row> {
    let nodes = RedisCluster::start(1);
    // Initialises the node for the proxy.
    connect(nodes.urls()).await;
    let mut peers = http_peers::all(&nodes).await;
    let wanted = [
        "everlock serve",
        "everlock serve, two proxies",
        http_peers::AUDITED,
        "rslock behind hyper",
    ];
    peers.retain(|(name, _)| wanted.contains(name));
    let measure = async |peer: &_| http::measure(peer, &nodes, (64, false), plan.time).await;
    plan.compare(&nodes, &count(64, "connection"), &peers, measure).await
}
