//! Hazard: after a failover by Sentinel, clients use the old primary, or a second owner gets a lock.

use everlock::Guard;
use everlock::cluster::Limits;
use everlock_testkit::{Sentinels, TlsFiles};
use tokio::task::block_in_place;
use tokio_util::sync::CancellationToken;

use crate::support::prelude::*;

/// Much less than the ten seconds after which a client looks up its nodes anyway.
const AT_ONCE: Duration = Duration::from_secs(5);

/// Sentinels that never take a slow machine for a failure.
fn calm(sentinels: usize) -> Sentinels {
    Sentinels::builder().sentinels(sentinels).down_after(MINUTE).start()
}

/// A marker has the run id of its server once a client has checked it there.
async fn is_used(server: &RedisServer, within: Duration) -> bool {
    let run_id = server.info("run_id").unwrap();
    let is_own = async || server.command(&["GET", "everlock~marker"]).contains(&run_id);
    eventually(within, is_own).await
}

/// Holds a lock of its own, and takes turns with the other workers on another one. Returns its lock and its turns.
async fn work(
    client: Redlock,
    number: usize,
    turn: Arc<AtomicU64>,
    end: CancellationToken,
) -> (Guard, u32) {
    let options = AcquireOptions::new().lease(MINUTE).wait(MINUTE);
    let own = client.lock(format!("own-{number}"), options.clone()).await.unwrap();
    let mut turns = 0;
    while turns == 0 || !end.is_cancelled() {
        let guard = client.lock(format!("shared-{}", number / 5), options.clone()).await.unwrap();
        let token = guard.token().as_u64();
        assert!(turn.swap(token, Ordering::SeqCst) < token, "tokens rise");
        sleep(ms(5)).await;
        assert_eq!(turn.load(Ordering::SeqCst), token, "there is one holder");
        drop(guard);
        turns += 1;
        let _ = timeout(3 * SECOND, end.cancelled()).await;
    }
    client.extend(&**own, MINUTE).await.unwrap();
    assert!(own.is_valid());
    (own, turns)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn fifty_workers_keep_their_locks_through_failovers_of_three_nodes() {
    let nodes = [calm(1), calm(1), Sentinels::start()];
    let urls = || nodes.iter().map(Sentinels::url);
    let builder = || bare().node_urls(urls()).node_timeout(2 * SECOND).patience(MINUTE);
    let rival = builder().initialise_new(Some(MAX_LEASE)).connect().await.unwrap();
    let (end, mut workers) = (CancellationToken::new(), JoinSet::new());
    let turns: [Arc<AtomicU64>; 10] = Default::default();
    let mut clients = Vec::new();
    // One process without optimisation can't keep up with the maintenance of many more.
    for _ in 0..5 {
        clients.push(builder().connect().await.unwrap());
    }
    for (number, client) in clients.iter().cycle().take(50).cloned().enumerate() {
        workers.spawn(work(client, number, Arc::clone(&turns[number / 5]), end.clone()));
    }
    let is_held = async || rival.status("own-0").await.is_ok_and(|it| it.holder.is_some());
    assert!(eventually(SLOW_STEP, is_held).await);
    let (trying, ended) = (rival.clone(), end.clone());
    let trying = tokio::spawn(async move {
        while !ended.is_cancelled() {
            assert!(trying.acquire("own-0", once()).await.is_err());
            sleep(ms(100)).await;
        }
    });
    // The old primary still accepts writes.
    let promoted = block_in_place(|| nodes[0].promote());
    assert!(is_used(&nodes[0].servers()[promoted], SLOW_STEP).await);
    assert!(all_vote(&rival, SLOW_STEP).await);
    let old = nodes[2].primary_index();
    nodes[2].servers()[old].kill();
    let promoted = block_in_place(|| nodes[2].wait_for_failover(old));
    assert!(is_used(&nodes[2].servers()[promoted], SLOW_STEP).await);
    for client in clients.iter().chain([&rival]) {
        assert!(all_vote(client, SLOW_STEP).await);
    }
    // Only the two new primaries are left.
    nodes[1].primary().kill();
    end.cancel();
    trying.await.unwrap();
    let ended = workers.join_all().await;
    assert!(ended.iter().map(|(_, turns)| turns).sum::<u32>() >= 50);
    assert_contended(&rival.acquire("own-0", once()).await);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn one_node_follows_a_failover_at_once_and_waits_for_earlier_leases() {
    let node = calm(3);
    let options = new_servers().limits(Limits::new().max_lease(SECOND));
    let client = bare().node_urls([node.url()]).initialise_with(options).connect().await.unwrap();
    let id = client.readiness().await.nodes[0].0.clone();
    assert!(id.as_str().starts_with("locks@127.0.0.1:"), "{id}");
    // The first Sentinel of the URL leads the failover, so the last one hangs.
    node.sentinels()[2].pause();
    let before = client.acquire("r", once().lease(SECOND)).await.unwrap();
    let promoted = &node.servers()[block_in_place(|| node.promote())];
    assert!(is_used(promoted, AT_ONCE).await);
    assert_unavailable(&client.acquire("other", once().lease(SECOND)).await);
    assert!(all_vote(&client, SLOW_STEP).await);
    let after = client.acquire("r", once().lease(SECOND)).await.unwrap();
    assert!(after.token() > before.token() && !before.is_valid());
    assert!(promoted.get("r").is_some());
    assert_eq!(client.readiness().await.nodes[0].0, id);
}

#[tokio::test]
async fn a_sentinel_counts_only_while_it_hears_a_majority() {
    let node = Sentinels::builder().sentinels(3).replicas(0).start();
    let only = format!("redis+sentinel://{}/locks", node.sentinels()[2].addr());
    let connect = async |url: &str| bare().node_urls([url]).connect().await.unwrap();
    operator([&only]).init_new(Some(MAX_LEASE)).await.unwrap();
    node.sentinels()[0].pause();
    for url in [&only, &node.url()] {
        let client = connect(url).await;
        assert!(all_vote(&client, SLOW_STEP).await);
        full_turn(&client, "r").await;
    }
    // The last Sentinel can't tell this from a partition, behind which the others have chosen another primary.
    node.sentinels()[1].kill();
    for url in [&only, &node.url()] {
        is_refused(url, "hears only 1 of 3 Sentinels").await;
    }
}

/// Waits until new clients of this URL get no lock, for this reason.
async fn is_refused(url: &str, why: &str) {
    let attempt = async || {
        let client = bare().node_urls([url]).connect().await.unwrap();
        client.acquire("r", once().lease(ms(100))).await.map(drop).map_err(|it| it.to_string())
    };
    let is_refused = async || attempt().await.is_err_and(|error| error.contains(why));
    assert!(eventually(SLOW_STEP, is_refused).await, "{url}: {:?}", attempt().await);
}

async fn is_usable(url: &str) {
    let client = bare().node_urls([url]).connect().await.unwrap();
    assert!(all_vote(&client, SLOW_STEP).await, "{url}");
    client.release(&client.acquire("usable", once()).await.unwrap()).await.unwrap();
}

#[tokio::test]
async fn a_sentinel_that_has_forgotten_the_others_is_no_majority() {
    let node = Sentinels::builder().sentinels(3).replicas(0).start();
    let [first, second, alone] = node.sentinels() else { panic!("there are three") };
    let only = format!("redis+sentinel://{}/locks", alone.addr());
    operator([node.url()]).init_new(Some(MAX_LEASE)).await.unwrap();
    // The others are behind a partition, where they may have chosen another primary.
    first.pause();
    second.pause();
    // It is left with its first configuration, as after a restart from a template.
    let has_forgotten = async || {
        alone.command(&["SENTINEL", "RESET", "locks"]);
        !alone.command(&["SENTINEL", "SENTINELS", "locks"]).contains("runid")
    };
    assert!(eventually(SLOW_STEP, has_forgotten).await);
    is_refused(&node.url(), "hears only 1 of 3 Sentinels").await;
    // Its quorum shows that there is another one.
    is_refused(&only, "hears only 1 of 2 Sentinels").await;
    second.resume();
    is_usable(&node.url()).await;
    is_usable(&only).await;
}

#[tokio::test]
async fn sentinels_that_remember_dead_ones_name_a_remedy_that_works() {
    let node = Sentinels::builder().sentinels(6).replicas(0).start();
    let (alive, dead) = node.sentinels().split_at(3);
    let addresses: Vec<_> = alive.iter().map(|it| it.addr().to_string()).collect();
    let url = format!("redis+sentinel://{}/locks", addresses.join(","));
    operator([&url]).init_new(Some(MAX_LEASE)).await.unwrap();
    dead.iter().for_each(RedisServer::kill);
    is_refused(&url, "hears only 3 of 6 Sentinels").await;
    is_refused(&url, "SENTINEL RESET").await;
    for sentinel in alive {
        sentinel.command(&["SENTINEL", "SET", "locks", "quorum", "2"]);
        sentinel.command(&["SENTINEL", "RESET", "locks"]);
    }
    is_usable(&url).await;
}

#[tokio::test]
async fn a_sentinel_with_two_addresses_counts_once() {
    let node = Sentinels::builder().sentinels(3).replicas(0).start();
    let [first, second, alone] = node.sentinels() else { panic!("there are three") };
    let twin = FaultProxy::in_front_of(alone).await;
    let url = format!("redis+sentinel://{},{},{}/locks", first.addr(), alone.addr(), twin.addr());
    operator([&url]).init_new(Some(MAX_LEASE)).await.unwrap();
    first.kill();
    is_usable(&url).await;
    second.kill();
    is_refused(&url, "hears only 1 of 3 Sentinels").await;
}

#[tokio::test]
async fn sentinels_and_their_primary_have_tls_and_separate_passwords() {
    let files = TlsFiles::make();
    let node = Sentinels::builder().replicas(0).server(RedisServer::builder().password("for-data"));
    let node = node.sentinel(RedisServer::builder().password("for+sentinel")).tls(&files).start();
    let builder = |end: &str| {
        let builder = bare().node_urls([node.url() + end]).node_tls(trusting(&files));
        builder.initialise_new(Some(MAX_LEASE))
    };
    let client = builder("/2?sentinel_password=for+sentinel").connect().await.unwrap();
    full_turn(&client, "r").await;
    assert!(node.primary().info("db2").is_some());
    let is_listening = async || node.sentinels()[0].command(&["CLIENT", "LIST"]).contains("sub=2");
    assert!(eventually(SETTLED, is_listening).await);
    for (end, words) in
        [("", "SENTINEL: NOAUTH"), ("?sentinel_password=for-data", "AUTH: WRONGPASS")]
    {
        let error = builder(end).connect().await.unwrap_err().to_string();
        assert!(error.contains(words) && error.contains("sentinel_password="), "{error}");
        assert!(!error.contains("for-data"), "{error}");
    }
}

#[tokio::test]
async fn a_client_follows_its_address_at_once_when_the_server_becomes_a_replica() {
    let (cluster, successor) = (RedisCluster::start(3), RedisServer::start());
    let (names, client) = behind_proxies(&cluster, MAX_LEASE).await;
    let grant = client.acquire("r", once()).await.unwrap();
    cluster[0].command(&["REPLICAOF", "127.0.0.1", "1"]);
    client.extend(&grant, MINUTE).await.unwrap();
    // The name changes later than the roles.
    sleep(SECOND / 2).await;
    names[0].move_to(&successor);
    assert!(is_used(&successor, AT_ONCE).await);
    assert!(all_vote(&client, SLOW_STEP).await);
    assert!(successor.get("r").is_some());
}
