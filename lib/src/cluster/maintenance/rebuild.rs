//! Rebuilds a node that has lost data: copies the held locks from its peers, and lets it vote.
//!
//! `protocol/healing/rebuild.rs` decides the value of each lock, and `docs/internals/protocol.md` has the argument. The
//! node does not vote before the last step, and each write checks the claim. So a rebuild may stall or be dropped at
//! any await point.
//!
//! [`Rebuild`] takes the steps, and [`Peers`] reads the locks of the other nodes.
//!
//! Invariant: the peers are read only after they have the node's new generation and a look-up has found them. They
//! are checked after the last read.

use std::collections::{BTreeMap, HashSet};
use std::slice::from_ref;
use std::time::Duration;

use futures_util::future::{TryFutureExt as _, join, join_all, try_join_all};

use super::Maintenance;
use crate::clock::Moment;
use crate::cluster::STEP_TIMEOUT;
use crate::config::DEFAULT_NODE_TIMEOUT;
use crate::names::Resource;
use crate::node::{RecoveryClient, ReplyReceiver};
use crate::observer::Event;
use crate::protocol::clocks::Agreement;
use crate::protocol::healing::rebuild::tombstone::{HolderId, Tombstone, doubted};
use crate::protocol::healing::rebuild::{
    self, Candidate, SETTLE_TIME, StoredLock, Witness, copy, has_converted, remaining,
};
use crate::protocol::members::clock_monitor::ClockSample;
use crate::protocol::members::marker::Marked;
use crate::protocol::members::marker::change::{CLAIM_LIFE, Change};
use crate::protocol::members::recovery::Markers;
use crate::protocol::op::Op;
use crate::protocol::token::FencingToken;
use crate::protocol::vote::{Fault, FaultKind, majority};

// Attempts that fail by a timeout must be undone before the second pass.
const _: () = assert!(DEFAULT_NODE_TIMEOUT.as_millis() < SETTLE_TIME.as_millis());
// The claim is renewed after a quarter of its life, but not between the passes.
const _: () = assert!(SETTLE_TIME.as_millis() < CLAIM_LIFE.as_millis() / 2);

/// Locks with several owners are read again this often, after this interval. Then they keep their placeholders.
const CONFLICT_ROUNDS: u32 = 8;
const CONFLICT_INTERVAL: Duration = Duration::from_millis(100);
/// Locks that keep changing their kind are read again this often.
const CONVERSION_ROUNDS: u32 = 3;
/// The most locks with several owners that are remembered. Others keep their placeholders.
const MAX_CONFLICTS: usize = 2_000;
/// The memory for the names of copied locks. Beyond it, locks that several peers have are copied again.
const NAMES_MEMORY: usize = 16 << 20;
/// The memory of one name, besides its text.
const NAME_OVERHEAD: usize = 48;

/// The most tombstones that are looked up for one page of locks, so that other commands don't wait long.
const MAX_TOMBSTONES: usize = 1_000;

/// The most missed releases that are kept until the second pass.
const MAX_MISSED: usize = 2_000;

/// The value of a lock on each peer.
type Values<'a> = Vec<Option<&'a StoredLock>>;

/// Why a rebuild ended early.
enum Stop {
    /// Another client rebuilds the node, it has lost data again, or it votes by now.
    NotClaimed,
    Failed(Fault),
}

/// The locks that the second pass has written. They need another witness, since their releases may have come first.
#[derive(Default)]
struct SecondPass {
    /// Those that were upgraded or downgraded meanwhile.
    converted: Vec<Resource>,
    /// The placeholders, with their owners.
    unsettled: Vec<(Resource, Vec<Candidate>)>,
}

/// One client's rebuild of one node.
struct Rebuild<'a> {
    maintenance: &'a Maintenance,
    /// The markers before the rebuild. All requests go to the servers that these came from.
    first: &'a [Option<Marked>],
    target: usize,
    peers: Vec<usize>,
    claim: u64,
    renewed_at: Moment,
    copied: u64,
    /// The locks that got a placeholder, with the owners that were in all witnesses.
    conflicts: BTreeMap<Resource, Vec<Candidate>>,
    /// The releases that peers had missed in the first pass, each with the index of its peer.
    missed: Vec<(usize, Op)>,
}

