//! Hazard: a writer or another permit beside a permit of format 2, on nodes that have the current format.

use super::permits;
use crate::support::prelude::*;

/// Stores the permit 1 of 2 for the owner `old` on some servers, and its sign on others, as a holder in format 2 has left them.
fn store(cluster: &RedisCluster, with_permit: [usize; 2], with_sign: [usize; 2]) {
    let now = std::time::UNIX_EPOCH.elapsed().unwrap().as_micros();
    for (nodes, key, owner) in [(with_permit, "r~permit1", "old"), (with_sign, "r~permits", "2")] {
        for node in nodes {
            cluster[node].command(&["SET", key, &format!("{now}+{now} {owner}"), "PX", "60000"]);
            cluster[node].command(&["ZADD", "everlock~tokens", &now.to_string(), key]);
        }
    }
}

async fn refuses_writers(client: &Redlock) {
    assert_contended(&client.acquire("r", once().exclusive()).await);
    assert!(client.rw_lock("r").try_write().await.unwrap().is_none());
}

async fn upgrade(cluster: &RedisCluster) -> bool {
    operator(cluster.urls()).upgrade().await.unwrap().is_complete()
}

#[tokio::test]
async fn a_name_waits_for_the_conversion_and_then_counts_the_permit() {
    let (cluster, client) = real(3).await;
    store(&cluster, [0, 1], [1, 2]);
    refuses_writers(&client).await;
    assert_contended(&client.acquire("r", permits(2)).await);
    assert!(client.drained(SETTLED).await && upgrade(&cluster).await);

    // The rest has only one node of each of the first quorums.
    cluster.kill(1);
    refuses_writers(&client).await;
    let second = client.acquire("r", permits(2).retries(10)).await.unwrap();
    assert_eq!(second.permit(), Some(2));
    assert_contended(&client.acquire("r", permits(2)).await);
    let (name, owner) = (Resource::new("r").unwrap(), OwnerId::new("old").unwrap());
    let old = LockRef::from((&name, &owner)).permits(2);
    client.extend(old.clone(), MINUTE).await.unwrap();
    client.release(old).await.unwrap();
    client.release(&second).await.unwrap();
    upgrade(&cluster).await;
    let _writer = client.acquire("r", once().exclusive().retries(10)).await.unwrap();
}

#[tokio::test]
async fn a_permit_that_can_not_get_its_entry_is_reported_and_still_counts() {
    let (cluster, client) = real(3).await;
    // In format 2, a permit does not exclude a plain lock.
    let plain = client.acquire("r", once()).await.unwrap();
    held_everywhere(&cluster, &plain).await;
    store(&cluster, [0, 1], [0, 1]);
    assert!(!upgrade(&cluster).await);
    client.release(&plain).await.unwrap();
    refuses_writers(&client).await;
    assert!(client.drained(SETTLED).await && upgrade(&cluster).await);
    assert_eq!(client.status("r").await.unwrap().permits_held, 1);
}
