//! Ties a [`LockRef`] to one acquisition of its owner: by a receipt, by a step or by a token.

use std::sync::Arc;

use super::{LockRef, Source};
use crate::client::grant::validity::Validity;
use crate::clock::Moment;
use crate::names::{OwnerId, Resource};
use crate::protocol::hold::receipt::{Receipt, ReceiptPart};
use crate::protocol::step::Step;
use crate::protocol::token::{FencingToken, TOKENS_PER_GRANT};

impl LockRef {
    /// Lets an extension with [`LockRef::valid_until`] store the lock again on a single server that has lost it. It must
    /// come after [`LockRef::also`]. A receipt for another number of locks has no effect.
    ///
    /// The server can't check the receipt: that of another grant can give the lock a second holder.
    #[must_use]
    pub fn with_receipt(self, Receipt(all): &Receipt) -> Self {
        if all.len() != self.parts().len().max(1) {
            return self;
        }
        self.map_in_order(|mut lock, index| {
            lock.stated.receipt = all.get(index).cloned();
            lock
        })
    }

    /// The token and the permits of the acquisition. They come from the grant, or else from the caller's receipt.
    pub(crate) fn acquisition(&self) -> Option<Arc<ReceiptPart>> {
        if self.validity().is_none() {
            // A receipt counts only for its own form of the lock. A caller names the writer of an upgrade like a whole
            // lock, so an exclusive receipt is not that of an entry.
            let is_shared =
                |it: &ReceiptPart| it.permits.as_ref().is_some_and(|it| !it.is_exclusive());
            return self.stated.receipt.clone().filter(|it| is_shared(it) == self.share.is_some());
        }
        let (token, permits) = (self.token?.as_u64(), self.share.clone());
        // The nodes don't know the tokens of sections that got the lock from another one.
        let passed = if permits.is_none() { token % u64::from(TOKENS_PER_GRANT) } else { 0 };
        Some(Arc::new(ReceiptPart { token: FencingToken::new(token - passed), permits }))
    }

    /// Names the step that an extension or a release follows. It must come after [`LockRef::also`]. This is for the
    /// proxy.
    #[must_use]
    pub(crate) fn after(self, step: &Step) -> Self {
        if self.is_one() {
            return self.following(Some(step.only_number()));
        }
        let count = self.parts().len();
        self.map_in_order(|lock, index| lock.following(Some(step.number(index, count))))
    }

    /// Gives the lock and all of its parts the sequence number of this step.
    pub(crate) fn following(self, follows: Option<u64>) -> Self {
        if follows.is_none() {
            return self;
        }
        Self { follows, ..self }.map_parts(|part| part.following(follows))
    }

    /// The lock as this owner acquired it with this token. If the owner has lost it and acquired it again,
    /// a release or an extension fails and leaves it as it is. This takes one more round trip.
    ///
    /// Prefer the [`Grant`](crate::Grant) itself: this compares the token with the time of the later acquire.
    /// So it can't distinguish grants that follow each other within the error of the clocks, or while tokens
    /// are ahead of the clocks.
    pub(crate) fn under(resource: &Resource, owner: &OwnerId, token: FencingToken) -> Self {
        Self { token: Some(token), ..Self::from((resource, owner)) }
    }

    /// Whether it is one lock with a token, and without a grant.
    pub(crate) const fn is_under_token(&self) -> bool {
        self.is_named() && self.token.is_some() && self.is_one()
    }

    /// Limits a release to this sequence number, so that it leaves a later acquisition alone, as the release of an
    /// expired grant does. The name must have been resolved.
    pub(crate) fn up_to(self, number: u64) -> Self {
        let source = Source::Grant(Validity::new(Moment::default(), number));
        Self { source, ..self }.map_parts(|part| part.up_to(number))
    }
}
