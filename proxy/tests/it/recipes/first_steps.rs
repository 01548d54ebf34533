//! The way from a first try to production, with the URLs that people have.

use everlock_testkit::{RedisServer, Sentinels, TlsFiles};

use super::{assert_says, fails, initialised, replica_of, succeeds};

#[tokio::test]
async fn a_server_without_a_recovery_wait_is_reported_until_the_advice_is_followed() {
    let server = RedisServer::start();
    let node = format!("--node {}", server.url());
    let first_try = succeeds(&format!("lock k {node}?init=test -- true")).await;
    assert!(!first_try.contains("wait is zero"), "{first_try}");
    succeeds(&format!("cluster init {node}?init=test")).await;
    succeeds(&format!("cluster init {node} --recovery-wait 0s")).await;
    let warned = [
        format!("cluster status {node}"),
        format!("lock k {node} -- true"),
        format!("cluster init {node} --unattended"),
        format!("cluster init {node} --keep-limits"),
    ];
    for line in &warned {
        assert_says(&succeeds(line).await, "the recovery wait is zero");
    }
    assert_says(&fails(&format!("cluster init {node}")).await, "--recovery-wait 5m`");
    let cure = "cluster set --max-lease 30s --recovery-wait 30s";
    let refused =
        [format!("cluster init {node} --max-lease 30s"), format!("lock k {node}?init=30s -- true")];
    for line in &refused {
        assert_says(&fails(line).await, cure);
    }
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
    let lines = |url: &str| {
        [format!("cluster status --node {url}"), format!("lock k --node {url} -- true")]
    };
    for line in lines(&one) {
        assert_says(&succeeds(&line).await, "the URL lists 1 of 3 Sentinels");
    }
    let assert_no_warning = async |url: &str| {
        for line in lines(url) {
            assert!(!succeeds(&line).await.contains("the URL lists"), "{line}");
        }
    };
    assert_no_warning(&all).await;
    succeeds(&format!("cluster set --max-lease 5m --recovery-wait 5m --node {one}")).await;
    assert_no_warning(&one).await;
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
        format!("cluster init --node {wrong}"),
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
    for (time, tolerated, is_short) in [("30s", "15s", true), ("300s", "2m 30s", false)] {
        let server = RedisServer::start();
        let (_replica, url) = (replica_of(&server).await, initialised(&server.url(), time).await);
        let status = succeeds(&format!("cluster status --node {url}")).await;
        assert_says(&status, &format!("leave the old primary within {tolerated},"));
        assert_eq!(status.contains("write init=300s"), is_short, "{status}");
        assert!(!status.contains("shorten the pause"), "{status}");
    }
}

/// `testing/scenarios/setups.py` takes holders through the longer outage.
#[tokio::test]
async fn init_says_which_lease_outlives_a_failover() {
    let server = RedisServer::start();
    let line = format!("cluster init --node {}?init=30s&failover=fenced", server.url());
    assert_says(&succeeds(&line).await, "default of 10s covers only 2s, and 30s covers 14s");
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
    let output = succeeds(&format!("cluster init {}", node(&files.ca()))).await;
    assert!(!output.contains("hunter2") && server.info("db2").is_some(), "{output}");
    succeeds(&format!("lock k {} -- true", node(&files.ca()))).await;
    assert_says(&fails(&format!("cluster init {}", node(&other.ca()))).await, "certificate");
    assert_says(
        &fails(&format!("cluster init {}", node("/nowhere".as_ref()))).await,
        "ssl_ca_certs can't be read",
    );
}
