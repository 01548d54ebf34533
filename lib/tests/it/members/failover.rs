//! Hazard: two servers act as one node, or one returns with older data, and a second owner gets a lock.

use everlock::cluster::Limits;

use crate::support::prelude::*;

/// A client of these addresses.
async fn connect_to(urls: impl IntoIterator<Item = String>) -> Redlock {
    bare().node_urls(urls).connect().await.unwrap()
}

/// Makes a server a replica, and waits until it has the data.
async fn follow(replica: &RedisServer, primary: &RedisServer) {
    primary.command(&["CONFIG", "SET", "repl-diskless-sync-delay", "0"]);
    replica.command(&["REPLICAOF", "127.0.0.1", &primary.port().to_string()]);
    let is_up =
        async || replica.command(&["INFO", "replication"]).contains("master_link_status:up");
    assert!(eventually(SLOW_STEP, is_up).await);
}

#[tokio::test]
async fn a_server_that_fails_over_and_back_does_not_grant_a_lock_twice() {
    let (cluster, replica) = (RedisCluster::start(3), RedisServer::start());
    let (links, rival) = behind_proxies(&cluster, MAX_LEASE).await;
    follow(&replica, &cluster[0]).await;
    assert!(all_vote(&rival, SLOW_STEP).await, "a new replica loses nothing");
    replica.command(&["REPLICAOF", "NO", "ONE"]);
    let holder = connect_to(cluster.urls()).await;
    let grant = holder.acquire("r", once()).await.unwrap();
    assert!(holder.drained(SETTLED).await);
    drop(holder);
    // The third node was down for this lock, and the second one is from now on.
    cluster[2].command(&["DEL", "r"]);
    links[1].both(Flow::Stall);
    follow(&cluster[0], &replica).await;
    cluster[0].command(&["REPLICAOF", "NO", "ONE"]);
    assert_eq!(cluster[0].get("r"), None);
    for _ in 0..3 {
        assert_unavailable(&rival.acquire("r", once()).await);
    }
    links[1].heal().await;
    assert!(all_vote(&rival, SLOW_STEP).await);
    assert_contended(&rival.acquire("r", once()).await);
    rival.extend(&grant, MINUTE).await.unwrap();
}

#[tokio::test]
async fn an_old_server_does_not_count_after_its_successor_was_rebuilt() {
    let (cluster, successor) = (RedisCluster::start(3), RedisServer::start());
    let (links, before) = behind_proxies(&cluster, MAX_LEASE).await;
    // Its connection stays, but it can't see where the address leads.
    links[0].door(Door::Reset).await;
    let moved = [successor.url(), cluster[1].url(), cluster[2].url()];
    assert!(operator(moved.clone()).repair(SLOW_STEP).await.unwrap().is_complete());
    let after = connect_to(moved).await;
    let grant = after.acquire("r", once()).await.unwrap();
    assert!(after.drained(SETTLED).await);
    drop(after);
    // The two quorums share only the node with two servers.
    cluster[1].command(&["DEL", "r"]);
    links[2].both(Flow::Stall);
    assert_unavailable(&before.acquire("r", once()).await);
    assert!(grant.is_valid());
}

#[tokio::test]
async fn an_old_server_that_is_back_at_the_address_is_rebuilt() {
    let (cluster, client) = real(3).await;
    drop(client);
    let successor = RedisServer::start();
    let moved = [successor.url(), cluster[1].url(), cluster[2].url()];
    assert!(operator(moved.clone()).repair(SLOW_STEP).await.unwrap().is_complete());
    let holder = connect_to(moved).await;
    let _grant = holder.acquire("r", once()).await.unwrap();
    assert!(holder.drained(SETTLED).await);
    drop(holder);
    successor.kill();
    assert!(operator(cluster.urls()).repair(SLOW_STEP).await.unwrap().is_complete());
    assert_eq!(locks_on(&cluster[0]), ["r"]);
}

/// Collects the warnings about nodes.
#[derive(Default)]
struct Warnings(Mutex<Vec<String>>);

