//! Hazard: an idle client keeps the servers busy, or neglects them.

use crate::support::prelude::*;

/// Two rounds of the maintenance. After them, the highest time of a marker that no client has raised is over.
const WATCHED: Duration = Duration::from_secs(10);

/// Each connection logs in with one `HELLO`, and gets its name with another.
fn connections(server: &RedisServer) -> u64 {
    calls(server, "hello").div_ceil(2)
}

#[tokio::test]
async fn an_idle_client_sends_few_commands_and_gets_its_next_lock_at_once() {
    let check = async |nodes, policy: &'static str| {
        let cluster =
            RedisCluster::start_with(nodes, |_, server| server.config("maxmemory-policy", policy));
        let impatient = builder(&cluster).patience(Duration::ZERO).node_timeout(2 * SECOND);
        // With this wait, a look-up is valid for five seconds only.
        let client = impatient.initialise_new(Some(20 * SECOND)).connect().await.unwrap();
        sleep(2 * SECOND).await;
        let server = &cluster[0];
        let (opened, before, started) = (connections(server), calls(server, ""), Instant::now());
        sleep(WATCHED).await;
        // The test's own `INFO` counts, too.
        let sent = calls(server, "") - before - 1;
        assert!(sent <= started.elapsed().as_secs(), "{sent} commands for {nodes} with {policy}");
        assert_eq!(connections(server), opened);
        assert!(client.readiness().await.is_ready());
        let grant = client.acquire("r", once().lease(SECOND)).await.unwrap();
        assert_eq!(grant.attempts(), 1);
        client.release(&grant).await.unwrap();
    };
    tokio::join!(check(1, "noeviction"), check(1, "volatile-lru"), check(3, "volatile-lru"));
}

#[tokio::test]
async fn an_idle_client_rebuilds_the_nodes_that_lose_data() {
    let cluster = RedisCluster::start(5);
    let holder = client(&cluster, MAX_LEASE).await;
    let grant = holder.acquire("r", once().lease(MAX_LEASE)).await.unwrap();
    held_everywhere(&cluster, &grant).await;
    drop(holder);
    let _idle = client(&cluster, MAX_LEASE).await;
    sleep(SECOND).await;
    let is_rebuilt = async || cluster.count("r", grant.owner().as_str()) == 5;
    cluster[0].command(&["FLUSHALL"]);
    assert!(eventually(SLOW_STEP, is_rebuilt).await);
    cluster.restart(1);
    assert!(eventually(SLOW_STEP, is_rebuilt).await);
}

#[tokio::test]
async fn an_idle_client_notices_a_jump_that_the_stored_baseline_would_hide() {
    let cluster = RedisCluster::start_with_clocks(3);
    let _idle = client(&cluster, MAX_LEASE).await;
    let marker = || cluster[0].get("everlock~marker").unwrap();
    sleep(SECOND).await;
    let stored = marker();
    // Two baselines of this age would allow for a step of more than 0.4 s.
    sleep(2 * WATCHED).await;
    assert_eq!(marker(), stored);
    cluster.set_clock_offset(0, 400);
    assert!(eventually(SLOW_STEP, async || marker().contains("jumped")).await, "{}", marker());
}

#[tokio::test]
async fn distant_nodes_grant_a_lock_at_the_first_try_after_a_rest() {
    let check = async |nodes| {
        let cluster = RedisCluster::start(nodes);
        let links = join_all(cluster.servers().iter().map(FaultProxy::in_front_of)).await;
        for link in &links {
            link.both(Flow::Delay(ms(160)));
        }
        let far = bare().node_urls(links.iter().map(FaultProxy::url)).node_timeout(ms(900));
        let options = with_format(if nodes == 1 { 4 } else { 3 }, MAX_LEASE);
        let client = far.patience(Duration::ZERO).initialise_with(options).connect().await.unwrap();
        sleep(WATCHED + 2 * SECOND).await;
        let grant = client.acquire("r", once()).await.unwrap();
        client.extend(&grant, MINUTE).await.unwrap();
    };
    tokio::join!(check(1), check(3));
}

#[tokio::test]
async fn a_holder_on_one_server_seldom_opens_a_connection() {
    let cluster = RedisCluster::start(1);
    operator(cluster.urls()).init_with(with_format(4, 5 * MINUTE)).await.unwrap();
    let client = builder(&cluster).node_timeout(SLOW_STEP).connect().await.unwrap();
    let guard = client.mutex("r").lock().await.unwrap();
    let (before, started) = (connections(&cluster[0]), Instant::now());
    sleep(WATCHED).await;
    let opened = connections(&cluster[0]) - before;
    assert!(opened <= 1 + started.elapsed().as_secs() / 14, "{opened} connections");
    guard.release().await.unwrap();
}

#[tokio::test]
async fn an_active_client_reads_all_of_info_only_for_its_checks() {
    let server = RedisServer::builder().config("slowlog-log-slower-than", "0");
    let server = server.config("slowlog-max-len", "10000").start();
    let builder = bare().node_urls([server.url() + "?init=test"]).node_timeout(SLOW_STEP);
    let client = builder.connect().await.unwrap();
    server.command(&["SLOWLOG", "RESET"]);
    let started = Instant::now();
    for _ in 0..8 {
        full_turn(&client, "r").await;
        sleep(SECOND).await;
    }
    // In the log, the client's address follows the last argument.
    let log = server.command(&["SLOWLOG", "GET", "10000"]);
    let whole = log.matches("INFO\n127.0.0.1").count() as u64;
    assert!((1..=1 + started.elapsed().as_secs() / 4).contains(&whole), "{whole}");
}
