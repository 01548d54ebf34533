//! Hazard: the client of a proxy starves, since another proxy is nearer to the server.

use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use everlock_testkit::{FaultProxy, Flow, RedisCluster};
use futures_util::future::join_all;
use serde_json::json;
use tokio::time::sleep;

use crate::support::{Client, Proxy, init};

#[tokio::test]
async fn the_client_of_a_farther_proxy_gets_its_turns() {
    let servers = RedisCluster::start(1);
    init(&servers.urls()).await;
    let link = FaultProxy::in_front_of(&servers[0]).await;
    let start = async |url| Proxy::over_urls(&[url], &["--node-timeout", "5s"]).await.ready().await;
    let (far, near) = tokio::join!(start(link.url()), start(servers[0].url()));
    // Times are in milliseconds. `crosses` sends each release to the other proxy.
    for (distance, rivals, hold, fifo, crosses, total, least) in [
        (2, 1, 50, false, false, 48, 12),
        (2, 1, 50, false, true, 48, 12),
        (2, 1, 1_000, false, false, 10, 3),
        (20, 10, 5, true, false, 330, 5),
    ] {
        link.requests(Flow::Delay(Duration::from_millis(distance)));
        let (taken, key) = (AtomicU32::new(0), format!("{hold} {crosses}"));
        let contend = async |proxies: [Client; 2]| {
            let mut own = 0;
            while taken.load(Ordering::Relaxed) < total {
                let uuid = uuid::Uuid::now_v7().to_string();
                let answer = proxies[0]
                    .acquire(json!({"key": key, "uuid": uuid, "wait": 60_000, "fifo": fifo}))
                    .await;
                assert_eq!(answer.status, 200, "{answer:?}");
                own += u32::from(taken.fetch_add(1, Ordering::Relaxed) < total);
                sleep(Duration::from_millis(hold)).await;
                assert_eq!(proxies[usize::from(crosses)].release(&key, &uuid).await.status, 200);
            }
            own
        };
        let proxies = |client| if client == 0 { [&far, &near] } else { [&near, &far] };
        let shares = join_all((0..=rivals).map(|it| contend(proxies(it).map(Proxy::client)))).await;
        assert!(shares.iter().all(|it| *it >= least), "{key}: {shares:?}");
    }
}
