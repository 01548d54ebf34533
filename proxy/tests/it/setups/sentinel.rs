//! One node under Sentinel, whose failover loses the last writes.

use everlock_testkit::{FakePolar, RedisServer, ReservedPort, Sentinels, eventually};

use super::{PATIENT, operate, until_reported, use_each_kind_of_lock};
use crate::admin::{ADMIN, admin_of};
use crate::identity::licences::{LICENCE, delete, licence, licensed, made};
use crate::identity::setup::{Holder, SECRET, guarded, issue, revoke};
use crate::support::{Client, SOON};

#[tokio::test(flavor = "multi_thread")]
async fn locks_keys_and_usage_outlast_a_failover_that_loses_data() {
    let data = RedisServer::builder().password("s3cret").config("replica-read-only", "no");
    let sentinel = RedisServer::builder().password("s3cret2");
    let servers = Sentinels::builder().sentinels(2).server(data).sentinel(sentinel).start();
    let absent = ReservedPort::take();
    let query = "?prefix=app[1]:&protocol=resp2&sentinel_password=s3cret2";
    let urls = [servers.url().replace("/locks", &format!(",{}/locks", absent.addr())) + query];
    let polar = FakePolar::start([licence(LICENCE, None)]).await;
    operate("init", &urls, &["--max-lease", "1m", "--recovery-wait", "1s"]).await;
    let flags = [ADMIN, PATIENT].concat();
    let (mut first, second) =
        tokio::join!(licensed(&urls, &polar, &flags), licensed(&urls, &polar, &PATIENT));
    let (key, deleted) =
        (made(&first.client(), LICENCE).await, made(&first.client(), LICENCE).await);
    let holders = [&first, &second].map(|proxy| Holder::new(proxy.client(), &key));
    use_each_kind_of_lock(&holders[0], &holders[1]).await;
    assert_eq!(delete(&first.client(), LICENCE, &deleted).await.status, 204);
    let before = until_reported(&holders.each_ref(), &polar, 0).await;

    let replica = &servers.servers()[1];
    for name in replica.keys() {
        assert!(name.starts_with("app[1]:"), "{name}");
        if name.contains("~usage:") || name.contains("~revoked:") {
            replica.command(&["DEL", &name]);
        }
    }
    // The old primary still answers.
    servers.promote();
    let (code, output) = revoke(&urls, &issue("later", SECRET).await).await;
    assert_eq!(code, Some(0), "{output}");
    let restored = || async {
        let names = replica.keys();
        let set = names.iter().find(|name| name.contains("~revoked:"));
        // The third member records the state of the licence.
        set.is_some_and(|set| replica.command(&["ZCARD", set]) == "3")
            && names.iter().any(|name| name.contains("~usage:"))
    };
    assert!(eventually(SOON, restored).await, "{:?}", replica.keys());
    let fresh = guarded(&urls, SECRET, &[]).await.ready().await;
    assert_eq!(Holder::new(fresh.client(), &deleted).release("k", "u").await.status, 401);
    holders[0].client.until_ready(200).await;
    let answer = holders[0].try_acquire("after", "u").await;
    assert_eq!(answer.status, 200, "{answer:?}");
    assert_eq!(until_reported(&holders.each_ref(), &polar, before).await, before + 1);

    let config = Client::new(admin_of(&mut first).await).get("/config").await.text;
    assert!(config.contains("redis+sentinel://127.0.0.1:"), "{config}");
    for text in [config, first.process.output(), operate("repair", &urls, &[]).await] {
        assert!(!text.contains("s3cret"), "{text}");
    }
}

/// Repeats the deletion, as its error advises.
async fn stays_unconfirmed(urls: &[String], key: &str) {
    for attempt in 1..=3 {
        let (code, output) = revoke(urls, key).await;
        assert!(code == Some(1) && output.contains("may still be valid"), "{attempt}: {output}");
    }
    let (_, output) = revoke(urls, key).await;
    assert!(output.contains("replica"), "{output}");
}

async fn is_confirmed(urls: &[String], key: &str, replica: &RedisServer) {
    let is_done = eventually(SOON, || async { revoke(urls, key).await.0 == Some(0) }).await;
    assert!(is_done, "{}", revoke(urls, key).await.1);
    assert!(replica.keys().iter().any(|name| name.contains("~revoked:")));
}

/// Servers that were initialised, their URL, and an API key.
async fn with_replicas(replicas: usize) -> (Sentinels, [String; 1], String) {
    let servers = Sentinels::builder().replicas(replicas).down_after(10 * SOON).start();
    let urls = [servers.url()];
    operate("init", &urls, &[]).await;
    (servers, urls, issue("acme", SECRET).await)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_deletion_is_confirmed_only_when_a_replica_has_it() {
    let (servers, urls, key) = with_replicas(1).await;
    let replica = &servers.servers()[1];
    replica.pause();
    stays_unconfirmed(&urls, &key).await;
    replica.resume();
    is_confirmed(&urls, &key, replica).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_deletion_waits_for_each_replica_since_any_may_be_promoted() {
    let (servers, urls, key) = with_replicas(2).await;
    let replica = &servers.servers()[2];
    replica.pause();
    stays_unconfirmed(&urls, &key).await;
    replica.resume();
    is_confirmed(&urls, &key, replica).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_deletion_waits_for_a_replica_that_the_primary_has_disconnected() {
    let (servers, urls, key) = with_replicas(1).await;
    let replica = &servers.servers()[1];
    replica.pause();
    // The primary does that after `repl-timeout`.
    assert_eq!(servers.servers()[0].command(&["CLIENT", "KILL", "TYPE", "replica"]), "1");
    stays_unconfirmed(&urls, &key).await;
    replica.resume();
    is_confirmed(&urls, &key, replica).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_deletion_is_not_confirmed_if_the_primary_is_demoted_while_it_waits() {
    let (servers, urls, key) = with_replicas(1).await;
    let [primary, replica] = servers.servers() else { panic!("there are two") };
    replica.pause();
    let demote = async {
        let waits = || async { primary.info("blocked_clients").as_deref() == Some("1") };
        assert!(eventually(SOON, waits).await);
        primary.command(&["REPLICAOF", "127.0.0.1", &replica.port().to_string()]);
    };
    let ((code, output), ()) = tokio::join!(revoke(&urls, &key), demote);
    assert!(code == Some(1) && output.contains("may still be valid"), "{output}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_deletion_needs_no_replica_if_the_server_has_none_or_forbids_wait() {
    let (servers, urls, key) = with_replicas(1).await;
    let [primary, replica] = servers.servers() else { panic!("there are two") };
    primary.command(&["ACL", "SETUSER", "default", "-wait"]);
    replica.pause();
    let (code, output) = revoke(&urls, &key).await;
    assert_eq!(code, Some(0), "{output}");
    replica.resume();
    let has_caught_up = || async { replica.keys().iter().any(|name| name.contains("~revoked:")) };
    assert!(eventually(SOON, has_caught_up).await);
    let promoted = &servers.servers()[servers.promote()];
    primary.kill();
    is_confirmed(&urls, &issue("later", SECRET).await, promoted).await;
}
