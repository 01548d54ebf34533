//! Hazard: a server with old data has run for long when it takes over, and grants a lock that is still held.

use everlock::cluster::InitOptions;

use crate::support::hosted::{Fields, Hosted};
use crate::support::prelude::*;

const LEASE: Duration = Duration::from_secs(3);
/// Longer than the recovery wait and the discovery time.
const SPARE_FOR: Duration = Duration::from_secs(11);
const NO_REPLICATION_IDS: Fields =
    &[("master_replid", ""), ("master_replid2", ""), ("second_repl_offset", "")];

/// Starts another server from a snapshot of this one.
fn copy_of(server: &RedisServer) -> RedisServer {
    let spare = RedisServer::start();
    spare.kill();
    assert_eq!(server.command(&["SAVE"]), "OK");
    std::fs::copy(server.dir().join("dump.rdb"), spare.dir().join("dump.rdb")).unwrap();
    spare.restart();
    assert!(spare.get("everlock~marker").is_some());
    spare
}

/// Takes a lock that the spare servers lack. A rival reaches them only after they have run for long.
async fn the_rival_waits(holder: &Redlock, spares: Vec<String>) {
    sleep(SPARE_FOR).await;
    let held = holder.acquire("r", AcquireOptions::new().lease(LEASE).wait(MINUTE)).await.unwrap();
    let rival = bare().node_urls(spares).connect().await.unwrap();
    let is_granted = async || {
        let Ok(next) = rival.acquire("r", once().lease(LEASE)).await else { return false };
        assert!(!held.is_valid(), "there are two holders");
        assert!(next.token() > held.token());
        true
    };
    assert!(eventually(MINUTE, is_granted).await, "locks don't return");
}

async fn copies_take_over(nodes: usize, options: InitOptions) {
    let cluster = RedisCluster::start(nodes);
    let holder = builder(&cluster).initialise_with(options).connect().await.unwrap();
    assert!(all_vote(&holder, SLOW_STEP).await);
    let spares: Vec<_> = cluster.servers().iter().map(copy_of).collect();
    the_rival_waits(&holder, spares.iter().map(RedisServer::url).collect()).await;
}

#[tokio::test]
async fn the_copy_of_a_single_server_waits_from_when_it_is_noticed() {
    copies_take_over(1, with_format(3, LEASE)).await;
}

#[tokio::test]
async fn copies_of_all_servers_wait_from_when_they_are_noticed() {
    copies_take_over(3, with_format(3, LEASE)).await;
}

#[tokio::test]
async fn a_promoted_replica_waits_although_it_hides_its_replication_ids() {
    let (cluster, replica) = (RedisCluster::start(1), RedisServer::start());
    let holder = client(&cluster, LEASE).await;
    assert!(all_vote(&holder, SLOW_STEP).await);
    cluster[0].command(&["CONFIG", "SET", "repl-diskless-sync-delay", "0"]);
    replica.command(&["REPLICAOF", "127.0.0.1", &cluster[0].port().to_string()]);
    let is_linked = async || replica.info("master_link_status").as_deref() == Some("up");
    assert!(eventually(SLOW_STEP, is_linked).await);
    replica.command(&["REPLICAOF", "NO", "ONE"]);
    let hosted = Hosted::start(replica.addr(), NO_REPLICATION_IDS).await;
    the_rival_waits(&holder, vec![hosted.url() + "?replica=unchecked&stale=1s"]).await;
}
