//! Hazard: `cluster move` loses a lock, a deleted API key or usage.
//!
//! `EVERLOCK_MOVED_LOCKS=10000` sets the number of held locks. With `--no-capture`, the test prints the pauses.

use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use everlock_testkit::{
    ClusterMode, FakePolar, FaultProxy, Flow, HaProxy, ProcessUnderTest, RedisCluster,
    ReservedPort, Signal, eventually,
};
use futures_util::StreamExt as _;
use futures_util::future::join_all;
use parking_lot::Mutex;
use serde_json::{Value, json};
use tokio::time::{Instant, sleep};

use super::{PATIENT, operate};
use crate::identity::licences::{LICENCE, delete, licence, licensed, made};
use crate::identity::setup::{Holder, SECRET, SECRETS_ENV, guarded, issue, revoke};
use crate::support::{Answer, BINARY, Client, Proxy, SOON, cluster, run, timed};

const LEASE: u64 = 280_000;
const DAY: u64 = 86_400_000;
const CLIENTS: usize = 50;
/// With this many, both groups of a Redis Cluster get some of each kind.
const OF_EACH_KIND: usize = 4;

/// Repeats a request while the service is unavailable.
async fn post(holder: &Holder, route: &str, body: &Value) -> Answer {
    let deadline = Instant::now() + 3 * SOON;
    loop {
        match holder.try_post(&format!("/lock/{route}"), body).await {
            Some(answer) if answer.status < 500 => return answer,
            answer => assert!(Instant::now() < deadline, "{route} {body}: {answer:?}"),
        }
        sleep(Duration::from_millis(100)).await;
    }
}

async fn expect(holder: &Holder, route: &str, body: &Value, status: u16) -> Answer {
    let answer = post(holder, route, body).await;
    assert_eq!(answer.status, status, "{route} {body}: {answer:?}");
    answer
}

fn request(key: &str, uuid: &str, more: Value) -> Value {
    let Value::Object(mut fields) = more else { unreachable!() };
    let common = [("key", json!(key)), ("uuid", json!(uuid)), ("lease", json!(LEASE))];
    fields.extend(common.map(|(name, value)| (name.to_owned(), value)));
    fields.entry("wait").or_insert(json!(0));
    fields.into()
}

/// Leaves locks of all kinds. Returns the requests that extend those with a holder.
async fn hold_each_kind(holder: &Holder, number: usize) -> Vec<Value> {
    let step = async |route: &str, name: &str, uuid: &str, more: Value| {
        let body = request(&format!("{name} {number}"), uuid, more);
        expect(holder, route, &body, 200).await;
        body
    };
    let (plain, shared) = (|| json!({}), || json!({"shared": true}));
    for (name, kind) in [("released", plain()), ("read", shared())] {
        for route in ["acquire", "extend", "release"] {
            step(route, name, "gone", kind.clone()).await;
        }
    }
    step("acquire", "daily", "u", json!({"minHold": DAY})).await;
    step("release", "daily", "u", json!({"minHold": DAY})).await;
    step("acquire", "revoked", "u", plain()).await;
    expect(holder, "revoke", &json!({"key": format!("revoked {number}")}), 200).await;
    step("acquire", "upgraded", "u", json!({"upgradable": true})).await;
    step("acquire", "upgraded", "u", json!({"upgrade": true})).await;
    step("acquire", "downgraded", "u", plain()).await;
    step("acquire", "downgraded", "u", json!({"downgrade": true})).await;
    vec![
        step("extend", "upgraded", "u", plain()).await,
        step("extend", "downgraded", "u", shared()).await,
        step("acquire", "read", "u", shared()).await,
        step("acquire", "read", "v", shared()).await,
        step("acquire", "permits", "u", json!({"permits": 3, "take": 2})).await,
        step("acquire", "permits", "v", json!({"permits": 3})).await,
    ]
}

