//! Stores usage on the nodes, in one hash for each licence, and reports it to the licence backend.
//!
//! Each [`Counter`](super::Counter) writes its own field for each day, `c:<day>:<counter>`, to all
//! nodes. A majority has to confirm it. A reader takes the highest value of each field, and then writes
//! missing values to all nodes.
//!
//! When no counter writes the fields of a day any more, the reporter replaces them by a sum, `c:<day>`.
//! So a hash has one field for each process that counted within the last two days, and a few more.
//!
//! A failover may lose the last writes, and a single node has no other to restore them from. Without the totals of
//! the last report, its attempts would be reported again. So each process remembers its own fields and these totals.
//! It sends them with each write, and after each loss, which is before the lock for reports is granted again.
//!
//! Invariant: values only grow, so they can be written twice, late or in any order.

use std::collections::{HashMap, HashSet};
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use everlock::clock::{Clock as _, Moment, SystemClock};
use everlock::{AcquireOptions, Redlock, Resource};
use futures_util::StreamExt as _;
use futures_util::future::join_all;
use parking_lot::Mutex;

use super::fields::{Fields, attempts, day_of, sum_of_earlier_days};
use super::reindex::with_customers;
use super::{CONCURRENT, IDLE, UsageCounters};
use crate::identity::licences::{Licences, UsageEvent, UsageRecord};
use crate::identity::script::{Script, script};
use crate::identity::store::{Store, Unavailable};

/// The most records that one read of the index returns from each node.
const INDEX_PAGE: usize = 1_000;

static MERGE: LazyLock<Script> = LazyLock::new(|| script(include_str!("../scripts/usage.lua")));
static INDEX: LazyLock<Script> =
    LazyLock::new(|| script("return redis.call('SRANDMEMBER', KEYS[1], ARGV[1])"));
static REMOVE: LazyLock<Script> =
    LazyLock::new(|| script("return redis.call('SREM', KEYS[1], ARGV[1])"));

/// The key of a record on the nodes.
pub(in crate::identity) fn key(prefix: &str, record: &UsageRecord) -> String {
    format!("{prefix}~usage:{}:{}", record.licence, record.period)
}

pub(super) struct UsageStore {
    prefix: String,
    store: Store,
    /// The fields that this process must be able to write again, with the time of their last use.
    remembered: Mutex<HashMap<UsageRecord, (Moment, Fields)>>,
}

impl UsageStore {
    pub(super) fn new(prefix: &str, store: Store) -> Self {
        let prefix = prefix.to_owned();
        Self { prefix, store, remembered: Mutex::default() }
    }

    /// Writes the remembered fields after each loss of data. Never completes.
    pub(super) async fn rewrite_after_losses(&self) {
        let mut losses = self.store.losses();
        while losses.changed().await.is_ok() {
            let remembered = self.remembered.lock().clone();
            let rewrite = async |(record, (_, fields))| drop(self.call(&record, &fields).await);
            futures_util::stream::iter(remembered).for_each_concurrent(CONCURRENT, rewrite).await;
        }
    }

    /// Forgets the records that were not used for a long time.
    pub(super) fn forget_idle(&self, now: Moment) {
        self.remembered.lock().retain(|_, (used_at, _)| now.saturating_since(*used_at) < IDLE);
    }

    /// Writes fields to all nodes, and returns the merged fields of a majority. After an error, or if
    /// the future is dropped, some nodes may have the new values.
    pub(super) async fn merge(
        &self,
        record: &UsageRecord,
        mut written: Fields,
    ) -> Result<Fields, Unavailable> {
        if let Some((_, remembered)) = self.remembered.lock().get(record) {
            raise(&mut written, remembered);
        }
        let responses = self.call(record, &written).await?;
        let mut fields = written.clone();
        raise(&mut fields, responses.iter().flatten());
        // A node that was unavailable may still have fields that are already summed up.
        let days = fields.keys().filter_map(|field| day_of(field));
        let latest_sum = days.filter(|(_, is_sum)| *is_sum).max();
        fields.retain(|field, _| day_of(field).is_none_or(|day| Some(day) >= latest_sum));
        self.remember(record, &written, &fields);
        let mut lacking = fields.clone();
        lacking.retain(|field, value| {
            let mut nodes = responses.iter().map(|response| response.get(field));
            nodes.any(|there| there < Some(value))
        });
        if !lacking.is_empty() {
            // Some nodes were restarted or unavailable.
            self.call(record, &lacking).await?;
        }
        Ok(fields)
    }

    fn remember(&self, record: &UsageRecord, written: &Fields, merged: &Fields) {
        let is_kept =
            |field: &str| written.contains_key(field) || [PLANNED, REPORTED].contains(&field);
        let mut all = self.remembered.lock();
        let (used_at, fields) = all.entry(record.clone()).or_default();
        *used_at = SystemClock.now();
        fields.retain(|field, _| merged.contains_key(field) || !written.contains_key(field));
        raise(fields, merged.iter().filter(|(field, _)| is_kept(field)));
    }

    async fn call(
        &self,
        record: &UsageRecord,
        written: &Fields,
    ) -> Result<Vec<HashMap<String, u64>>, Unavailable> {
        let mut script = MERGE.key(key(&self.prefix, record));
        script.key(self.index()).arg(record.entry());
        for (field, value) in written {
            script.arg(field).arg(*value);
        }
        self.store.call(script).await
    }