impl Observer for Warnings {
    fn event(&self, event: &Event<'_>) {
        if let Event::NodeUp { warnings, .. } = event {
            self.0.lock().unwrap().extend_from_slice(warnings);
        }
    }
}

/// Servers whose password has changed under a client, after it has warned of that.
async fn with_old_password(format: u32, wait: Duration) -> (RedisCluster, Redlock) {
    let cluster = RedisCluster::start_with(3, |_, server| server.password("old"));
    let warnings = Arc::new(Warnings::default());
    let builder = builder(&cluster).initialise_with(with_format(format, wait));
    let client = builder.observer(warnings.clone()).connect().await.unwrap();
    for server in cluster.servers() {
        server.command(&["CONFIG", "SET", "requirepass", "new"]);
    }
    let has_warned = async || {
        // An idle client opens a connection only once a minute.
        let _ = client.acquire("busy", once().lease(SECOND)).await;
        warnings.0.lock().unwrap().iter().any(|it| it.contains("password"))
    };
    assert!(eventually(SLOW_STEP, has_warned).await);
    (cluster, client)
}

#[tokio::test]
async fn servers_of_format_3_count_for_a_limited_time_while_all_others_confirm_them() {
    // A look-up confirms a server for 10 s, and the others do so for leases that end within 30 s.
    let (cluster, client) = with_old_password(3, 40 * SECOND).await;
    sleep(4 * SECOND).await;
    let grant = client.acquire("r", AcquireOptions::new()).await.unwrap();
    assert_unavailable(&client.acquire("long", once().lease(25 * SECOND)).await);
    client.extend_by(&grant, SECOND).await.unwrap();
    assert_unavailable(&client.extend_by(&grant, 19 * SECOND).await);
    // The servers may have added that time, and a renewal must not report it.
    client.extend(&grant, 10 * SECOND).await.unwrap();
    assert!(grant.valid_until() < SystemClock.now() + 20 * SECOND);
    cluster.kill(0);
    assert!(eventually(SLOW_STEP, async || missing_votes(&client).await == 3).await);
}

#[tokio::test]
async fn a_durable_replica_that_is_restarted_as_the_primary_is_rebuilt() {
    let (cluster, replica) =
        (RedisCluster::start_durable(3), RedisServer::builder().durable().start());
    follow(&replica, &cluster[0]).await;
    let holder = client(&cluster, MAX_LEASE).await;
    let is_replicated =
        async || replica.get("everlock~marker") == cluster[0].get("everlock~marker");
    operator(cluster.urls()).status().await;
    assert!(eventually(SLOW_STEP, is_replicated).await);
    replica.kill();
    let _grant = holder.acquire("r", once()).await.unwrap();
    assert!(holder.drained(SETTLED).await);
    drop(holder);
    replica.restart();
    let moved = [replica.url(), cluster[1].url(), cluster[2].url()];
    assert!(operator(moved).repair(SLOW_STEP).await.unwrap().is_complete());
    assert_eq!(locks_on(&replica), ["r"]);
}

#[tokio::test]
async fn a_spare_server_with_old_data_is_rebuilt_however_long_it_has_run() {
    let (cluster, spare) = (RedisCluster::start(3), RedisServer::start());
    let limits = Limits::new().recovery_wait(Duration::ZERO);
    operator(cluster.urls()).init_with(new_servers().limits(limits)).await.unwrap();
    spare.command(&["SET", "everlock~marker", &cluster[0].get("everlock~marker").unwrap()]);
    let holder = connect_to(cluster.urls()).await;
    let _grant = holder.acquire("r", once()).await.unwrap();
    // Longer than the wait, which is the discovery time.
    sleep(7 * SECOND).await;
    drop(holder);
    let moved = [spare.url(), cluster[1].url(), cluster[2].url()];
    assert!(operator(moved).repair(SLOW_STEP).await.unwrap().is_complete());
    assert_eq!(locks_on(&spare), ["r"]);
}
