//! Hazard: a client believes a Sentinel that a partition has just separated from the others.

use everlock::cluster::Limits;
use everlock_testkit::Sentinels;
use tokio::task::block_in_place;

use crate::support::prelude::*;

/// The maximum lease, which is also the recovery wait.
const LEASE: Duration = Duration::from_secs(4);
/// The Sentinel that is cut off, and one of the two others.
const ALONE: usize = 2;
const OF_MAJORITY: usize = 0;
/// The servers, by their first roles.
const PRIMARY: usize = 0;
const REPLICA: usize = 1;

/// Three Sentinels that begin no failover themselves, and a primary that votes.
async fn deployment(max_lease: Duration) -> Sentinels {
    let node = Sentinels::builder().sentinels(3).down_after(MINUTE).separable().start();
    let options = new_servers().format(4).limits(Limits::new().max_lease(max_lease));
    unhurried(node.url()).cluster().unwrap().init_with(options).await.unwrap();
    let is_copied = async || node.servers()[REPLICA].command(&["EXISTS", "everlock~marker"]) == "1";
    assert!(eventually(SLOW_STEP, is_copied).await);
    node
}

/// A client that a busy machine does not time out.
fn unhurried(url: String) -> RedlockBuilder {
    bare().node_urls([url]).node_timeout(3 * SECOND)
}

async fn connect(url: String) -> Redlock {
    unhurried(url).connect().await.unwrap()
}

