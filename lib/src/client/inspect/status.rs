//! Reads the state of a lock without acquiring it, and the progress of rebuilds.
//!
//! [`status_of`] describes one lock, and [`presence_of`] finds out whether an owner has it. [`ListedHolder`] and
//! [`Leftover`] are what lists, statuses and revocations show of a lock.

use std::cmp::Reverse;
use std::collections::HashSet;
use std::str::FromStr;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{join_all, select_ok};

use super::find;
use crate::client::grant::LockRef;
use crate::client::group::{Group, PerGroup};
use crate::client::job::last_run;
use crate::error::{ConfigError, Error};
use crate::names::{NodeId, Resource, note};
use crate::protocol::locks::inspect::{
    Acquisition, ListedKind, LockState, Owner, Seen, ShareHolder, is_blocked, leftovers, owners,
    placeholders,
};
use crate::protocol::locks::job::LastRun;
use crate::protocol::members::marker::change::Change;
use crate::protocol::op::Op;
use crate::protocol::quorum::Replies;
use crate::protocol::shared::Access;
use crate::protocol::step::RELEASED;
use crate::protocol::stored::StoredOwner;
use crate::protocol::vote::{Blocker, Reply, Vote};

/// A value counts as a leftover if it is still there after this time. Attempts and releases that are under way take
/// less.
pub(super) const SETTLE: Duration = Duration::from_millis(50);

/// The state of a lock at one moment.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct LockStatus {
    /// The holder; `None` if the lock is free, or shared by readers or permits. If placeholders
    /// [block](Self::is_blocked) it, this stands for them.
    pub holder: Option<Holder>,
    /// The number of requests that wait with [`fifo`](crate::AcquireOptions::fifo). Other waiters are not counted.
    pub queue_length: u32,
    /// At least this many requests wait, counted [as in a list](crate::operator::ListedLock::waiters). For a free lock,
    /// only [`Self::queue_length`] counts them.
    pub waiters: u32,
    /// The number of owners that hold the lock with [`permits`](crate::AcquireOptions::permits) or
    /// [`shared`](crate::AcquireOptions::shared).
    pub permits_held: u32,
    /// The owners of its permits or read locks, the one that has held the lock longest first.
    pub holders: Vec<Holder>,
    /// The number of writers that wait for them, and keep new readers and permits out. A writer that waits
    /// behind another one of its client may be missing.
    pub writers_waiting: u32,
    /// What nodes have of the lock besides the values of its holders.
    pub leftovers: Vec<Leftover>,
    /// Whether no owner holds the lock, but so many nodes have leftovers that no writer can get it.
    pub is_blocked: bool,
    /// For how long new locks are paused, since the nodes are new or may have lost data. **The lock may then have a
    /// holder that this status does not show.**
    pub paused_for: Option<Duration>,
    /// The last run, if the lock is that of a [job](crate::Job). `None` if that is unknown: the job has never run, or
    /// its record has expired or is lost.
    pub last_run: Option<LastRun>,
}

/// The holder of a lock.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Holder {
    /// The holder's [note](crate::OwnerId::with_note).
    pub note: Option<String>,
    /// The time since the lock was acquired, by the clocks of the nodes; `None` if another client wrote the key.
    pub held_for: Option<Duration>,
    /// The time until the lock is free, unless it is extended or released; `None` if it never expires.
    pub remaining: Option<Duration>,
    /// The numbers of its permits; empty if it holds the lock alone.
    pub permits: Vec<u32>,
    /// Whether the holder has released the lock, which stays for its [`min_hold`](crate::AcquireOptions::min_hold).
    pub finished: bool,
    /// Whether the holder is [revoked](crate::Redlock::revoke).
    pub is_revoked: bool,
}

