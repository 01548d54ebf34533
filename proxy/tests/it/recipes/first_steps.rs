//! The way from a first try to production, with the URLs that people have.

use everlock_testkit::{RedisServer, Sentinels, TlsFiles};

use super::{assert_says, fails, initialised, replica_of, succeeds};

#[tokio::test]
async fn a_server_without_a_recovery_wait_is_reported_until_the_advice_is_followed() {
    let server = RedisServer::start();
    let node = format!("--node {}", server.url());
    let first_try = succeeds(&format!("lock k {node}?init=test -- true")).await;
    assert!(!first_try.contains("wait is zero"), "{first_try}");
    succeeds(&format!("cluster init --new {node}?init=test")).await;
    succeeds(&format!("cluster init --new {node} --recovery-wait 0s")).await;
    let warned = [
        format!("cluster status {node}"),
        format!("cluster init {node} --unattended"),
        format!("cluster init --new {node} --keep-limits"),
    ];
    for line in &warned {
        assert_says(&succeeds(line).await, "the recovery wait is zero");
    }
    assert_says(&fails(&format!("cluster init --new {node}")).await, "--recovery-wait 5m`");
    let cure = "cluster set --max-lease 30s --recovery-wait 30s";
    let refused = [
        format!("cluster init --new {node} --max-lease 30s"),
        format!("lock k {node}?init=30s -- true"),
    ];
    for line in &refused {
        assert_says(&fails(line).await, cure);
    }
    assert_says(&fails(&format!("lock k {node} -- true")).await, "its recovery wait is zero");
    succeeds(&format!("{cure} {node}?init=30s")).await;
    for line in warned.iter().chain(&refused) {
        assert!(!succeeds(line).await.contains("wait is zero"), "{line}");
    }
    assert_says(
        &succeeds(&format!("cluster upgrade --dry-run --json {node}")).await,
        r#""maxLease":30000,"#,
    );
}

#[tokio::test]
async fn a_url_with_too_few_sentinels_is_reported_until_the_advice_is_followed() {
    let node = Sentinels::builder().sentinels(3).replicas(0);
    let node = node.down_after(std::time::Duration::from_mins(1)).start();
    let (all, one) = (node.url(), format!("redis+sentinel://{}/locks", node.sentinels()[0].addr()));
    initialised(&all, "30s").await;
    let status = async |url: &str| succeeds(&format!("cluster status --node {url}")).await;
    let lock = async |url: &str| succeeds(&format!("lock k --node {url} -- true")).await;
    for part in ["the URL lists too few Sentinels", "for 3m 2s if"] {
        assert_says(&status(&one).await, part);
        assert!(!status(&all).await.contains(part));
    }
    assert_eq!(lock(&one).await, "");
    // Only a short pause makes that list unsafe.
    succeeds(&format!("cluster set --recovery-wait 3s --node {all}")).await;
    for said in [status(&one).await, lock(&one).await] {
        assert_says(&said, "the URL lists 1 of 3 Sentinels");
    }
    assert!(!(status(&all).await + &lock(&all).await).contains("the URL lists"));
}

#[tokio::test]
async fn a_second_question_mark_begins_no_deployment() {
    let server = RedisServer::builder().password("hunter2").start();
    let url = initialised(&server.url(), "30s&prefix=ci:").await;
    let hint = format!("'{}&failover=fenced'", url.replace("hunter2", "PASSWORD"));
    assert_says(&succeeds(&format!("cluster status --node {url}")).await, &hint);
    let wrong = format!("{url}?failover=fenced");
    for line in [
        format!("lock k --node {wrong} -- true"),
        format!("cluster init --new --node {wrong}"),
        format!("cluster move --node {url} --to {wrong}"),
    ] {
        assert_says(&fails(&line).await, "write &failover=");
    }
    assert!(server.keys().iter().all(|key| !key.contains('?')), "{:?}", server.keys());
    // Release 0.5.0 could initialise it.
    server.command(&["RENAME", "ci:everlock~marker", "ci:?failover=fencedeverlock~marker"]);
    for line in [format!("lock k --node {wrong} -- true"), format!("cluster status --node {wrong}")]
    {
        assert_says(&succeeds(&line).await, "that parameter has no effect");
    }
}

#[tokio::test]
async fn the_status_says_for_how_long_clients_may_reach_an_old_primary() {
    for (time, tolerated, pause) in [("30s", "2m 30s", "3m 2s"), ("30s&stale=45s", "45s", "1m 17s")]
    {
        let server = RedisServer::start();
        let (_replica, url) = (replica_of(&server).await, initialised(&server.url(), time).await);
        let status = succeeds(&format!("cluster status --node {url}")).await;
        assert_says(&status, &format!("to an old server within {tolerated};"));
        assert_says(&status, &format!("pauses: for {pause} if it has failed over"));
        assert_says(&status, "a loss of data, unless an old server may still grant locks");
    }
}

#[tokio::test]
async fn the_status_advises_an_append_only_file_only_to_a_server_without_one() {
    for (setting, is_advised) in [("no", true), ("yes", false)] {
        let server = RedisServer::builder().config("appendonly", setting).start();
        succeeds(&format!("cluster init --new --format 4 --node {}", server.url())).await;
        let status = succeeds(&format!("cluster status --node {}", server.url())).await;
        assert_eq!(status.contains("`appendonly yes`"), is_advised, "{status}");
    }
}

#[tokio::test]
async fn a_url_of_celery_has_its_login_database_and_certificates() {
    let (files, other) = (TlsFiles::make(), TlsFiles::make());
    let server = RedisServer::builder().password("hunter2").tls(
        &files.certificate(),
        &files.key(),
        &files.ca(),
    );
    let server = server.config("tls-auth-clients", "yes").start();
    let node = |ca: &std::path::Path| {
        format!(
            "--node rediss://{}?db=2&password=hunter2&ssl_cert_reqs=CERT_REQUIRED&ssl_ca_certs={}&ssl_certfile={}&ssl_keyfile={}",
            server.addr(),
            ca.display(),
            files.certificate().display(),
            files.key().display()
        )
    };
    let output = succeeds(&format!("cluster init --new {}", node(&files.ca()))).await;
    assert!(!output.contains("hunter2") && server.info("db2").is_some(), "{output}");
    succeeds(&format!("lock k {} -- true", node(&files.ca()))).await;
    assert_says(&fails(&format!("cluster init --new {}", node(&other.ca()))).await, "certificate");
    assert_says(
        &fails(&format!("cluster init --new {}", node("/nowhere".as_ref()))).await,
        "ssl_ca_certs can't be read",
    );
}
