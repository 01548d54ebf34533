//! Hazard: Redis servers that lose data in a failover or under load, and whose votes still count.

use crate::support::prelude::*;

fn has_marker(server: &RedisServer) -> bool {
    server.command(&["EXISTS", "everlock~marker"]).contains('1')
}

#[tokio::test]
async fn a_promoted_replica_that_missed_a_grant_does_not_make_a_second_holder() {
    // The replica has run for longer than the maximum lease, so its start time does not show that its
    // data is old. It is disconnected. Then its master and another node grant a lock, the master is
    // killed, and the replica replaces it.
    const MAX_LEASE: Duration = Duration::from_secs(3);
    let [master, second, third, replica] = [(); 4].map(|()| RedisServer::start());
    let nodes = [master.url(), second.url(), third.url()];
    let builder = bare().node_urls(nodes);
    let before = builder.initialise_new(Some(MAX_LEASE)).connect().await.unwrap();
    master.command(&["CONFIG", "SET", "repl-diskless-sync-delay", "0"]);
    let port = master.port().to_string();
    replica.command(&["REPLICAOF", "127.0.0.1", &port]);
    sleep(MAX_LEASE + ms(1_500)).await;
    assert!(has_marker(&replica), "the replica needs the marker");
    replica.command(&["REPLICAOF", "NO", "ONE"]);
    third.pause();
    let options = once().lease(MAX_LEASE);
    let grant = before.acquire("r", options.clone()).await.unwrap();
    // Otherwise it would copy its lock to the third node, and the replica would not matter.
    drop(before);
    master.kill();
    third.resume();
    let nodes = [replica.url(), second.url(), third.url()];
    let after = bare().node_urls(nodes).connect().await.unwrap();
    // The third node may have executed the first client's request after it was resumed.
    third.command(&["DEL", "r"]);
    let other = after.acquire("r", options).await;
    assert!(grant.is_valid(), "the test needs a valid grant");
    assert!(other.is_err(), "{other:?} while {grant:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_that_loses_its_marker_under_load_gets_it_back() {
    let cluster = RedisCluster::start(3);
    let (proxies, client) = behind_proxies(&cluster, SECOND).await;
    for proxy in &proxies {
        proxy.replies(Flow::Delay(ms(5)));
    }
    // Tasks that acquire and release without a pause.
    let mut load = JoinSet::new();
    for number in 0..32 {
        let client = client.clone();
        load.spawn(async move {
            loop {
                let options = once().lease(ms(900));
                if let Ok(grant) = client.acquire(format!("r{number}"), options).await {
                    let _ = client.release(&grant).await;
                } else {
                    sleep(ms(3)).await;
                }
            }
        });
    }
    sleep(ms(500)).await;
    cluster[0].command(&["FLUSHALL"]);
    let restored = eventually(ms(3_000), async || has_marker(&cluster[0])).await;
    drop(load);
    assert!(restored, "the marker was not restored under load");
}
