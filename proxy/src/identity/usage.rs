//! Counts the attempts to acquire of each licence, and compares them with its allowance.
//!
//! Each process counts in memory, and writes its counts to the nodes every [`STORE_EVERY`]. A process
//! that is killed loses the counts of about one second. If the nodes have not stored any counts for
//! [`MAX_DELAY`], acquires are refused.
//!
//! [`UsageCounters`] has a [`Counter`] for each licence. The last functions name and read the fields on the nodes.
//!
//! Invariant: each attempt is counted in exactly one field on the nodes, and no count decreases.

pub(super) mod report;
pub(super) mod store;

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::time::Duration;

use everlock::clock::{Clock as _, Moment, SystemClock};
use everlock::internal::{AttemptCounter, Entropy as _, SystemEntropy};
use everlock_http_api::Code;
use futures_util::StreamExt as _;
use parking_lot::Mutex;

use self::store::UsageStore;
use super::licences::{Licence, UsageRecord};
use super::store::{Store, Unavailable};
use crate::problem::Problem;

/// The time between two writes to the nodes.
const STORE_EVERY: Duration = Duration::from_secs(1);
/// How long counts may stay in memory while the nodes don't respond.
const MAX_DELAY: Duration = Duration::from_secs(5);
/// Counters that are written at the same time.
const CONCURRENT: usize = 32;
/// Counters are dropped after this time without use. Each new counter adds a field on the nodes.
const IDLE: Duration = Duration::from_hours(6);

/// The counters of this process.
pub(crate) struct UsageCounters {
    store: UsageStore,
    all: Mutex<HashMap<UsageRecord, Arc<Counter>>>,
}

impl UsageCounters {
    /// Starts to write counts to the nodes. Needs a runtime.
    pub(crate) fn start(prefix: &str, store: Store) -> Arc<Self> {
        let counters =
            Arc::new(Self { store: UsageStore::new(prefix, store), all: Mutex::default() });
        let (flushed, rewritten) = (Arc::clone(&counters), Arc::clone(&counters));
        tokio::spawn(async move { rewritten.store.rewrite_after_losses().await });
        tokio::spawn(async move {
            loop {
                tokio::time::sleep(STORE_EVERY).await;
                flushed.flush().await;
            }
        });
        counters
    }

    /// Starts to count an acquire, if the licence has attempts left. Waits for the nodes only at the
    /// first acquire with this licence, or if they have not responded for [`MAX_DELAY`].
    pub(crate) async fn begin(
        &self,
        licence: &Licence,
        attempts: &AttemptCounter,
    ) -> Result<Metered, Problem> {
        let counter = self.counter(licence);
        let (is_first, is_late) = {
            let counts = counter.counts.lock();
            let failing = |since| SystemClock.now().saturating_since(since) >= MAX_DELAY;
            (counts.total.is_none(), counts.failing_since.is_some_and(failing))
        };
        if is_first || is_late {
            let exchanged = self.exchange(&counter).await;
            if is_late && exchanged.is_err() {
                return Err(unknown());
            }
        }
        let mut counts = counter.counts.lock();
        let used = counts.used(licence);
        if licence.allowance.is_some_and(|allowance| used >= allowance) {
            return Err(licence.used_up());
        }
        counts.used_at = SystemClock.now();
        let number = counts.next_number;
        counts.next_number += 1;
        counts.running.insert(number, (attempts.clone(), 0));
        drop(counts);
        Ok(Metered { counter, number })
    }

    /// Reads the attempts of a licence from the nodes.
    pub(crate) async fn attempts(&self, licence: &Licence) -> Result<u64, Problem> {
        let counter = self.counter(licence);
        let exchanged = self.exchange(&counter).await;
        exchanged.map_err(|Unavailable| unknown())?;
        Ok(counter.counts.lock().used(licence))
    }

    /// Writes all counts to the nodes, and reads those of other processes.
    pub(crate) async fn flush(&self) {
        let now = SystemClock.now();
        let mut active: Vec<_> = self.all.lock().values().cloned().collect();
        active.retain(|counter| counter.is_used_within(2 * STORE_EVERY, now));
        let exchanging = futures_util::stream::iter(&active);
        let exchange = async |counter: &Arc<Counter>| {
            // If it fails, the next one writes the counts.
            let _ = self.exchange(counter).await;
        };
        exchanging.for_each_concurrent(CONCURRENT, exchange).await;
        drop(active);
        self.store.forget_idle(now);
        self.all.lock().retain(|_, counter| {
            Arc::strong_count(counter) > 1 || counter.is_used_within(IDLE, now)
        });
    }

