//! Revokes the holders of a lock: reads them, stores a revocation for each, and reads them again.
//!
//! `protocol/stored.rs` has the rule of the nodes.
//!
//! Invariant: a revocation is confirmed only if a quorum of nodes refuses the holder until its lease ends there, or has
//! no lock of that acquisition any more.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;

use super::find;
use super::status::{ListedHolder, of_lock};
use crate::client::grant::LockRef;
use crate::client::group::{Group, PerGroup};
use crate::client::hold::Releaser;
use crate::error::{ConfigError, Error};
use crate::names::Resource;
use crate::observer::Event;
use crate::protocol::locks::inspect::{Acquisition, ListedKind, Owner, Seen, owners};
use crate::protocol::members::marker::Marked;
use crate::protocol::op::Op;
use crate::protocol::stored::{self, StoredOwner, revocation_life};
use crate::protocol::vote::{Fault, FaultKind, Report, Vote};

/// A revocation is stored again if the holder has extended its lease meanwhile, at most this often.
const MAX_ROUNDS: u32 = 3;
/// The most revocations that are stored at once. A lock may have thousands of readers.
const AT_ONCE: usize = 250;

/// The result of [`Redlock::revoke`](crate::Redlock::revoke).
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Revocation {
    /// The revoked holders. Each keeps the lock until it releases it, or for its `remaining` time at most.
    pub holders: Vec<ListedHolder>,
}

/// Revokes the holders of a lock, and the same owners under a `second` name.
pub(crate) async fn revoke_names(
    groups: &PerGroup<Group>,
    releaser: &Releaser,
    name: &Resource,
    second: Option<&Resource>,
    acquisition: Option<Acquisition>,
) -> Result<Revocation, Error> {
    let reading = read_holders(groups, name).await?;
    let mut chosen = reading.owners();
    let (retry_after, report) = (chosen.first().map(Owner::remaining), Report::default());
    let Some(retry_after) = retry_after else { return Err(Error::NotHeld { report }) };
    chosen.retain(|owner| acquisition.is_none_or(|it| owner.numbers().any(|one| one == it.0)));
    if chosen.is_empty() {
        return Err(Error::HeldByAnother { retry_after, report });
    }
    chosen.retain(|owner| owner.numbers().next().is_some());
    if chosen.is_empty() {
        return Err(ConfigError::ForeignLock.into());
    }
    let second = match second {
        Some(name) => Some(read_holders(groups, name).await?),
        None => None,
    };
    let holders = reading.revoke(releaser, &chosen, acquisition.is_some()).await?;
    if let Some(second) = &second {
        let mut same = second.owners();
        let ids: HashSet<_> = chosen.iter().map(|owner| owner.id).collect();
        same.retain(|owner| ids.contains(owner.id));
        second.revoke(releaser, &same, acquisition.is_some()).await?;
    }
    Ok(Revocation { holders })
}

async fn read_holders<'a>(
    groups: &'a PerGroup<Group>,
    name: &Resource,
) -> Result<OnVotingNodes<'a>, Error> {
    let (group, key) = find(groups, name)?;
    let (voters, markers): (_, Vec<_>) = group.voters().await?.into_iter().unzip();
    group.learn_time().await?;
    let longest_validity = longest_validity(&markers);
    Ok(OnVotingNodes { longest_validity, ..OnVotingNodes::of(group, key, voters).await? })
}

/// The revocation of one holder.
struct RevokedHolder<'a> {
    owner: &'a str,
    kind: ListedKind,
    /// The lowest and the highest `acquired_at` of the acquisition.
    acquired_at: u64,
    number: u64,
    /// The rest of its lease, by the last reading.
    remaining: Duration,
    is_confirmed: bool,
    /// Whether the caller has named the acquisition, so that no later one may be revoked.
    is_named: bool,
}

impl<'a> RevokedHolder<'a> {
    fn of(owner: &Owner<'a>, is_named: bool) -> Self {
        let kind = owner.copies[0].kind;
        Self {
            owner: owner.id,
            kind,
            acquired_at: owner.numbers().min().unwrap_or_default(),
            number: owner.numbers().max().unwrap_or_default(),
            remaining: owner.remaining().unwrap_or_default(),
            // A finished job extends nothing.
            is_confirmed: kind == ListedKind::Finished,
            is_named,
        }
    }

