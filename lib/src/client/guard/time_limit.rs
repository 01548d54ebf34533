//! The maximum hold or the time limit of an acquisition. `protocol/hold/time_limit.rs` computes the leases, and
//! `holding/control.rs` moves a time limit.

use std::sync::{Arc, OnceLock};

use parking_lot::Mutex;

use super::tenure::Tenure;
use crate::client::grant::Grant;
use crate::client::spec::LeaseCut;
use crate::clock::Moment;
use crate::protocol::hold::time_limit::{Limit, TimeLimit};
use crate::protocol::validity::Drift;

/// The limit of an acquisition, if it has one. The request for a conversion shares it, since that may wait.
#[derive(Default)]
pub(super) struct SharedLimit(OnceLock<Arc<Mutex<Limit>>>);

impl SharedLimit {
    /// For an acquisition that begins `now`.
    pub(super) fn of_grant(drift: Drift, grant: &Grant, tenure: &Tenure, now: Moment) -> Self {
        let limit = Self::default();
        if let Some((time, first)) = tenure.time_limit {
            limit.set(Limit::Time(TimeLimit::of_grant(time, grant.valid_until(), first, drift)));
            limit.apply_to(grant);
        } else if let Some(most) = tenure.max_hold {
            limit.set(Limit::MaxHold {
                end: now + most,
                has_default_lease: tenure.has_default_lease,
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
            // Under the mutex, so that the latest limit is stored last.
            let limit = limit.lock();
            limit.time().inspect(|limit| grant.validity.set_limit(limit.0));
        }
    }

    /// Applies the limit to the grant of a conversion, whose holder has read the `promised` validity. The limit may have come
    /// closer during its round.
    pub(super) fn pass_to(&self, grant: &Grant, promised: Moment) {
        if let Some(limit) = self.time() {
            grant.validity.shorten(limit.0.max(promised));
        }
        self.apply_to(grant);
    }

    /// What shortens the lease of a conversion, whose holder has read this validity.
    pub(super) fn cut(&self, valid_until: Moment) -> Option<Arc<LeaseCut>> {
        self.0.get().map(|limit| Arc::new(LeaseCut { limit: Arc::clone(limit), valid_until }))
    }

    pub(super) fn set(&self, limit: Limit) {
        *self.0.get_or_init(|| Arc::new(Mutex::new(limit))).lock() = limit;
    }
}