    /// Whether any counter was used within this time.
    fn is_used_within(&self, time: Duration, now: Moment) -> bool {
        self.all.lock().values().any(|counter| counter.is_used_within(time, now))
    }

    fn counter(&self, licence: &Licence) -> Arc<Counter> {
        let record = licence.record();
        let mut all = self.all.lock();
        let counter = all.entry(record).or_insert_with_key(|record| {
            Arc::new(Counter {
                record: record.clone(),
                id: format!("{:016x}", SystemEntropy.bits()),
                counts: Mutex::new(Counts {
                    new: 0,
                    stored: 0,
                    day: today(&Fields::new()),
                    total: None,
                    failing_since: None,
                    used_at: SystemClock.now(),
                    running: HashMap::new(),
                    next_number: 0,
                }),
                exchanged: tokio::sync::Mutex::default(),
            })
        });
        Arc::clone(counter)
    }

    /// Exchanges counts with the nodes. Callers that wait for the same counter share one exchange.
    async fn exchange(&self, counter: &Counter) -> Result<(), Unavailable> {
        let called = SystemClock.now();
        let mut exchanged = counter.exchanged.lock().await;
        if let Some((began, result)) = *exchanged
            && began > called
        {
            return result;
        }
        let began = SystemClock.now();
        let result = self.exchange_now(counter).await;
        *exchanged = Some((began, result));
        result
    }

    async fn exchange_now(&self, counter: &Counter) -> Result<(), Unavailable> {
        let (new, written) = {
            let mut counts = counter.counts.lock();
            counts.collect();
            let own = (counts.stored + counts.new > 0).then(|| {
                let field = field(counts.day, &counter.id);
                (field, counts.stored + counts.new)
            });
            (counts.new, own.into_iter().collect())
        };
        let fields = self.store.merge(&counter.record, written).await;
        let mut counts = counter.counts.lock();
        let Ok(fields) = fields else {
            counts.failing_since.get_or_insert(SystemClock.now());
            return Err(Unavailable);
        };
        counts.failing_since = None;
        counts.new -= new;
        counts.stored += new;
        counts.total = Some(attempts(&fields));
        let today = today(&fields);
        if today > counts.day {
            (counts.day, counts.stored) = (today, 0);
        }
        Ok(())
    }
}

/// The error of a licence whose usage is not known.
fn unknown() -> Problem {
    let message = "no quorum of nodes responds: the usage of the licence is not known";
    Problem::new(Code::Unavailable, message)
}

/// The attempts of one licence.
struct Counter {
    record: UsageRecord,
    /// A random id, so that no later counter writes to the same fields.
    id: String,
    counts: Mutex<Counts>,
    /// When the last exchange with the nodes began, and its result. Locked during an exchange.
    exchanged: tokio::sync::Mutex<Option<(Moment, Result<(), Unavailable>)>>,
}

impl Counter {
    /// Whether the counter was used within this time, or has counts that the nodes don't have.
    fn is_used_within(&self, time: Duration, now: Moment) -> bool {
        let counts = self.counts.lock();
        let has_work = counts.new > 0 || !counts.running.is_empty();
        has_work || now.saturating_since(counts.used_at) < time
    }
}

struct Counts {
    /// Attempts that the nodes don't have yet.
    new: u64,
    /// Attempts in this counter's field of `day`.
    stored: u64,
    day: u64,
    /// Attempts of all processes at the last exchange. `None` before the first one.
    total: Option<u64>,
    /// The time of the first failed exchange since the last successful one.
    failing_since: Option<Moment>,
    used_at: Moment,
    /// The acquires in progress, by number, each with the attempts that were already counted.
    running: HashMap<u64, (AttemptCounter, u64)>,
    next_number: u64,
}

impl Counts {
    /// Adds the attempts of acquires in progress.
    fn collect(&mut self) {
        for (attempts, counted) in self.running.values_mut() {
            let made = u64::from(attempts.made());
            self.new += made.saturating_sub(*counted);
            *counted = made;
        }
    }

    fn used(&self, licence: &Licence) -> u64 {
        let used = self.total.unwrap_or(0) + self.new;
        used.saturating_add(licence.used_elsewhere)
    }
}

