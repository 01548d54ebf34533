//! Releases a lock by force: reads what the nodes have of it, sends the release of each owner, and reads them again.
//!
//! These are ordinary releases. So they leave the records that keep copies and rebuilds from restoring the values, and
//! the next token is higher. `protocol/locks/inspect.rs` chooses them.
//!
//! Invariant: it succeeds only if a quorum of nodes votes, and none that answers has any of these values left.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;

use super::find;
use super::status::{Leftover, ListedHolder, of_lock};
use crate::client::grant::LockRef;
use crate::client::group::{Group, PerGroup};
use crate::client::hold::Releaser;
use crate::error::Error;
use crate::names::{NodeId, OwnerId, Resource};
use crate::observer::Event;
use crate::protocol::locks::inspect::{
    Acquisition, Ending, ListedKind, Owner, Seen, Target, leftovers, owners,
};
use crate::protocol::quorum::Replies;
use crate::protocol::shared::Access;
use crate::protocol::stored::{self, StoredOwner};
use crate::protocol::vote::{Fault, FaultKind, Report, Vote};

/// The releases are repeated at most this often, since holders may extend their locks meanwhile.
const MAX_ROUNDS: u32 = 8;
/// A release returns when a quorum has answered. The other nodes get this time for each round so far.
const BACK_OFF: Duration = Duration::from_millis(20);
/// The most owners that are released at once. A lock may have thousands of readers.
const AT_ONCE: usize = 100;

/// All that the nodes have of one lock: the result of [`Redlock::occupants`](crate::Redlock::occupants) and
/// [`Redlock::force_release`](crate::Redlock::force_release).
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Occupants {
    /// How it is held. Without holders, this is [`ListedKind::Leftover`].
    pub kind: ListedKind,
    /// The owners that may hold it, the earliest first.
    pub holders: Vec<ListedHolder>,
    /// All other values. Some may be of attempts that are under way.
    pub leftovers: Vec<Leftover>,
    /// The latest of their acquisitions, for [`Redlock::force_release`](crate::Redlock::force_release).
    pub latest: Acquisition,
    /// The nodes that did not answer. They may have more.
    pub silent: Vec<NodeId>,
}

/// A lock on the nodes that answer, also on those that don't vote.
struct OnAnsweringNodes {
    answers: Vec<Vec<Seen>>,
    silent: Vec<NodeId>,
}

/// Reads all that the nodes have of a lock.
pub(crate) async fn occupants_of(
    groups: &PerGroup<Group>,
    name: &Resource,
) -> Result<Occupants, Error> {
    let (group, key) = find(groups, name)?;
    read_all(group, &key).await?.occupants(group)
}

/// Releases all that the nodes have of a lock, unless an owner has acquired it after the `latest` acquisition.
pub(crate) async fn release_by_force(
    groups: &PerGroup<Group>,
    releaser: &Releaser,
    name: &Resource,
    latest: Option<Acquisition>,
) -> Result<Occupants, Error> {
    let (group, key) = find(groups, name)?;
    group.learn_time().await?;
    let present = group.number();
    let mut reading = read_all(group, &key).await?;
    let occupants = reading.occupants(group)?;
    let is_unseen = |holder: &&ListedHolder| {
        holder.acquisition.zip(latest).is_some_and(|(own, latest)| own.0 > latest.0)
    };
    if let Some(holder) = occupants.holders.iter().find(is_unseen) {
        let retry_after = holder.remaining;
        return Err(Error::HeldByAnother { retry_after, report: Report::default() });
    }
    let ending = Ending::of(&reading.seen(), present, latest.map(|it| it.0));
    let number = ending.number;
    tokio::join!(group.record_step(&key, number), log_force(group, &key, &occupants, number)).0?;
    for round in 1..=MAX_ROUNDS {
        for some in ending.targets(&reading.seen()).chunks(AT_ONCE) {
            let all = some.iter().flat_map(|it| releases(&key, it));
            // Most of them find no quorum of their owner. The next reading shows the result.
            join_all(all.map(|held| Box::pin(releaser.release_found(held, None)))).await;
        }
        tokio::time::sleep(BACK_OFF * round).await;
        reading = read_all(group, &key).await?;
        if ending.targets(&reading.seen()).is_empty() {
            if occupants.holders.len() > 1 {
                // The releases have one sequence number, so a waiter that the first one has woken may ignore the last.
                let nobody = LockRef::by_key(key, StoredOwner::Nobody.id());
                let wake = nobody.hold().release(number + 1, true, false);
                group.broadcast().send(&group.nodes, &wake);
            }
            return Ok(Occupants { silent: reading.silent, ..occupants });
        }
    }
    let stays = Fault::maybe_executed(FaultKind::Unexpected, "a value of the lock may stay");
    Err(group.too_few((0..group.nodes.len()).map(|node| (node, Vote::Failed(stays.clone())))))
}

