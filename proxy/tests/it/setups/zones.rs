//! Hazard: one event replaces most servers of a quorum, and the old ones go on granting locks.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use everlock_testkit::{Door, FaultProxy, Flow, RedisCluster, Sentinels, eventually};
use futures_util::future::join_all;
use serde_json::json;
use tokio::task::{JoinSet, block_in_place};
use tokio::time::{Instant, sleep};

use super::{PATIENT, names_of, operate, urls_of};
use crate::support::{Answer, Client, Proxy, SOON};

/// The maximum lease, which is also the recovery wait.
const LEASE: Duration = Duration::from_secs(4);
const LIMITS: [&str; 2] = ["--max-lease", "4s"];
const PAUSE: Duration = Duration::from_secs(9);
/// The Sentinel that is cut off, and one of the two others.
const ALONE: usize = 2;
const OF_MAJORITY: usize = 0;
/// The servers of a node, by their first roles.
const PRIMARY: usize = 0;
const REPLICA: usize = 1;

#[derive(Debug)]
struct Grant {
    owner: String,
    token: u64,
    asked: Instant,
    received: Instant,
    valid_until: Instant,
}

/// All grants of one lock.
#[derive(Clone, Default)]
struct History(Arc<Mutex<Vec<Grant>>>);

impl History {
    /// Takes the lock, or renews it. Each proxy has one owner.
    async fn ask(&self, client: &Client) -> Answer {
        let (owner, asked) = (client.addr().port().to_string(), Instant::now());
        let body = json!({"key": "k", "uuid": owner, "lease": LEASE.as_millis(), "wait": 0});
        let answer = client.acquire(body).await;
        if answer.status == 200 {
            let [token, validity] =
                ["fencingToken", "validity"].map(|it| answer.json[it].as_u64().unwrap());
            let (received, valid_until) = (Instant::now(), asked + Duration::from_millis(validity));
            self.0.lock().unwrap().push(Grant { owner, token, asked, received, valid_until });
        }
        answer
    }

    /// Waits until a quorum decides the requests of this proxy.
    async fn until_served(&self, proxy: &Proxy) {
        let client = proxy.client();
        let is_served = async || {
            sleep(Duration::from_millis(100)).await;
            [200, 409].contains(&self.ask(&client).await.status)
        };
        assert!(eventually(3 * SOON, is_served).await, "{}", proxy.process.output());
    }

    fn assert_safe(&self) {
        let all = self.0.lock().unwrap();
        for (index, later) in all.iter().enumerate() {
            for earlier in all[..index].iter().filter(|it| it.owner != later.owner) {
                let end = earlier.valid_until.min(later.valid_until);
                assert!(end <= later.received, "two holders: {earlier:?}, {later:?}");
                let rises = earlier.token < later.token || later.asked < earlier.received;
                assert!(rises, "a lower token: {earlier:?}, {later:?}");
            }
        }
    }
}

/// The clients on one side of a cut.
struct Side {
    /// Asks for the lock all the time.
    requests: JoinSet<()>,
    active: Proxy,
    idle: Proxy,
}

impl Side {
    async fn start(urls: &[String], history: &History) -> Self {
        let (active, idle) = tokio::join!(proxy(urls), proxy(urls));
        history.until_served(&active).await;
        let (mut requests, history, client) = (JoinSet::new(), history.clone(), active.client());
        requests.spawn(async move {
            loop {
                history.ask(&client).await;
                sleep(Duration::from_millis(200)).await;
            }
        });
        Self { requests, active, idle }
    }

    /// Asserts that neither proxy grants the lock or is ready, and that both name the Sentinels.
    async fn assert_cut_off(&self, history: &History) {
        for client in [self.idle.client(), self.active.client()] {
            let answer = history.ask(&client).await;
            history.assert_safe();
            assert!(answer.status == 503 && answer.message().contains("Sentinels"), "{answer:?}");
            for path in ["/readyz", "/readyz?for=holders"] {
                assert_eq!(client.get(path).await.status, 503, "{path}");
            }
        }
    }
}

async fn proxy(urls: &[String]) -> Proxy {
    Proxy::over_urls(urls, &PATIENT).await.ready().await
}

/// Asserts that each proxy gets the lock in its turn.
async fn assert_healed(mut sides: [Side; 2], history: &History) {
    for side in &mut sides {
        history.until_served(&side.active).await;
        side.requests.shutdown().await;
    }
    for client in sides.iter().flat_map(|side| [side.active.client(), side.idle.client()]) {
        let is_granted = async || {
            sleep(Duration::from_millis(100)).await;
            history.ask(&client).await.status == 200
        };
        assert!(eventually(2 * SOON, is_granted).await);
    }
    history.assert_safe();
}

fn at_once(nodes: &[Sentinels], change: impl Fn(&Sentinels) + Sync) {
    block_in_place(|| {
        std::thread::scope(|scope| {
            for node in nodes {
                scope.spawn(|| change(node));
            }
        });
    });
}

/// Three primaries whose Sentinels begin no failover themselves, and the clients beside two of these Sentinels. The
/// first side holds the lock.
async fn under_sentinel(beside: [usize; 2], history: &History) -> ([Sentinels; 3], [Side; 2]) {
    let start = || Sentinels::builder().sentinels(3).down_after(10 * SOON).separable().start();
    let nodes = [(); 3].map(|()| block_in_place(start));
    operate("init", &nodes.each_ref().map(Sentinels::url), &LIMITS).await;
    let [first, second] = beside.map(|it| nodes.each_ref().map(|node| node.url_beside(it)));
    (nodes, [Side::start(&first, history).await, Side::start(&second, history).await])
}