/// Counts the attempts of an acquire until it is dropped.
pub(crate) struct Metered {
    counter: Arc<Counter>,
    number: u64,
}

impl Drop for Metered {
    fn drop(&mut self) {
        let mut counts = self.counter.counts.lock();
        if let Some((attempts, counted)) = counts.running.remove(&self.number) {
            counts.new += u64::from(attempts.made()).saturating_sub(counted);
        }
    }
}

// These functions name and read the fields of a usage record that count attempts. `scripts/usage.lua` reads them by the
// same rules.
//
// - `c:<day>:<counter>`: the attempts of one counter on one day.
// - `c:<day>`: the sum of all days until then.
// - `c:<16 hex digits>`: the attempts of a counter of release 0.1.0. The script copies it to `u:<16 hex digits>`, and
//   only the copy counts, as in 0.10.0. Stored data may have the original, the copy or both.
// - `u:<counter>`, and all other fields that begin with `c:`: attempts without a day. They are never summed up.
//
// Invariant: each attempt counts in exactly one field.

/// The prefix of fields with attempts.
const ATTEMPTS: &str = "c:";
/// The prefix of the copies of fields without a day.
const UNDATED: &str = "u:";
const DAY: Duration = Duration::from_hours(24);
/// A longer number is not a day.
const MAX_DAY_DIGITS: usize = 7;
/// The number of days whose fields are not summed up yet, since counters may still write them.
const DAYS_KEPT: u64 = 2;

/// Values by field.
type Fields = BTreeMap<String, u64>;

/// The field of a counter on a day.
fn field(day: u64, counter: &str) -> String {
    format!("{ATTEMPTS}{day}:{counter}")
}

/// The day of a field with attempts, and whether it is the sum of all days until then.
fn day_of(field: &str) -> Option<(u64, bool)> {
    let field = field.strip_prefix(ATTEMPTS)?;
    let (day, is_sum) = match field.split_once(':') {
        Some((day, _)) => (day, false),
        None => (field, true),
    };
    (day.len() <= MAX_DAY_DIGITS).then_some((day.parse().ok()?, is_sum))
}

/// Whether the field is a counter of release 0.1.0, or its copy.
pub(super) fn is_of_first_release(field: &str) -> bool {
    let id = field.strip_prefix(ATTEMPTS).or_else(|| field.strip_prefix(UNDATED));
    id.is_some_and(|id| id.len() == 16 && id.bytes().all(|byte| byte.is_ascii_hexdigit()))
}

fn counts(field: &str) -> bool {
    field.starts_with(UNDATED) || (field.starts_with(ATTEMPTS) && !is_of_first_release(field))
}

/// The sum of all attempts.
fn attempts(fields: &Fields) -> u64 {
    fields.iter().filter(|(field, _)| counts(field)).map(|(_, value)| value).sum()
}

/// The current day, or a later one that another process has written. So a process whose clock is behind
/// does not write a field that is already summed up.
fn today(fields: &Fields) -> u64 {
    let now = Duration::from_micros(SystemClock.wall().as_micros());
    let days = fields.keys().filter_map(|field| day_of(field));
    let days = days.map(|(day, is_sum)| day + u64::from(is_sum));
    days.fold(now.as_secs() / DAY.as_secs(), u64::max)
}

/// The sum that replaces the fields of earlier days, if there are any.
fn sum_of_earlier_days(fields: &Fields) -> Option<(String, u64)> {
    let last = today(fields).checked_sub(DAYS_KEPT)?;
    let is_earlier = |field: &str| day_of(field).is_some_and(|day| day < (last, true));
    let earlier = fields.iter().filter(|(field, _)| is_earlier(field));
    let sum: u64 = earlier.map(|(_, value)| value).sum();
    (sum > 0).then(|| (format!("{ATTEMPTS}{last}"), sum))
}

#[cfg(test)]
mod tests {
    use everlock_testkit::{RedisCluster, RedisServer, SETTLED, eventually};

    use super::super::Identity;
    use super::*;

    const KEY: &str = "test~usage:licence:total";

    fn licence() -> Licence {
        Licence::undescribed("licence", &Identity::new("acme").unwrap())
    }

    fn sent_to(node: &RedisServer) -> u64 {
        let stats = node.command(&["INFO", "stats"]);
        let bytes = stats.lines().find_map(|line| line.strip_prefix("total_net_input_bytes:"));
        bytes.unwrap().trim().parse().unwrap()
    }