/// Tries until the lock is granted.
async fn granted(client: &Redlock, name: &str) -> Grant {
    let deadline = Instant::now() + MINUTE;
    loop {
        match client.acquire(name, once().lease(LEASE)).await {
            Ok(grant) => return grant,
            Err(error) => assert!(Instant::now() < deadline, "{name}: {error}"),
        }
        sleep(ms(100)).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_sentinel_beside_the_old_primary_confirms_no_lock_that_outlasts_the_pause() {
    let node = deployment(LEASE).await;
    let cut_off = connect(node.url_beside(ALONE)).await;
    let rival = connect(node.url_beside(OF_MAJORITY)).await;
    // The first lock shows that this client works.
    let mut last = ("first".to_owned(), granted(&cut_off, "first").await);
    block_in_place(|| {
        node.separate(ALONE, PRIMARY);
        node.promote_by(OF_MAJORITY, REPLICA);
    });
    let taking = async {
        for name in (0..u32::MAX).map(|number| format!("r{number}")) {
            if let Ok(grant) = cut_off.acquire(&*name, once().lease(LEASE)).await {
                last = (name, grant);
            }
            sleep(ms(100)).await;
        }
    };
    tokio::select! {
        () = taking => unreachable!("there are enough names"),
        _ = granted(&rival, "after the pause") => {}
    }
    let (name, held) = last;
    let second = granted(&rival, &name).await;
    assert!(!held.is_valid(), "two holders: {held:?} and {second:?}");
    assert!(second.token() > held.token());
    block_in_place(|| node.reunite());
    assert!(granted(&cut_off, "healed").await.token() > second.token());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_sentinel_beside_the_replica_begins_no_pause_while_the_primary_grants() {
    let node = deployment(LEASE).await;
    block_in_place(|| {
        node.separate(ALONE, REPLICA);
        node.promote_by(ALONE, REPLICA);
    });
    let job = connect(node.url_beside(ALONE)).await;
    assert_unavailable(&job.acquire("job", once().lease(LEASE)).await);
    sleep(SECOND).await;
    drop(job);
    // A pause that this client had begun would be over.
    sleep(LEASE + 2 * SECOND).await;
    let holder = connect(node.url_beside(OF_MAJORITY)).await;
    let held = granted(&holder, "r").await;
    block_in_place(|| {
        node.reunite();
        node.wait_for_failover(PRIMARY);
    });
    let second = granted(&connect(node.url()).await, "r").await;
    assert!(!held.is_valid(), "two holders: {held:?} and {second:?}");
    assert!(second.token() > held.token());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn holders_outlive_a_failover_while_one_sentinel_is_dead_or_hung() {
    let run = async |fail: fn(&RedisServer)| {
        let node = deployment(MINUTE).await;
        fail(&node.sentinels()[ALONE]);
        let (holder, rival) = (connect(node.url()).await, connect(node.url()).await);
        let grants = join_all((0..50).map(|it| holder.acquire(format!("r{it}"), once()))).await;
        assert_contended(&rival.acquire("r0", once()).await);
        let promoted = &node.servers()[block_in_place(|| node.fail_over())];
        promoted.command(&["FLUSHALL"]);
        for grant in grants.into_iter().map(Result::unwrap) {
            let is_kept = async || holder.extend(&grant, MINUTE).await.is_ok();
            assert!(eventually(SLOW_STEP, is_kept).await);
        }
        assert!((0..50).all(|number| promoted.get(&format!("r{number}")).is_some()));
        assert_unavailable(&rival.acquire("r0", once()).await);
    };
    let runs = [RedisServer::kill, RedisServer::pause].map(|fail| tokio::spawn(run(fail)));
    join_all(runs).await.into_iter().for_each(Result::unwrap);
}

/// A URL that reaches the first two Sentinels through these links. The second link has a host name.
async fn behind_links(node: &Sentinels) -> ([FaultProxy; 2], String) {
    let [first, second, last] = node.sentinels() else { panic!("there are three") };
    let links = [FaultProxy::in_front_of(first).await, FaultProxy::in_front_of(second).await];
    let url = format!(
        "redis+sentinel://{},localhost:{},{}/locks",
        links[0].addr(),
        links[1].port(),
        last.addr()
    );
    (links, url)
}

async fn assert_lacks_majority(builder: RedlockBuilder) {
    let client = builder.connect().await.unwrap();
    let error = async || client.acquire("r", once()).await.unwrap_err().to_string();
    let says_why = async || error().await.contains("only 1 of 3 Sentinels answer");
    assert!(eventually(SLOW_STEP, says_why).await, "{}", error().await);
}

#[tokio::test]
async fn a_single_node_needs_the_answers_of_a_majority_and_waits_for_slow_ones() {
    let node = deployment(MINUTE).await;
    let (links, url) = behind_links(&node).await;
    let builder = || bare().node_urls([&url]);
    links[0].door(Door::Closed).await;
    links[1].replies(Flow::Delay(SECOND));
    assert!(granted(&connect(url.clone()).await, "distant").await.is_valid());

    links[1].replies(Flow::Stall);
    assert_lacks_majority(builder()).await;
    #[cfg(feature = "sentinel")]
    {
        use deadpool_redis::sentinel::{Config, SentinelServerType};
        let urls = [links[0].url(), links[1].url(), node.sentinels()[ALONE].url()];
        let config =
            Config::from_urls(urls, Sentinels::NAME.to_owned(), SentinelServerType::Master);
        assert_lacks_majority(bare().node_sentinel_config(&config)).await;
    }

    // A stale name leads to the last Sentinel, too.
    links[1].move_to(&node.sentinels()[ALONE]);
    links[1].heal().await;
    assert_lacks_majority(builder()).await;
    let without_id = [
        "-sentinel",
        "+sentinel|sentinels",
        "+sentinel|master",
        "+sentinel|get-master-addr-by-name",
    ];
    let command = [&["ACL", "SETUSER", "default"][..], &without_id].concat();
    assert_eq!(node.sentinels()[ALONE].command(&command), "OK");
    assert_lacks_majority(builder()).await;
    links[0].heal().await;
    assert!(granted(&connect(url).await, "healed").await.is_valid());
}

#[tokio::test]
async fn one_of_several_nodes_needs_the_answers_of_a_majority_too() {
    let node = Sentinels::builder().sentinels(3).replicas(0).down_after(MINUTE).start();
    let ((links, url), others) = (behind_links(&node).await, RedisCluster::start(2));
    let builder = || unhurried(url.clone()).node_urls(others.urls());
    builder().initialise_new(Some(MAX_LEASE)).connect().await.unwrap();
    join_all(links.iter().map(|link| link.door(Door::Closed))).await;
    let client = builder().connect().await.unwrap();
    assert!(granted(&client, "on the others").await.is_valid());
    others.kill(0);
    assert_lacks_majority(builder()).await;
    links[0].heal().await;
    assert!(granted(&client, "healed").await.is_valid());
}

#[tokio::test]
async fn a_look_up_breaks_off_no_tls_handshake_of_a_slow_sentinel() {
    let files = everlock_testkit::TlsFiles::make();
    let node = Sentinels::builder().sentinels(3).replicas(0).down_after(MINUTE).tls(&files).start();
    let (slow, link) = (&node.sentinels()[0], FaultProxy::in_front_of(&node.sentinels()[0]).await);
    link.replies(Flow::Delay(ms(150)));
    let url = node.url().replace(&slow.addr().to_string(), &link.addr().to_string()) + "?init=test";
    let client = unhurried(url).node_tls(trusting(&files)).connect().await.unwrap();
    while link.connections() < 5 {
        full_turn(&client, "r").await;
        sleep(ms(200)).await;
    }
    assert!(!slow.log().contains("Error accepting"), "{}", slow.log());
}