pub(crate) async fn status_of(
    groups: &PerGroup<Group>,
    name: Resource,
) -> Result<LockStatus, Error> {
    let (group, resource) = find(groups, &name)?;
    let inspect = Op::Inspect { lock: resource.clone() };
    let (nodes, keys): (Vec<_>, _) =
        ((0..group.nodes.len()).collect(), Arc::from([resource.clone()]));
    let (replies, queue_length, (answers, _), paused_for, run) = tokio::join!(
        group.ask(&inspect),
        count_tickets(groups, &name),
        group.survey(&nodes, &keys, group.env.settings.node_timeout),
        paused_for(group),
        last_run(group, &resource)
    );
    let seen = of_lock(&answers, 0);
    let possible = owners(&seen, nodes.len());
    let revoked = possible.iter().filter(|owner| owner.is_revoked());
    let revoked = revoked.map(|owner| owner.id.to_owned()).collect();
    let has_placeholders = seen.len() >= group.quorum() && placeholders(&seen).is_some();
    let votes = || replies.iter().map(|reply| &reply.vote);
    let report = || group.report(votes().map(Some));
    if votes().filter(|vote| **vote != Vote::NotALock).count() < group.quorum() {
        return Err(Error::NotALock { attempts: 0, report: report() });
    }
    let is_shared = has_placeholders || votes().any(|vote| vote.found() == Some(Blocker::Shares));
    let (holders, writers_waiting) = if is_shared {
        tokio::join!(
            holders_of_shared(group, &resource, &revoked),
            writers_waiting(group, &resource)
        )
    } else {
        (Ok(Vec::new()), 0)
    };
    let mut holders = holders?;
    let upgraded = holders.extract_if(.., |holder| holder.permits.is_empty()).next();
    let holder = match LockState::of(votes()) {
        LockState::Held { since: Some(acquired_at), .. }
            if Blocker::of(acquired_at) == Blocker::Shares =>
        {
            upgraded
        }
        _ if has_placeholders => upgraded.or_else(|| beside_placeholders(group, &seen)),
        LockState::Unknown => return Err(Error::unavailable(report())),
        state => holder_of(group, state, Vec::new(), &revoked),
    };
    holders.sort_by_key(|holder| Reverse(holder.held_for));
    let permits_held = u32::try_from(holders.len()).unwrap_or(u32::MAX);
    let leftovers = lasting_leftovers(group, &nodes, &keys, &answers).await.concat();
    let is_held = !possible.is_empty() || !holders.is_empty();
    // A client listens for a moment after its last waiter has left, and would count as waiting for a free lock.
    let waiters = seen.iter().map(|node| node.waiters).max().filter(|_| is_held);
    let last_run = match run {
        Ok(run) => run,
        // A quorum answers, so a monitor must not take one slow read for a missing record.
        Err(_) => Box::pin(last_run(group, &resource)).await.unwrap_or_default(),
    };
    Ok(LockStatus {
        is_blocked: !is_held && !leftovers.is_empty() && is_blocked(&seen, nodes.len()),
        leftovers,
        paused_for,
        last_run,
        holder,
        queue_length: queue_length?,
        waiters: waiters.unwrap_or_default(),
        permits_held,
        holders,
        writers_waiting,
    })
}

/// The number of tickets in the queue of a lock.
pub(crate) async fn count_tickets(groups: &PerGroup<Group>, name: &Resource) -> Result<u32, Error> {
    let (group, resource) = find(groups, name)?;
    let replies = group.ask(&Op::CountQueue { lock: resource }).await;
    let lengths = replies.iter().filter_map(|reply| match reply.vote {
        Vote::Queue { length } => Some(length),
        _ => None,
    });
    if lengths.clone().count() < group.quorum() {
        let votes = replies.iter().map(|reply| Some(&reply.vote));
        let report = group.report(votes);
        return Err(Error::unavailable(report));
    }
    Ok(lengths.max().unwrap_or_default())
}