    #[tokio::test]
    async fn counts_of_processes_that_ended_are_sent_only_to_nodes_that_lack_them() {
        const ENDED: usize = 2_000;
        let nodes = RedisCluster::start(3);
        let today = today(&Fields::new());
        for node in nodes.servers() {
            let fields =
                (0..ENDED).flat_map(|field| [format!("c:{today}:{field:016x}"), "1".to_owned()]);
            let all: Vec<_> =
                ["HSET".to_owned(), KEY.to_owned()].into_iter().chain(fields).collect();
            node.command(&all.iter().map(String::as_str).collect::<Vec<_>>());
        }
        let nodes_store = Store::at(&nodes.urls()).await;
        let counters = UsageCounters::start("test", nodes_store);
        let used = async || counters.attempts(&licence()).await.unwrap();
        let ended = u64::try_from(ENDED).unwrap();
        assert_eq!(used().await, ended);
        // At first, the lock client may still be loading its scripts.
        let sends_little = eventually(SETTLED, async || {
            let before = sent_to(&nodes[0]);
            for _ in 0..10 {
                assert_eq!(used().await, ended);
            }
            sent_to(&nodes[0]) - before < 10_000
        });
        assert!(sends_little.await, "ten requests always send more than 10,000 bytes");

        nodes.restart(1);
        let restored = eventually(SETTLED, async || {
            assert_eq!(used().await, ended);
            nodes[1].command(&["HLEN", KEY]) == ENDED.to_string()
        });
        assert!(restored.await, "a node that lost its data gets the counts again");
    }

    #[tokio::test]
    async fn counts_without_a_day_count_once_and_are_never_summed_up() {
        // Their ids begin with a letter, begin like a day, and have only digits.
        const UNDATED: [&str; 3] =
            ["c:f3a1000000000001", "c:3fa1000000000002", "c:1234567890123456"];
        let nodes = RedisCluster::start(3);
        let today = today(&Fields::new());
        for (node, field) in nodes.servers().iter().zip(UNDATED) {
            // Each count is on a majority.
            for other in UNDATED.into_iter().filter(|other| *other != field) {
                node.command(&["HSET", KEY, other, "10"]);
            }
            node.command(&["HSET", KEY, &super::field(today - 5, "a"), "5", "reported", "34"]);
        }
        let nodes_store = Store::at(&nodes.urls()).await;
        let counters = UsageCounters::start("test", nodes_store);
        let record = counters.counter(&licence()).record.clone();
        let merge = async |written| counters.store.merge(&record, written).await.unwrap();
        let before = merge(Fields::new()).await;
        assert_eq!((attempts(&before), super::today(&before)), (35, today));

        let sum = sum_of_earlier_days(&before).unwrap();
        assert_eq!(sum.1, 5);
        assert_eq!(attempts(&merge(Fields::from([sum])).await), 35);
        assert_eq!(counters.store.unreported().await.unwrap(), std::slice::from_ref(&record));
        for field in UNDATED {
            assert_eq!(nodes[0].command(&["HGET", KEY, field]), "10", "{field}");
        }

        // Stored data may have an original that is above its copy, and a copy without its original.
        for node in nodes.servers() {
            node.command(&["HSET", KEY, UNDATED[0], "11"]);
            node.command(&["HDEL", KEY, UNDATED[1]]);
        }
        assert_eq!(counters.attempts(&licence()).await.unwrap(), 36);
        merge(Fields::from([("reported".to_owned(), 36)])).await;
        assert_eq!(counters.store.unreported().await.unwrap(), []);
    }

    #[tokio::test]
    async fn nothing_is_written_to_a_node_of_a_newer_format() {
        let nodes = RedisCluster::start(5);
        nodes[0].command(&["SET", "everlock~marker", "6 and more"]);
        nodes[1].command(&["SET", "everlock~marker", "upgrading 5"]);
        let nodes_store = Store::at(&nodes.urls()).await;
        let counters = UsageCounters::start("test", nodes_store);
        let record = counters.counter(&licence()).record.clone();
        let written = Fields::from([(field(1, "a"), 1)]);
        counters.store.merge(&record, written).await.unwrap();
        assert!(nodes[2].keys().contains(&KEY.to_owned()));
        for node in &nodes.servers()[..2] {
            assert_eq!(node.keys(), ["everlock~marker"]);
        }
    }
}
