//! Readers and permits, upgrades and downgrades, and writers that wait for all of them.
//!
//! In format 3, each holder has an entry on the nodes (`core/shared.rs`), and a writer is a plain lock. In format 2,
//! each permit is a lock of its own (`permits.rs`). Such permits stay valid after an upgrade.
//!
//! Invariant: a command for an entry is sent only after a node has shown format 3. Other implementations of `Node`
//! would take it for a command about the whole lock.

pub(crate) mod freed_slots;
pub(crate) mod permits;

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use self::permits::Permits;
use super::attempt::Acquired;
use super::background::cleanup::RETRY_FOR;
use super::{Grant, Inner, LockRef, Redlock, Tentative};
use crate::config::{AcquireOptions, Conversion, MAX_PERMITS, MIN_LEASE};
use crate::core::command::{Command, NewLease};
use crate::core::holding::step::{Sighting, UNKNOWN};
use crate::core::names::{OwnerId, Resource};
use crate::core::quorum::replies::Replies;
use crate::core::shared::{Access, MOST_OLD_PERMITS, Part};
use crate::core::vote::Vote;
use crate::error::{ConfigError, Error};

/// The name that the caller gave, and its key on the nodes.
type Names = (Resource, Resource);

impl Redlock {
    /// The highest number of permits or readers: [`MAX_PERMITS`], or 100 while the nodes are not known to have format 3.
    pub fn max_permits(&self) -> u32 {
        if self.inner.knows_format_3() { MAX_PERMITS } else { MOST_OLD_PERMITS.into() }
    }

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
                    group.has_seen_format_3.store(true, Ordering::Relaxed);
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
                return Err(group.error_of_downgrade((&key, &owner), step, error).await);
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
                    group.release_exclusive(&key, &grant.owner, Some(up_to));
                }
                Some(Conversion::UpgradeOfGuard) | None => {}
            }
        }))
    }

    fn old_permits(&self, (name, key): &Names, count: u32) -> Permits<'_> {
        Permits { redlock: self, name: name.clone(), key: key.clone(), count }
    }

    /// A plain lock waits for all entries. This one also waits for permits of format 2.
    async fn acquire_exclusive(
        &self,
        names: Names,
        options: AcquireOptions,
    ) -> Result<Tentative, Error> {
        let (group, permits) =
            (self.group(&names.1), self.old_permits(&names, MOST_OLD_PERMITS.into()));
        let deadline = group.clock.now() + options.longest_wait();
        if group.knows_format_3() {
            // Both requests share a round trip. If the second one is dropped, it is undone.
            let lacks_old =
                async { group.lacks_old_permits(&names.1).await.then_some(()).ok_or(()) };
            let acquiring =
                async { Ok(self.acquire_key(names.clone(), options.clone(), false).await) };
            if let Ok(((), acquired)) = tokio::try_join!(biased; lacks_old, acquiring) {
                let acquired = Some(acquired?).filter(Acquired::is_valid);
                if let Some(acquired) = acquired {
                    return Ok(acquired.into());
                }
            }
        }
        let options = options.only_wait(group.remaining(deadline));
        permits.acquire(&options).await?.ok_or_else(Error::lost_early)
    }

    /// Finds the keys of a lock on the nodes.
    pub(super) async fn find(&self, held: LockRef, is_release: bool) -> Result<LockRef, Error> {
        let (token, follows) = (held.token.filter(|_| held.named), held.follows);
        let mut held = held.with_key(&self.inner.namespace)?;
        let group = self.group(&held.resource);
        if let Some(count) = held.permits {
            let options = AcquireOptions::new().permits(count).checked(MIN_LEASE)?;
            held = if let Some(count) = options.old_permits().filter(|_| !group.knows_format_3()) {
                self.find_old_permit(held, count, is_release).await?
            } else {
                group.require_format_3().await?;
                LockRef::of_entry(&held.resource, &held.owner, Access::Read)
            };
        }
        if let Some(token) = token.filter(|_| !is_release) {
            Box::pin(self.check_token(&held, token, false)).await?;
        }
        Ok(held.following(follows))
    }

    async fn find_old_permit(
        &self,
        held: LockRef,
        count: u32,
        is_release: bool,
    ) -> Result<LockRef, Error> {
        let permits = self.old_permits(&(held.resource.clone(), held.resource), count);
        Box::pin(permits.held_by(held.owner, is_release)).await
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
        let (key, owner) = (&held.resource, &held.owner);
        let (group, writer) = (self.group(key), LockRef::of_entry(key, owner, Access::Upgrade));
        let may_be_upgraded = held.permits == Some(MAX_PERMITS) && tried.resource.part().is_some();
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
        } else if tried.resource.part().is_none() {
            group.require_format_3().await.ok()?;
            LockRef::of_entry(key, owner, Access::Read)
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
    pub(super) fn knows_format_3(&self) -> bool {
        self.maintenance.token_lead().is_some() || self.has_seen_format_3.load(Ordering::Relaxed)
    }

    /// Sends a command to all nodes, and waits until a quorum has given this vote, or all have replied.
    async fn ask_for(&self, command: &Command, wanted: &Vote) -> Replies {
        let (mut replies, mut driver) =
            (Replies::new(self.nodes.len(), self.clock.now()), self.driver());
        driver.send(&self.nodes, command);
        let verdict = |replies: &Replies| {
            let count = replies.votes().filter(|vote| *vote == Some(wanted)).count();
            (count >= self.quorum() || replies.pending() == 0).then_some(())
        };
        driver.outcome(&*self.clock, &mut replies, verdict).await;
        replies
    }

    /// Fails unless the nodes have format 3. They may have been upgraded a moment ago.
    async fn require_format_3(&self) -> Result<(), Error> {
        if self.knows_format_3() {
            return Ok(());
        }
        let replies = self.ask_for(&Command::Ping, &Vote::Pong).await;
        if replies.has_format_3() {
            self.has_seen_format_3.store(true, Ordering::Relaxed);
            return Ok(());
        }
        if !replies.votes().any(|vote| vote == Some(&Vote::Pong)) {
            return Err(Error::unavailable(super::quorum::report(&self.nodes, replies.votes())));
        }
        let bounds = "3 for more than 100 permits, for several at once, and for upgrades and downgrades: \
            run `everlock cluster upgrade`";
        Err(ConfigError::out_of_bounds("the format of the nodes", &2, bounds).into())
    }

    /// Whether a quorum of nodes with format 3 shows that no permit of format 2 is held. Then none ever will be.
    async fn lacks_old_permits(&self, key: &Resource) -> bool {
        let Ok(resource) = key.old_permit(None) else { return true };
        // An inspection would not do: nodes that have lost their data find every lock free.
        let (owner, lease) = (OwnerId::unchecked("none"), NewLease::AtLeast(MIN_LEASE));
        let extend = Command::Extend { resource, owner, number: self.number(), lease };
        let replies = self.ask_for(&extend, &Vote::Absent).await;
        replies.of_format_3().filter(|vote| **vote == Vote::Absent).count() >= self.quorum()
    }

    /// Whether the extension of a reader has failed with this error because its owner has the entry of a `writer`.
    async fn has_upgraded(&self, writer: &LockRef, error: &Error) -> bool {
        let mut votes = error.report().into_iter().flat_map(|report| &report.nodes);
        // Nodes have no read entry after an upgrade, or don't extend it.
        let lacks_it =
            |vote: &Vote| matches!(vote, Vote::Absent | Vote::Guarded { remaining: Some(_), .. });
        if !votes.any(|(_, vote)| vote.as_ref().is_some_and(lacks_it)) {
            return false;
        }
        let enough = |seen: &Sighting| seen.is_held().is_some();
        let (seen, _) = self.look((&writer.resource, &writer.owner), UNKNOWN, enough).await;
        // On fewer nodes, it may be an attempt that fails. An extension would keep that from being undone.
        seen.is_held() == Some(true) || seen.same > 0 && matches!(error, Error::NotHeld { .. })
    }

    /// Lets the entry of an upgrade take over the owner's read lock. Each extension does that.
    fn replace_reader(&self, writer: &Grant) {
        let (resource, owner) = (writer.key.clone(), writer.owner.clone());
        let lease = NewLease::AtLeast(Duration::ZERO);
        let extend = Command::Extend { resource, owner, number: writer.number, lease };
        for node in 0..self.nodes.len() {
            self.cleanup.send(node, extend.clone(), RETRY_FOR, None);
        }
    }

    /// If the owner has repeated a request from before the upgrade of the nodes, its entry has the slot of its old
    /// permit.
    fn release_old_permits(&self, grant: &Grant) {
        let slots = grant.key.part().and_then(Part::slots).into_iter().flat_map(|it| &it.numbers);
        let old = slots.filter(|slot| **slot <= MOST_OLD_PERMITS);
        for permit in old.filter_map(|slot| grant.key.whole().old_permit(Some(*slot)).ok()) {
            self.release_in_background(LockRef::by_key(permit, grant.owner.clone()));
        }
    }

    /// Releases the exclusive lock of an owner up to this number, also if that is an upgrade.
    pub(super) fn release_exclusive(&self, key: &Resource, owner: &OwnerId, up_to: Option<u64>) {
        self.release_in_background(LockRef::by_key(key.whole(), owner.clone()).following(up_to));
        self.release_in_background(LockRef::of_entry(key, owner, Access::Upgrade).following(up_to));
    }
}