/// Asks each node for the holder of a lock. A node that does not respond has the vote [`Vote::Failed`].
pub(crate) async fn votes_on(
    groups: &PerGroup<Group>,
    name: &Resource,
) -> Result<Vec<(NodeId, Vote)>, Error> {
    let (group, lock) = find(groups, name)?;
    let votes = group.ask(&Op::Inspect { lock }).await.into_iter().map(|reply| reply.vote);
    Ok(group.nodes.iter().map(|node| node.id().clone()).zip(votes).collect())
}

/// The rest of the pause. If no client has noticed the loss of data yet, the whole recovery wait is still to come.
async fn paused_for(group: &Group) -> Option<Duration> {
    let whole = || {
        group
            .maintenance
            .settings()
            .map_or_else(|| group.cluster_max_lease(), |it| it.recovery_wait)
    };
    let mut votes: Vec<_> =
        group.ask(&Op::Ping).await.into_iter().map(|reply| reply.vote).collect();
    for vote in &mut votes {
        if let Vote::Guarded { remaining, .. } = vote {
            remaining.get_or_insert_with(whole);
        }
    }
    group.report(votes.iter().map(Some)).votes_in()
}

pub(crate) async fn rebuild_of(group: &Group, node: usize) -> Option<(NodeId, u64)> {
    let marked =
        group.reader(node, group.env.settings.node_timeout).mark(Change::READ).await.ok()?;
    let claim = marked.recovery()?.claim(marked.time).filter(|it| it.until > marked.time)?;
    Some((group.nodes[node].id().clone(), claim.copied))
}

fn holder_of(
    group: &Group,
    state: LockState,
    permits: Vec<u32>,
    revoked: &HashSet<String>,
) -> Option<Holder> {
    let LockState::Held { owner, since: acquired_at, remaining } = state else { return None };
    Some(Holder {
        // Other clients may use `#` in secrets.
        note: acquired_at.and_then(|_| note(&owner)).map(str::to_owned),
        held_for: acquired_at.map(|acquired_at| group.age(acquired_at)),
        remaining,
        finished: StoredOwner::is_finished(&owner),
        is_revoked: revoked.contains(&*owner),
        permits,
    })
}

/// The holder that a list shows if some nodes have placeholders, which stand for any owner.
fn beside_placeholders(group: &Group, seen: &[&Seen]) -> Option<Holder> {
    let blocking = || placeholders(seen).filter(|_| is_blocked(seen, group.nodes.len()));
    let owner = owners(seen, group.nodes.len()).into_iter().next().or_else(blocking)?;
    let kind = owner.copies[0].kind;
    let ListedHolder { note, held_for, remaining, is_revoked, .. } =
        ListedHolder::of(&owner, group.number());
    let finished = kind == ListedKind::Finished;
    let holder = Holder { note, held_for, remaining, permits: Vec::new(), finished, is_revoked };
    (finished || kind == ListedKind::Exclusive).then_some(holder)
}

async fn holders_of_shared(
    group: &Group,
    key: &Resource,
    revoked: &HashSet<String>,
) -> Result<Vec<Holder>, Error> {
    let holder = |ShareHolder { owner, permits, acquired_at, remaining }| {
        let state = LockState::Held { owner, since: Some(acquired_at), remaining: Some(remaining) };
        holder_of(group, state, permits.numbers.into_iter().map(u32::from).collect(), revoked)
    };
    Ok(group.share_holders(key).await?.into_iter().filter_map(holder).collect())
}

/// The highest number of reservations of writers on any node. The lock must be a shared one.
async fn writers_waiting(group: &Group, key: &Resource) -> u32 {
    let replies = group.ask(&Op::CountReservations { lock: key.clone() }).await;
    let length = |reply: Reply| if let Vote::Queue { length } = reply.vote { length } else { 0 };
    replies.into_iter().map(length).max().unwrap_or_default()
}

/// What the nodes have of a lock. This is for the proxy.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Presence {
    /// For each of its keys, a node has a value of the owner.
    Owned,
    /// A quorum has answered, and no node has any value under its keys.
    Unused,
    /// Neither.
    Other,
}

