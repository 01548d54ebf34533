//! Extends and releases locks that are held, by their grants or by their names.
//!
//! The [`Extender`] and the [`Releaser`] do that. Both ask the [`Resolver`] which key and which entry the caller means.

mod conversions;
mod extend;
mod host;
mod minimum;
mod release;
mod resolve;
mod under_token;

use std::sync::Arc;

pub(crate) use self::extend::Extender;
pub use self::extend::Extension;
pub(crate) use self::minimum::RevocationCheck;
pub use self::release::Released;
pub(crate) use self::release::Releaser;
use super::attempt::AttemptContext;
use super::attempt::freed_permits::FreedPermits;
use super::group::{Group, PerGroup};
use super::heal::Healer;
use super::wait::Waiters;
use crate::error::Error;
use crate::names::Resource;
use crate::protocol::quorum::hold_outcome::HoldOutcome;
use crate::protocol::quorum::replies::Replies;
use crate::protocol::stored::revocation::is_holder_refused;
use crate::protocol::vote::Vote;

/// Finds the group of nodes, the key and the entry of a held lock. Clones share all state.
#[derive(Clone)]
pub(crate) struct Resolver(PerGroup<HoldContext>);

/// The parts of the client that an extension or a release uses on one group of nodes.
struct HoldContext {
    group: Arc<Group>,
    healer: Arc<Healer>,
    /// A release lets the next waiter of this client try.
    waiters: Arc<Waiters>,
    freed_permits: Arc<FreedPermits>,
}

impl Resolver {
    pub(crate) fn new(waiters: &PerGroup<Waiters>) -> Self {
        Self(waiters.map(|waiters| {
            let AttemptContext { group, healer, freed_permits, .. } = &*waiters.context;
            Arc::new(HoldContext {
                group: Arc::clone(group),
                healer: Arc::clone(healer),
                waiters: Arc::clone(waiters),
                freed_permits: Arc::clone(freed_permits),
            })
        }))
    }

    fn context(&self, key: &Resource) -> &Arc<HoldContext> {
        self.0.of(key)
    }

    fn group(&self, key: &Resource) -> &Group {
        &self.context(key).group
    }

    /// The first group, from which to read what all groups share: the settings, the clock and the names.
    fn first(&self) -> &Group {
        &self.0.first().group
    }
}

impl HoldContext {
    /// The error of an extension or a release with this outcome.
    fn hold_error(&self, outcome: HoldOutcome, replies: &Replies) -> Error {
        let attempts = 0;
        let report = self.group.report(replies.counted());
        let usable = replies.votes().filter(|vote| *vote != Some(&Vote::NotALock)).count();
        match outcome {
            HoldOutcome::HeldByAnother | HoldOutcome::NotHeld
                if is_holder_refused(replies.votes()) =>
            {
                Error::Revoked { report }
            }
            HoldOutcome::HeldByAnother => {
                Error::HeldByAnother { retry_after: replies.free_in(), report }
            }
            HoldOutcome::NotHeld if usable < self.group.quorum() => {
                Error::NotALock { attempts, report }
            }
            HoldOutcome::NotHeld => Error::NotHeld { report },
            HoldOutcome::Done | HoldOutcome::Unavailable => Error::unavailable(report),
        }
    }
}
