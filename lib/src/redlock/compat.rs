//! Serves nodes of format 2, where each permit is a lock of its own. Such permits stay valid after an upgrade.
//!
//! `acquire/entrance.rs` sends requests here, by what `format.rs` knows of the nodes.

mod permits;

use self::permits::Permits;
use super::attempt::Acquired;
use super::request::Names;
use super::spec::Spec;
use super::{Client, Grant, Inner, LockRef, Tentative};
use crate::config::MIN_LEASE;
use crate::core::names::{OwnerId, Resource};
use crate::core::op::{ANY_TIME, NewLease, Op};
use crate::core::shared::MOST_OLD_PERMITS;
use crate::core::vote::Vote;
use crate::error::Error;

impl Client {
    pub(super) fn old_permits(&self, (name, key): &Names, count: u32) -> Permits<'_> {
        Permits { client: self, name: name.clone(), key: key.clone(), count }
    }

    /// Acquires a lock that may be shared, while no node has shown format 3. It becomes an entry if one does meanwhile.
    pub(super) async fn acquire_old_permit(
        &self,
        names: Names,
        mut spec: Spec,
    ) -> Result<Tentative, Error> {
        let group = self.group(&names.1);
        let deadline = group.clock.now() + spec.wait.longest();
        match spec.want.old_permits() {
            Some(count) => {
                if let Some(permit) = self.old_permits(&names, count).acquire(&spec).await? {
                    return Ok(permit);
                }
                group.note_format_3();
                spec.wait = spec.wait.only_within(group.remaining(deadline));
            }
            None => group.require_format_3().await?,
        }
        self.acquire_entry(names, spec).await
    }

    /// Acquires the lock of a writer in format 3. That is a plain lock, unless permits of format 2 may still be held.
    pub(super) async fn acquire_writer(
        &self,
        names: Names,
        mut spec: Spec,
    ) -> Result<Tentative, Error> {
        let group = self.group(&names.1);
        let deadline = group.clock.now() + spec.wait.longest();
        // Both requests share a round trip. If the second one is dropped, it is undone.
        let lacks_old = async { group.lacks_old_permits(&names.1).await.then_some(()).ok_or(()) };
        let acquiring = async { Ok(self.acquire_key(names.clone(), spec.clone()).await) };
        if let Ok(((), acquired)) = tokio::try_join!(biased; lacks_old, acquiring) {
            let acquired = Some(acquired?).filter(Acquired::is_valid);
            if let Some(acquired) = acquired {
                return Ok(acquired.into());
            }
        }
        spec.wait = spec.wait.only_within(group.remaining(deadline));
        self.acquire_old_writer(names, spec).await
    }

    /// Acquires the lock of a writer, and waits until no permit of format 2 is held.
    pub(super) async fn acquire_old_writer(
        &self,
        names: Names,
        spec: Spec,
    ) -> Result<Tentative, Error> {
        let permits = self.old_permits(&names, MOST_OLD_PERMITS.into());
        permits.acquire(&spec).await?.ok_or_else(Error::lost_early)
    }

    pub(super) async fn find_old_permit(
        &self,
        held: LockRef,
        count: u32,
        is_release: bool,
    ) -> Result<LockRef, Error> {
        let permits = self.old_permits(&(held.resource.clone(), held.resource), count);
        Ok(Box::pin(permits.held_by(held.owner, is_release)).await?.min_hold(held.min_hold))
    }
}

impl Inner {
    /// Whether a quorum of nodes with format 3 shows that no permit of format 2 is held. Then none ever will be.
    async fn lacks_old_permits(&self, key: &Resource) -> bool {
        let Ok(lock) = key.old_permit(None) else { return true };
        // An inspection would not do: nodes that have lost their data find every lock free.
        let (owner, lease) = (OwnerId::unchecked("none"), NewLease::AtLeast(MIN_LEASE));
        let extend = Op::Extend { lock, owner, number: self.number(), began_by: ANY_TIME, lease };
        let replies = self.ask_for(&extend, &Vote::Absent).await;
        replies.of_format_3().filter(|vote| **vote == Vote::Absent).count() >= self.quorum()
    }

    /// If the owner has repeated a request from before the upgrade of the nodes, its entry has the number of its old
    /// permit.
    pub(super) fn release_old_permits(&self, grant: &Grant) {
        let permits = grant.share.iter().flat_map(|it| &it.numbers);
        let old = permits.filter(|permit| **permit <= MOST_OLD_PERMITS);
        for permit in old.filter_map(|number| grant.key.old_permit(Some(*number)).ok()) {
            self.release_in_background(&LockRef::by_key(permit, grant.owner.clone()));
        }
    }
}
