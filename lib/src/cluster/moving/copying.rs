//! Retires the old nodes, and gives each new node what a rebuild from them would give it.
//!
//! One witness of each lock is enough, since retired nodes grant and extend nothing. But they still store the values of
//! clients that have not noticed the retirement. So recent locks are read again when these rounds have been undone.
//!
//! Invariant: the peers are read only after their retirement, and checked after the last read.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use futures_util::future::try_join_all;
use parking_lot::Mutex;

use super::checks::Survey;
use super::side::{CHANGED, Side, count_locks};
use super::{INTERRUPTED, MoveStep};
use crate::cluster::maintenance::rebuild::witness::Peers;
use crate::error::ConfigError;
use crate::names::Resource;
use crate::protocol::members::groups::group_of;
use crate::protocol::members::moving::{OldNodes, Stage};
use crate::protocol::rebuild::SETTLE_TIME;
use crate::protocol::rebuild::StoredLock;
use crate::protocol::stored::entry::Entry;
use crate::protocol::stored::revocation;
use crate::protocol::token::FencingToken;
use crate::protocol::vote::blocker::Blocker;
use crate::protocol::vote::{Fault, FaultKind};
use crate::time::WallTime;

/// The number of locks in one request.
const PAGE: usize = 500;
/// An acquire reaches its nodes within this time, unless a link fails.
const LONGEST_ROUND: Duration = Duration::from_secs(1);

/// Retires an old group for the new cluster `id`.
pub(super) async fn retire(side: &mut Side<'_>, id: &str) -> Result<OldNodes, ConfigError> {
    let retired = Stage::Retired(id.to_owned());
    side.change(|_, node| {
        let is_due = matches!(node.stage, Stage::Plain | Stage::Retired(_));
        (is_due && node.cluster().is_some()).then(|| node.text_in(&retired))
    })
    .await;
    side.require_quorum(INTERRUPTED, |node| node.stage == retired)?;
    OldNodes::of(&side.readings()).ok_or_else(|| side.failures(INTERRUPTED))
}

/// Copies the locks of all old groups. Returns their number.
pub(super) async fn copy(
    survey: &Survey<'_>,
    sources: &[OldNodes],
    claim: u64,
    progress: &(dyn Fn(MoveStep) + Send + Sync),
) -> Result<u64, ConfigError> {
    let (copied, revocations) = (AtomicU64::new(0), Mutex::new(BTreeMap::new()));
    try_join_all(survey.old.iter().zip(sources).map(async |(side, source)| {
        let mut names: Vec<_> = side.names(source, INTERRUPTED).await?.into_iter().collect();
        let clients = source.peers.iter().map(|peer| side.client(*peer)).collect();
        let peers = Peers { clients, nodes: source.nodes, target: None };
        let mut retired_at = side.nodes.iter().flatten().map(|node| node.marked.time).min();
        let clock = side.cluster.clock();
        while !names.is_empty() {
            let (mut recent, mut settled) = (Vec::new(), clock.now());
            let mut rest = &names[..];
            while !rest.is_empty() {
                let witnesses = peers.witness(&rest[..rest.len().min(PAGE)]).await;
                let witnesses = witnesses.map_err(|(peer, fault)| {
                    side.failure(INTERRUPTED, source.peers[peer], &fault)
                })?;
                let (page, others) = rest.split_at(witnesses.len());
                rest = others;
                let mut locks = Vec::new();
                for (name, witness) in page.iter().zip(witnesses) {
                    let Some(lock) = witness.copy() else { continue };
                    if is_revocation(name) {
                        keep_latest(&mut revocations.lock(), name, lock);
                    } else if retired_at.is_some_and(|at| may_be_undone(&lock, at)) {
                        recent.push(name.clone());
                        settled = clock.now() + SETTLE_TIME;
                    } else {
                        locks.push((name, lock));
                    }
                }
                store(&survey.new, claim, &locks).await?;
                let count = count_locks(locks.iter().map(|(name, _)| *name));
                progress(MoveStep::Copied {
                    locks: copied.fetch_add(count, Ordering::Relaxed) + count,
                });
            }
            tokio::time::sleep(settled.saturating_since(clock.now())).await;
            (names, retired_at) = (recent, None);
        }
        Ok::<_, ConfigError>(())
    }))
    .await?;
    let revocations = revocations.into_inner();
    let revocations: Vec<_> = revocations.iter().map(|(name, it)| (name, it.clone())).collect();
    for page in revocations.chunks(PAGE) {
        store(&survey.new, claim, page).await?;
    }
    Ok(copied.into_inner())
}

