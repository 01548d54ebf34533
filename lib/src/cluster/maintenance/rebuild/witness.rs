//! Reads locks from the peers of a rebuild, without those that were released (`protocol/rebuild/tombstone.rs`).

use futures_util::future::{TryFutureExt as _, join, try_join_all};

use super::{Rebuild, Stop};
use crate::cluster::STEP_TIMEOUT;
use crate::names::Resource;
use crate::node::{RecoveryClient, ReplyReceiver};
use crate::protocol::rebuild::StoredLock;
use crate::protocol::rebuild::tombstone::{HolderId, Tombstone, doubted};
use crate::protocol::rebuild::witness::Witness;
use crate::protocol::vote::Fault;

/// The most tombstones that are looked up for one page of locks, so that other commands don't wait long.
const MAX_TOMBSTONES: usize = 1_000;

/// The most missed releases that are kept until the second pass.
const MAX_MISSED: usize = 2_000;

/// The value of a lock on each peer.
type Values<'a> = Vec<Option<&'a StoredLock>>;

impl Rebuild<'_> {
    /// See [`Peers::witness`].
    pub(super) async fn witness(&mut self, names: &[Resource]) -> Result<Vec<Witness>, Stop> {
        self.keep_claim().await?;
        let clients = self.peers.iter().map(|peer| self.client(*peer)).collect();
        let (nodes, target) = (self.maintenance.nodes.len(), Some(self.client(self.target)));
        let read = Peers { clients, nodes, target }.witness(names).await;
        read.map_err(|(peer, fault)| self.failed(self.peers[peer])(fault))
    }

    /// Keeps the releases that peers have missed. They may still be under way, and would answer that the lock was not
    /// held if they were overtaken.
    pub(super) fn note_missed(&mut self, witness: &mut Witness) {
        if self.missed.len() >= MAX_MISSED {
            self.forward_missed();
        }
        self.missed.append(&mut witness.missed);
    }

    /// Sends those releases, since the next rebuild may find no tombstone any more.
    pub(super) fn forward_missed(&mut self) {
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
