//! Acquires names on one proxy and releases each at once on another. No key may stay on any node.
//!
//! There are no faults, and the lease is an hour. One pass releases with only `key` and `uuid`, and one with `step`.

use std::collections::BTreeSet;
use std::process::ExitCode;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use everlock::Redlock;
use everlock_testkit::{RedisCluster, ReservedPort, SETTLED};
use futures_util::future::join_all;
use serde_json::{Value, json};
use tokio::time::{sleep, timeout};

use crate::http::{Client, Response};
use crate::options::RunOptions;
use crate::processes::{PROXIES, start_proxy, until_listening};
use crate::servers::{FEW_NODES, LOCK_PREFIX};
use crate::{LONGEST_LEASE, micros, now};

/// The number of names in progress.
const WORKERS: usize = 8;
/// A request is repeated for this long while a busy machine makes it fail with 503.
const PATIENCE: Duration = Duration::from_mins(1);
/// The number of failures that are printed.
const EXAMPLES: usize = 5;

/// One pass over all names.
struct Pass<'a> {
    client: Client,
    proxies: &'a [String],
    is_named: bool,
    /// The beginning of its names.
    prefix: &'static str,
    next: AtomicU64,
    with_step: AtomicU64,
    unavailable: AtomicU64,
}

pub(crate) async fn run(options: RunOptions, names: u64) -> ExitCode {
    println!("chaos: handover of {names} names");
    options.programs.announce();
    let nodes = tokio::task::spawn_blocking(|| RedisCluster::start(FEW_NODES)).await.unwrap();
    let init = options.init_options();
    Redlock::builder().node_urls(nodes.urls()).cluster().unwrap().init_with(init).await.unwrap();
    let ports: Vec<_> = (0..PROXIES).map(|_| ReservedPort::take()).collect();
    let mut running = Vec::new();
    for (number, port) in ports.iter().enumerate() {
        let program = options.programs.of_proxy(number, PROXIES);
        running.push(start_proxy(&program, port.addr(), &nodes.urls()));
        until_listening(port.addr()).await;
    }
    let proxies: Vec<_> = ports.iter().map(|port| port.addr().to_string()).collect();

    let mut failures = Vec::new();
    for is_named in [false, true] {
        let pass = Pass {
            client: Client::new(),
            proxies: &proxies,
            is_named,
            prefix: if is_named { "named-" } else { "plain-" },
            next: AtomicU64::new(0),
            with_step: AtomicU64::new(0),
            unavailable: AtomicU64::new(0),
        };
        failures.extend(pass.run(names, &nodes).await);
        if is_named && pass.with_step.into_inner() == 0 {
            failures.push("no acquire returned a `step`".to_owned());
        }
    }
    for failure in &failures {
        println!("FAILURE: {failure}");
    }
    println!("chaos: {}", if failures.is_empty() { "passed" } else { "FAILED" });
    if failures.is_empty() { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

impl Pass<'_> {
    /// Prints the results, and returns some of the failures.
    async fn run(&self, names: u64, nodes: &RedisCluster) -> Vec<String> {
        let from = now();
        let workers = (0..WORKERS).map(async |_| {
            let mut failures = Vec::new();
            loop {
                let number = self.next.fetch_add(1, Ordering::Relaxed);
                if number >= names {
                    return failures;
                }
                failures.extend(self.hand_over(number).await.err());
            }
        });
        let mut failures = join_all(workers).await.concat();
        let took = (now() - from) / 1_000_000;
        let left = self.left_for_good(nodes).await;
        println!(
            "  {}: {} of {names} names left a key; {} failed; {} releases had a step; {} requests were repeated after 503; {took} s",
            if self.is_named { "with step" } else { "only key and uuid" },
            left.len(),
            failures.len(),
            self.with_step.load(Ordering::Relaxed),
            self.unavailable.load(Ordering::Relaxed),
        );
        failures.truncate(EXAMPLES);
        let left = left.iter().take(EXAMPLES);
        failures.extend(left.map(|key| format!("{key} stays on the nodes: {:?}", nodes.get(key))));
        failures
    }

    /// The proxies take turns, so that each version acquires and releases in a mixed run.
    async fn hand_over(&self, number: u64) -> Result<(), String> {
        let first = usize::from(number.is_multiple_of(2));
        let (one, other) = (&self.proxies[first], &self.proxies[1 - first]);
        let key = format!("{}{number}", self.prefix);
        let mut lock = json!({ "key": key, "uuid": format!("owner-{key}") });
        let mut acquire = lock.clone();
        acquire["lease"] = json!(micros(LONGEST_LEASE) / 1_000);
        let (mut last, _) = self.post(one, "/lock/acquire", &acquire).await?;
        if last.status != 200 {
            return Err(format!("{key} was not acquired: {last:?}"));
        }
        if self.is_named && last.body["step"].is_string() {
            self.with_step.fetch_add(1, Ordering::Relaxed);
        }
        // A release with a step is repeated while its response has one.
        let mut may_be_free = false;
        for _ in 0..5 {
            if let Some(step) = last.body.get("step").filter(|_| self.is_named) {
                lock["step"] = step.clone();
            }
            let (response, was_repeated) = self.post(other, "/lock/release", &lock).await?;
            may_be_free |= was_repeated || response.status == 200;
            last = response;
            if !self.is_named || last.body["step"].is_null() {
                break;
            }
        }
        let is_free = may_be_free && matches!(last.status, 200 | 404);
        is_free.then_some(()).ok_or_else(|| format!("{key} was not released: {last:?}"))
    }

    /// The first response that is no 503, and whether there was one.
    async fn post(
        &self,
        proxy: &str,
        path: &str,
        body: &Value,
    ) -> Result<(Response, bool), String> {
        let repeated = async {
            let mut was_repeated = false;
            loop {
                let response = self.client.post(proxy, path, body).await?;
                if response.status != 503 {
                    return Some((response, was_repeated));
                }
                was_repeated = true;
                self.unavailable.fetch_add(1, Ordering::Relaxed);
                sleep(Duration::from_millis(100)).await;
            }
        };
        let response = timeout(PATIENCE, repeated).await.ok().flatten();
        response.ok_or_else(|| format!("{path} got no response, or only 503: {body}"))
    }

    /// Waits for the proxies' work in the background. That may also store keys, so an empty scan must be confirmed.
    async fn left_for_good(&self, nodes: &RedisCluster) -> BTreeSet<String> {
        let deadline = now() + micros(SETTLED);
        let mut was_empty = false;
        loop {
            sleep(Duration::from_secs(1)).await;
            let left = self.left(nodes);
            if now() > deadline || std::mem::replace(&mut was_empty, left.is_empty()) && was_empty {
                return left;
            }
        }
    }

    /// The keys of this pass's locks that any node has.
    fn left(&self, nodes: &RedisCluster) -> BTreeSet<String> {
        let pattern = format!("{LOCK_PREFIX}{}*", self.prefix);
        let of_nodes =
            nodes.servers().iter().map(|node| node.command_bytes(&[b"KEYS", pattern.as_bytes()]));
        of_nodes.flat_map(everlock_testkit::Reply::into_array).map(|key| key.to_string()).collect()
    }
}
