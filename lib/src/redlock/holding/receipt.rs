//! The receipt of a grant, with which a holder reclaims its lock on a single node that has lost it.

use std::sync::Arc;

use crate::protocol::hold::receipt::{Receipt, ReceiptPart};
use crate::protocol::token::{FencingToken, TOKENS_PER_GRANT};
use crate::redlock::{Grant, LockRef};

impl Grant {
    /// The receipt of this grant. Each grant has one.
    pub fn receipt(&self) -> Option<Receipt> {
        let own = LockRef::from(self);
        let mut locks: Vec<_> = self.parts.iter().map(|part| &part.held).collect();
        locks.extend(locks.is_empty().then_some(&own));
        locks.sort_by_key(|held| &held.resource);
        locks.into_iter().map(LockRef::acquisition).collect::<Option<_>>().map(Receipt)
    }
}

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

    /// The token and the permits, by the grant or by the caller.
    pub(super) fn acquisition(&self) -> Option<Arc<ReceiptPart>> {
        if self.validity().is_none() {
            // The writer of an upgrade is named like that of a whole lock.
            let is_shared =
                |it: &ReceiptPart| it.permits.as_ref().is_some_and(|it| !it.is_exclusive());
            return self.stated.receipt.clone().filter(|it| is_shared(it) == self.share.is_some());
        }
        let (token, permits) = (self.token?.as_u64(), self.share.clone());
        // The nodes don't know the tokens of sections that got the lock from another one.
        let passed = if permits.is_none() { token % u64::from(TOKENS_PER_GRANT) } else { 0 };
        Some(Arc::new(ReceiptPart { token: FencingToken::new(token - passed), permits }))
    }
}
