//! Readers and permits, upgrades and downgrades, and writers that wait for all of them.
//!
//! In format 3, each holder has an entry on the nodes (`core/shared.rs`), and a writer is a plain lock. In format 2,
//! each permit is a lock of its own (`compat/permits.rs`). Such permits stay valid after an upgrade.

pub(crate) mod freed_permits;
pub(crate) mod pace;

use std::sync::Arc;
use std::time::Duration;

use super::background::cleanup::RETRY_FOR;
use super::request::Names;
use super::{Grant, Inner, LockRef, Redlock, Tentative};
use crate::config::{AcquireOptions, Conversion, MAX_PERMITS, MIN_LEASE};
use crate::core::holding::step::{Sighting, UNKNOWN};
use crate::core::op::{ANY_TIME, NewLease};
use crate::core::shared::Access;
use crate::core::vote::Vote;
use crate::error::Error;

impl Redlock {
    /// Acquires a lock with any of the options for readers, writers and permits.
    pub(super) async fn acquire_shared(
        &self,
        names: Names,
        mut options: AcquireOptions,
    ) -> Result<Tentative, Error> {
        let Some(access) = options.requested_access() else {
            return self.acquire_exclusive(names, options).await;
        };
        let group = self.group(&names.1);
        if !group.knows_format_3() {
            let deadline = group.clock.now() + options.longest_wait();
            match options.old_permits() {
                Some(count) => {
                    if let Some(grant) = self.old_permits(&names, count).acquire(&options).await? {
                        return Ok(grant);
                    }
                    group.note_format_3();
                    options = options.only_wait(group.remaining(deadline));
                }
                None => group.require_format_3().await?,
            }
        }
        let (key, conversion, follows) = (names.1.clone(), options.conversion, options.follows);
        let owner = options.owner.clone().filter(|_| conversion == Some(Conversion::Downgrade));
        options.access = Some(access);
        let acquired = match (self.acquire_key(names, options, false).await, owner.zip(follows)) {
            (Err(error @ Error::NotHeld { .. }), Some((owner, step))) => {
                return Err(group
                    .error_of_downgrade(&LockRef::by_key(key, owner), step, error)
                    .await);
            }
            (acquired, _) => acquired?,
        };
        let (group, has_old_permits) = (Arc::clone(group), acquired.has_old_permits);
        Ok(Tentative::from(acquired).then(move |grant| {
            if has_old_permits {
                group.release_old_permits(grant);
            }
            match conversion {
                Some(Conversion::Upgrade) => group.replace_reader(grant),
                Some(Conversion::Downgrade) => {
                    let up_to = follows.map_or(grant.number, |step| step.min(grant.number));
                    group.release_exclusive(&grant.whole(), Some(up_to));
                }
                Some(Conversion::UpgradeOfGuard) | None => {}
            }
        }))
    }

    /// Finds the keys of a lock on the nodes.
    pub(super) async fn find(&self, held: LockRef, is_release: bool) -> Result<LockRef, Error> {
        let (token, follows) = (held.token.filter(|_| held.named), held.follows);
        let mut held = held.with_key(&self.inner.namespace)?;
        let group = self.group(&held.resource);
        group.learn_time().await?;
        if let Some(count) = held.permits {
            let options = AcquireOptions::new().permits(count).checked(MIN_LEASE)?;
            held = if let Some(count) = options.old_permits().filter(|_| !group.knows_format_3()) {
                Box::pin(self.find_old_permit(held, count, is_release)).await?
            } else {
                group.require_format_3().await?;
                held.entry(Access::Read)
            };
        }
        if let Some(token) = token.filter(|_| !is_release) {
            Box::pin(self.check_token(&held, token, false)).await?;
        }
        Ok(held.following(follows))
    }

