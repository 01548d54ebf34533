//! Finds out whether an owner has a lock, and stores nothing. The proxy asks this for clients that are over a limit.
//!
//! Invariant: a lock that a quorum has never counts as unused, unless a node has lost it.

use futures_util::future::{join_all, select_ok};

use crate::client::grant::lock_ref::LockRef;
use crate::client::group::{Group, PerGroup};
use crate::protocol::op::Op;
use crate::protocol::quorum::replies::Replies;
use crate::protocol::shared::Access;
use crate::protocol::step::RELEASED;
use crate::protocol::stored::codes::StoredOwner;
use crate::protocol::vote::Vote;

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