/// Rebuilds the nodes that wait and have enough peers, by the markers after a round. Returns the nodes that
/// failed, with the reasons.
pub(crate) async fn rebuild_nodes(
    maintenance: &Maintenance,
    markers: Vec<Option<Marked>>,
) -> Vec<(usize, Fault)> {
    let mut failures = Vec::new();
    for target in (0..markers.len()).filter(|node| Markers(&markers).can_rebuild(*node)) {
        let (node, started) = (maintenance.nodes[target].id(), maintenance.clock.now());
        match rebuild_node(maintenance, target, &markers).await {
            Ok(locks) => {
                let took = maintenance.clock.now().saturating_since(started);
                maintenance.event(&Event::Rebuilt { node, locks, took });
            }
            Err(Stop::NotClaimed) => {}
            Err(Stop::Failed(fault)) => {
                maintenance.event(&Event::RebuildFailed { node, fault: &fault });
                failures.push((target, fault));
            }
        }
    }
    failures
}

/// The peers whose addresses still lead to the servers of these markers. Fails unless they are a quorum.
///
/// A client may keep its connections to two servers long after both were replaced. They have never heard of their
/// successors, and lack the locks that those have granted.
async fn present_servers(
    maintenance: &Maintenance,
    peers: Vec<usize>,
    markers: &[Option<Marked>],
) -> Result<Vec<usize>, Fault> {
    let find = async |peer: usize| {
        maintenance.look_up(peer, markers[peer].as_ref()?).await.then_some(peer)
    };
    let found: Vec<_> = join_all(peers.into_iter().map(find)).await.into_iter().flatten().collect();
    if found.len() < majority(markers.len()) {
        let why = "look-ups of the other nodes' addresses fail, or lead to other servers: check DNS, \
                   the Sentinels and maxclients";
        return Err(Fault::unsent(FaultKind::Unreachable, why));
    }
    Ok(found)
}

/// Returns the number of copied locks.
async fn rebuild_node(
    maintenance: &Maintenance,
    target: usize,
    markers: &[Option<Marked>],
) -> Result<u64, Stop> {
    let own = markers[target].as_ref().and_then(Marked::generations).ok_or(Stop::NotClaimed)?;
    let mut peers = Markers(markers).peers(target).unwrap_or_default();
    peers.retain(|peer| {
        let known = markers[*peer].as_ref().and_then(Marked::generations);
        known.is_some_and(|known| known.highest(own.position) == own.own)
    });
    if peers.len() < majority(markers.len()) {
        return Err(Stop::NotClaimed);
    }
    let peers = present_servers(maintenance, peers, markers).await.map_err(Stop::Failed)?;
    let mut rebuild = Rebuild {
        maintenance,
        first: markers,
        target,
        peers,
        claim: maintenance.entropy.bits(),
        renewed_at: maintenance.clock.now(),
        copied: 0,
        conflicts: BTreeMap::new(),
        missed: Vec::new(),
    };
    rebuild.mark(Change::Claim { generation: own.own, id: rebuild.claim }).await?;
    let result = rebuild.run().await;
    if let Err(Stop::Failed(_)) = result {
        // If this fails, the claim expires.
        let _ = rebuild.client(target).mark(Change::Abandon { id: rebuild.claim }).await;
    }
    result.map(|()| rebuild.copied)
}

