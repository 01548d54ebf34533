//! Hazard: the holder that a server stores apart from the others (`newest` in `holders.lua`) is overlooked.

use crate::inspect::listing::listed;
use crate::support::prelude::*;

/// A node stores such a holder apart from the others, until anything else happens to the lock.
#[tokio::test]
async fn a_holder_that_comes_and_goes_counts_like_any_other() {
    let cluster = RedisCluster::start(1);
    let client = builder(&cluster).global_prefix("Evermind").node_timeout(SLOW_STEP);
    let client = client.initialise_new(Some(MAX_LEASE)).connect().await.unwrap();
    let server = &cluster.servers()[0];
    let permit = |lease| once().permits(2).lease(lease);
    let key = |suffix| format!("Evermind{suffix}:anonymous:s");
    let left = || Duration::from_millis(server.command(&["PTTL", &key("")]).parse().unwrap());
    let stays = client.acquire("s", permit(MINUTE / 2)).await.unwrap();
    let come_and_go = async || loop {
        let grant = client.acquire("s", permit(MINUTE)).await.unwrap();
        if server.command(&["HGET", &key("~holders"), "newest"]).ends_with(grant.owner().as_str()) {
            assert!(left() > MINUTE / 2);
            return grant;
        }
        client.release(&grant).await.unwrap();
    };
    for then in ["nothing", "list", "extend", "rival", "full"] {
        let grant = timeout(SLOW_STEP, come_and_go()).await.unwrap();
        match then {
            "list" => assert_eq!(listed(&client, "s").await[0].holders.len(), 2),
            "extend" => _ = client.extend(&grant, MINUTE).await.unwrap(),
            "rival" => drop(client.acquire("s", permit(MINUTE)).await.unwrap_err()),
            "full" => drop(server.command(&["CONFIG", "SET", "maxmemory", "1"])),
            _ => {}
        }
        client.release(&grant).await.unwrap();
        assert!((SECOND..=MINUTE / 2).contains(&left()), "after {then}");
    }
    server.command(&["CONFIG", "SET", "maxmemory", "0"]);
    let grant = timeout(SLOW_STEP, come_and_go()).await.unwrap();
    client.release(&stays).await.unwrap();
    assert!(left() > MINUTE / 2);
    client.release(&grant).await.unwrap();
    assert!(!server.keys().iter().any(|key| key.starts_with("Evermind")));
}