    /// Looks for a lock that was given by its name, and that the nodes don't have as it was `tried`. Its owner may
    /// have upgraded it, or have got it in the other format.
    pub(super) async fn find_elsewhere(
        &self,
        (named, tried): (LockRef, &LockRef),
        error: &Error,
        is_release: bool,
    ) -> Option<LockRef> {
        let (token, follows) = (named.token, named.follows);
        let held = named.with_key(&self.inner.namespace).ok()?;
        let key = &held.resource;
        let (group, writer) = (self.group(key), held.entry(Access::Upgrade));
        let may_be_upgraded = held.permits == Some(MAX_PERMITS) && tried.share.is_some();
        if !is_release
            && may_be_upgraded
            && token.is_none()
            && group.has_upgraded(&writer, error).await
        {
            // The response to the upgrade may have been lost. The write lock began after the reader's step.
            return Some(writer);
        }
        if !matches!(error, Error::NotHeld { .. } | Error::HeldByAnother { .. }) {
            return None;
        }
        let other = if held.permits.is_none() {
            error.shows_shared_lock().then_some(writer)?
        } else if tried.share.is_none() {
            group.require_format_3().await.ok()?;
            held.entry(Access::Read)
        } else {
            let count = self.old_permits(&(key.clone(), key.clone()), 0).total().await?;
            self.find_old_permit(held, count, is_release).await.ok()?
        };
        if let Some(token) = token {
            self.check_token(&other, token, is_release).await.ok()?;
        }
        Some(other.following(follows))
    }

    /// The error for a permit that was given by its name. Nodes only report that the owner has no entry. If others have
    /// permits, the error is that of a plain lock with another holder.
    pub(super) async fn error_of_permit(&self, named: LockRef, error: Error) -> Error {
        let is_semaphore = named.permits.is_some_and(|count| count < MAX_PERMITS);
        let held = named.with_key(&self.inner.namespace).ok().filter(|_| is_semaphore);
        let (Some(held), Error::NotHeld { report }) = (held, &error) else { return error };
        let holders = self.group(&held.resource).share_holders(&held.resource).await;
        let others = holders.iter().filter(|holder| *holder.owner != *held.owner.as_str());
        match others.map(|holder| holder.remaining).min() {
            None => error,
            retry_after => Error::HeldByAnother { retry_after, report: report.clone() },
        }
    }
}

impl Inner {
    /// Whether the extension of a reader has failed with this error because its owner has the entry of a `writer`.
    async fn has_upgraded(&self, writer: &LockRef, error: &Error) -> bool {
        let votes = || error.report().into_iter().flat_map(|report| &report.nodes);
        // Nodes have no read entry after an upgrade, or don't extend it.
        let lacks_it =
            |vote: &Vote| matches!(vote, Vote::Absent | Vote::Guarded { remaining: Some(_), .. });
        if !votes().any(|(_, vote)| vote.as_ref().is_some_and(lacks_it)) {
            return false;
        }
        // Beside a node that has failed or lost its data, one entry decides whether the lock may still be held.
        let is_guarded = votes().any(|(_, vote)| matches!(vote, Some(Vote::Guarded { .. })));
        let enough = |seen: &Sighting| {
            seen.is_held().is_some() && seen.may_be_held(is_guarded.into()).is_some()
        };
        let (seen, _) = self.look(writer.hold(), UNKNOWN, enough).await;
        // On fewer nodes, it may be an attempt that fails. An extension would keep that from being undone.
        let may_have_it = seen.same > 0 || seen.may_be_held(0) == Some(true);
        seen.is_held() == Some(true) || may_have_it && matches!(error, Error::NotHeld { .. })
    }

    /// Lets the entry of an upgrade take over the owner's read lock. Each extension does that.
    fn replace_reader(&self, writer: &Grant) {
        let extend =
            writer.hold().extend(writer.number, ANY_TIME, NewLease::AtLeast(Duration::ZERO));
        for node in 0..self.nodes.len() {
            self.cleanup.send(node, extend.clone(), RETRY_FOR, None);
        }
    }

    /// Releases the exclusive lock of an owner up to this sequence number, also if that is an upgrade.
    pub(super) fn release_exclusive(&self, whole: &LockRef, up_to: Option<u64>) {
        self.release_in_background(&whole.clone().following(up_to));
        self.release_in_background(&whole.entry(Access::Upgrade).following(up_to));
    }
}
