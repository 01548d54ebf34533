//! Reads locks from the peers of a rebuild, without those that were released (`core/rebuild/tombstone.rs`).

use std::sync::Arc;

use futures_util::future::try_join_all;

use super::{Rebuild, Stop};
use crate::cluster::STEP_TIMEOUT;
use crate::core::names::Resource;
use crate::core::op::Op;
use crate::core::rebuild::conversions::{add_converting, has_downgraded};
use crate::core::rebuild::shares::{self, StoredShare};
use crate::core::rebuild::tombstone::{
    Holder, Tombstone, doubted, missed_releases, without_released,
};
use crate::core::rebuild::{Candidate, StoredLock, candidates, copy};
use crate::core::vote::Fault;
use crate::node::{RecoveryClient, ReplyReceiver, Sealed};

/// The most tombstones that are looked up for one page of locks, so that other commands don't wait long.
const MAX_TOMBSTONES: usize = 1_000;

/// Those who may hold a lock, by one read of it from each peer.
pub(in crate::cluster) struct Witness {
    pub(super) owners: Vec<Candidate>,
    pub(super) shares: Vec<StoredShare>,
    /// The releases that peers have missed, each with the index of its peer.
    missed: Vec<(usize, Op)>,
}

/// The value of a lock on each peer.
type Values<'a> = Vec<Option<&'a StoredLock>>;

impl Witness {
    fn of(values: &Values<'_>, tombstones: &[(Holder<'_>, Tombstone)], nodes: usize) -> Self {
        if !tombstones.is_empty() {
            let rest = values.iter().map(|value| without_released((*value)?, tombstones));
            let rest: Vec<_> = rest.collect();
            return Self::of(&rest.iter().map(Option::as_ref).collect(), &[], nodes);
        }
        let entries = values.iter().map(|lock| lock.and_then(|it| it.shares.as_deref()));
        let entries: Vec<_> = entries.map(Option::unwrap_or_default).collect();
        let (mut owners, mut shares) = (candidates(values, nodes), shares::copies(&entries, nodes));
        add_converting(values, nodes, (&mut owners, &mut shares));
        Self { owners, shares, missed: Vec::new() }
    }

    /// The value for the rebuilt node, with its readers and permits.
    pub(in crate::cluster) fn copy(&self) -> Option<StoredLock> {
        let lock = copy(&self.owners)?;
        Some(StoredLock { shares: lock.may_have_shares().then(|| self.shares.clone()), ..lock })
    }

    /// Whether one of these earlier owners has become a reader.
    pub(super) fn shows_downgrade_of(&self, earlier: &[Candidate]) -> bool {
        has_downgraded(earlier, (&self.owners, &self.shares))
    }
}

impl Rebuild<'_> {
    pub(super) async fn witness(&self, names: &Arc<[Resource]>) -> Result<Vec<Witness>, Stop> {
        let clients = self.peers.iter().map(|peer| self.client(*peer)).collect();
        let read = Peers { clients, nodes: self.maintenance.nodes.len() }.witness(names).await;
        let mut witnesses = read.map_err(|(peer, fault)| self.failed(self.peers[peer])(fault))?;
        // The next rebuild may find no tombstone any more.
        let ignored = ReplyReceiver::new();
        let not_after = self.maintenance.clock.now() + STEP_TIMEOUT;
        for (peer, release) in witnesses.iter_mut().flat_map(|it| it.missed.drain(..)) {
            let node = self.peers[peer];
            self.maintenance.nodes[node].submit_op(
                Sealed(release),
                not_after,
                ignored.sender(node),
            );
        }
        Ok(witnesses)
    }
}

/// The nodes that a rebuild or a move reads.
pub(in crate::cluster) struct Peers<'a> {
    pub(in crate::cluster) clients: Vec<RecoveryClient<'a>>,
    /// The number of all nodes of their cluster.
    pub(in crate::cluster) nodes: usize,
}

/// The index of a peer that has failed, with its fault.
type Failed = (usize, Fault);

impl Peers<'_> {
    /// Reads one witness of each lock.
    pub(in crate::cluster) async fn witness(
        &self,
        names: &Arc<[Resource]>,
    ) -> Result<Vec<Witness>, Failed> {
        let all = self.read_peers(names).await?;
        let of_lock = |index: usize| all.iter().map(|locks| locks[index].as_ref()).collect();
        let locks: Vec<Values<'_>> = (0..names.len()).map(of_lock).collect();
        let tombstones = self.tombstones(names, &locks).await?;
        let witness = |((name, values), tombstones): ((_, &Values<'_>), Vec<_>)| {
            let mut witness = Witness::of(values, &tombstones, self.nodes);
            for (peer, value) in values.iter().enumerate().filter(|_| !tombstones.is_empty()) {
                let releases = value.iter().flat_map(|it| missed_releases(name, it, &tombstones));
                witness.missed.extend(releases.map(|release| (peer, release)));
            }
            witness
        };
        Ok(names.iter().zip(&locks).zip(tombstones).map(witness).collect())
    }

    /// The tombstones that any peer has for each lock.
    async fn tombstones<'a>(
        &self,
        names: &[Resource],
        locks: &[Values<'a>],
    ) -> Result<Vec<Vec<(Holder<'a>, Tombstone)>>, Failed> {
        let mut holders = Vec::new();
        for (index, values) in locks.iter().enumerate() {
            let room = MAX_TOMBSTONES - holders.len();
            holders.extend(doubted(values).into_iter().take(room).map(|holder| (index, holder)));
        }
        let mut found = vec![Vec::new(); locks.len()];
        if holders.is_empty() {
            return Ok(found);
        }
        let keys = holders.iter().map(|(index, holder)| holder.key(&names[*index])).collect();
        for of_peer in self.read_peers(&keys).await? {
            for ((index, holder), tombstone) in holders.iter().zip(of_peer) {
                let tombstone = tombstone.and_then(|it| Tombstone::read(&it.value));
                found[*index].extend(tombstone.map(|it| (*holder, it)));
            }
        }
        Ok(found)
    }

    async fn read_peers(
        &self,
        keys: &Arc<[Resource]>,
    ) -> Result<Vec<Vec<Option<StoredLock>>>, Failed> {
        let read = |peer: usize| async move {
            self.clients[peer].read(keys).await.map_err(|fault| (peer, fault))
        };
        try_join_all((0..self.clients.len()).map(read)).await
    }
}
