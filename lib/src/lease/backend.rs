//! The interface between a lease and the place where it is stored.
//!
//! A backend makes single requests for one lease and one owner. It keeps no deadlines and starts no
//! renewals: [`ManagedLease`](super::ManagedLease) does that for all backends.

use std::sync::Arc;
use std::time::Duration;

use super::{LeaseError, LeaseToken};
use crate::clock::{Clock, Moment};
use crate::protocol::validity::LossReason;

/// Requests for one lease and one owner.
///
/// [`ManagedLease`](super::ManagedLease) makes one call at a time, and gives up after 30 seconds. It
/// may drop the futures of [`Backend::renew`] and [`Backend::release`] earlier, at any await point. A
/// dropped renewal must not take effect after a release that follows. A dropped release is repeated.
pub trait Backend: Send + Sync + 'static {
    /// Identifies one term.
    type Hold: Clone + Send + Sync + 'static;

    /// The values of options that are not given.
    fn defaults(&self) -> Defaults {
        Defaults::default()
    }

    /// Whether [`Won::token`] is given.
    fn supports_tokens(&self) -> bool {
        true
    }

    /// The clock of this process. It must count the time during which the machine was suspended, as
    /// [`SystemClock`](crate::clock::SystemClock) does.
    fn clock(&self) -> Arc<dyn Clock>;

    /// Makes one attempt to acquire the lease. It must not end a term that is still valid, even if that has the same
    /// owner: its process may still run.
    fn acquire(&self) -> impl Future<Output = AcquireResult<Self::Hold>> + Send;

    /// Called after [`AcquireResult::Held`]. If the holder may have died, and only a later
    /// attempt can show that, returns the time until that attempt. The acquire then continues, and the attempt
    /// does not count as a retry. That is how a restarted owner waits for its earlier term. By default `None`: another
    /// holder has the lease. A backend that wraps another one must pass this on.
    fn undecided_for(&self) -> Option<Duration> {
        None
    }

    /// Extends the term to a full lease from now, and returns the end of its validity, as
    /// [`Won::valid_until`]. Returns `None` if the term is over, also if it has just expired, and
    /// an error if the outcome is unknown. The call is repeated then, which must not add to the
    /// lease.
    fn renew(
        &self,
        hold: &Self::Hold,
    ) -> impl Future<Output = Result<Option<Moment>, LeaseError>> + Send;

    /// The longest time from the start of one renewal to the start of the next, if the backend needs them more often
    /// than the options say. By default `None`. A backend that wraps another one must pass this on.
    fn renew_within(&self) -> Option<Duration> {
        None
    }

    /// Releases this term, and no other one. Returns `Ok` also if it was over before. The lease is not
    /// acquired again until this has succeeded.
    fn release(&self, hold: &Self::Hold) -> impl Future<Output = Result<(), LeaseError>> + Send;

    /// Releases this term without waiting, if the runtime shuts down before that was possible
    /// otherwise. By default the term lasts until it expires.
    fn abandon(&self, hold: &Self::Hold) {
        let _ = hold;
    }

    /// Called once for each lost term, for metrics and logs. By default it does nothing.
    fn report_loss(&self, reason: LossReason, held: Duration) {
        let _ = (reason, held);
    }
}

/// How an attempt to acquire ended.
#[derive(Clone, Debug)]
pub enum AcquireResult<H> {
    /// This owner has the lease.
    Won(Won<H>),
    /// Another holder has the lease.
    Held,
    /// Others tried at the same time, and it is not known yet which of them has the lease.
    Raced,
    /// The outcome is unknown.
    Unknown {
        /// The reason.
        error: LeaseError,
        /// The term that may have begun. It is released.
        maybe: Option<H>,
    },
}

/// A term that has begun.
#[derive(Clone, Debug)]
pub struct Won<H> {
    /// Identifies the term.
    pub hold: H,
    /// The fencing token, if the backend supports tokens.
    pub token: Option<LeaseToken>,
    /// The end of the validity without renewals. Measure it from the *start* of the request, and
    /// subtract the possible drift of the clocks.
    pub valid_until: Moment,
}

/// The values of options that are not given.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Defaults {
    /// The renewal interval is a third of the ttl, and at least this long.
    pub shortest_interval: Duration,
    /// The number of attempts of one acquire.
    pub attempts: u32,
    /// The time between attempts.
    pub retry_delay: Duration,
    /// Whether an acquire is repeated while another owner has the lease, or only after
    /// [`AcquireResult::Raced`].
    pub retry_while_held: bool,
}

impl Default for Defaults {
    fn default() -> Self {
        Self {
            shortest_interval: Duration::from_millis(100),
            attempts: 1,
            retry_delay: Duration::from_millis(50),
            retry_while_held: true,
        }
    }
}