/// These methods take the steps of the rebuild.
impl Rebuild<'_> {
    fn client(&self, node: usize) -> RecoveryClient<'_> {
        let run_id = self.first[node].as_ref().map(|marked| &marked.run.id);
        RecoveryClient { timeout: STEP_TIMEOUT, run_id, ..self.maintenance.client(node) }
    }

    async fn run(&mut self) -> Result<(), Stop> {
        self.copy_locks().await?;
        if self.copied > 0 || !self.missed.is_empty() {
            self.sleep(SETTLE_TIME).await?;
        }
        self.forward_missed();
        self.delete_ended().await?;
        self.resolve_conflicts().await?;
        self.finish().await
    }

    /// Names the node of a fault.
    fn failed(&self, node: usize) -> impl Fn(Fault) -> Stop + '_ {
        move |fault| {
            let (id, detail) = (self.maintenance.nodes[node].id(), &fault.detail);
            let remedy = match fault.kind {
                FaultKind::NoPermission => "; a rebuild needs ZSCAN, and the keys of all locks",
                _ => "",
            };
            Stop::Failed(Fault { detail: format!("on {id}: {detail}{remedy}").into(), ..fault })
        }
    }

    /// Claims the node or renews the claim, and reports the progress.
    async fn mark(&mut self, change: Change) -> Result<(), Stop> {
        self.renewed_at = self.maintenance.clock.now();
        let marked =
            self.client(self.target).mark(change).await.map_err(self.failed(self.target))?;
        let claim = marked.recovery().and_then(|recovery| recovery.claim(marked.time));
        claim.filter(|claim| claim.id == self.claim).ok_or(Stop::NotClaimed)?;
        let node = self.maintenance.nodes[self.target].id();
        self.maintenance.event(&Event::Rebuilding { node, copied: self.copied });
        Ok(())
    }

    async fn keep_claim(&mut self) -> Result<(), Stop> {
        if self.maintenance.clock.now() < self.renewed_at + CLAIM_LIFE / 4 {
            return Ok(());
        }
        self.mark(Change::Progress { id: self.claim, copied: self.copied }).await
    }

    async fn sleep(&mut self, time: Duration) -> Result<(), Stop> {
        tokio::time::sleep(time).await;
        self.keep_claim().await
    }

    async fn store(&self, locks: Vec<(Resource, Option<StoredLock>)>) -> Result<(), Stop> {
        if locks.is_empty() {
            return Ok(());
        }
        let stored = self.client(self.target).store(self.claim, locks).await;
        stored.map_err(self.failed(self.target))?.then_some(()).ok_or(Stop::NotClaimed)
    }

    /// The next held locks of a node. The cursor is `None` after the last ones.
    async fn page(
        &mut self,
        node: usize,
        cursor: &mut Option<u64>,
    ) -> Result<Option<Vec<Resource>>, Stop> {
        let Some(next) = *cursor else { return Ok(None) };
        self.keep_claim().await?;
        let (names, next) = self.client(node).scan(next).await.map_err(self.failed(node))?;
        *cursor = next;
        Ok(Some(names))
    }

    /// The first pass: copies each lock that any peer has.
    async fn copy_locks(&mut self) -> Result<(), Stop> {
        let (mut done, mut memory) = (HashSet::new(), 0);
        for peer in self.peers.clone() {
            let mut cursor = Some(0);
            while let Some(mut names) = self.page(peer, &mut cursor).await? {
                names.retain(|name| !done.contains(name));
                while !names.is_empty() {
                    let (witnesses, mut locks) = (self.witness(&names).await?, Vec::new());
                    for (name, mut witness) in names.drain(..witnesses.len()).zip(witnesses) {
                        self.note_missed(&mut witness);
                        if let Some(lock) = self.begin_anew(&name, witness) {
                            locks.push((name.clone(), Some(lock)));
                        }
                        if memory < NAMES_MEMORY {
                            memory += name.as_str().len() + NAME_OVERHEAD;
                            done.insert(name);
                        }
                    }
                    self.copied += locks.len() as u64;
                    self.store(locks).await?;
                }
            }
        }
        Ok(())
    }

    /// The value for a lock by this witness alone. Notes whether its owners conflict.
    fn begin_anew(&mut self, name: &Resource, witness: Witness) -> Option<StoredLock> {
        let lock = witness.copy();
        self.conflicts.remove(name);
        if witness.owners.len() > 1 && self.conflicts.len() < MAX_CONFLICTS {
            self.conflicts.insert(name.clone(), witness.owners);
        }
        lock
    }

    /// The second pass: deletes the locks on the node that the peers don't have any more. Their releases and undos
    /// may have come before their copies, and old data may have locks, too.
    async fn delete_ended(&mut self) -> Result<(), Stop> {
        let (mut cursor, mut later) = (Some(0), SecondPass::default());
        while let Some(names) = self.page(self.target, &mut cursor).await? {
            self.compare(&names, &mut later).await?;
        }
        for _ in 0..CONVERSION_ROUNDS {
            if later.converted.is_empty() && later.unsettled.is_empty() {
                break;
            }
            self.conflicts.extend(std::mem::take(&mut later.unsettled));
            self.sleep(SETTLE_TIME).await?;
            self.compare(&std::mem::take(&mut later.converted), &mut later).await?;
        }
        Ok(())
    }

    /// Compares these locks on the node with another witness.
    async fn compare(
        &mut self,
        mut names: &[Resource],
        later: &mut SecondPass,
    ) -> Result<(), Stop> {
        while !names.is_empty() {
            names = &names[self.compare_first(names, later).await?..];
        }
        Ok(())
    }

    /// Returns how many of these locks it has compared.
    async fn compare_first(
        &mut self,
        names: &[Resource],
        later: &mut SecondPass,
    ) -> Result<usize, Stop> {
        let own = self.client(self.target).read_first(names).await;
        let own = own.map_err(self.failed(self.target))?;
        let witnesses = self.witness(&names[..own.len()]).await?;
        let compared = witnesses.len();
        let (mut changes, mut ended) = (Vec::new(), Vec::new());
        for ((name, own), witness) in names.iter().zip(own).zip(witnesses) {
            let Some(lock) = own else { continue };
            let (own, entries) = (Candidate::of(&lock), lock.shares.as_deref().unwrap_or_default());
            if has_converted(entries, &witness.shares) || witness.shows_downgrade_of(from_ref(&own))
            {
                changes.push((name.clone(), self.begin_anew(name, witness)));
                later
                    .converted
                    .extend((later.converted.len() < MAX_CONFLICTS).then(|| name.clone()));
                continue;
            }
            let gone = rebuild::ended_shares(entries, &witness.shares);
            ended.extend((!gone.is_empty()).then(|| (name.clone(), gone)));
            if own.is_foreign() || self.conflicts.contains_key(name) {
                continue;
            }
            if own.is_placeholder() {
                changes.push((name.clone(), witness.copy()));
                let owners = witness.owners;
                if !owners.is_empty()
                    && later.unsettled.len() + self.conflicts.len() < MAX_CONFLICTS
                {
                    later.unsettled.push((name.clone(), owners));
                }
                continue;
            }
            let owners = remaining(from_ref(&own), witness.owners);
            if owners.iter().all(|it| it.is_finished() && !own.is_finished()) {
                changes.push((name.clone(), copy(&owners)));
            }
        }
        if !ended.is_empty() {
            let deleted = self.client(self.target).delete_shares(self.claim, ended).await;
            deleted.map_err(self.failed(self.target))?.then_some(()).ok_or(Stop::NotClaimed)?;
        }
        self.store(changes).await.map(|()| compared)
    }

    /// Replaces placeholders once at most one of their owners is left. A lock is done after a witness that changes
    /// nothing, since a release does not delete a placeholder.
    async fn resolve_conflicts(&mut self) -> Result<(), Stop> {
        for round in 0..CONFLICT_ROUNDS {
            if self.conflicts.is_empty() {
                break;
            }
            if round > 0 {
                self.sleep(CONFLICT_INTERVAL).await?;
            }
            let mut names: Vec<_> = self.conflicts.keys().cloned().collect();
            while !names.is_empty() {
                let witnesses = self.witness(&names).await?;
                let locks = names.drain(..witnesses.len()).zip(witnesses);
                let changes = locks.filter_map(|(name, it)| self.resolve(name, it)).collect();
                self.store(changes).await?;
            }
        }
        Ok(())
    }

    /// The next value of a lock with a placeholder, if this witness changes it.
    fn resolve(
        &mut self,
        name: Resource,
        witness: Witness,
    ) -> Option<(Resource, Option<StoredLock>)> {
        let earlier = self.conflicts.remove(&name).unwrap_or_default();
        if witness.shows_downgrade_of(&earlier) {
            let value = self.begin_anew(&name, witness);
            return Some((name, value));
        }
        let owners = remaining(&earlier, witness.owners);
        let has_changed = owners.len() < earlier.len();
        let change = has_changed.then(|| (name.clone(), copy(&owners)));
        if owners.len() > 1 || has_changed && !owners.is_empty() {
            self.conflicts.insert(name, owners);
        }
        change
    }

    /// Lets the node vote, if the peers have kept their data and their clocks since the first markers.
    async fn finish(&mut self) -> Result<(), Stop> {
        // The markers must be read after the tokens, since they bound the tokens that were deleted.
        let highest = async |peer: &usize| {
            self.client(*peer).highest_token(FencingToken::MAX).await.map_err(self.failed(*peer))
        };
        let tokens = try_join_all(self.peers.iter().map(highest)).await?;
        let used: Vec<_> = self.peers.iter().copied().chain([self.target]).collect();
        let ids: Vec<_> =
            used.iter().map(|node| self.maintenance.nodes[*node].id().clone()).collect();
        let last = self.maintenance.sample(&ids).await;
        let markers = Markers(&last.markers);
        let server = |all: &[Option<Marked>], node: usize| {
            let marked = all[node].as_ref()?;
            marked.generations().map(|it| (marked.run.id.clone(), it.position, it.own))
        };
        let is_same = |node: &usize| server(self.first, *node) == server(&last.markers, *node);
        let target = self.first[self.target].as_ref().and_then(Marked::generations);
        let is_informed = |peer: &usize| {
            let known = last.markers[*peer].as_ref().and_then(Marked::generations);
            known.zip(target).is_some_and(|(known, it)| known.highest(it.position) == it.own)
        };
        let shifts = last.clocks.iter().flatten().filter_map(ClockSample::shift);
        if !(used.iter().all(is_same)
            && self.peers.iter().all(|peer| markers.votes(*peer) && is_informed(peer))
            && !markers.is_outdated(self.target)
            && Agreement::of_votes(shifts).count == used.len())
        {
            let detail = "a node has failed, lost data or changed its clock meanwhile";
            return Err(Stop::Failed(Fault::unsent(FaultKind::Unexpected, detail)));
        }
        let floor = |(peer, token): (&usize, FencingToken)| {
            let marked = last.markers[*peer].as_ref()?;
            Some(marked.stored.as_ref()?.floor(token, marked.time))
        };
        let floor_base = self.peers.iter().zip(tokens).filter_map(floor).max().unwrap_or_default();
        // The tokens of readers and permits are no multiples of 64.
        let floor_base = floor_base.last_of_grant();
        let finish = Change::Finish { id: self.claim, known: markers.known(), floor_base };
        let marked =
            self.client(self.target).mark(finish).await.map_err(self.failed(self.target))?;
        let is_done = marked.marker().is_some_and(|marker| marker.floor_base == floor_base);
        is_done.then_some(()).ok_or(Stop::NotClaimed)
    }
}

