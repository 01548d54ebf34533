//! Stores usage on the nodes, in one hash for each licence, and finds unreported usage that the index lacks.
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
use std::sync::LazyLock;

use everlock::clock::{Clock as _, Moment, SystemClock};
use futures_util::StreamExt as _;
use parking_lot::Mutex;

use super::{CONCURRENT, Fields, IDLE, day_of};
use crate::identity::Identity;
use crate::identity::licences::{Licences, Unlicensed, UsageRecord};
use crate::identity::script::{Script, script};
use crate::identity::store::{Node, Store, Unavailable};

/// The most records that one read of the index returns from each node.
const INDEX_PAGE: usize = 1_000;
/// Fields of a record: the total of the last report that was started, and of the last one that was confirmed.
pub(super) const PLANNED: &str = "planned";
pub(super) const REPORTED: &str = "reported";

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
    pub(super) store: Store,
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
    async fn remove_entry(&self, record: &UsageRecord) -> Result<(), Unavailable> {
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

// These functions find usage of release 0.1.0 that was never reported, and that the index does not list any more.
//
// Proxies of release 0.2.0 did not count that usage, so they removed its records from the index. A record returns
// there with the next use of its licence. For the other records, `everlock cluster upgrade` adds entries without
// a customer, and the proxy that reports looks the customers up.
//
// Invariant: no count changes. An entry too many does no harm, since Polar counts each event once.

/// Customers that are looked up for each report, so that licences in use are not delayed.
const LOOK_UPS: usize = 5;

static FIND: LazyLock<Script> = LazyLock::new(|| script(include_str!("reindex.lua")));
static IS_UNDATED: LazyLock<Script> = LazyLock::new(|| script(include_str!("undated.lua")));

/// Adds the unreported records of all global prefixes to their indexes. Fails if no node could be searched.
pub(crate) async fn reindex(store: &Store) -> Result<(), Unavailable> {
    let mut outcome = Err(Unavailable);
    for node in store.nodes() {
        outcome = outcome.or(reindex_from(node, store).await);
    }
    outcome
}

async fn reindex_from(node: &Node, store: &Store) -> Result<(), Unavailable> {
    let mut cursor = 0;
    loop {
        let (next, found): (u64, Vec<[String; 3]>) = node.call(&FIND.arg(cursor)).await?;
        for [prefix, licence, period] in found {
            let identity = Identity::anonymous().as_str().to_owned();
            let record = UsageRecord { licence, period, identity };
            if node.call(&IS_UNDATED.key(key(&prefix, &record))).await? {
                UsageStore::new(&prefix, store.clone()).merge(&record, Fields::new()).await?;
            }
        }
        if next == 0 {
            return Ok(());
        }
        cursor = next;
    }
}

/// Returns the records that can be reported. Gives some of the others their customers.
pub(super) async fn with_customers(
    store: &UsageStore,
    licences: &Licences,
    records: Vec<UsageRecord>,
) -> Result<Vec<UsageRecord>, Unavailable> {
    // No customer has this identity.
    let none = Identity::anonymous();
    let (unknown, mut known): (Vec<_>, Vec<_>) =
        records.into_iter().partition(|record| record.identity == none.as_str());
    for record in unknown.iter().take(LOOK_UPS) {
        let described = match licences.get(&record.licence, &none) {
            Ok(licence) => licences.described(&licence).await,
            refused => refused,
        };
        match described {
            Ok(licence) if licence.is_described => {
                let identity = licence.identity.as_str().to_owned();
                let record = UsageRecord { identity, ..record.clone() };
                store.merge(&record, Fields::new()).await?;
                if !known.contains(&record) {
                    known.push(record);
                }
            }
            Err(Unlicensed::Refused) => {
                let licence = &record.licence;
                tracing::warn!(licence, "earlier usage is not reported: the licence has ended");
            }
            _ => break,
        }
        store.remove_entry(record).await?;
    }
    Ok(known)
}
