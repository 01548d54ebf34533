//! Loads the data sets in testing/releases/ into servers, as if they had just been recorded there.

use std::collections::BTreeMap;
use std::path::Path;
use std::time::Duration;

use everlock::clock::{Clock as _, SystemClock};
use everlock::cluster::Cluster;
use everlock::testing::Entry;
use everlock::{AcquireOptions, ConfigError, Error, OwnerId, Redlock, Resource};
use everlock_testkit::{RedisCluster, RedisServer, Reply};
use serde::Deserialize;
use serde_json::Value;

use crate::support::SOON;

pub(super) const MARKER: &str = "everlock~marker";
/// The last node of each data set is guarded, unless it has format 3.
pub(super) const VOTING: usize = 4;
/// Numbers that are this close to the time of the recording are times or tokens, in microseconds.
const NEAR: u64 = 48 * 3_600 * 1_000_000;

/// The facts that later versions must find in a data set.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Facts {
    time: u64,
    run_ids: Vec<String>,
    pub(super) max_lease: u64,
    pub(super) licence: Value,
    pub(super) api_key: String,
    pub(super) licensed_key: String,
    pub(super) revoked: Vec<String>,
    pub(super) held: Vec<Lock>,
    pub(super) released: Vec<Lock>,
    /// The attempts of the licence.
    pub(super) attempts: u64,
    /// The attempts that Polar has counted, by the ids of their events.
    pub(super) events: BTreeMap<String, u64>,
    /// Requests with `api_key`, in their order. Earlier formats have none.
    #[serde(default)]
    pub(super) requests: Vec<Request>,
    /// The key of a released lock that two nodes still have. The others have its tombstone.
    pub(super) missed_release: Option<String>,
}

/// A request about a stored lock, and the response that it must get.
#[derive(Debug, Deserialize)]
pub(super) struct Request {
    pub(super) verb: String,
    pub(super) body: Value,
    pub(super) status: u16,
    /// Some fields of the response.
    pub(super) fields: BTreeMap<String, Value>,
    /// The fencing token of the response must be higher.
    pub(super) above: Option<u64>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Lock {
    pub(super) api_key: String,
    /// The body of a request that releases it.
    #[serde(rename = "lock")]
    pub(super) body: Value,
    pub(super) token: u64,
}

#[derive(Deserialize)]
struct Line {
    node: usize,
    key: String,
    #[serde(rename = "type")]
    kind: String,
    ttl: i64,
    value: Vec<Value>,
}

/// Starts five nodes with this data set.
pub(super) fn start(name: &str) -> (RedisCluster, Facts) {
    let nodes = RedisCluster::start(5);
    let facts = load(name, &nodes);
    (nodes, facts)
}

/// Replaces the data of the nodes. Their clocks have reached all tokens, as format 3 requires.
pub(super) fn load(name: &str, nodes: &RedisCluster) -> Facts {
    load_with(name, nodes, false)
}

/// Like [`load`]. With `is_ahead`, some tokens are minutes ahead of the clocks, as they were recorded.
pub(super) fn load_with(name: &str, nodes: &RedisCluster, is_ahead: bool) -> Facts {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("../testing/releases").join(name);
    let read = |file: &str| std::fs::read_to_string(folder.join(file)).unwrap();
    let mut facts: Facts = serde_json::from_str(&read("facts.json")).unwrap();
    let (recorded, now) = (facts.time, SystemClock.wall().as_micros());
    let moved = |time: u64| time + now - recorded;
    // testing/releases/scenario.py has put these tokens ahead by four fifths of the maximum lease.
    let lead = if is_ahead { 0 } else { facts.max_lease * 800 };
    let moved_token =
        |token: u64| moved(if token > recorded + lead / 2 { token - lead } else { token });
    for lock in facts.held.iter_mut().chain(&mut facts.released) {
        lock.token = moved_token(lock.token);
    }
    for request in &mut facts.requests {
        request.above = request.above.map(moved_token);
    }
    let run_ids = nodes.servers().iter().map(|server| {
        server.command(&["FLUSHALL"]);
        let info = server.command(&["INFO", "server"]);
        info.lines().find_map(|line| line.strip_prefix("run_id:")).unwrap().to_owned()
    });
    let run_ids: Vec<_> = run_ids.collect();
    for line in read("keys.jsonl").lines() {
        let Line { node, key, kind, ttl, value } = serde_json::from_str(line).unwrap();
        let has_tokens = key == "everlock~tokens" || key.contains("~fence:");
        let moved = |time: u64| if has_tokens { moved_token(time) } else { moved(time) };
        let bytes = |part: &Value| {
            let Some(text) = part.as_str() else {
                let hex = part["hex"].as_str().unwrap();
                return data_encoding::HEXLOWER.decode(hex.as_bytes()).unwrap();
            };
            let text = text.replace(&facts.run_ids[node], &run_ids[node]);
            let is_digits = |a: &u8, b: &u8| a.is_ascii_digit() && b.is_ascii_digit();
            let parts = text.as_bytes().chunk_by(is_digits).flat_map(|part| {
                let is_near = |time: u64| time.abs_diff(recorded) < NEAR;
                match String::from_utf8_lossy(part).parse::<u64>() {
                    Ok(time) if is_near(time) => moved(time).to_string().into(),
                    // The leases of readers and permits end at a time in milliseconds.
                    Ok(millis) if is_near(millis.saturating_mul(1_000)) => {
                        (moved(millis * 1_000) / 1_000).to_string().into()
                    }
                    _ => part.to_vec(),
                }
            });
            parts.collect()
        };
        let command = match &*kind {
            "string" => "SET",
            "hash" => "HSET",
            "set" => "SADD",
            _ => "ZADD",
        };
        let value: Vec<Vec<u8>> = value.iter().map(bytes).collect();
        let mut args = vec![command.as_bytes(), key.as_bytes()];
        args.extend(value.iter().map(Vec::as_slice));
        let reply = nodes[node].command_bytes(&args);
        assert!(!matches!(reply, Reply::Error(_)), "{line}: {reply}");
        if ttl > 0 {
            nodes[node].command(&["PEXPIRE", &key, &ttl.to_string()]);
        }
    }
    facts
}

/// All keys of a server that live for more than a minute, with their values.
pub(super) fn contents(server: &RedisServer) -> BTreeMap<String, Reply> {
    let keys = server.keys().into_iter();
    let keys = keys.filter(|key| !matches!(server.ttl_ms(key), -2 | 0..60_000));
    let value = |key: &str| match &*server.command(&["TYPE", key]) {
        // The order of its fields may change.
        "hash" => {
            let mut parts = server.command_bytes(&[b"HGETALL", key.as_bytes()]).into_array();
            parts.sort_by_key(Reply::to_string);
            Reply::Array(parts)
        }
        _ => server.command_bytes(&[b"DUMP", key.as_bytes()]),
    };
    keys.map(|key| (key.clone(), value(&key))).collect()
}

pub(super) fn has_current_format(server: &RedisServer) -> bool {
    server.command(&["GET", MARKER]).starts_with("3 ")
}

pub(super) fn cluster(urls: &[String]) -> Cluster {
    Redlock::builder().node_urls(urls).node_timeout(SOON / 4).cluster().unwrap()
}

/// A client with the identity of the data sets' API key.
pub(super) async fn connect(urls: &[String]) -> Result<Redlock, ConfigError> {
    Redlock::builder().node_urls(urls).identity("acme").node_timeout(SOON / 4).connect().await
}

impl Lock {
    fn name(&self) -> Resource {
        Resource::new(self.body["key"].as_str().unwrap()).unwrap()
    }

