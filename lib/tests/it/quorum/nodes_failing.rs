//! Hazard: nodes that are dead, hung, slow or unreachable make requests fail or hang.
//!
//! The tests kill, stop and disconnect real servers. Errors that servers return are in `nodes_refusing.rs`.

use crate::support::prelude::*;

/// The client closes a connection that is silent for this long.
const SILENCE: Duration = Duration::from_secs(2);

/// Real servers, each behind a proxy, and a client that connects to the proxies.
struct Network {
    cluster: RedisCluster,
    proxies: Vec<FaultProxy>,
    client: Redlock,
}

impl Network {
    async fn of(nodes: usize) -> Self {
        let cluster = RedisCluster::start_durable(nodes);
        let (proxies, client) = behind_proxies(&cluster, MAX_LEASE).await;
        Self { cluster, proxies, client }
    }

    /// For faults that show without a timeout. Its node timeout allows for a busy machine.
    async fn without_timeouts(nodes: usize) -> Self {
        let network = Self::of(nodes).await;
        let builder = bare().node_urls(network.proxies.iter().map(|it| it.url() + "?aof=trusted"));
        let client = builder.node_timeout(SLOW_STEP).connect().await.unwrap();
        assert!(all_vote(&client, SLOW_STEP).await, "{:?}", client.readiness().await);
        Self { client, ..network }
    }

    async fn shut(&self, node: usize, door: Door) {
        self.proxies[node].door(door).await;
        self.proxies[node].reset_connections();
    }

    /// Ends all faults of the servers and of the network.
    async fn heal(&self) {
        for (server, proxy) in self.cluster.servers().iter().zip(&self.proxies) {
            if server.pid().is_none() {
                server.restart();
            }
            server.resume();
            proxy.heal().await;
        }
    }

    /// Fails to acquire a lock, since nodes 0 and 1 have faults of this kind.
    async fn fails_with(&self, kind: FaultKind) {
        let error = self.client.acquire("r", once()).await.unwrap_err();
        assert_eq!(faults(&error).map(|fault| fault.kind), [kind; 2]);
    }

    /// After all faults have ended, no lock is left, and the client uses all nodes again.
    async fn recovers(&self) {
        let client = &self.client;
        let votes = all_vote(client, BACK).await;
        assert!(votes, "{:?}", client.readiness().await);
        nothing_left(&self.cluster).await;
        full_turn(client, "r").await;
    }
}

/// With two of five nodes gone, requests succeed. With three gone, each operation fails within a second, with
/// faults of these kinds. When the nodes are back, the client uses all of them again.
async fn a_minority_is_tolerated(gone: impl AsyncFn(&Network, usize), kinds: &[FaultKind]) {
    let network = if kinds.contains(&FaultKind::Timeout) {
        Network::of(5).await
    } else {
        Network::without_timeouts(5).await
    };
    let client = &network.client;
    let held = client.acquire("held", once()).await.unwrap();
    held_everywhere(&network.cluster, &held).await;
    gone(&network, 2).await;
    gone(&network, 1).await;
    for round in 0..5 {
        full_turn(client, &format!("r{round}")).await;
    }
    client.extend(&held, MINUTE).await.unwrap();
    gone(&network, 0).await;
    let by_name = (held.resource(), held.owner());
    let acquired = timeout(SECOND, client.acquire("another", once())).await;
    let extended = timeout(SECOND, client.extend(&held, SECOND)).await;
    let released = timeout(SECOND, client.release(by_name)).await;
    for error in [
        acquired.unwrap().unwrap_err(),
        extended.unwrap().unwrap_err(),
        released.unwrap().unwrap_err(),
    ] {
        let known = faults(&error).map(|fault| kinds.contains(&fault.kind));
        assert_eq!(known, [true; 2], "{error}");
    }
    network.heal().await;
    // The undo of the failed acquire and the failed release reach all nodes.
    network.recovers().await;
}

#[tokio::test]
async fn a_minority_of_dead_nodes_is_tolerated() {
    let kill = async |network: &Network, node: usize| {
        network.cluster.kill(node);
        // Connections to a dead server are refused. Without this, the proxy would accept them.
        network.shut(node, Door::Closed).await;
    };
    a_minority_is_tolerated(kill, &[FaultKind::Refused, FaultKind::Disconnected]).await;
}

#[tokio::test]
async fn a_minority_of_hung_nodes_is_tolerated() {
    let pause = async |network: &Network, node: usize| network.cluster.pause(node);
    a_minority_is_tolerated(pause, &[FaultKind::Timeout]).await;
}

#[tokio::test]
async fn a_minority_of_slow_nodes_is_tolerated() {
    let slow = async |network: &Network, node: usize| {
        network.proxies[node].replies(Flow::Delay(ms(1_200)));
    };
    a_minority_is_tolerated(slow, &[FaultKind::Timeout]).await;
}

#[tokio::test]
async fn a_minority_that_resets_connections_is_tolerated() {
    let reset = async |network: &Network, node: usize| network.shut(node, Door::Reset).await;
    let kinds = [FaultKind::Unreachable, FaultKind::Disconnected];
    a_minority_is_tolerated(reset, &kinds).await;
}

#[tokio::test]
async fn a_minority_with_hanging_handshakes_is_tolerated() {
    use FaultKind::{Disconnected, Timeout, Unreachable};
    let hang = async |network: &Network, node: usize| network.shut(node, Door::Hang).await;
    a_minority_is_tolerated(hang, &[Timeout, Unreachable, Disconnected]).await;
}