/// Whether a lock may be the value of an acquire that has failed because its nodes were retired at this time.
fn may_be_undone(lock: &StoredLock, retired_at: WallTime) -> bool {
    let is_recent = |entry: Entry| {
        Blocker::of(entry.since()) == Blocker::Placeholder
            || entry.since() >= retired_at.minus(LONGEST_ROUND).as_micros()
    };
    let shares = lock.shares.iter().flatten().map(|share| share.entry);
    shares.chain(Entry::of_value(&lock.value)).any(is_recent)
}

fn is_revocation(name: &Resource) -> bool {
    name.as_str().starts_with(revocation::KEY_PREFIX)
}

/// After an earlier move, all old groups have a revocation, and only the group of its lock has a later one.
fn keep_latest(all: &mut BTreeMap<Resource, StoredLock>, name: &Resource, revocation: StoredLock) {
    let rank = |it: &StoredLock| (Entry::of_value(&it.value).map(Entry::number), it.lease);
    if all.get(name).is_none_or(|known| rank(known) < rank(&revocation)) {
        all.insert(name.clone(), revocation);
    }
}

/// Stores each lock on all nodes of its new group. The key of a revocation does not show its lock, so each group
/// gets it.
async fn store(
    groups: &[Side<'_>],
    claim: u64,
    locks: &[(&Resource, StoredLock)],
) -> Result<(), ConfigError> {
    let mut writes = Vec::new();
    for (group, side) in groups.iter().enumerate() {
        let own = locks
            .iter()
            .filter(|(name, _)| is_revocation(name) || group_of(name, groups.len()) == group);
        let own: Vec<_> = own.map(|(name, lock)| ((*name).clone(), Some(lock.clone()))).collect();
        writes.extend((0..side.nodes.len()).map(|node| (side, node, own.clone())));
    }
    try_join_all(writes.into_iter().map(async |(side, node, own)| {
        let stored = side.client(node).store(claim, own).await;
        let stored = stored.and_then(|is_done| is_done.then_some(()).ok_or_else(changed));
        stored.map_err(|fault| side.failure(INTERRUPTED, node, &fault))
    }))
    .await
    .map(drop)
}

/// The highest token that an old group can have granted, if its peers have kept their data and their clocks.
pub(super) async fn floor(
    side: &mut Side<'_>,
    source: &OldNodes,
    id: &str,
) -> Result<FencingToken, ConfigError> {
    let highest = source.peers.iter().map(async |peer| {
        let client = side.client(*peer);
        // A server that was replaced may still answer.
        let is_present = client.look_up().await;
        let token = client.highest_token(FencingToken::MAX).await;
        let token = token.and_then(|token| is_present.then_some(token).ok_or_else(changed));
        token.map_err(|fault| side.failure(INTERRUPTED, *peer, &fault))
    });
    let highest = try_join_all(highest).await?;
    // The markers must be read after the tokens, since they bound the tokens that were deleted.
    side.read_again().await;
    let retired = Stage::Retired(id.to_owned());
    side.require_quorum(INTERRUPTED, |node| node.stage == retired)?;
    let last = OldNodes::of(&side.readings()).ok_or_else(|| side.failures(INTERRUPTED))?;
    let mut floor = FencingToken::ZERO;
    for (peer, highest) in source.peers.iter().zip(highest) {
        let is_kept = !source.wait.is_zero() || last.wait.is_zero() && last.peers.contains(peer);
        let node = side.nodes[*peer].as_ref().ok().filter(|_| is_kept);
        let node = node.ok_or_else(|| side.failure(INTERRUPTED, *peer, &changed()))?;
        floor = floor.max(node.floor(highest, source));
    }
    Ok(floor)
}

fn changed() -> Fault {
    Fault::unsent(FaultKind::Unsuitable, CHANGED)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_later_revocation_stays_in_whichever_order_the_groups_answer() {
        let name = revocation::key(&Resource::new("r").unwrap(), "a");
        let stored = |number, seconds| StoredLock {
            value: (Entry::Pinned { number, since: number }.head() + revocation::OWNER)
                .into_bytes(),
            lease: Duration::from_secs(seconds),
            shares: None,
        };
        for order in [[stored(5, 60), stored(9, 20)], [stored(9, 20), stored(5, 60)]] {
            let mut all = BTreeMap::new();
            for revocation in order {
                keep_latest(&mut all, &name, revocation);
            }
            assert_eq!(all[&name], stored(9, 20));
        }
    }
}
