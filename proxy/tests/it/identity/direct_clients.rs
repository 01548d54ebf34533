//! Hazard: a client on the nodes locks as `anonymous`, beside a proxy that locks for the identity of an API key.

use std::time::Duration;

use everlock::{AcquireOptions, Error, Redlock, RedlockBuilder};
use everlock_testkit::{ClusterMode, RedisCluster, RedisServer, eventually};
use futures_util::future::join_all;
use serde_json::json;

use super::setup::{Holder, SECRET, SECRETS_ENV, guarded, issue, revoke};
use crate::support::{Proxy, SOON, cluster, init, run, words};

const SIGN: &str = "Evermind~keys-required";
const REFUSAL: &str = "requires API keys, but this client names no identity";

fn direct(urls: &[String]) -> RedlockBuilder {
    Redlock::builder().node_urls(urls).node_timeout(Duration::from_secs(2))
}

fn with_parameter(urls: &[String], parameter: &str) -> Vec<String> {
    let joint = |url: &String| if url.contains('?') { '&' } else { '?' };
    urls.iter().map(|url| format!("{url}{}{parameter}", joint(url))).collect()
}

async fn is_refused(builder: RedlockBuilder) -> bool {
    builder.connect().await.is_err_and(|error| error.to_string().contains(REFUSAL))
}

async fn is_contended(builder: RedlockBuilder) -> bool {
    let (client, once) = (builder.connect().await.unwrap(), AcquireOptions::new().retries(0));
    match client.acquire("order:1", once).await {
        Err(Error::Contended { .. }) => true,
        grant => client.release(&grant.unwrap()).await.map(|_| false).unwrap(),
    }
}

async fn everlock(line: &str, urls: &[String]) -> (Option<i32>, String) {
    let env = [("EVERLOCK_NODES", &*urls.join(" ")), ("EVERLOCK_NODE_TIMEOUT", "2s")];
    let (status, output) = run(&words(line), &env).await;
    (status.code(), output)
}

/// A proxy through which the identity `shop` holds `order:1`.
async fn shop(urls: &[String]) -> Proxy {
    let proxy = guarded(urls, SECRET, &["--node-timeout", "2s"]).await.ready().await;
    let holder = Holder::new(proxy.client(), &issue("shop", SECRET).await);
    let held = holder.post("/lock/acquire", &json!({"key": "order:1", "lease": 60_000})).await;
    assert_eq!(held.status, 200, "{held:?}");
    proxy
}

