//! Reports the usage that the nodes have stored to the licence backend.

use std::sync::Arc;
use std::time::Duration;

use everlock::clock::{Clock as _, Moment, SystemClock};
use everlock::{AcquireOptions, Redlock, Resource};
use futures_util::future::join_all;

use super::store::{PLANNED, REPORTED, UsageStore, with_customers};
use super::{Fields, UsageCounters, attempts, sum_of_earlier_days};
use crate::identity::licences::{Licences, UsageEvent, UsageRecord};
use crate::identity::store::Unavailable;

/// The time between two reports.
const REPORT_EVERY: Duration = Duration::from_secs(5);
/// A proxy without usage of its own looks this often for usage that others have left.
const LOOK_IDLE_EVERY: Duration = Duration::from_mins(2);
/// The longest time of one report, and the lease of its lock.
const LEASE: Duration = Duration::from_secs(30);
/// Events in one request.
const EVENTS: usize = 100;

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
        if let Ok(grant) = redlock.acquire(&resource, options.retries(0)).await {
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
