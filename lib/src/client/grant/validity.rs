//! The end of a grant's validity, which its clones share.
//!
//! Invariant: a validity that has ended is never extended, and none is extended beyond its time limit.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use crate::clock::Moment;

/// The value of `Shared::until` after a release or a loss. It never changes again.
const ENDED: u64 = 0;
const NO_LIMIT: u64 = u64::MAX;

/// The end of a grant's validity. Clones of the grant share it, and extensions move it.
///
/// Sections that pass a lock on share it, too, but only the last one is valid.
#[derive(Clone)]
pub(crate) struct Validity {
    shared: Arc<Shared>,
    /// How often the lock was passed on before this section got it.
    section: u64,
}

struct Shared {
    until: AtomicU64,
    /// The time limit of the section that has the lock.
    limit: AtomicU64,
    /// The highest sequence number with which nodes may have stored the lock: that of the round that acquired it, of
    /// the last extension that was sent, or of the release.
    number: AtomicU64,
    /// The section that has the lock.
    section: AtomicU64,
}

impl Validity {
    pub(crate) fn new(until: Moment, number: u64) -> Self {
        let shared = Shared {
            until: nanos(until).into(),
            limit: NO_LIMIT.into(),
            number: number.into(),
            section: 0.into(),
        };
        Self { shared: Arc::new(shared), section: 0 }
    }

    /// Ends this validity, and returns the one for the next section.
    pub(crate) fn pass_on(&self) -> Self {
        let section = self.shared.section.fetch_add(1, Ordering::AcqRel) + 1;
        self.shared.limit.store(NO_LIMIT, Ordering::Release);
        Self { shared: Arc::clone(&self.shared), section }
    }

    pub(crate) fn was_released(&self) -> bool {
        nanos(self.until()) == ENDED
    }

    pub(crate) const fn is_of_first_section(&self) -> bool {
        self.section == 0
    }

    fn was_passed_on(&self) -> bool {
        self.shared.section.load(Ordering::Acquire) != self.section
    }

    pub(crate) fn until(&self) -> Moment {
        let until =
            if self.was_passed_on() { ENDED } else { self.shared.until.load(Ordering::Acquire) };
        Moment::from_origin(Duration::from_nanos(until))
    }

    /// The end of the validity, also if another section has the lock now.
    pub(crate) fn of_any_section(&self) -> Moment {
        Moment::from_origin(Duration::from_nanos(self.shared.until.load(Ordering::Acquire)))
    }

    /// Lets no later extension reach beyond this time. The present validity stays.
    pub(crate) fn set_limit(&self, limit: Moment) {
        if !self.was_passed_on() {
            self.shared.limit.store(nanos(limit), Ordering::Release);
        }
    }

    /// Ends the validity by this time. No caller may have read it yet.
    pub(crate) fn shorten(&self, latest: Moment) {
        self.shared.until.fetch_min(nanos(latest), Ordering::AcqRel);
    }

    /// Extends the validity after a quorum has confirmed an extension. Responses may arrive out of order, so
    /// it never gets shorter.
    pub(crate) fn extend(&self, until: Moment, now: Moment) {
        let until = nanos(until).min(self.shared.limit.load(Ordering::Acquire));
        let longer = |present| (present > nanos(now)).then_some(until.max(present));
        // A validity that has ended is not extended.
        let _ = self.shared.until.try_update(Ordering::AcqRel, Ordering::Acquire, longer);
    }

    /// Ends the validity, since a release up to this sequence number is about to be sent. Returns `false` if the lock was
    /// passed on to another section, which keeps it.
    pub(crate) fn end(&self, up_to: u64) -> bool {
        if self.was_passed_on() {
            return false;
        }
        self.raise(up_to);
        self.shared.until.store(ENDED, Ordering::Release);
        true
    }

    /// The highest sequence number with which nodes may have stored the lock.
    pub(crate) fn number(&self) -> u64 {
        self.shared.number.load(Ordering::Acquire)
    }

    pub(crate) fn raise(&self, number: u64) {
        self.shared.number.fetch_max(number, Ordering::AcqRel);
    }
}

fn nanos(moment: Moment) -> u64 {
    u64::try_from(moment.since_origin().as_nanos()).unwrap_or(u64::MAX)
}
