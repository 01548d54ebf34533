//! Refers to one grant of a lock by its name, its owner and its token.
//!
//! The nodes don't report tokens, but they report when the owner acquired the lock. A token is at least that
//! sequence number, rounded down to a multiple of 64. So a number beyond the token's range belongs to a later grant.

use std::sync::Arc;
use std::time::Duration;

use super::Holds;
use super::release::Ended;
use super::resolve::HoldPurpose;
use crate::client::grant::lock_ref::LockRef;
use crate::error::Error;
use crate::protocol::inspect::lock_state::LockState;
use crate::protocol::token::FencingToken;

/// A release that continues in the background if this is dropped.
struct Unchecked<'a>(&'a Holds, Option<(LockRef, u64)>);

impl Drop for Unchecked<'_> {
    fn drop(&mut self) {
        let Some((held, number)) = self.1.take() else { return };
        let task = Arc::new((self.0.clone(), held));
        self.0.first().env.background.spawn(move || {
            let task = Arc::clone(&task);
            async move {
                let (holds, held) = &*task;
                drop(holds.check_and_release(held.clone(), number, None).await);
            }
        });
    }
}

impl Holds {
    /// Releases a lock that was given by its token.
    pub(crate) async fn release_under_token(
        &self,
        held: LockRef,
        age: Option<Duration>,
    ) -> Result<Ended, Error> {
        let number = self.number_for(&held);
        let mut unsent = Unchecked(self, Some((held.clone(), number)));
        let released = self.check_and_release(held, number, age).await;
        unsent.1 = None;
        released
    }

    /// Like [`Self::release_under_token`], without waiting for the nodes.
    pub(super) fn release_under_token_in_background(&self, held: &LockRef) {
        drop(Unchecked(self, Some((held.clone(), self.number_for(held)))));
    }

    /// The sequence number of a release under a token that begins now.
    fn number_for(&self, held: &LockRef) -> u64 {
        self.first().number().max(held.token.unwrap_or_default().last_of_grant().as_u64())
    }

    async fn check_and_release(
        &self,
        named: LockRef,
        number: u64,
        age: Option<Duration>,
    ) -> Result<Ended, Error> {
        let found = self.resolve(named.clone(), HoldPurpose::Release).await?;
        self.check_token(&found, named.token.unwrap_or_default(), HoldPurpose::Release).await?;
        let released = self.release_found(found.clone().up_to(number), age).await;
        if let Err(error) = &released
            && let Some(other) =
                self.find_elsewhere(named, &found, error, HoldPurpose::Release).await?
            && let ended @ Ok(_) = self.release_found(other.up_to(number), age).await
        {
            return ended;
        }
        released
    }

    /// Fails if the lock's owner holds a grant after that with this token. `held` has the keys on the nodes.
    pub(super) async fn check_token(
        &self,
        held: &LockRef,
        token: FencingToken,
        purpose: HoldPurpose,
    ) -> Result<(), Error> {
        // Several locks have a token each.
        if !held.is_one() {
            return Ok(());
        }
        let group = self.group(&held.resource);
        let replies = group.ask(&held.hold().inspect()).await;
        let votes = || replies.iter().map(|reply| &reply.vote);
        let report = group.report(votes().map(Some));
        match LockState::of(votes()) {
            LockState::Unknown => Err(Error::unavailable(report)),
            LockState::Held { owner, since: acquired_at, remaining }
                if *owner == *held.owner.as_str()
                    && acquired_at > Some(token.last_of_grant().as_u64()) =>
            {
                Err(if purpose.is_release() {
                    Error::NotHeld { report }
                } else {
                    Error::HeldByAnother { retry_after: remaining, report }
                })
            }
            _ => Ok(()),
        }
    }
}
