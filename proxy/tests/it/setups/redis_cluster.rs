//! A Redis Cluster, whose groups of nodes fail one by one.

use everlock_testkit::{ClusterMode, FakePolar, ProcessUnderTest, RedisServer, eventually};
use serde_json::Value;

use super::{PATIENT, operate, until_reported, use_each_kind_of_lock};
use crate::admin::{ADMIN, admin_of};
use crate::identity::licences::{LICENCE, delete, licence, licensed, made};
use crate::identity::setup::{Holder, SECRET, SECRETS_ENV, guarded, issue};
use crate::support::{BINARY, Client, Proxy, SOON, cluster, run};

/// The rows of `cluster status --json`, and the slots of one group.
async fn status(urls: &[String], group: u64) -> (Vec<Value>, Vec<u16>) {
    let (_, output) = cluster("status", urls, &["--json"]).await;
    let rows: Vec<Value> = serde_json::from_str(&output).expect(&output);
    let slots = rows.iter().flat_map(|row| row["slots"].as_array().expect(&output));
    let slots = slots.filter(|slot| slot["group"] == group);
    let slots = slots.map(|slot| slot["slot"].as_u64().unwrap().try_into().unwrap()).collect();
    (rows, slots)
}

#[tokio::test(flavor = "multi_thread")]
async fn locks_keys_and_usage_outlast_failovers_and_moved_slots() {
    let server = RedisServer::builder().password("s3cret");
    let servers = ClusterMode::builder().replicas(1).server(server).start();
    let urls = [servers.url() + "?prefix=app:"];
    let polar = FakePolar::start([licence(LICENCE, None)]).await;
    let output = operate("init", &urls, &["--groups", "4"]).await;
    assert!(
        output.starts_with("Redis Cluster with 4 groups of 3 nodes: initialised now"),
        "{output}"
    );
    let (first, second) =
        tokio::join!(licensed(&urls, &polar, &PATIENT), licensed(&urls, &polar, &PATIENT));
    let (key, deleted) =
        (made(&first.client(), LICENCE).await, made(&first.client(), LICENCE).await);
    let holders = [&first, &second].map(|proxy| Holder::new(proxy.client(), &key));
    use_each_kind_of_lock(&holders[0], &holders[1]).await;
    assert_eq!(delete(&first.client(), LICENCE, &deleted).await.status, 204);
    let before = until_reported(&holders.each_ref(), &polar, 0).await;

    // The first group has the proxies' data. Each of its nodes gets another server.
    let (rows, slots) = status(&urls, 1).await;
    assert_eq!((rows.len(), &rows[0]["deployment"]["kind"]), (3, &"redis-cluster".into()));
    let left = servers.primary_of(slots[0]);
    servers.fail_over(servers.primary_of(slots[1]));
    operate("repair", &urls, &["--wait", "15s"]).await;
    servers.move_slot(slots[0], servers.primary_of(slots[2]));
    operate("repair", &urls, &["--wait", "15s"]).await;
    servers.move_slot(slots[2], left);
    let output = operate("repair", &urls, &["--wait", "15s"]).await;
    assert!(output.lines().count() < 12 && !output.contains("s3cret"), "{output}");

    let fresh = guarded(&urls, SECRET, &[]).await.ready().await;
    assert_eq!(Holder::new(fresh.client(), &deleted).release("k", "u").await.status, 401);
    let answer = holders[1].try_acquire("after", "u").await;
    assert_eq!(answer.status, 200, "{answer:?}");
    assert_eq!(until_reported(&holders.each_ref(), &polar, before).await, before + 1);

    let env = [("EVERLOCK_NODES", urls[0].as_str()), (SECRETS_ENV, SECRET)];
    let (_, output) = run(&["keys", "revoke", &key, "--global-prefix", "Other"], &env).await;
    assert!(output.contains("give --global-prefix Evermind"), "{output}");
    assert!(run(&["keys", "revoke", &key], &env).await.0.success());
    holders[0].until_refused(401).await;
    assert!(Holder::new(fresh.client(), &issue("acme", SECRET).await).is_admitted().await);
    for (command, flags) in [("upgrade", &[][..]), ("resume", &[]), ("set", &["--max-lease", "2m"])]
    {
        let output = operate(command, &urls, flags).await;
        assert!(output.lines().count() < 9, "{output}");
    }
    let keys = servers.servers().into_iter().flat_map(|server| server.keys());
    assert_eq!(keys.filter(|key| !key.starts_with("app:")).collect::<Vec<_>>(), [""; 0]);
}