/// These methods read locks from the peers, without those that were released (`protocol/healing/rebuild/tombstone.rs`).
impl Rebuild<'_> {
    /// See [`Peers::witness`].
    async fn witness(&mut self, names: &[Resource]) -> Result<Vec<Witness>, Stop> {
        self.keep_claim().await?;
        let clients = self.peers.iter().map(|peer| self.client(*peer)).collect();
        let (nodes, target) = (self.maintenance.nodes.len(), Some(self.client(self.target)));
        let read = Peers { clients, nodes, target }.witness(names).await;
        read.map_err(|(peer, fault)| self.failed(self.peers[peer])(fault))
    }

    /// Keeps the releases that peers have missed. They may still be under way, and would answer that the lock was not
    /// held if they were overtaken.
    fn note_missed(&mut self, witness: &mut Witness) {
        if self.missed.len() >= MAX_MISSED {
            self.forward_missed();
        }
        self.missed.append(&mut witness.missed);
    }

    /// Sends those releases, since the next rebuild may find no tombstone any more.
    fn forward_missed(&mut self) {
        let ignored = ReplyReceiver::new();
        let not_after = self.maintenance.clock.now() + STEP_TIMEOUT;
        for (peer, release) in self.missed.drain(..) {
            let node = self.peers[peer];
            self.maintenance.nodes[node].submit(release, not_after, ignored.sender(node));
        }
    }
}

