//! Finds permits by the responses of the nodes to inspections.
//!
//! The results are hints: another client may acquire or release a permit at any time.

use std::ops::RangeInclusive;
use std::sync::Arc;

use futures_util::future::try_join_all;

use super::Permits;
use crate::core::names::{InvalidName, OwnerId, Resource};
use crate::core::op::Op;
use crate::core::operator::lock_state::LockState;
use crate::core::vote::Vote;
use crate::error::Error;
use crate::redlock::grant::lock_ref::{Part, Scope};
use crate::redlock::{Client, LockRef, quorum};

/// The responses of the nodes for some permits, with their numbers.
pub(super) type PermitVotes = Vec<(u32, Vec<Vote>)>;

/// The permit that this owner holds on the most nodes, and their number. `None` if it holds none.
pub(super) fn most_held(permits: &PermitVotes, owner: &OwnerId) -> Option<(u32, usize)> {
    let nodes = permits.iter().map(|(number, votes)| (*number, held_on(votes, owner)));
    let most = nodes.max_by_key(|(_, nodes)| *nodes);
    most.filter(|(_, nodes)| *nodes > 0)
}

/// On how many nodes the owner holds the lock.
fn held_on(votes: &[Vote], owner: &OwnerId) -> usize {
    let is_own = |vote: &&Vote| matches!(vote, Vote::Holder { owner: holder, .. } if **holder == *owner.as_str());
    votes.iter().filter(is_own).count()
}

/// Whether the owner may hold the lock on a quorum. Nodes that did not answer count, so that a lock that is held is
/// not released by mistake.
fn may_hold(votes: &[Vote], owner: &OwnerId) -> bool {
    let failed = votes.iter().filter(|vote| matches!(vote, Vote::Failed(_)));
    2 * (held_on(votes, owner) + failed.count()) > votes.len()
}

impl Client {
    /// The permits of format 2 that are held.
    pub(in crate::redlock) async fn old_permits_held(
        &self,
        key: &Resource,
    ) -> Result<Vec<(u32, LockState)>, Error> {
        let permits = Permits { client: self, name: key.clone(), key: key.clone(), count: 0 };
        let Some(count) = permits.total().await else {
            return Ok(Vec::new());
        };
        let states = permits.inspect(1..=count).await?.into_iter();
        let states = states.map(|(number, votes)| (number, LockState::of(&votes)));
        Ok(states.filter(|(_, state)| matches!(state, LockState::Held { .. })).collect())
    }
}

impl Permits<'_> {
    /// The responses of the nodes for each permit.
    pub(super) async fn inspect(&self, permits: RangeInclusive<u32>) -> Result<PermitVotes, Error> {
        let inspect = async |number| Ok((number, self.votes(self.permit(number)?).await));
        try_join_all(permits.map(inspect)).await
    }

    pub(super) async fn votes(&self, resource: Resource) -> Vec<Vote> {
        let inspect = Op::Inspect { lock: resource };
        let replies = self.client.group(&self.key).ask(&inspect).await;
        replies.into_iter().map(|reply| reply.vote).collect()
    }

    /// The permit that this owner may have. Fails if too few nodes respond to find it.
    pub(super) async fn own(&self, owner: &OwnerId) -> Result<Option<u32>, Error> {
        let mut permits = self.inspect(1..=self.count).await?;
        // On fewer nodes, its release was not executed yet, and another owner may have it.
        permits.retain(|(_, votes)| may_hold(votes, owner));
        match (most_held(&permits, owner), permits.first()) {
            (None, Some((_, votes))) => {
                let report =
                    quorum::report(&self.client.group(&self.key).nodes, votes.iter().map(Some));
                Err(Error::unavailable(report))
            }
            (own, _) => Ok(own.map(|(own, _)| own)),
        }
    }

    /// Finds the permit of an owner, to extend or release it.
    pub(in crate::redlock) async fn held_by(
        &self,
        owner: OwnerId,
        is_release: bool,
    ) -> Result<LockRef, Error> {
        let (quorum, first) = (self.client.inner.quorum(), self.first(&owner));
        let sure = |votes| most_held(&votes, &owner).filter(|(_, nodes)| *nodes >= quorum);
        let lock = |scope| LockRef { scope, ..LockRef::by_key(self.key.clone(), owner.clone()) };
        let mut own = sure(self.inspect(first..=first).await?);
        if is_release && own.is_none() {
            own = sure(self.inspect(1..=self.count).await?);
        }
        if is_release && own.is_none() {
            // A delayed request may still acquire any of them. A release of all permits prevents this.
            let all = self.parts(&owner, 1..=self.count)?;
            return Ok(lock(Scope::AnyPermit(all)));
        }
        // If the owner has none, the extension fails.
        let own = match own {
            Some((own, _)) => own,
            None => self.own(&owner).await?.unwrap_or(first),
        };
        Ok(lock(Scope::All(self.parts(&owner, own..=own)?)))
    }

    /// These permits of the owner, together with the lock that says how many there are.
    fn parts(
        &self,
        owner: &OwnerId,
        numbers: RangeInclusive<u32>,
    ) -> Result<Arc<[Part]>, InvalidName> {
        let permit = |number| Ok(LockRef::by_key(self.permit(number)?, owner.clone()));
        let permits = numbers.map(|number| permit(number).map(Part::new));
        permits.chain([self.limit().map(Part::kept)]).collect()
    }
}
