//! Refers to one grant of a lock by its name, its owner and its token.
//!
//! The nodes don't report tokens, but they report when the owner acquired the lock. A token is at least that
//! number, rounded down to a multiple of 64. So a number beyond the token's range belongs to a later grant.

use super::shared_validity::Validity;
use super::{Inner, LockRef, quorum};
use crate::clock::Moment;
use crate::core::command::Command;
use crate::core::lock_state::LockState;
use crate::core::names::{OwnerId, Resource};
use crate::core::token::{FencingToken, TOKENS_PER_GRANT};
use crate::error::Error;

impl LockRef {
    /// The lock as this owner acquired it with this token. If the owner has lost it and acquired it again,
    /// a release or an extension fails and leaves it as it is. This takes one more round trip.
    ///
    /// Prefer the [`Grant`](crate::Grant) itself: this compares the token with the time of the later acquire.
    /// So it can't distinguish grants that follow each other within the error of the clocks, or while tokens
    /// are ahead of the clocks.
    pub fn under(resource: &Resource, owner: &OwnerId, token: FencingToken) -> Self {
        Self { token: Some(token), ..Self::from((resource, owner)) }
    }
}

impl Inner {
    /// Fails if the lock's owner holds a grant after that with this token. `held` has the key on the nodes.
    pub(super) async fn check_token(
        &self,
        mut held: LockRef,
        token: FencingToken,
        is_release: bool,
    ) -> Result<LockRef, Error> {
        let step = u64::from(TOKENS_PER_GRANT);
        let latest = token.as_u64() / step * step + (step - 1);
        if is_release {
            // Like the release of an expired grant, this leaves a lock that is acquired from now on.
            let number = self.number().max(latest);
            held.validity = Some(Validity::new(Moment::default(), number));
        }
        let replies = self.ask(&Command::Inspect { resource: held.resource.clone() }).await;
        let votes = || replies.iter().map(|reply| &reply.vote);
        let report = quorum::report(&self.nodes, votes().map(Some));
        match LockState::of(votes()) {
            LockState::Unknown => Err(Error::unavailable(report)),
            LockState::Held { owner, since, remaining }
                if *owner == *held.owner.as_str() && since > Some(latest) =>
            {
                Err(if is_release {
                    Error::NotHeld { report }
                } else {
                    Error::HeldByAnother { retry_after: remaining, report }
                })
            }
            _ => Ok(held),
        }
    }
}
