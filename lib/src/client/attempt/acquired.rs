//! The lock that an attempt has acquired, until the caller takes it.

use std::sync::Arc;
use std::time::Duration;

use super::request::Request;
use super::round::Round;
use super::undo::Undo;
use crate::client::grant::Grant;
use crate::client::grant::lock_ref::LockRef;
use crate::client::grant::validity::Validity;
use crate::protocol::quorum::vote_count::Won;
use crate::protocol::token::FencingToken;
use crate::protocol::wait::token_range::TokenRange;

impl Request {
    /// The result of a request that could adopt its owner's lock by this round. It holds nothing.
    pub(super) fn adoptable(&self, round: &Round) -> Acquired {
        let won = Won { token: FencingToken::ZERO, valid_until: round.votes.valid_until() };
        let mut lock = self.acquired(won, round);
        lock.source.0 = Some(Source::Adoptable);
        lock
    }

    pub(super) fn acquired(&self, won: Won, round: &Round) -> Acquired {
        let lease = self.spec.lease;
        let undo = Arc::clone(&round.undo);
        let permits = round.votes.replies().agreed_permits();
        let grant = Grant {
            resource: self.name.clone(),
            key: self.key.clone(),
            share: permits.cloned(),
            min_hold: self.min_hold(),
            owner: self.owner.clone(),
            token: won.token,
            number: undo.round_id.number(),
            validity: Validity::new(won.valid_until, undo.round_id.number()),
            attempts: self.attempts(),
            clock: Arc::clone(&self.group().clock),
            permit: permits.and_then(|permits| permits.numbers.first().copied().map(u32::from)),
            parts: Arc::default(),
            tokens: Arc::default(),
            next_tokens: self
                .is_section()
                .then_some(TokenRange { proposed: round.proposed, lease }),
        };
        let min_validity = self.spec.min_validity;
        Acquired { grant, min_validity, source: Untaken(Some(Source::Round(undo))) }
    }
}

/// An acquired lock that the caller has not taken yet. If it is dropped, it is undone, or released if a section passed it
/// on.
pub(crate) struct Acquired {
    grant: Grant,
    min_validity: Duration,
    source: Untaken,
}

/// Gives the lock back when it is dropped. It has `None` once the lock was taken.
struct Untaken(Option<Source>);

/// Where an acquired lock came from.
enum Source {
    Round(Arc<Undo>),
    /// Another section of this client. The function releases the lock.
    Section(Box<dyn FnOnce() + Send + Sync>),
    /// Nowhere yet: the request has [deferred](Adoption::Deferred) its adoption.
    Adoptable,
}

impl Acquired {
    /// A lock that another section has passed on. If it is not taken, `release` gets it.
    pub(crate) fn passed_on(
        request: &Request,
        grant: Grant,
        release: impl FnOnce(&LockRef) + Send + Sync + 'static,
    ) -> Self {
        let held = LockRef::from(&grant);
        let source = Untaken(Some(Source::Section(Box::new(move || release(&held)))));
        Self { grant, min_validity: request.spec.min_validity, source }
    }

    /// The grant that [`Self::take`] returns.
    pub(crate) const fn grant(&self) -> &Grant {
        &self.grant
    }

    /// The id of the request that acquired the lock on the nodes.
    pub(crate) fn request(&self) -> Option<u64> {
        let Some(Source::Round(undo)) = &self.source.0 else { return None };
        Some(undo.round_id.request())
    }

    /// Whether another request must adopt the lock before it can be taken.
    pub(crate) const fn is_adoptable(&self) -> bool {
        matches!(self.source.0, Some(Source::Adoptable))
    }

    /// Takes the lock, which the caller must release.
    pub(crate) fn take(mut self) -> Grant {
        if let Some(Source::Round(round)) = self.source.0.take() {
            round.taken(&self.grant);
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
            Some(Source::Round(round)) => round.send_all(true),
            Some(Source::Section(release)) => release(),
            Some(Source::Adoptable) | None => {}
        }
    }
}