    /// The `present` lock of its owner, unless that is a later acquisition. A conversion may have come before the
    /// revocation. It is revoked instead, or is an error if the acquisition was named.
    fn follow<'b>(&mut self, present: &'b Owner<'b>) -> Result<Option<&'b Owner<'b>>, Error> {
        if present.numbers().min() <= Some(self.number) {
            return Ok(Some(present));
        }
        let kind = present.copies[0].kind;
        if kind == self.kind || kind == ListedKind::Finished {
            return Ok(None);
        }
        if self.is_named {
            let (retry_after, report) = (present.remaining(), Report::default());
            return Err(Error::HeldByAnother { retry_after, report });
        }
        (self.kind, self.number) = (kind, present.numbers().max().unwrap_or(self.number));
        Ok(Some(present))
    }

    /// The operation that stores the revocation.
    fn op(&self, lock: &Resource) -> Op {
        let key = stored::revocation_key(lock, self.owner);
        Op::Revoke {
            key,
            number: self.number,
            acquired_at: self.acquired_at,
            life: revocation_life(self.remaining),
        }
    }
}

/// A lock on the nodes that vote.
struct OnVotingNodes<'a> {
    group: &'a Group,
    key: Resource,
    voters: Vec<usize>,
    /// No holder relies on a lock for longer. `None` until the client has read the cluster's settings.
    longest_validity: Option<Duration>,
    answers: Vec<Vec<Seen>>,
}

impl<'a> OnVotingNodes<'a> {
    async fn of(group: &'a Group, key: Resource, voters: Vec<usize>) -> Result<Self, Error> {
        let keys = Arc::from([key.clone()]);
        let (answers, failures) =
            group.survey(&voters, &keys, group.env.settings.node_timeout).await;
        if answers.len() < group.quorum() {
            return Err(group.too_few(failures));
        }
        Ok(Self { group, key, voters, longest_validity: None, answers })
    }

