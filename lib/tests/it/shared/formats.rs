//! Permits of format 2 stay valid and counted when the nodes are upgraded.

use super::permits;
use crate::support::prelude::*;

#[tokio::test]
async fn permits_from_before_an_upgrade_are_counted() {
    let cluster = RedisCluster::start(3);
    let running = format_2_client(&cluster, MAX_LEASE).await;
    for options in [permits(101), permits(3).take(2), once().upgradable()] {
        let error = running.acquire("r", options).await.unwrap_err().to_string();
        assert!(error.contains("everlock cluster upgrade"), "{error}");
    }
    let old = [
        running.acquire("r", permits(3)).await.unwrap(),
        running.acquire("r", permits(3)).await.unwrap(),
    ];
    assert!(running.drained(SETTLED).await);
    operator(cluster.urls()).upgrade().await.unwrap();

    // The running client has not seen the upgrade yet.
    let third = running.acquire("r", permits(3).retries(3)).await.unwrap();
    assert!(running.drained(SETTLED).await && cluster[0].get("r").is_some());
    let started = client(&cluster, MAX_LEASE).await;
    assert!(
        old.iter().all(|grant| grant.permit() != third.permit() && grant.token() < third.token())
    );
    assert_contended(&started.acquire("r", permits(3)).await);
    assert_contended(&started.acquire("r", permits(5)).await);
    assert_eq!(started.status("r").await.unwrap().permits_held, 3);
    started.release(&third).await.unwrap();
    assert_contended(&started.acquire("r", once().exclusive()).await);

    running.extend(&old[0], MINUTE).await.unwrap();
    let named = || LockRef::from((old[1].resource(), old[1].owner())).permits(3);
    started.extend(named(), MINUTE).await.unwrap();
    started.release(named()).await.unwrap();
    let two = started.acquire("r", permits(3).take(2).retries(10)).await.unwrap();
    started.release(&two).await.unwrap();
    running.release(&old[0]).await.unwrap();
    let _writer = started.acquire("r", once().exclusive().retries(10)).await.unwrap();
}