/// The nodes that are read, such as by a rebuild or a move.
pub(crate) struct Peers<'a> {
    pub(crate) clients: Vec<RecoveryClient<'a>>,
    /// The number of all nodes of their cluster.
    pub(crate) nodes: usize,
    /// The node that is rebuilt. Releases since its loss have left their tombstones there.
    pub(crate) target: Option<RecoveryClient<'a>>,
}

/// The index of a peer that has failed, with its fault.
type Failed = (usize, Fault);

impl<'n> Peers<'n> {
    /// Reads one witness of each of the first locks. These are all, unless they have very many readers or permits.
    pub(crate) async fn witness(&self, names: &[Resource]) -> Result<Vec<Witness>, Failed> {
        let all = self.on_each(|peer| peer.read_first(names)).await?;
        let names = &names[..all.iter().map(Vec::len).min().unwrap_or(names.len())];
        let of_lock = |index: usize| all.iter().map(|locks| locks[index].as_ref()).collect();
        let locks: Vec<Values<'_>> = (0..names.len()).map(of_lock).collect();
        let tombstones = self.tombstones(names, &locks).await?;
        let witness = |((name, values), tombstones): ((_, &Values<'_>), Vec<_>)| {
            Witness::of((name, values), &tombstones, self.nodes)
        };
        Ok(names.iter().zip(&locks).zip(tombstones).map(witness).collect())
    }

    /// The tombstones that any of the nodes has for each lock.
    async fn tombstones<'a>(
        &self,
        names: &[Resource],
        locks: &[Values<'a>],
    ) -> Result<Vec<Vec<(HolderId<'a>, Tombstone)>>, Failed> {
        let mut holders = Vec::new();
        for (index, values) in locks.iter().enumerate() {
            let room = MAX_TOMBSTONES - holders.len();
            holders.extend(doubted(values).into_iter().take(room).map(|holder| (index, holder)));
        }
        let mut found = vec![Vec::new(); locks.len()];
        if holders.is_empty() {
            return Ok(found);
        }
        let keys: Vec<_> = holders.iter().map(|(index, it)| it.key(&names[*index])).collect();
        // If the target fails, so does the next write.
        let of_target = async { self.target?.read(&keys).await.ok() };
        let (of_peers, of_target) = join(self.on_each(|peer| peer.read(&keys)), of_target).await;
        for of_peer in of_peers?.into_iter().chain(of_target) {
            for ((index, holder), tombstone) in holders.iter().zip(of_peer) {
                let tombstone = tombstone.and_then(|it| Tombstone::read(&it.value));
                found[*index].extend(tombstone.map(|it| (*holder, it)));
            }
        }
        Ok(found)
    }

    async fn on_each<T, F: Future<Output = Result<T, Fault>>>(
        &self,
        ask: impl Fn(RecoveryClient<'n>) -> F,
    ) -> Result<Vec<T>, Failed> {
        let of_peer =
            |(peer, client): (usize, &_)| ask(*client).map_err(move |fault| (peer, fault));
        try_join_all(self.clients.iter().enumerate().map(of_peer)).await
    }
}