    fn owners(&self) -> Vec<Owner<'_>> {
        owners(&of_lock(&self.answers, 0), self.group.nodes.len())
    }

    /// Revokes the acquisitions that this reading has shown of these owners.
    async fn revoke(
        &self,
        releaser: &Releaser,
        owners: &[Owner<'_>],
        is_named: bool,
    ) -> Result<Vec<ListedHolder>, Error> {
        let (group, now) = (self.group, self.group.number());
        let mut targets: Vec<_> =
            owners.iter().map(|owner| RevokedHolder::of(owner, is_named)).collect();
        for RevokedHolder { acquired_at, .. } in &targets {
            group.env.event(&Event::Revoking {
                acquisition: Acquisition(*acquired_at),
                held: group.age(*acquired_at),
            });
        }
        let mut rounds = 1;
        while let Some(report) = self.round(&mut targets).await? {
            if rounds == MAX_ROUNDS {
                return Err(Error::unavailable(report));
            }
            rounds += 1;
        }
        for target in &mut targets {
            self.end_minimum(releaser, target).await?;
        }
        let holder = |(owner, target): (&Owner<'_>, &RevokedHolder<'_>)| ListedHolder {
            remaining: Some(target.remaining),
            is_revoked: true,
            ..ListedHolder::of(owner, now)
        };
        Ok(owners.iter().zip(&targets).map(holder).collect())
    }

    /// Stores the revocations that are not confirmed, and reads the lock again. If any is left, returns the responses
    /// to it.
    async fn round(&self, targets: &mut [RevokedHolder<'_>]) -> Result<Option<Report>, Error> {
        let (group, mut replies) = (self.group, Vec::new());
        let open: Vec<_> = targets.iter_mut().filter(|target| !target.is_confirmed).collect();
        for some in open.chunks(AT_ONCE) {
            let ops: Vec<_> = some.iter().map(|target| target.op(&self.key)).collect();
            let started = group.now();
            let all = join_all(ops.iter().map(|op| group.ask(op))).await;
            replies.extend(all.into_iter().map(|of_one| (started, of_one)));
        }
        let after = Self::of(group, self.key.clone(), self.voters.clone()).await?;
        let present: HashMap<_, _> = after.owners().into_iter().map(|it| (it.id, it)).collect();
        let mut report = None;
        for (target, (started, replies)) in open.into_iter().zip(replies) {
            let stored = replies.iter().filter(|reply| reply.vote == Vote::Granted).count();
            let lasts_for = group.remaining(started + revocation_life(target.remaining));
            let left =
                present.get(target.owner).map(|owner| target.follow(owner)).transpose()?.flatten();
            target.remaining = left.and_then(Owner::remaining).unwrap_or_default();
            target.is_confirmed = left.is_none_or(|left| {
                let refusing = left.copies.iter().filter(|copy| copy.is_revoked).count();
                stored.min(refusing) >= group.quorum() && lasts_for > target.remaining
            });
            if !target.is_confirmed {
                report = Some(group.report(replies.iter().map(|it| Some(&it.vote))));
            }
        }
        Ok(report)
    }
}

/// Ends the minimum hold of a revoked lock, whose key may otherwise last for a month.
///
/// Invariant: only the key of a finished job is deleted. Any other lasts for as long as its holder may rely on it.
impl OnVotingNodes<'_> {
    async fn end_minimum(
        &self,
        releaser: &Releaser,
        target: &mut RevokedHolder<'_>,
    ) -> Result<(), Error> {
        let Some(most) = self.longest_validity else { return Ok(()) };
        match target.kind {
            ListedKind::Finished => {
                target.remaining = Duration::ZERO;
                // The nodes log it.
                self.group.ask(&target.op(&self.key)).await;
                self.delete_finished(releaser, target).await
            }
            // The job may have finished just before the revocation.
            ListedKind::Exclusive if target.remaining.is_zero() => {
                self.delete_finished(releaser, target).await
            }
            // A downgrade passes the minimum on to the reader.
            _ if target.remaining > most => self.shorten(target, most).await,
            _ => Ok(()),
        }
    }

    /// A release under the owner of the finished entry can't delete the lock of a job that runs. It names the
    /// revoked acquisition, since the owner's next job may have finished by now.
    async fn delete_finished(
        &self,
        releaser: &Releaser,
        target: &RevokedHolder<'_>,
    ) -> Result<(), Error> {
        let owner = match StoredOwner::of(target.owner) {
            finished @ StoredOwner::Finished(_) => finished.id(),
            _ => StoredOwner::Finished(target.owner).id(),
        };
        let finished = LockRef::by_key(self.key.clone(), owner);
        let named = finished.clone().following(Some(target.number));
        let outcome = match releaser.release_with_age(named, None).await.map(|ended| ended.rest) {
            Ok(Some(step)) | Err(Error::StepOutdated { step }) => {
                releaser.release_with_age(finished.after(&step), None).await.map(drop)
            }
            outcome => outcome.map(drop),
        };
        match outcome {
            Ok(()) | Err(Error::NotHeld { .. } | Error::HeldByAnother { .. }) => Ok(()),
            Err(Error::StepOutdated { .. }) => Err(Error::lost_early()),
            Err(error) => Err(error),
        }
    }

    async fn shorten(&self, target: &mut RevokedHolder<'_>, most: Duration) -> Result<(), Error> {
        let (group, owner) = (self.group, target.owner);
        let reader = |node: &usize| group.reader(*node, group.env.settings.node_timeout);
        let all = self.voters.iter().map(|node| reader(node).shorten(&self.key, owner, most));
        let done = join_all(all).await;
        if done.iter().filter(|is_done| **is_done).count() < group.quorum() {
            let fault = Fault::maybe_executed(FaultKind::Unexpected, "the minimum hold stays");
            let failed = self.voters.iter().zip(done).filter(|(_, is_done)| !is_done);
            return Err(group.too_few(failed.map(|(node, _)| (*node, Vote::Failed(fault.clone())))));
        }
        target.remaining = most;
        Ok(())
    }
}

/// The longest time for which a holder may rely on a lock from now on.
fn longest_validity(markers: &[Marked]) -> Option<Duration> {
    let of =
        |marked: &Marked| Some(marked.stored.as_ref()?.settings()?.longest_validity(marked.time));
    markers.iter().filter_map(of).max()
}