async fn assert_rivals_fail(holder: &Holder, number: usize) {
    let of = |name: &str, uuid: &str, more| request(&format!("{name} {number}"), uuid, more);
    for (name, kind) in [
        ("held", json!({})),
        ("read", json!({})),
        ("downgraded", json!({})),
        ("upgraded", json!({"shared": true})),
        ("permits", json!({"permits": 3})),
        ("revoked", json!({})),
    ] {
        expect(holder, "acquire", &of(name, "rival", kind), 409).await;
    }
    let daily = expect(holder, "acquire", &of("daily", "rival", json!({})), 409).await;
    assert!(daily.json["retryAfter"].as_u64() > Some(DAY - 3_600_000), "{daily:?}");
    let revoked = expect(holder, "extend", &of("revoked", "u", json!({})), 409).await;
    assert_eq!(revoked.code(), "revoked");
    expect(holder, "extend", &of("read", "gone", json!({"shared": true})), 404).await;
    for route in ["acquire", "release"] {
        expect(holder, route, &of("released", "rival", json!({})), 200).await;
    }
}

async fn expect_all(holder: &Holder, route: &str, bodies: &[Value]) {
    let each = async |body| drop(expect(holder, route, body, 200).await);
    futures_util::stream::iter(bodies).for_each_concurrent(32, each).await;
}

/// Pairs of clients that take turns on a lock.
#[derive(Default)]
struct Load {
    has_ended: AtomicBool,
    /// Whether each lock has a holder, and its last token.
    locks: [Mutex<(bool, u64)>; CLIENTS / 2],
    grants: Mutex<Vec<Instant>>,
}

impl Load {
    async fn run(&self, holder: &Holder, client: usize) {
        let (key, lock) = (format!("busy {}", client / 2), &self.locks[client / 2]);
        for turn in (0..).take_while(|_| !self.has_ended.load(Ordering::Relaxed)) {
            let body = request(&key, &format!("{client}-{turn}"), json!({}));
            let answer = post(holder, "acquire", &body).await;
            if answer.status == 200 {
                let token = answer.json["fencingToken"].as_u64().unwrap();
                let (was_held, last) = std::mem::replace(&mut *lock.lock(), (true, token));
                assert!(!was_held && token > last, "{key}: {was_held}, {token} after {last}");
                self.grants.lock().push(Instant::now());
                sleep(Duration::from_millis(300)).await;
                expect(holder, "extend", &body, 200).await;
                lock.lock().0 = false;
                // The response to an earlier try may be lost.
                assert!([200, 404].contains(&post(holder, "release", &body).await.status));
            } else {
                assert_eq!(answer.code(), "contended", "{answer:?}");
            }
            sleep(Duration::from_millis(300)).await;
        }
    }

    /// Waits until locks are granted after this moment. Returns the longest time without a grant since the last call.
    async fn longest_pause(&self, after: Instant) -> Duration {
        let is_busy =
            || async { self.grants.lock().iter().filter(|at| **at > after).count() >= CLIENTS };
        assert!(eventually(3 * SOON, is_busy).await);
        let mut grants = self.grants.lock();
        let longest = grants.windows(2).map(|pair| pair[1] - pair[0]).max().unwrap();
        // The next pause may begin with the last grant.
        *grants = vec![*grants.last().unwrap()];
        longest
    }
}

async fn proxy_at(address: SocketAddr, urls: &[String]) -> Proxy {
    guarded(urls, SECRET, &[&PATIENT[..], &["--listen", &address.to_string()]].concat()).await
}