/// What the nodes have of all keys of a lock.
///
/// It finds out whether an owner has the lock, and stores nothing. The proxy asks this for clients that are over a
/// limit.
///
/// Invariant: a lock that a quorum has never counts as unused, unless a node has lost it.
pub(crate) async fn presence_of(
    groups: &PerGroup<Group>,
    held: &LockRef,
    is_thorough: bool,
) -> Presence {
    let parts: Vec<_> = held.parts().iter().map(|part| &part.held).collect();
    let parts = if parts.is_empty() { vec![held] } else { parts };
    let open = parts.into_iter().filter(|part| part.follows != Some(RELEASED));
    let all = join_all(open.map(async |part| {
        let Ok(part) = part.clone().with_key(&groups.first().namespace) else {
            return Presence::Other;
        };
        presence(groups.of(&part.resource), &part, is_thorough).await
    }));
    let same = |one, other| if one == other { one } else { Presence::Other };
    all.await.into_iter().reduce(same).unwrap_or(Presence::Owned)
}

async fn presence(group: &Group, held: &LockRef, is_thorough: bool) -> Presence {
    let entries = held.permits.map(|_| Access::Read).into_iter().chain([Access::Upgrade]);
    let entries = entries.map(|access| held.entry(access).hold().inspect());
    let asked: Vec<_> = [held.hold().inspect()].into_iter().chain(entries).collect();
    let is_unused = parking_lot::Mutex::new(true);
    let look = async |op: &Op| {
        let found = look_for(group, op, held.owner.as_str(), is_thorough).await;
        *is_unused.lock() &= found == Presence::Unused;
        (found == Presence::Owned).then_some(()).ok_or(())
    };
    // A thorough look stands in for a release, and the others mostly for extensions.
    let slot =
        if is_thorough { &group.concurrency.releases } else { &group.concurrency.extensions }
            .slot()
            .await;
    let started = group.now();
    let is_owned = select_ok(asked.iter().map(|one| Box::pin(look(one)))).await.is_ok();
    if let Some(slot) = slot {
        slot.end_after(group.now().saturating_since(started));
    }
    match (is_owned, is_unused.into_inner()) {
        (true, _) => Presence::Owned,
        (false, true) => Presence::Unused,
        (false, false) => Presence::Other,
    }
}

/// Sends an inspection.
async fn look_for(group: &Group, op: &Op, owner: &str, is_thorough: bool) -> Presence {
    let count = |replies: &Replies, which: &dyn Fn(&Vote) -> bool| {
        replies.votes().flatten().filter(|vote| which(vote)).count()
    };
    let is_own = |vote: &Vote| {
        let Vote::Holder { owner: found, .. } = vote else { return false };
        StoredOwner::job(found.as_bytes()) == owner.as_bytes()
    };
    let verdict = |replies: &Replies| {
        let answered = count(replies, &|vote| !matches!(vote, Vote::Failed(_)));
        let has_quorum = answered >= group.quorum();
        if count(replies, &is_own) > 0 {
            Some(Presence::Owned)
        } else if replies.pending() > 0 && (is_thorough || !has_quorum) {
            None
        } else if has_quorum && count(replies, &|vote| *vote == Vote::Absent) == answered {
            Some(Presence::Unused)
        } else {
            Some(Presence::Other)
        }
    };
    group.ask_until(op, verdict).await.0.unwrap_or(Presence::Other)
}

impl FromStr for Acquisition {
    type Err = ConfigError;

    fn from_str(text: &str) -> Result<Self, ConfigError> {
        let is_valid = text.len() == 16 && text.bytes().all(|digit| digit.is_ascii_digit());
        // The text is not shown, since it may be an owner id.
        let bounds = "the 16 digits that a list of locks shows";
        let error = || ConfigError::out_of_bounds("acquisition", &"malformed", bounds);
        text.parse().ok().filter(|_| is_valid).map(Self).ok_or_else(error)
    }
}

