//! Hazard: the client of a proxy starves, since another proxy is nearer to the server, or its clients wait in another way.

use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use everlock_testkit::{FaultProxy, Flow, RedisCluster};
use futures_util::future::join_all;
use serde_json::{Value, json};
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

const HOLD: Duration = Duration::from_millis(100);

async fn proxies(servers: &RedisCluster, count: usize) -> Vec<Proxy> {
    init(&servers.urls()).await;
    let start = async |_| Proxy::over(servers, &["--node-timeout", "5s"]).await.ready().await;
    join_all((0..count).map(start)).await
}

/// The locks of each client, if all ask again and again until they have got `total` together. A client has the fields of
/// its requests, and the proxies to which it sends them in turn.
async fn shares(clients: &[(Value, &[Proxy])], total: u32) -> Vec<u32> {
    let taken = AtomicU32::new(0);
    let contend = async |(fields, proxies): &(Value, &[Proxy])| {
        let (mut own, mut proxies) = (0, proxies.iter().map(Proxy::client).cycle());
        while taken.load(Ordering::Relaxed) < total {
            let (mut body, uuid) = (fields.clone(), uuid::Uuid::now_v7().to_string());
            (body["key"], body["uuid"]) = ("job".into(), uuid.as_str().into());
            let answer = proxies.next().unwrap().acquire(body).await;
            if answer.status != 200 {
                assert_eq!(answer.code(), "contended", "{answer:?}");
                continue;
            }
            own += u32::from(taken.fetch_add(1, Ordering::Relaxed) < total);
            sleep(HOLD).await;
            let body = json!({"key": "job", "uuid": uuid, "shared": fields["upgradable"] == true});
            let answer = proxies.next().unwrap().post("/lock/release", body.to_string()).await;
            assert_eq!(answer.status, 200, "{answer:?}");
        }
        own
    };
    join_all(clients.iter().map(contend)).await
}

#[tokio::test]
async fn a_client_that_repeats_a_short_wait_gets_its_turns_on_one_proxy_and_on_two() {
    let servers = RedisCluster::start(1);
    let proxies = proxies(&servers, 6).await;
    let (of_rivals, own) = proxies.split_at(4);
    for own in [&own[..1], own] {
        let mut clients = vec![(json!({"wait": 250}), own)];
        clients.extend(of_rivals.chunks(1).map(|proxy| (json!({"wait": 60_000}), proxy)));
        let shares = shares(&clients, 50).await;
        assert!(shares.iter().all(|it| *it >= 5), "{} proxies: {shares:?}", own.len());
    }
}

#[tokio::test]
async fn upgradable_readers_on_two_proxies_and_a_writer_on_a_third_all_get_turns() {
    let servers = RedisCluster::start(1);
    let proxies = proxies(&servers, 3).await;
    let upgradable = json!({"wait": 30_000, "upgradable": true});
    let mut clients = vec![(upgradable.clone(), &proxies[..1]); 3];
    clients.extend([(upgradable, &proxies[1..2]), (json!({"wait": 30_000}), &proxies[2..])]);
    let shares = shares(&clients, 60).await;
    assert!(shares.iter().all(|it| *it >= 3), "{shares:?}");
}