#[tokio::test]
async fn requests_succeed_on_slow_nodes_within_the_timeout() {
    let network = Network::without_timeouts(5).await;
    for proxy in &network.proxies {
        proxy.both(Flow::Delay(ms(40)));
    }
    let started = Instant::now();
    let grant = network.client.acquire("r", once()).await.unwrap();
    assert!(started.elapsed() >= ms(80));
    let left = grant.remaining() + ms(80);
    assert!(left <= MINUTE, "counted from the start");
    network.client.release(&grant).await.unwrap();
}

#[tokio::test]
async fn a_client_connects_to_nodes_that_answer_within_the_timeout() {
    let cluster = RedisCluster::start(3);
    let (proxies, _) = behind_proxies(&cluster, MAX_LEASE).await;
    for proxy in &proxies {
        proxy.both(Flow::Delay(ms(300)));
    }
    let builder = bare().node_urls(proxies.iter().map(FaultProxy::url));
    let client = builder.node_timeout(SECOND).connect().await.unwrap();
    // A connection needs several round trips, and then the server is checked.
    assert!(all_vote(&client, 10 * SECOND).await, "{:?}", client.readiness().await);
}

#[tokio::test]
async fn without_a_quorum_a_request_fails_after_the_patience() {
    let (cluster, client) = real(5).await;
    for node in 0..3 {
        cluster.pause(node);
    }
    for delay in [ms(50), MINUTE] {
        let options = once().retries(10_000).delay(delay);
        let started = Instant::now();
        assert_unavailable(&client.acquire("r", options).await);
        let took = started.elapsed();
        // The last attempt may end a little after the patience.
        let patience = everlock::testing::DEFAULT_PATIENCE;
        assert!(took >= patience, "{took:?}");
        assert!(took < patience + 2 * SECOND, "{took:?}");
    }
}

#[tokio::test]
async fn a_half_open_connection_is_replaced() {
    for flow in [Flow::Swallow, Flow::Stall] {
        let network = Network::of(3).await;
        let broken = &network.proxies[..2];
        let before: Vec<_> = broken.iter().map(FaultProxy::connections).collect();
        for proxy in broken {
            proxy.both(flow);
        }
        network.fails_with(FaultKind::Timeout).await;
        sleep(SILENCE + SECOND).await;
        network.heal().await;
        network.recovers().await;
        for (proxy, before) in broken.iter().zip(before) {
            assert!(proxy.connections() > before, "{flow:?}: no new connection");
        }
    }
}

#[tokio::test]
async fn a_broken_idle_connection_is_replaced_before_the_next_request() {
    let network = Network::of(3).await;
    for proxy in &network.proxies {
        // Lost replies are never sent again, though the network recovers soon.
        proxy.replies(Flow::Swallow);
    }
    sleep(2 * SECOND).await;
    network.heal().await;
    // An idle client uses each connection every five seconds.
    sleep(SILENCE + 5 * SECOND).await;
    full_turn(&network.client, "r").await;
}

#[tokio::test]
async fn requests_succeed_after_servers_closed_idle_connections() {
    let cluster = RedisCluster::start_with(3, |_, server| server.config("timeout", "1"));
    let client = client(&cluster, MAX_LEASE).await;
    for millis in [600, 1_100, 1_900, 2_600, 3_300] {
        sleep(ms(millis)).await;
        full_turn(&client, &format!("after {millis} ms")).await;
    }
}

#[tokio::test]
async fn single_tries_succeed_just_after_servers_closed_idle_connections() {
    for (nodes, dead) in [(1, None), (3, None), (3, Some(0))] {
        let (cluster, client) = real_for_a_crowd(nodes).await;
        let rival = client_in_a_crowd(&cluster).await;
        let held = client.acquire("held", once()).await.unwrap();
        held_everywhere(&cluster, &held).await;
        if let Some(node) = dead {
            cluster.kill(node);
        }
        sleep(ms(1_400)).await;
        for server in cluster.servers().iter().filter(|server| server.is_running()) {
            server.command(&["CLIENT", "KILL", "TYPE", "normal"]);
        }
        sleep(ms(2)).await;
        let turn = async |number| {
            let grant = client.acquire(format!("r{number}"), once()).await.unwrap();
            client.release(&grant).await.unwrap();
        };
        let (_, refused) = tokio::join!(join_all((0..50).map(turn)), rival.acquire("held", once()));
        assert!(matches!(refused, Err(Error::Contended { .. })), "{refused:?}");
        client.release(&held).await.unwrap();
    }
}

#[tokio::test]
async fn an_acquire_right_after_all_connections_broke_succeeds() {
    let network = Network::of(5).await;
    for round in 0..10 {
        for proxy in &network.proxies {
            proxy.reset_connections();
        }
        let options = once().retries(3);
        let acquire = network.client.acquire(format!("r{round}"), options);
        let grant = timeout(2 * SECOND, acquire).await.unwrap().unwrap();
        network.client.release(&grant).await.unwrap();
    }
}

#[tokio::test]
async fn a_truncated_reply_is_a_fault_and_leaves_no_lock() {
    let network = Network::of(3).await;
    for keep in [0, 1, 7, 23] {
        for proxy in &network.proxies[..2] {
            proxy.truncate_next_reply(keep);
        }
        network.fails_with(FaultKind::Disconnected).await;
        network.recovers().await;
    }
}

#[tokio::test]
async fn a_single_try_after_a_rest_goes_on_with_a_new_connection() {
    let network = Network::without_timeouts(1).await;
    let link = &network.proxies[0];
    sleep(2 * SECOND).await;
    link.replies(Flow::Stall);
    // The first attempt has taken the lock, which must not look busy to the second.
    let closing = async {
        sleep(SECOND / 5).await;
        link.reset_connections();
        link.replies(Flow::Pass);
    };
    let (grant, ()) = tokio::join!(network.client.acquire("r", once()), closing);
    network.client.release(&grant.unwrap()).await.unwrap();
    network.recovers().await;
}