#[tokio::test(flavor = "multi_thread")]
async fn status_names_the_weak_points_and_a_proxy_stays_ready_without_one_group() {
    let server = RedisServer::builder().config("cluster-require-full-coverage", "yes");
    let servers = ClusterMode::builder().server(server).start();
    let urls = [servers.url()];
    let (code, output) = cluster("status", &urls, &[]).await;
    assert_eq!(code.code(), Some(1), "{output}");
    for text in [
        "set-up: Redis Cluster of 3 primaries, which would get 2 groups of 3 nodes",
        "Run `everlock cluster init` with all nodes",
        "change: set `cluster-require-full-coverage no`",
        "change: add a replica to",
    ] {
        assert!(output.contains(text), "{text}: {output}");
    }
    for server in servers.servers() {
        server.command(&["CONFIG", "SET", "cluster-require-full-coverage", "no"]);
    }
    operate("init", &urls, &["--groups", "8"]).await;
    let output = operate("status", &urls, &[]).await;
    assert!(output.contains("survives: the failure of any 1 primary"), "{output}");
    assert_eq!(output.matches("8 of 8").count(), 3, "{output}");

    let mut proxy = Proxy::over_urls(&urls, &ADMIN).await.ready().await;
    let admin = Client::new(admin_of(&mut proxy).await);
    let (_, slots) = status(&urls, 2).await;
    let (left, crowded) = (servers.primary_of(slots[0]), servers.primary_of(slots[1]));
    servers.move_slot(slots[0], crowded);
    operate("repair", &urls, &["--wait", "15s"]).await;
    let output = operate("status", &urls, &[]).await;
    let (from, to) = (servers.server(crowded).addr(), servers.server(left).addr());
    assert!(
        output.contains(&format!("from {from} to {to}: group 2 has several nodes")),
        "{output}"
    );
    assert!(!output.contains("survives: the failure"), "{output}");

    servers.server(crowded).kill();
    let warns = eventually(SOON, || async {
        let answer = proxy.client().get("/readyz").await;
        answer.status == 200 && answer.text.contains("no quorum in 1 of 8 groups")
    });
    assert!(warns.await, "{:?}", admin.get("/readyz").await);
    assert_eq!(admin.get("/readyz").await.json["nodes"][23]["group"], 8);
    let metrics = admin.get("/metrics").await.text;
    for line in
        ["\neverlock_ready 1", "\neverlock_quorum_available 0", "everlock_node_up{group=\"8\""]
    {
        assert!(metrics.contains(line), "{line}");
    }
    let (code, output) = cluster("status", &urls, &[]).await;
    assert!(code.code() == Some(1) && output.contains("in 1 of 8 groups"), "{output}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_proxy_and_a_job_wait_for_a_cluster_that_is_unreachable_at_the_start() {
    let servers = ClusterMode::start(1, 0);
    let urls = [servers.url()];
    operate("init", &urls, &[]).await;
    servers.server(0).pause();
    let args = ["lock", "k", "--node", &urls[0], "--identity", "acme", "--", "true"];
    let mut job = ProcessUnderTest::spawn(BINARY, &args, &[]);
    let mut proxy = guarded(&urls, SECRET, &ADMIN).await;
    let holder = Holder::new(proxy.client(), &issue("acme", SECRET).await);
    for client in [proxy.client(), Client::new(admin_of(&mut proxy).await)] {
        assert_eq!(client.get("/healthz").await.status, 200);
        let answer = client.get("/readyz").await;
        assert_eq!((answer.status, &answer.json["ready"]), (503, &false.into()));
    }
    let answer = holder.try_acquire("k", "u").await;
    assert_eq!((answer.code(), &answer.json["acquired"]), ("unavailable", &false.into()));
    job.wait_for_line(|line| line.contains("still waiting"), SOON).await;

    servers.server(0).resume();
    assert!(job.wait_exit(SOON).await.success(), "{}", job.output());
    let body = serde_json::json!({"key": "k", "wait": 0});
    let grants = eventually(SOON, || async {
        holder.try_post("/lock/acquire", &body).await.is_some_and(|answer| answer.status == 200)
    });
    assert!(grants.await, "{}", proxy.process.output());
}
