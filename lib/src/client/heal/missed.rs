//! Sends nodes the [releases that they have missed](crate::protocol::heal::missed), as a rebuild does.
//!
//! Invariant: a node gets a release only if another node has its tombstone. So the node can't tell it from the original
//! release arriving late.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use parking_lot::Mutex;

use super::Chore;
use super::agenda::Agenda;
use super::cleanup::{Cleanup, RETRY_FOR};
use crate::client::group::Group;
use crate::clock::Moment;
use crate::cluster::Peers;
use crate::names::Resource;
use crate::protocol::heal::missed::Missed;
use crate::protocol::op::Hold;
use crate::protocol::quorum::replies::Replies;
use crate::protocol::rebuild::tombstone::{HolderId, Tombstone};
use crate::protocol::stored::entry::Entry;
use crate::protocol::vote::Vote;

/// While a node is down, attempts that collide look like missed releases. So refused acquires search a lock's
/// tombstones only once in this time, and only for a limited number of locks.
const SEARCH_EVERY: Duration = Duration::from_secs(1);
const MAX_SEARCHES: usize = 256;

/// Finds the releases that some nodes have missed, and sends them to these nodes.
pub(crate) struct MissedReleases {
    group: Arc<Group>,
    cleanup: Arc<Cleanup>,
    agenda: Arc<Agenda>,
    /// The locks for which refused acquires have just searched the tombstones, each with the time of its next search.
    searches: Mutex<BTreeMap<Resource, Moment>>,
}

impl MissedReleases {
    pub(super) fn new(group: &Arc<Group>, cleanup: &Arc<Cleanup>, agenda: &Arc<Agenda>) -> Self {
        Self {
            group: Arc::clone(group),
            cleanup: Arc::clone(cleanup),
            agenda: Arc::clone(agenda),
            searches: Mutex::default(),
        }
    }

    /// Returns whether a search for this lock may begin now, and records it if so.
    pub(crate) fn begin_search(&self, lock: &Resource, now: Moment) -> bool {
        let mut recent = self.searches.lock();
        recent.retain(|_, next| *next > now);
        let may_begin = recent.len() < MAX_SEARCHES && !recent.contains_key(lock);
        if may_begin {
            recent.insert(lock.clone(), now + SEARCH_EVERY);
        }
        may_begin
    }

    /// Sends nodes the release that they have missed, if the `replies` to an acquire show old values of the same owner.
    /// That takes one round trip. When this returns, the releases are sent, so they precede the next round.
    pub(crate) async fn pass_on_own(&self, hold: Hold<'_>, replies: &Replies) {
        let Some(Missed { answered, suspects }) = Missed::by_owner(replies) else { return };
        let holder = HolderId::of(hold.owner.as_str(), hold.share.map(|permits| &**permits));
        let (key, timeout) =
            (Arc::from([holder.key(hold.lock)]), self.group.env.settings.node_timeout);
        let found =
            join_all(answered.iter().map(|node| self.group.reader(*node, timeout).read(&key)))
                .await;
        let found = found.iter().flatten().flatten().flatten();
        let tombstones: Vec<_> = found.filter_map(|it| Tombstone::read(&it.value)).collect();
        for node in suspects {
            if let Some(&Vote::Newer { number }) = replies.of(node).map(|reply| &reply.vote)
                && tombstones.iter().any(|it| it.covers(Entry::Pinned { number, since: number }))
            {
                self.cleanup.send(node, holder.release(hold.lock, number), RETRY_FOR, None);
            }
        }
    }

    /// Sends nodes the releases of this lock that they have missed, whoever the owner was. When this returns, the
    /// releases are sent.
    pub(crate) async fn pass_on(&self, lock: &Resource, missed: &Missed) {
        let reader = |node: &usize| self.group.reader(*node, self.group.env.settings.node_timeout);
        let clients = missed.answered.iter().map(reader).collect();
        let peers = Peers { clients, nodes: self.group.nodes.len(), target: None };
        let witnesses = peers.witness(std::slice::from_ref(lock)).await.unwrap_or_default();
        for (peer, release) in witnesses.into_iter().flat_map(|witness| witness.missed) {
            let node = missed.answered[peer];
            if missed.suspects.contains(&node) {
                self.cleanup.send(node, release, RETRY_FOR, None);
            }
        }
    }

    /// Passes the releases on in the background.
    pub(crate) fn pass_on_later(&self, lock: Resource, missed: Missed) {
        self.agenda.add(Duration::ZERO, Chore::PassOn(lock, missed));
    }
}
