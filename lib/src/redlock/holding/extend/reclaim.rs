//! Reclaims a lock on a single node that waits, since it may have lost data.
//!
//! Invariant: like any extension, a reclaim counts only if its reply arrives within the validity. So the lock was never
//! free.

use std::sync::Arc;
use std::time::Duration;

use super::round::ExtendRound;
use crate::core::holding::receipt::{Acquisition, Receipt};
use crate::core::op::{NewLease, Op};
use crate::core::stored::minimum::rest;
use crate::core::token::{FencingToken, TOKENS_PER_GRANT};
use crate::core::vote::Vote;
use crate::observer::Trace;
use crate::redlock::grant::lock_ref::Part;
use crate::redlock::{Grant, Inner, LockRef};

impl Grant {
    /// The receipt of this grant; `None` for a permit of format 2.
    pub fn receipt(&self) -> Option<Receipt> {
        if self.permit.is_some() && self.share.is_none() {
            return None;
        }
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
        if all.len() != self.parts.len().max(1) {
            return self;
        }
        if self.parts.is_empty() {
            return Self { stated: all.first().cloned(), ..self };
        }
        let part = |part: &Part| {
            let index =
                self.parts.iter().filter(|it| it.held.resource < part.held.resource).count();
            Part { held: Self { stated: all.get(index).cloned(), ..part.held.clone() }, ..*part }
        };
        let parts: Arc<[_]> = self.parts.iter().map(part).collect();
        self.with_parts(parts)
    }

    /// The token and the slots, by the grant or by the caller.
    fn acquisition(&self) -> Option<Arc<Acquisition>> {
        if self.validity.is_none() {
            // The writer of an upgrade is named like that of a whole lock.
            let is_shared =
                |it: &Acquisition| it.slots.as_ref().is_some_and(|it| !it.is_exclusive());
            return self.stated.clone().filter(|it| is_shared(it) == self.share.is_some());
        }
        let (token, slots) = (self.token?.as_u64(), self.share.clone());
        // The nodes don't know the tokens of sections that got the lock from another one.
        let passed = if slots.is_none() { token % u64::from(TOKENS_PER_GRANT) } else { 0 };
        Some(Arc::new(Acquisition { token: FencingToken::new(token - passed), slots }))
    }
}

impl Inner {
    /// The acquisition and the lease for a reclaim, if this round has found that the node waits.
    pub(super) fn to_reclaim(
        &self,
        held: &LockRef,
        lease: NewLease,
        round: &ExtendRound,
    ) -> Option<(Arc<Acquisition>, Duration)> {
        let is_guarded = |vote| matches!(vote, Some(&Vote::Guarded { remaining: Some(_), .. }));
        if !round.replies.votes().all(is_guarded) || !self.maintenance.has_format_4() {
            return None;
        }
        let left = Some(self.remaining(held.end_of_validity()?)).filter(|left| !left.is_zero())?;
        let most = self.max_lease();
        Some((held.acquisition()?, lease.apply_to(left.min(most), most)))
    }

    /// One round, whose number is not below `floor`.
    pub(super) async fn reclaim(
        self: &Arc<Self>,
        held: &LockRef,
        acquisition: Arc<Acquisition>,
        (lease, floor): (Duration, u64),
        trace: Option<&Arc<dyn Trace>>,
    ) -> ExtendRound {
        let since = acquisition.token.as_u64();
        let op = |number| Op::Reclaim {
            lock: held.resource.clone(),
            owner: held.owner.clone(),
            slots: acquisition.slots.clone(),
            number,
            since,
            lease: lease.max(rest(held.min_hold, since, number)),
        };
        // The token does not raise the number: a caller may have made it up.
        self.ask_to_confirm(held, op, floor, None, trace).await
    }
}