#[tokio::test(flavor = "multi_thread")]
async fn three_primaries_that_are_cut_off_grant_nothing_beside_their_successors() {
    let history = History::default();
    let (nodes, [old, new]) = under_sentinel([ALONE, OF_MAJORITY], &history).await;
    at_once(&nodes, |node| node.separate(ALONE, PRIMARY));
    at_once(&nodes, |node| node.promote_by(OF_MAJORITY, REPLICA));
    let late =
        Proxy::over_urls(&nodes.each_ref().map(|it| it.url_beside(OF_MAJORITY)), &PATIENT).await;
    for proxy in [&new.active, &new.idle, &late] {
        history.until_served(proxy).await;
    }
    old.assert_cut_off(&history).await;
    at_once(&nodes, Sentinels::reunite);
    assert_healed([old, new], &history).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn one_sentinel_that_promotes_three_replicas_begins_no_pause() {
    let history = History::default();
    let (nodes, [old, new]) = under_sentinel([OF_MAJORITY, ALONE], &history).await;
    at_once(&nodes, |node| node.separate(ALONE, REPLICA));
    at_once(&nodes, |node| node.promote_by(ALONE, REPLICA));
    // A pause that the clients beside this Sentinel had begun would be over.
    sleep(PAUSE + LEASE).await;
    new.assert_cut_off(&history).await;
    // After the healing, the holder may reach the successors before its rival, which would hide a missing pause.
    for servers in nodes.iter().map(Sentinels::servers) {
        let marker = servers[REPLICA].get("everlock~marker").unwrap();
        let is_untouched = marker.contains(&servers[PRIMARY].info("run_id").unwrap());
        assert!(is_untouched, "a client has begun the pause: {marker}");
    }
    history.until_served(&old.idle).await;
    at_once(&nodes, Sentinels::reunite);
    at_once(&nodes, |node| _ = node.wait_for_failover(PRIMARY));
    assert_healed([new, old], &history).await;
}

/// URLs with which the pause after a move stays short.
fn briefly_stale(names: &[FaultProxy]) -> Vec<String> {
    names.iter().map(|name| name.url() + "?stale=2s").collect()
}

fn move_to(names: &[FaultProxy], servers: &RedisCluster) {
    for (name, server) in names.iter().zip(servers.servers()) {
        name.move_to(server);
    }
}

/// Waits until a proxy has begun to use the servers at its addresses, and their pause is over.
async fn until_taken_over(servers: &RedisCluster, proxy: &Proxy, history: &History) {
    let has_lock = async || {
        history.until_served(proxy).await;
        servers.get("Evermind:anonymous:k").iter().flatten().count() >= 2
    };
    assert!(eventually(3 * SOON, has_lock).await, "{}", proxy.process.output());
}

#[tokio::test(flavor = "multi_thread")]
async fn an_idle_client_follows_three_names_to_empty_servers() {
    let (old, new, history) = (RedisCluster::start(3), RedisCluster::start(3), History::default());
    let names = names_of(old.servers()).await;
    operate("init", &urls_of(&names), &LIMITS).await;
    let side = Side::start(&briefly_stale(&names), &history).await;
    move_to(&names, &new);
    until_taken_over(&new, &side.active, &history).await;
    history.until_served(&side.idle).await;
    history.assert_safe();
}

#[tokio::test(flavor = "multi_thread")]
async fn old_servers_wait_if_three_names_lead_to_them_again() {
    let (old, new, history) = (RedisCluster::start(3), RedisCluster::start(3), History::default());
    let names = names_of(old.servers()).await;
    operate("init", &urls_of(&names), &LIMITS).await;
    let urls = briefly_stale(&names);
    let (holder, rival) = (proxy(&urls).await, proxy(&urls).await);
    move_to(&names, &new);
    names.iter().for_each(FaultProxy::reset_connections);
    until_taken_over(&new, &holder, &history).await;
    history.until_served(&rival).await;
    move_to(&names, &old);
    names.iter().for_each(FaultProxy::reset_connections);
    until_taken_over(&old, &rival, &history).await;
    history.assert_safe();
}

#[tokio::test(flavor = "multi_thread")]
async fn no_client_rebuilds_a_node_from_two_replaced_servers() {
    let (old, new, history) = (RedisCluster::start(3), RedisCluster::start(3), History::default());
    let (names, stale_names) = (names_of(old.servers()).await, names_of(old.servers()).await);
    operate("init", &urls_of(&names), &LIMITS).await;
    let (holder, stale) =
        (proxy(&briefly_stale(&names)).await, proxy(&briefly_stale(&stale_names)).await);
    join_all(stale_names.iter().map(|name| name.door(Door::Closed))).await;
    move_to(&names, &new);
    names.iter().for_each(FaultProxy::reset_connections);
    until_taken_over(&new, &holder, &history).await;

    // The first successor loses its data, and only the stale client reaches it.
    names[0].both(Flow::Stall);
    new.restart(0);
    stale_names[0].move_to(&new[0]);
    stale_names[0].reset_connections();
    stale_names[0].heal().await;
    let output = || stale.process.output();
    let has_ended =
        async || output().contains("rebuilt") || output().contains("other nodes' addresses");
    assert!(eventually(SOON, has_ended).await, "{}", output());
    assert!(output().contains("look-ups of the other nodes' addresses fail"), "{}", output());
    names[0].heal().await;
    operate("repair", &urls_of(&names), &["--wait", "15s"]).await;
}