/// The releases of all that an owner may have. A reading does not tell an upgrade from a whole lock.
fn releases(lock: &Resource, target: &Target) -> Vec<LockRef> {
    let whole = LockRef::by_key(lock.clone(), OwnerId::unchecked(&target.owner));
    let entries = [Access::Upgrade, Access::Read].map(|access| whole.entry(access));
    let entries = entries.into_iter().filter(|_| target.may_share);
    entries.chain([whole]).map(|held| held.following(Some(target.up_to))).collect()
}

async fn read_all(group: &Group, key: &Resource) -> Result<OnAnsweringNodes, Error> {
    let keys = Arc::from([key.clone()]);
    let nodes: Vec<_> = (0..group.nodes.len()).collect();
    let survey = group.survey(&nodes, &keys, group.env.settings.node_timeout);
    let ((answers, failures), voters) = tokio::join!(survey, group.voters());
    // Nodes that wait may have forgotten the holder, and a single one lets it reclaim its lock.
    voters?;
    if answers.len() < group.quorum() {
        return Err(group.too_few(failures));
    }
    let silent = failures.iter().map(|(node, _)| group.nodes[*node].id().clone()).collect();
    Ok(OnAnsweringNodes { answers, silent })
}

/// Tells the observer and the nodes. A client without a log of its own may send a release by force.
async fn log_force(group: &Group, key: &Resource, occupants: &Occupants, number: u64) {
    let of_leftovers = occupants.leftovers.iter().map(|it| it.acquisition);
    let all = occupants.holders.iter().map(|it| it.acquisition).chain(of_leftovers);
    let acquisition = all.flatten().next();
    group.env.event(&Event::ForceReleasing { acquisition });
    let record = stored::revocation_key(key, StoredOwner::Nobody.id().as_str());
    let record = LockRef::by_key(record, OwnerId::unchecked(stored::FORCED));
    let (acquired_at, life) =
        (acquisition.map_or(number, |it| it.0), stored::revocation_life(Duration::ZERO));
    let is_logged = |replies: &Replies| {
        replies.votes().filter(|vote| *vote == Some(&Vote::Granted)).count() >= group.quorum()
    };
    group.ask_for(&record.hold().copy(number, acquired_at, life, false), is_logged).await;
}

impl OnAnsweringNodes {
    /// The lock on each node that has answered.
    fn seen(&self) -> Vec<&Seen> {
        of_lock(&self.answers, 0)
    }

    fn occupants(&self, group: &Group) -> Result<Occupants, Error> {
        let (nodes, now) = (group.nodes.len(), group.number());
        let seen = self.seen();
        let (mut holders, rest) = (owners(&seen, nodes), leftovers(&seen, nodes));
        holders.sort_by_key(Owner::acquired_at);
        let kind = match holders.first() {
            Some(first) => first.copies[0].kind,
            None if !rest.is_empty() => ListedKind::Leftover,
            None => return Err(Error::NotHeld { report: Report::default() }),
        };
        let latest = holders.iter().chain(&rest).filter_map(|owner| owner.numbers().max()).max();
        Ok(Occupants {
            kind,
            holders: holders.iter().map(|owner| ListedHolder::of(owner, now)).collect(),
            leftovers: rest.iter().map(Leftover::of).collect(),
            latest: Acquisition(latest.unwrap_or_default()),
            silent: self.silent.clone(),
        })
    }
}