/// A holder of a lock in a [list](crate::Redlock::list).
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct ListedHolder {
    /// The acquisition; `None` if another Redlock client wrote the key.
    pub acquisition: Option<Acquisition>,
    /// The holder's [note](crate::OwnerId::with_note).
    pub note: Option<String>,
    /// The time since the acquisition, by the clocks of the nodes; `None` if another client wrote the key.
    pub held_for: Option<Duration>,
    /// The rest of its lease; `None` if it never expires.
    pub remaining: Option<Duration>,
    /// Whether the acquisition is [revoked](crate::Redlock::revoke).
    pub is_revoked: bool,
}

impl ListedHolder {
    /// `now` is the token clock.
    pub(crate) fn of(owner: &Owner<'_>, now: u64) -> Self {
        let acquired_at = owner.acquired_at().filter(|_| !owner.copies[0].is_placeholder());
        Self {
            acquisition: acquired_at.map(Acquisition),
            // Other clients may use `#` in secrets.
            note: acquired_at.and_then(|_| note(owner.id)).map(str::to_owned),
            held_for: acquired_at
                .map(|acquired_at| Duration::from_micros(now.saturating_sub(acquired_at))),
            remaining: owner.remaining(),
            is_revoked: owner.is_revoked(),
        }
    }
}

/// What some nodes have of a lock, although it is no holder's. Such a node grants the lock to nobody else until the
/// leftover expires, the next holder deletes it, or it is [released by force](crate::Redlock::force_release).
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Leftover {
    /// Whether a rebuild has stored it, because it found several owners. Otherwise it is the value of one owner, which
    /// too few nodes have.
    pub is_placeholder: bool,
    /// The number of nodes that have it.
    pub nodes: usize,
    /// The acquisition that has left it; `None` for placeholders, and if another Redlock client wrote the key.
    pub acquisition: Option<Acquisition>,
    /// The [note](crate::OwnerId::with_note) of its owner.
    pub note: Option<String>,
    /// The time until it has expired on all of these nodes; `None` if it never does.
    pub remaining: Option<Duration>,
}

impl Leftover {
    pub(crate) fn of(owner: &Owner<'_>) -> Self {
        let ListedHolder { acquisition, note, remaining, .. } = ListedHolder::of(owner, 0);
        let (is_placeholder, nodes) = (owner.copies[0].is_placeholder(), owner.copies.len());
        Self { is_placeholder, nodes, acquisition, note, remaining }
    }
}

/// One lock in the answers of all nodes.
pub(crate) fn of_lock(answers: &[Vec<Seen>], index: usize) -> Vec<&Seen> {
    answers.iter().map(|locks| &locks[index]).collect()
}

/// The leftovers of each of these locks that are in the `answers` of these nodes, and in later ones.
pub(super) async fn lasting_leftovers(
    group: &Group,
    nodes: &[usize],
    keys: &[Resource],
    answers: &[Vec<Seen>],
) -> Vec<Vec<Leftover>> {
    let of = |answers: &[Vec<Seen>], index| -> Vec<_> {
        leftovers(&of_lock(answers, index), group.nodes.len()).iter().map(Leftover::of).collect()
    };
    let mut all: Vec<_> = (0..keys.len()).map(|index| of(answers, index)).collect();
    let (keys, doubtful): (Vec<_>, Vec<_>) =
        keys.iter().cloned().zip(&mut all).filter(|(_, first)| !first.is_empty()).unzip();
    if !keys.is_empty() {
        tokio::time::sleep(SETTLE).await;
        let (later, _) = group.survey(nodes, &keys.into(), group.env.settings.node_timeout).await;
        let id = |one: &Leftover| (one.is_placeholder, one.acquisition);
        for (index, first) in doubtful.into_iter().enumerate() {
            let earlier: HashSet<_> = first.iter().map(id).collect();
            *first = of(&later, index);
            first.retain(|one| earlier.contains(&id(one)));
        }
    }
    all
}