    /// Some records with attempts that were not reported yet.
    pub(super) async fn unreported(&self) -> Result<Vec<UsageRecord>, Unavailable> {
        let mut script = INDEX.key(self.index());
        script.arg(INDEX_PAGE);
        let entries: Vec<Vec<String>> = self.store.call(script).await?;
        let entries: HashSet<_> = entries.into_iter().flatten().collect();
        let records = entries.iter().filter_map(|entry| UsageRecord::parse(entry));
        Ok(records.collect())
    }

    /// Removes the entry of a record from the index.
    pub(super) async fn remove_entry(&self, record: &UsageRecord) -> Result<(), Unavailable> {
        let mut script = REMOVE.key(self.index());
        script.arg(record.entry());
        self.store.call::<u8>(script).await.map(drop)
    }

    fn index(&self) -> String {
        format!("{}~unreported", self.prefix)
    }
}

/// Gives each field the higher of its two values.
fn raise<'a>(fields: &mut Fields, others: impl IntoIterator<Item = (&'a String, &'a u64)>) {
    for (field, value) in others {
        let highest = fields.entry(field.clone()).or_default();
        *highest = (*highest).max(*value);
    }
}

/// The time between two reports.
const REPORT_EVERY: Duration = Duration::from_secs(5);
/// A proxy without usage of its own looks this often for usage that others have left.
const LOOK_IDLE_EVERY: Duration = Duration::from_mins(2);
/// The longest time of one report, and the lease of its lock.
const LEASE: Duration = Duration::from_secs(30);
/// Events in one request.
const EVENTS: usize = 100;
/// Fields of a record: the total of the last report that was started, and of the last one that was confirmed.
const PLANNED: &str = "planned";
const REPORTED: &str = "reported";

/// Reports usage from the nodes to the licence backend. Never completes.
///
/// One proxy at a time reports for all, while it holds a lock. For each record, it first stores the total
/// number of attempts that the report will cover. Then it sends an event with the attempts since the last
/// report. The event's id contains the total.
///
/// Each attempt is counted once. If a response is lost, this or another proxy sends the same event again
/// before any other, and the backend counts each id once. If a proxy is suspended for longer than its lock
/// lasts, two proxies may report. So each checks that the nodes have its own total before it sends an event.
pub(crate) async fn report_all(
    prefix: String,
    redlock: Redlock,
    counters: Arc<UsageCounters>,
    licences: Arc<Licences>,
) {
    // No identity has a dot, so no client can hold this lock.
    let resource = Resource::new(format!("{prefix}:.everlock:report"));
    let resource = resource.expect("the prefix is bounded, and has no '~'");
    let (mut losses, mut rests_until) = (counters.store.store.losses(), Moment::default());
    loop {
        tokio::time::sleep(REPORT_EVERY).await;
        let now = SystemClock.now();
        let has_lost = losses.has_changed().unwrap_or(false);
        if now < rests_until && !has_lost && !counters.is_used_within(2 * REPORT_EVERY, now) {
            continue;
        }
        losses.mark_unchanged();
        // The lock would cost an idle proxy more than all of its other commands.
        if counters.store.unreported().await.is_ok_and(|records| records.is_empty()) {
            rests_until = now + LOOK_IDLE_EVERY;
            continue;
        }
        rests_until = now;
        let lease = redlock.max_lease().map_or(LEASE, |most| most.min(LEASE));
        let options = AcquireOptions::new().lease(lease);
        // If another proxy holds the lock, that one reports.
        if let Ok(grant) = redlock.try_acquire(&resource, options).await {
            let reporting = report(&counters.store, &licences);
            let _ = tokio::time::timeout(grant.remaining(), reporting).await;
            let _ = redlock.release(&grant).await;
        }
    }
}

async fn report(store: &UsageStore, licences: &Licences) -> Result<(), Unavailable> {
    let unreported = with_customers(store, licences, store.unreported().await?).await?;
    for records in unreported.chunks(EVENTS) {
        let planned = join_all(records.iter().map(|record| plan(store, record))).await;
        let events = planned.into_iter().flatten().flatten().collect();
        let confirmed = licences.report(events).await;
        let written = confirmed.iter().map(async |event| {
            let reported = Fields::from([(REPORTED.to_owned(), event.up_to)]);
            store.merge(&event.record, reported).await
        });
        join_all(written).await;
    }
    Ok(())
}

/// The event to send for a record, if there is one.
async fn plan(store: &UsageStore, record: &UsageRecord) -> Result<Option<UsageEvent>, Unavailable> {
    let marks =
        |fields: &Fields| [PLANNED, REPORTED].map(|field| fields.get(field).copied().unwrap_or(0));
    let fields = store.merge(record, Fields::new()).await?;
    let [mut planned, reported] = marks(&fields);
    if planned <= reported {
        planned = attempts(&fields);
        if planned <= reported {
            return Ok(None);
        }
        let mut written = Fields::from([(PLANNED.to_owned(), planned)]);
        written.extend(sum_of_earlier_days(&fields));
        if marks(&store.merge(record, written).await?) != [planned, reported] {
            // Another proxy reports at the same time.
            return Ok(None);
        }
    }
    Ok(Some(UsageEvent { record: record.clone(), up_to: planned, attempts: planned - reported }))
}
