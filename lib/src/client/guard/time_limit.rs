//! The maximum hold or the time limit of an acquisition. `protocol/hold/time_limit.rs` computes the leases, and
//! `holding/control.rs` moves a time limit.

use std::sync::{Arc, OnceLock};

use parking_lot::Mutex;

use super::tenure::GuardOptions;
use crate::client::grant::Grant;
use crate::client::spec::LeaseCut;
use crate::clock::Moment;
use crate::protocol::hold::time_limit::{Limit, TimeLimit};
use crate::protocol::validity::Drift;

/// The limit of an acquisition, if it has one. A request for a conversion shares it, because the limit may move while
/// that request waits.
#[derive(Default)]
pub(super) struct SharedLimit(OnceLock<Arc<Mutex<Limit>>>);

impl SharedLimit {
    /// The limit of an acquisition that begins `now`.
    pub(super) fn of_grant(
        drift: Drift,
        grant: &Grant,
        options: &GuardOptions,
        now: Moment,
    ) -> Self {
        let limit = Self::default();
        if let Some((time, first)) = options.time_limit {
            limit.set(Limit::Time(TimeLimit::of_grant(time, grant.valid_until(), first, drift)));
            limit.apply_to(grant);
        } else if let Some(most) = options.max_hold {
            limit.set(Limit::MaxHold {
                end: now + most,
                has_default_lease: options.has_default_lease,
            });
        }
        limit
    }

    pub(super) fn get(&self) -> Option<Limit> {
        self.0.get().map(|limit| *limit.lock())
    }

    pub(super) fn time(&self) -> Option<TimeLimit> {
        self.get()?.time()
    }

    /// Lets no extension take the grant's validity beyond the limit.
    pub(super) fn apply_to(&self, grant: &Grant) {
        if let Some(limit) = self.0.get() {
            // The mutex stays locked, so that of two concurrent calls, the one with the latest limit stores it last.
            let limit = limit.lock();
            limit.time().inspect(|limit| grant.validity.set_limit(limit.0));
        }
    }

    /// Applies the limit to the grant of a conversion, because the limit may have come closer while the nodes were
    /// answering. The validity is not cut below `promised`, which the holder has read before.
    pub(super) fn pass_to(&self, grant: &Grant, promised: Moment) {
        if let Some(limit) = self.time() {
            grant.validity.shorten(limit.0.max(promised));
        }
        self.apply_to(grant);
    }

    /// Returns what a conversion needs to keep its lease within the limit. The holder's present validity ends at
    /// `valid_until`.
    pub(super) fn cut(&self, valid_until: Moment) -> Option<Arc<LeaseCut>> {
        self.0.get().map(|limit| Arc::new(LeaseCut { limit: Arc::clone(limit), valid_until }))
    }

    pub(super) fn set(&self, limit: Limit) {
        *self.0.get_or_init(|| Arc::new(Mutex::new(limit))).lock() = limit;
    }
}
