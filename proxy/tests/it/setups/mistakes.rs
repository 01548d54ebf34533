//! Hazard: after a usual mistake in a set-up, the program waits, reports success, or names no remedy.

use everlock_testkit::{RedisCluster, RedisServer, TempDir, TlsFiles, eventually};

use super::operate;
use crate::identity::setup::{Holder, SECRET, issue};
use crate::support::{Proxy, SOON, cluster, run};

/// The output of a `cluster init` that must fail.
async fn refusal(url: String, flags: &[&str]) -> String {
    let (status, output) = cluster("init", &[url], flags).await;
    assert_eq!(status.code(), Some(1), "{output}");
    output
}

#[tokio::test]
async fn a_scheme_that_does_not_fit_the_server_is_named() {
    let plain = RedisServer::start();
    let files = TlsFiles::make();
    let secure =
        RedisServer::builder().tls(&files.certificate(), &files.key(), &files.ca()).start();
    for (url, remedy) in [
        (plain.url().replace("redis:", "rediss:"), "answers without TLS): give its port"),
        (secure.url().replace("rediss:", "redis:"), "if the server expects TLS"),
    ] {
        let acquire = ["acquire", "k", "--node", &url, "--patience", "0s"];
        let is_named = async || run(&acquire, &[]).await.1.contains(remedy);
        assert!(eventually(SOON, is_named).await, "{}", run(&acquire, &[]).await.1);
    }
}

#[tokio::test]
async fn a_failed_login_mentions_spaces_around_the_password() {
    let server = RedisServer::builder().password("s3cret").start();
    for (password, query) in [("s3cret%20", ""), ("s3cret%20", "?protocol=resp2"), ("other", "")] {
        let url = format!("redis://:{password}@{}{query}", server.addr());
        let output = refusal(url, &["--wait", "10s"]).await;
        assert_eq!(output.contains("white space"), password != "other", "{output}");
        assert!(!output.contains("s3cret"), "{output}");
    }
}

#[tokio::test]
async fn init_fails_if_the_recovery_wait_stays_another_one() {
    let nodes = RedisCluster::start(1);
    let (urls, wait) = (nodes.urls(), ["--recovery-wait", "0s"]);
    operate("init", &urls, &[]).await;
    let output = refusal(urls[0].clone(), &wait).await;
    assert!(output.contains("`everlock cluster set --recovery-wait 0"), "{output}");
    for flag in ["--unattended", "--keep-limits"] {
        operate("init", &urls, &[wait[0], wait[1], flag]).await;
    }
    operate("set", &urls, &wait).await;
    operate("init", &urls, &wait).await;
}

#[tokio::test]
async fn the_flag_for_development_overrides_exported_nodes() {
    let server = RedisServer::start();
    let proxy = Proxy::dev("", &[("EVERLOCK_NODES", &server.url())]).await;
    assert_eq!(proxy.client().try_acquire("k", "u").await.status, 200);
    assert!(proxy.process.output().contains("EVERLOCK_NODES is ignored"));
    assert_eq!(server.keys(), [""; 0]);
}

#[tokio::test]
async fn files_may_end_their_lines_with_cr() {
    let folder = TempDir::new("cr");
    let [secrets, config] = ["secrets", "config"].map(|name| folder.path().join(name));
    std::fs::write(&secrets, format!("# production\r{SECRET}\r")).unwrap();
    let settings = format!("auth = 'keys'\rapi-key-secret-file = '{}'\r", secrets.display());
    std::fs::write(&config, settings).unwrap();
    let proxy = Proxy::dev(&format!("--config {}", config.display()), &[]).await;
    let holder = Holder::new(proxy.client(), &issue("acme", SECRET).await);
    assert_eq!(holder.try_acquire("k", "u").await.status, 200);
}
