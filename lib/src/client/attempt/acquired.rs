//! The lock that an attempt has acquired, until the caller takes it.

use std::sync::Arc;
use std::time::Duration;

use super::host::AttemptHost;
use super::request::Request;
use crate::client::grant::Grant;
use crate::client::grant::lock_ref::LockRef;
use crate::client::grant::validity::Validity;
use crate::client::group::driver::Operation;
use crate::protocol::acquire::{Acquire, Granted};
use crate::protocol::stored::entry::RoundId;
use crate::protocol::wait::token_range::TokenRange;

/// An acquired lock that the caller has not taken yet. If it is dropped, it is undone, or released if a section passed it
/// on.
pub(crate) struct Acquired {
    grant: Grant,
    min_validity: Duration,
    source: Untaken,
}

/// Gives the lock back when it is dropped. It has `None` once the lock was taken.
struct Untaken(Option<WonFrom>);

/// Where an acquired lock came from.
enum WonFrom {
    /// The round with this id, which its attempt can still undo. Nodes may lack its lock unless it `is_everywhere`.
    Round { attempt: Arc<Operation<AttemptHost, Acquire>>, id: RoundId, is_everywhere: bool },
    /// Another section of this client. The function releases the lock.
    Section(Box<dyn FnOnce() + Send + Sync>),
    /// Nowhere yet: the request has [deferred](crate::protocol::quorum::adoption::Adoption::Deferred) its adoption.
    Adoptable,
}

impl Acquired {
    #[inline]
    pub(super) fn won(attempt: &Arc<Operation<AttemptHost, Acquire>>, granted: Granted) -> Self {
        let Granted { round_id: id, is_everywhere, .. } = granted;
        let source = WonFrom::Round { attempt: Arc::clone(attempt), id, is_everywhere };
        Self::new(&attempt.host.request, granted, source)
    }

    /// The result of a request that could adopt its owner's lock. It holds nothing.
    pub(super) fn adoptable(request: &Request, granted: Granted) -> Self {
        Self::new(request, granted, WonFrom::Adoptable)
    }

    fn new(request: &Request, granted: Granted, source: WonFrom) -> Self {
        let Granted { round_id, token, valid_until, permits, proposed, .. } = granted;
        let grant = Grant {
            resource: request.name.clone(),
            key: request.goal.key.clone(),
            permit: permits
                .as_ref()
                .and_then(|permits| permits.numbers.first().copied().map(u32::from)),
            share: permits,
            min_hold: request.goal.min_hold,
            owner: request.goal.owner.clone(),
            token,
            number: round_id.number(),
            validity: Validity::new(valid_until, round_id.number()),
            attempts: request.attempts(),
            clock: Arc::clone(&request.group().env.clock),
            parts: Arc::default(),
            tokens: Arc::default(),
            next_tokens: request
                .is_section()
                .then_some(TokenRange { proposed, lease: request.spec.lease }),
        };
        Self { grant, min_validity: request.goal.min_validity, source: Untaken(Some(source)) }
    }

    /// A lock that another section has passed on. If it is not taken, `release` gets it.
    pub(crate) fn passed_on(
        request: &Request,
        grant: Grant,
        release: impl FnOnce(&LockRef) + Send + Sync + 'static,
    ) -> Self {
        let held = LockRef::from(&grant);
        let source = Untaken(Some(WonFrom::Section(Box::new(move || release(&held)))));
        Self { grant, min_validity: request.spec.min_validity, source }
    }

    /// The grant that [`Self::take`] returns.
    pub(crate) const fn grant(&self) -> &Grant {
        &self.grant
    }

    /// The id of the request that acquired the lock on the nodes.
    pub(crate) fn request(&self) -> Option<u64> {
        let Some(WonFrom::Round { id, .. }) = &self.source.0 else { return None };
        Some(id.request())
    }

    /// Whether another request must adopt the lock before it can be taken.
    pub(crate) const fn is_adoptable(&self) -> bool {
        matches!(self.source.0, Some(WonFrom::Adoptable))
    }

    /// Takes the lock, which the caller must release.
    pub(crate) fn take(mut self) -> Grant {
        if let Some(WonFrom::Round { attempt, is_everywhere: false, .. }) = self.source.0.take() {
            attempt.host.validity.get_or_init(|| self.grant.validity.clone());
            attempt.step(|machine, _| machine.take());
        }
        self.grant
    }

    /// Whether the lock still has the validity that the request needs.
    pub(crate) fn is_valid(&self) -> bool {
        self.grant.remaining() > self.min_validity
    }
}

impl Drop for Untaken {
    fn drop(&mut self) {
        match self.0.take() {
            Some(WonFrom::Round { attempt, .. }) => {
                attempt.step(|machine, host| machine.give_back(host, host.request.group().now()));
            }
            Some(WonFrom::Section(release)) => release(),
            Some(WonFrom::Adoptable) | None => {}
        }
    }
}