#[tokio::test(flavor = "multi_thread")]
async fn one_server_becomes_three_and_then_a_redis_cluster_under_load() {
    let count = std::env::var("EVERLOCK_MOVED_LOCKS").map_or(200, |count| count.parse().unwrap());
    let (servers, cluster_mode) = (RedisCluster::start(3), ClusterMode::start(3, 0));
    let three: Vec<_> = servers.urls().iter().map(|url| format!("{url}?prefix=new:")).collect();
    let setups = [vec![servers[0].url()], three, vec![cluster_mode.url()]];
    operate("init", &setups[0], &[]).await;
    let (key, deleted) = (issue("acme", SECRET).await, issue("acme", SECRET).await);
    assert_eq!(revoke(&setups[0], &deleted).await.0, Some(0));
    let ports = [(); 3].map(|()| ReservedPort::take());
    let mut proxy = proxy_at(ports[0].addr(), &setups[0]).await.ready().await;
    let balancer = HaProxy::start(&ports.each_ref().map(ReservedPort::addr));
    let holder = Holder::new(Client::new(balancer.addr()), &key);
    let plain = |number| request(&format!("held {number}"), "u", json!({}));
    let mut held: Vec<_> = (0..count).map(plain).collect();
    expect_all(&holder, "acquire", &held).await;
    held.extend(join_all((0..OF_EACH_KIND).map(|it| hold_each_kind(&holder, it))).await.concat());
    assert!(servers[0].keys().iter().any(|key| key.contains("~tombstone:")));

    let load = Load::default();
    let moves = async {
        for (step, pair) in setups.windows(2).enumerate() {
            let to = ["--to", &pair[1].join(",")];
            let output = operate("move", &pair[0], &[&to[..], &["--dry-run"]].concat()).await;
            assert!(output.contains("held locks would move"), "{output}");
            operate("move", &pair[0], &[&to[..], &["--prepare"]].concat()).await;
            let next = proxy_at(ports[step + 1].addr(), &pair[1]).await;
            let waiting = next.client().get("/readyz").await;
            assert!(waiting.status == 503 && waiting.message().contains("move"), "{waiting:?}");
            load.longest_pause(Instant::now()).await;
            proxy.process.signal(Signal::TERM);
            let (_, stopping) = timed(proxy.process.wait_exit(SOON)).await;
            let output = operate("move", &pair[0], &to).await;
            let pause = load.longest_pause(Instant::now()).await;
            println!("{output}the old proxy took {stopping:?} to stop; no new lock for {pause:?}");
            proxy = next;
            expect_all(&holder, "extend", &held).await;
            join_all((0..OF_EACH_KIND).map(|number| assert_rivals_fail(&holder, number))).await;
            expect(&Holder::new(holder.client.clone(), &deleted), "acquire", &plain(0), 401).await;
        }
        load.has_ended.store(true, Ordering::Relaxed);
    };
    tokio::join!(moves, join_all((0..CLIENTS).map(|client| load.run(&holder, client))));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_killed_move_is_repeated_and_keeps_the_usage_of_a_licence() {
    let (cluster_mode, servers) = (ClusterMode::start(1, 0), RedisCluster::start(5));
    let (old, new) = ([cluster_mode.url()], servers.urls());
    operate("init", &old, &["--groups", "3"]).await;
    let polar = FakePolar::start([licence(LICENCE, None)]).await;
    let mut proxy = licensed(&old, &polar, &PATIENT).await;
    let (key, deleted) =
        (made(&proxy.client(), LICENCE).await, made(&proxy.client(), LICENCE).await);
    assert_eq!(delete(&proxy.client(), LICENCE, &deleted).await.status, 204);
    let held: Vec<_> = (0..9).map(|it| request(&format!("held {it}"), "u", json!({}))).collect();
    expect_all(&Holder::new(proxy.client(), &key), "acquire", &held).await;

    let to = new.join(",");
    let (status, output) = cluster("move", &old, &["--to", &to, "--stop-with", "exit 3"]).await;
    assert!(!status.success() && output.contains("has not retired the old nodes"), "{output}");
    operate("status", &old, &[]).await;
    proxy.process.signal(Signal::TERM);
    proxy.process.wait_exit(SOON).await;

    // Slow links keep the command between the retirement and the decision.
    let slow = FaultProxy::in_front_of(&servers[4]).await;
    slow.replies(Flow::Delay(Duration::from_millis(100)));
    let slow_to = [&new[..4], &[slow.url()]].concat().join(",");
    let args = ["cluster", "move", "--node", &old[0], "--to", &slow_to, "--stop-with", "true"];
    let mut killed = ProcessUnderTest::spawn(BINARY, &args, &[]);
    killed.wait_for_line(|line| line.contains("are retired"), SOON).await;
    killed.signal(Signal::KILL);
    killed.wait_exit(SOON).await;
    let (status, output) = run(&["acquire", "k", "--node", &old[0]], &[]).await;
    assert!(!status.success() && output.contains("finish `everlock cluster move`"), "{output}");
    let (code, output) = revoke(&old, &key).await;
    assert!(code == Some(2) && output.contains("finish `everlock cluster move`"), "{output}");

    let output = operate("move", &old, &["--to", &to]).await;
    // The licence has two identities, so each lock has two names.
    assert!(output.contains("has moved, with 18 held locks"), "{output}");
    assert!(operate("move", &old, &["--to", &to, "--json"]).await.contains("\"locks\":null"));
    let proxy = licensed(&new, &polar, &PATIENT).await;
    let holder = Holder::new(proxy.client(), &key);
    assert_eq!(super::attempts(&holder).await, Some(9));
    expect_all(&holder, "extend", &held).await;
    assert_eq!(Holder::new(proxy.client(), &deleted).release("k", "u").await.status, 401);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_forgotten_proxy_of_the_old_nodes_confirms_no_lock_and_no_deletion() {
    let server = RedisCluster::start(1);
    let (old, new) = (server.urls(), format!("{}?prefix=new:", server[0].url()));
    operate("init", &old, &[]).await;
    let polar = FakePolar::start([licence(LICENCE, None)]).await;
    let proxy = licensed(&old, &polar, &PATIENT).await;
    let key = made(&proxy.client(), LICENCE).await;
    let (holder, held) = (Holder::new(proxy.client(), &key), request("k", "u", json!({})));
    expect(&holder, "acquire", &held, 200).await;
    operate("move", &old, &["--to", &new]).await;
    assert_eq!(holder.post("/lock/extend", &held).await.status, 503);
    assert_eq!(holder.try_acquire("other", "u").await.status, 503);
    assert_eq!(delete(&proxy.client(), LICENCE, &key).await.status, 503);
}

#[tokio::test(flavor = "multi_thread")]
async fn no_server_is_scanned_between_the_stop_of_the_clients_and_the_activation() {
    let servers = RedisCluster::start(2);
    let (old, new) = ([servers[0].url()], [servers[1].url()]);
    operate("init", &old, &[]).await;
    let (key, deleted) = (issue("acme", SECRET).await, issue("acme", SECRET).await);
    let proxy = guarded(&old, SECRET, &PATIENT).await.ready().await;
    let held = request("k", "u", json!({}));
    expect(&Holder::new(proxy.client(), &key), "acquire", &held, 200).await;

    // The first deletion and the first usage come after the command has searched for such keys.
    let (unreported, reported) = ("Evermind~usage:a:total", "Evermind~usage:b:total");
    let (url, cli) = (&old[0], format!("redis-cli -p {}", servers[0].addr().port()));
    let stop = format!(
        "{BINARY} keys revoke {deleted} --node {url} && {cli} acl setuser default -scan && \
         {cli} hset {unreported} c:1 5 && {cli} sadd Evermind~unreported a:total:acme && \
         {cli} hset {reported} c:1 7 reported 7"
    );
    let args = ["cluster", "move", "--node", url, "--to", &new[0], "--stop-with", &stop];
    let (status, output) = run(&args, &[(SECRETS_ENV, SECRET)]).await;
    assert!(!status.success() && output.contains("the new nodes are active"), "{output}");
    let proxy = guarded(&new, SECRET, &PATIENT).await.ready().await;
    expect(&Holder::new(proxy.client(), &key), "extend", &held, 200).await;
    expect(&Holder::new(proxy.client(), &deleted), "extend", &held, 401).await;
    assert_eq!(servers[1].command(&["HGET", unreported, "c:1"]), "5");

    servers[0].command(&["ACL", "SETUSER", "default", "+scan"]);
    operate("move", &old, &["--to", &new[0]]).await;
    assert_eq!(servers[1].command(&["HGET", reported, "c:1"]), "7");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_move_in_the_pause_is_refused_before_it_stops_any_client() {
    let servers = RedisCluster::start(2);
    let (old, new) = ([servers[0].url()], servers[1].url());
    operate("init", &old, &["--unattended", "--format", "4"]).await;
    for flags in [&["--dry-run"][..], &["--stop-with", "exit 3"]] {
        let (status, output) = cluster("move", &old, &[&["--to", &new], flags].concat()).await;
        assert!(!status.success() && output.contains("repeat the move in"), "{output}");
        assert_eq!(servers[1].get("everlock~marker"), None);
    }
    let output = operate("move", &old, &["--to", &new, "--end-holders"]).await;
    assert!(output.contains("no locks are granted for"), "{output}");
}