    fn owner(&self) -> OwnerId {
        OwnerId::new(self.body["uuid"].as_str().unwrap()).unwrap()
    }
}

impl Facts {
    fn own<'a>(&'a self, locks: &'a [Lock]) -> impl Iterator<Item = &'a Lock> {
        // Permits have other keys. The tests with a proxy check them.
        locks.iter().filter(|lock| lock.api_key == self.api_key && lock.body["permits"].is_null())
    }

    /// Asserts that a rival gets no held lock, and no token that is too low. Returns whether it got a lock.
    pub(super) async fn try_as_rival(&self, client: &Redlock) -> bool {
        for lock in self.own(&self.held) {
            let acquired = client.acquire(lock.name(), AcquireOptions::new().retries(0)).await;
            let is_refused =
                matches!(acquired, Err(Error::Contended { .. } | Error::Unavailable { .. }));
            assert!(is_refused, "{}: {acquired:?}", lock.body);
        }
        let mut has_acquired = false;
        for lock in self.own(&self.released) {
            if let Ok(grant) = client.acquire(lock.name(), AcquireOptions::new().retries(0)).await {
                assert!(grant.token().as_u64() > lock.token, "{}", lock.body);
                client.release(&grant).await.unwrap();
                has_acquired = true;
            }
        }
        has_acquired
    }

    /// Asserts that each voting node has the current format, and all locks and tokens.
    pub(super) fn assert_on(&self, server: &RedisServer) {
        assert!(has_current_format(server));
        let key = |lock: &Lock| format!("Evermind:acme:{}", lock.name().as_str());
        for lock in self.own(&self.held) {
            let value = server.get(&key(lock)).unwrap();
            let owner = Entry::parse(&value).map(|(_, owner)| owner);
            assert_eq!(owner, Some(lock.owner().as_str()), "{value}");
            assert!(server.ttl_ms(&key(lock)) > 0, "it expires");
        }
        for lock in self.own(&self.held).chain(self.own(&self.released)) {
            let highest = server.command(&["ZSCORE", "everlock~tokens", &key(lock)]);
            let highest: u64 = highest.parse().unwrap_or_default();
            assert!(highest >= lock.token, "{}: {highest}", lock.body);
        }
    }

    /// Asserts that the holders still have their locks, and that later tokens are higher. Releases the locks.
    pub(super) async fn assert_usable(&self, urls: &[String]) {
        let client = connect(urls).await.unwrap();
        assert_eq!(client.max_lease(), Some(Duration::from_millis(self.max_lease)));
        assert!(self.try_as_rival(&client).await, "free locks can be acquired");
        for lock in self.own(&self.held) {
            let (name, owner) = (lock.name(), lock.owner());
            client.extend((&name, &owner), SOON).await.unwrap();
            client.release((&name, &owner)).await.unwrap();
            let next = client.acquire(lock.name(), AcquireOptions::new()).await.unwrap();
            assert!(next.token().as_u64() > lock.token, "{}", lock.body);
        }
    }
}
