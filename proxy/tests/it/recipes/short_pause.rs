//! `?pause=` and short recovery waits on real servers: wrong URLs, responses, warnings and holders.

use everlock_testkit::{RedisCluster, RedisServer, eventually};
use serde_json::{Value, json};

use super::{Holder, assert_says, fails, initialised, replica_of, succeeds};
use crate::support::{Proxy, SOON, run, words};

const SHORT: &str = "30s&pause=5s";

#[tokio::test]
async fn a_wrong_pause_is_refused_with_the_right_form_and_stores_nothing() {
    let servers = RedisCluster::start(3);
    let (url, form) = (servers[0].url(), "?init=30s&pause=5s");
    let others = format!("init={SHORT},{},{}", servers[1].url(), servers[2].url());
    for (query, remedy) in [
        ("pause=5s", form),
        ("init=test&pause=5s", form),
        ("init=30s&pause=5", form),
        ("init=30s&pause=", form),
        ("init=30s&pause=4999ms", form),
        ("init=30s&pause=30s", form),
        ("init=30s&pause=5s&pause=6s", form),
        ("init=30s?pause=5s", "join further parameters with &"),
        ("init=30s&prefix=a:?pause=5s", "write &pause="),
        (&others, "only for a single server"),
    ] {
        assert_says(&fails(&format!("lock k --node {url}?{query} -- true")).await, remedy);
        assert_says(&fails(&format!("cluster init --new --node {url}?{query}")).await, remedy);
    }
    let slow = format!("--node {url}{form} --node-timeout 1s");
    for line in [format!("lock k {slow} -- true"), format!("serve --listen 127.0.0.1:0 {slow}")] {
        assert_says(
            &fails(&line).await,
            "write pause=7s or more, or lower the node timeout to 500ms",
        );
    }
    assert!(servers.servers().iter().all(|server| server.keys().is_empty()));
}

#[tokio::test]
async fn only_a_url_with_pause_compares_the_maximum_lease() {
    let (server, old) = (RedisServer::start(), RedisServer::start());
    let url = server.url();
    initialised(&url, SHORT).await;
    let marker = server.get("everlock~marker");
    for other in ["30s", "60s&pause=5s", "30s&pause=10s"] {
        let refusal = fails(&format!("lock k --node {url}?init={other} -- true")).await;
        assert_says(&refusal, "init=30s&pause=5s");
    }
    assert_eq!(server.get("everlock~marker"), marker);
    succeeds(&format!("lock k --node {url}?init=3s -- true")).await;
    succeeds(&format!("lock k --node {url}?pause=5000ms&init=30s -- true")).await;

    let url = old.url();
    succeeds(&format!(
        "cluster init --new --node {url} --format 3 --max-lease 30s --recovery-wait 3s"
    ))
    .await;
    assert_says(
        &fails(&format!("lock k --node {url}?init={SHORT} -- true")).await,
        "cluster upgrade",
    );
}

#[tokio::test]
async fn the_first_pause_is_short_too() {
    for command in ["cluster init --unattended", "status k"] {
        let server = RedisServer::start();
        let node = format!("--node {}?init={SHORT}", server.url());
        run(&words(&format!("{command} {node}")), &[]).await;
        // The fifth field is the end of the wait, in microseconds.
        let marker = server.get("everlock~marker").unwrap();
        let end: u64 = marker.split(' ').nth(4).unwrap().parse().unwrap();
        let now: u64 = server.command(&["TIME"]).lines().next().unwrap().parse().unwrap();
        assert!((1..=now + 6).contains(&(end / 1_000_000)), "{command} at {now}: {marker}");
    }
}

#[tokio::test]
async fn grants_and_extensions_say_how_soon_to_renew_if_the_lease_outlasts_the_wait() {
    for (init, lease, within) in
        [(SHORT, 30_000, json!(1_666)), (SHORT, 3_000, Value::Null), ("30s", 30_000, Value::Null)]
    {
        let server = RedisServer::start();
        let proxy =
            Proxy::over_urls(&[initialised(&server.url(), init).await], &[]).await.ready().await;
        let body = json!({"key": "k", "uuid": "u", "lease": lease}).to_string();
        for path in ["/lock/acquire", "/lock/extend"] {
            let answer = proxy.client().post(path, body.clone()).await;
            assert_eq!((answer.status, &answer.json["renewWithin"]), (200, &within), "{answer:?}");
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn commands_keep_their_locks_through_a_flush_with_a_short_recovery_wait() {
    let server = RedisServer::start();
    let node = format!("--node {}", server.url());
    succeeds(&format!("cluster init --new {node} --recovery-wait 3s")).await;
    let proxy = Proxy::over_urls(&[server.url()], &[]).await.ready().await;
    let holders = [
        Holder::start(&format!("direct {node} --lease 2m")).await,
        Holder::start(&format!("served --base-url http://{} --lease 2m", proxy.addr)).await,
    ];
    server.command(&["FLUSHALL"]);
    let rival = proxy.client();
    assert!(eventually(SOON, async || rival.try_acquire("new", "u").await.status == 200).await);
    for (key, holder) in ["direct", "served"].into_iter().zip(holders) {
        assert_eq!(rival.try_acquire(key, "u").await.status, 409, "{key}");
        holder.assert_running();
    }
}

#[tokio::test]
async fn the_status_warns_of_what_a_short_pause_gives_up() {
    let (short, full) = (RedisServer::start(), RedisServer::start());
    let status = async |url: String| succeeds(&format!("cluster status --node {url}")).await;
    let said = status(initialised(&short.url(), SHORT).await).await;
    assert_says(
        &said,
        "warning: each holder with a lease above 3s must renew its lock within the pause of 5s",
    );
    assert_says(
        &said,
        "survives: a short failover whose old primary has stopped: running holders keep their locks if they renew them within the pause",
    );
    assert_says(&said, "a lock can get a second holder, however long the pause is");
    let said = status(short.url()).await;
    assert_says(&said, "can get a second holder in each event under `ends`");
    assert!(!said.contains("a short failover"), "{said}");
    let said = status(initialised(&full.url(), "30s").await).await;
    assert!(!said.contains("second holder"), "{said}");
}

#[tokio::test]
async fn a_client_warns_once_of_a_pause_beside_a_replica() {
    let server = RedisServer::start();
    let url = initialised(&server.url(), SHORT).await;
    // The command renews its lock once.
    let lock = async || succeeds(&format!("lock k --node {url} -- sleep 2")).await;
    assert_eq!(lock().await, "", "there is no replica");
    let _replica = replica_of(&server).await;
    let output = lock().await;
    assert_eq!(output.matches("however long the pause is").count(), 1, "{output}");
    assert!(!output.contains("fenced"), "{output}");
}

#[tokio::test]
async fn a_quorum_needs_different_zones_if_most_of_its_servers_have_replicas() {
    let servers = RedisCluster::start(3);
    let nodes = format!("--node {}", servers.urls().join(","));
    succeeds(&format!("cluster init --new {nodes} --max-lease 30s")).await;
    let status = async || succeeds(&format!("cluster status {nodes}")).await;
    let _first = replica_of(&servers[0]).await;
    assert!(!status().await.contains("needs:"));
    let _others = (replica_of(&servers[1]).await, replica_of(&servers[2]).await);
    assert_says(&status().await, "needs: servers in different zones");
    // Any accepted lease is safe.
    assert_eq!(succeeds(&format!("lock k {nodes} --lease 30s -- true")).await, "");
}
