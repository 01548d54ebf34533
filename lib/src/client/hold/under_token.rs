//! Refers to one grant of a lock by its name, its owner and its token.
//!
//! The nodes don't report tokens, but they report when the owner acquired the lock. A token is at least that
//! sequence number, rounded down to a multiple of 64. So a number beyond the token's range belongs to a later grant.

use std::sync::Arc;
use std::time::Duration;

use super::release::{Ended, Releaser};
use super::resolve::HoldPurpose;
use crate::client::grant::lock_ref::LockRef;
use crate::error::Error;

/// A release that continues in the background if this is dropped.
struct Unchecked<'a>(&'a Releaser, Option<(LockRef, u64)>);

impl Drop for Unchecked<'_> {
    fn drop(&mut self) {
        let Some((held, number)) = self.1.take() else { return };
        let task = Arc::new((self.0.clone(), held));
        self.0.resolver.first().env.background.spawn(move || {
            let task = Arc::clone(&task);
            async move {
                let (releaser, held) = &*task;
                drop(releaser.check_and_release(held.clone(), number, None).await);
            }
        });
    }
}

impl Releaser {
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
        self.resolver.first().number().max(held.token.unwrap_or_default().last_of_grant().as_u64())
    }

    async fn check_and_release(
        &self,
        named: LockRef,
        number: u64,
        age: Option<Duration>,
    ) -> Result<Ended, Error> {
        let found = self.resolver.resolve(named.clone(), HoldPurpose::Release).await?;
        self.resolver
            .check_token(&found, named.token.unwrap_or_default(), HoldPurpose::Release)
            .await?;
        let released = self.release_found(found.clone().up_to(number), age).await;
        if let Err(error) = &released
            && let Some(other) =
                self.resolver.find_elsewhere(named, &found, error, HoldPurpose::Release).await?
            && let ended @ Ok(_) = self.release_found(other.up_to(number), age).await
        {
            return ended;
        }
        released
    }
}