#[tokio::test(flavor = "multi_thread")]
async fn a_client_must_name_its_identity_beside_a_proxy_with_keys() {
    let (one, three) = (RedisServer::start(), RedisCluster::start(3));
    let slots = ClusterMode::start(3, 0);
    for urls in [vec![one.url() + "?prefix=app:"], three.urls(), vec![slots.url()]] {
        init(&urls).await;
        assert!(!is_contended(direct(&urls)).await, "no proxy runs yet");
        let _proxy = shop(&urls).await;
        assert!(is_refused(direct(&urls)).await, "{urls:?}");
        let named = with_parameter(&urls, "identity=shop");
        assert!(
            is_contended(direct(&named)).await
                && is_contended(direct(&urls).identity("shop")).await
        );
        assert!(is_contended(direct(&named).identity("shop")).await);
        assert!(!is_contended(direct(&urls).identity("anonymous")).await);
        assert!(!is_contended(direct(&with_parameter(&urls, "identity=anonymous"))).await);
        // These have no proxy with keys.
        assert!(!is_contended(direct(&urls).global_prefix("Other")).await);
        assert!(!is_contended(direct(&urls).global_prefix("")).await);
        for line in ["lock order:1 -- true", "acquire order:1", "status order:1", "list"] {
            let (code, output) = everlock(line, &urls).await;
            assert!(code == Some(2) && output.contains(REFUSAL), "{line}: {code:?} {output}");
        }
        assert_eq!(everlock("lock order:1 --wait 0s -- true", &named).await.0, Some(75));
        let (_, scope) = everlock("status other", &named).await;
        assert!(scope.contains("under the identity shop"), "{scope}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn running_clients_and_operators_go_on_when_a_proxy_with_keys_starts() {
    let nodes = RedisCluster::start(3);
    let urls = nodes.urls();
    init(&urls).await;
    let running = direct(&urls).connect().await.unwrap();
    let guard = running.mutex("job").lock().await.unwrap();
    assert_eq!(everlock("acquire script --uuid u --lease 1m", &urls).await.0, Some(0));
    let _proxy = shop(&urls).await;
    for server in nodes.servers() {
        server.command(&["CLIENT", "KILL", "TYPE", "normal"]);
    }
    let other = running.mutex("other");
    assert!(eventually(SOON, async || other.lock().await.is_ok()).await && guard.is_valid());
    for line in ["extend script --uuid u --lease 1m", "release script --uuid u"] {
        let (code, output) = everlock(line, &urls).await;
        assert_eq!(code, Some(0), "{line}: {output}");
    }
    for command in ["status", "repair"] {
        let (_, output) = cluster(command, &urls, &[]).await;
        assert!(!output.contains(REFUSAL) && !output.is_empty(), "{command}: {output}");
    }
    assert_eq!(revoke(&urls, &issue("shop", SECRET).await).await.0, Some(0));
}

#[tokio::test(flavor = "multi_thread")]
async fn operators_learn_whom_the_sign_refuses() {
    const EFFECT: &str =
        "with the global prefix App and without an identity, is refused at its next start";
    let (one, three) = (RedisServer::start(), RedisCluster::start(3));
    let slots = ClusterMode::start(3, 0);
    for urls in [vec![one.url() + "?prefix=app:"], three.urls(), vec![slots.url()]] {
        init(&urls).await;
        let status = async |flags: &str| {
            let (code, output) = everlock(&format!("cluster status {flags}"), &urls).await;
            assert_eq!(code, Some(0), "{output}");
            output
        };
        assert!(!status("--global-prefix App").await.contains("API keys"), "no proxy runs yet");
        let flags = ["--node-timeout", "2s", "--global-prefix", "App"];
        let proxy = guarded(&urls, SECRET, &flags).await.ready().await;
        for text in [
            proxy.process.output(),
            status("--global-prefix App").await,
            status("--global-prefix App --json").await,
        ] {
            let warning = text.lines().find(|line| line.contains(EFFECT)).expect(&text);
            let job = "lock job --global-prefix App -- true";
            let (code, output) = everlock(job, &urls).await;
            assert!(code == Some(2) && output.contains(REFUSAL), "{output}");
            let cured = with_parameter(&urls, warning.split('`').nth(1).unwrap());
            let (code, output) = everlock(job, &cured).await;
            assert_eq!(code, Some(0), "{output}");
        }
        assert!(!status("").await.contains("API keys"), "no proxy has the default global prefix");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_sign_outlasts_one_fault_and_ends_without_a_proxy() {
    let nodes = RedisCluster::start(3);
    let urls = nodes.urls();
    init(&urls).await;
    let proxy = shop(&urls).await;
    let are_signed = async || nodes.servers().iter().all(|server| server.get(SIGN).is_some());
    assert!(eventually(SOON, are_signed).await);
    nodes[1].command(&["FLUSHALL"]);
    assert!(is_refused(direct(&urls)).await && eventually(SOON, are_signed).await);
    nodes.kill(0);
    assert_eq!(join_all((0..50).map(|_| is_refused(direct(&urls)))).await, [true; 50]);
    drop(proxy);
    for server in &nodes.servers()[1..] {
        assert!((1..=180_000).contains(&server.ttl_ms(SIGN)));
        server.command(&["PEXPIRE", SIGN, "0"]);
    }
    direct(&urls).connect().await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_client_that_starts_in_an_outage_gets_no_lock_afterwards() {
    let server = RedisServer::start();
    let urls = [server.url()];
    init(&urls).await;
    let _proxy = shop(&urls).await;
    server.pause();
    let client = Redlock::builder().node_urls(&urls).connect().await.unwrap();
    server.resume();
    let is_told = async || {
        let refusal = client.acquire("order:1", AcquireOptions::new().retries(0)).await;
        refusal.unwrap_err().to_string().contains(REFUSAL)
    };
    assert!(eventually(SOON, is_told).await);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_identity_of_a_url_counts_or_is_refused_wherever_the_url_is_used() {
    let nodes = RedisCluster::start(3);
    init(&nodes.urls()).await;
    let urls = with_parameter(&nodes.urls(), "identity=shop");
    let open = Proxy::over_urls(&urls, &["--node-timeout", "2s"]).await.ready().await;
    let held = open.client().acquire(json!({"key": "order:1", "lease": 60_000})).await;
    assert!(held.status == 200 && is_contended(direct(&urls)).await, "{held:?}");

    let serve = ["serve", "--auth", "keys", "--listen", "127.0.0.1:0", "--node", &urls.join(",")];
    let (status, output) = run(&serve, &[(SECRETS_ENV, SECRET)]).await;
    assert!(status.code() == Some(2) && output.contains("each API key has its own"), "{output}");
    let (code, output) = everlock("status order:1 --identity anonymous", &urls).await;
    assert!(code == Some(2) && output.contains("two identities"), "{output}");
    for (parameter, problem) in [
        ("identity=other", "two identities"),
        ("identity=shop&identity=other", "two values"),
        ("identity=", "1 to 64 of"),
        ("identity=a:b", "1 to 64 of"),
    ] {
        let urls = [&urls[..2], &with_parameter(&nodes.urls()[2..], parameter)].concat();
        let error = direct(&urls).connect().await.unwrap_err().to_string();
        assert!(error.contains(problem), "{parameter}: {error}");
    }
}
