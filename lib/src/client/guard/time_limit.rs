//! The time limit of an acquisition. `protocol/hold/time_limit.rs` computes the leases, and `hold/moving.rs` moves the limit.

use std::sync::{Arc, OnceLock};

use parking_lot::Mutex;

use super::Renewer;
use super::tenure::Tenure;
use crate::client::grant::Grant;
use crate::client::spec::LeaseCut;
use crate::clock::Moment;
use crate::protocol::hold::time_limit::TimeLimit;

/// The limit of an acquisition, if it has one. The request for a conversion shares it, since that may wait.
#[derive(Default)]
pub(super) struct SharedLimit(OnceLock<Arc<Mutex<TimeLimit>>>);

impl SharedLimit {
    pub(super) fn of_grant(renewer: &Renewer, grant: &Grant, tenure: &Tenure) -> Self {
        let limit = Self::default();
        if let Some((time, first)) = tenure.time_limit {
            let drift = renewer.group.settings.drift;
            limit.set(TimeLimit::of_grant(time, grant.valid_until(), first, drift));
            limit.apply_to(grant);
        }
        limit
    }

    pub(super) fn get(&self) -> Option<TimeLimit> {
        self.0.get().map(|limit| *limit.lock())
    }

    /// Lets no extension take the grant's validity beyond the limit.
    pub(super) fn apply_to(&self, grant: &Grant) {
        if let Some(limit) = self.0.get() {
            // Under the mutex, so that the latest limit is stored last.
            let limit = limit.lock();
            grant.validity.set_limit(limit.0);
        }
    }

    /// The same for the grant of a conversion, whose holder has read the `promised` validity. The limit may have come
    /// closer during its round.
    pub(super) fn pass_to(&self, grant: &Grant, promised: Moment) {
        if let Some(limit) = self.get() {
            grant.validity.shorten(limit.0.max(promised));
        }
        self.apply_to(grant);
    }

    /// What shortens the lease of a conversion, whose holder has read this validity.
    pub(super) fn cut(&self, valid_until: Moment) -> Option<Arc<LeaseCut>> {
        self.0.get().map(|limit| Arc::new(LeaseCut { limit: Arc::clone(limit), valid_until }))
    }

    pub(super) fn set(&self, limit: TimeLimit) {
        *self.0.get_or_init(|| Arc::new(Mutex::new(limit))).lock() = limit;
    }
}
