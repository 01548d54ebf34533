//! What a client remembers of the servers that one node's address has led to.
//!
//! A server without a vote may have replaced one that still runs, and that a stale address leads other clients to. The
//! marker can't tell: a flush deletes it, and an old server keeps its own. So the client compares the server with its
//! *predecessor*, the last one that it has seen voting. `docs/internals/nodes.md` has the table and the reasons.
//!
//! A marker of the present run is proof only if that run has voted, since a new client may have
//! written it during the wait, after a move. The stale time begins again for each run and
//! promotion that the client finds without a vote, since a second successor needs all of it, too.
//!
//! Three other events look like a failover: an address returns to its server; a primary with a
//! replica restarts from a snapshot, after which Redis 7 reports a former replication id; or a
//! client starts during the wait of a server that was promoted at any earlier time.
//!
//! Invariant: a doubt about the old server lasts until this client knows that the node has voted again.

#[cfg(test)]
mod tests;

use ::core::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use super::marker::old_server::OldServer;
use super::marker::stored::{Marked, ServerRun, StoredMarker};
use crate::time::WallTime;

/// A client with a short list of Sentinels believes one for this long after it was cut off from the others.
pub(crate) const SENTINEL_SILENCE: Duration = Duration::from_secs(5);

/// Why a holder can't reclaim its lock after a failover, and the remedy.
const UNFENCED: &str = "holders can't keep their locks through this failover, since the old \
    primary may still grant them: use three servers or a Sentinel URL, or add ?failover=fenced to the URL (with & after \
    another parameter, and before any #) if no client can write to an old primary (DNS does not ensure that)";
/// Why a holder can't reclaim its lock if the server may have been replaced by an empty one, and the remedy.
const MAY_HAVE_MOVED: &str = "holders can't keep their locks through this client, since the address may have moved \
    from a server that still grants them: add ?failover=fenced to the URL (with & after another parameter, and before \
    any #) if an old server always stops before its address moves";

/// The warning for a URL with `pause`, if a stale address may lead to an old primary.
pub(crate) const PAUSE_BESIDE_OLD_PRIMARY: &str = "this server has a replica or was one, and the URL has \
    pause: if the old primary still takes writes after a failover, as behind DNS, a lock can get a second \
    holder, however long the pause is; to be safe, use a Sentinel URL, or remove pause \
    (docs/concepts/how-it-works.md#an-old-primary)";

/// Where a connection has found its server.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Location {
    /// The URL has an IP address, `localhost` or a socket.
    Fixed,
    /// All addresses of the URL's host name, in order.
    Resolved(Arc<[SocketAddr]>),
    /// The application has opened the connection.
    Hidden,
}

/// What keeps clients from an old server.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Fence {
    /// The URL states a fence, or lists enough Sentinels. Redis Cluster has its own.
    Certain,
    /// The client may believe a single Sentinel.
    FewSentinels,
    None,
}

/// A client's way to a server.
#[derive(Clone, Debug)]
pub(crate) struct WayToServer {
    pub(crate) place: Location,
    pub(crate) fence: Fence,
    /// Whether the server has or had a replica, or was one.
    pub(crate) replicates: bool,
}

/// The last server that the client has seen voting.
#[derive(Clone, Debug)]
struct Predecessor {
    run_id: Arc<str>,
    promotion: Option<Arc<str>>,
    place: Location,
}

/// The last server of a single node that the client has used.
#[derive(Clone, Debug)]
struct Last {
    run_id: Arc<str>,
    cluster: String,
    /// A server with a lower generation is an earlier one.
    generation: u64,
    /// Whether it needs a new generation, so that a server with the same one is earlier, too.
    is_lost: bool,
}

/// Why an old server may still grant locks, from the weakest reason to the strongest.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Reason {
    /// The server has restarted, and its replica may have taken over meanwhile.
    Replica,
    FewSentinels,
    /// The address has changed, or the client can't know that it has not.
    Moved,
    /// A replica was promoted, or an old server has returned.
    Failover,
}

#[derive(Clone, Debug)]
struct Doubt {
    reason: Reason,
    /// See [`OldServer::is_seen`].
    is_seen: bool,
    /// The present server with its promotion, and when the client first saw it without a vote.
    server: (Arc<str>, Option<Arc<str>>),
    since: WallTime,
}

/// The memory of one client, for one node.
#[derive(Clone, Debug, Default)]
pub(crate) struct Succession {
    predecessor: Option<Predecessor>,
    /// Whether any server of the node has shown a sign of a replica.
    has_replicated: bool,
    doubt: Option<Doubt>,
    last: Option<Last>,
    /// The cluster before that of the last server. An empty successor may have been initialised anew.
    former_cluster: Option<String>,
}

impl Succession {
    /// Notes the present server, before or after its marker has recorded a loss of data.
    pub(crate) fn see(&mut self, Marked { time, run, stored }: &Marked, way: &WayToServer) {
        self.has_replicated |= way.replicates;
        let recovery = stored.as_ref().and_then(|it| it.recovery.as_ref());
        if stored.as_ref().is_some_and(|it| it.has_voted(run, *time)) {
            let promotion = run.promotion.clone().or_else(|| recovery?.promotion.clone());
            let (run_id, place) = (Arc::clone(&run.id), way.place.clone());
            (self.predecessor, self.doubt) = (Some(Predecessor { run_id, promotion, place }), None);
            return;
        }
        // A restart must not hide the promotion that the node still waits for.
        let awaited = recovery.filter(|it| !it.wait_left(*time).is_zero());
        let promotion = run.promotion.as_ref().or_else(|| awaited?.promotion.as_ref());
        if let Some(reason) = self.reason(run, promotion, way) {
            self.doubt(reason, self.predecessor.is_some(), run, *time);
        }
    }

    /// `None` if the predecessor has certainly stopped granting locks.
    fn reason(
        &self,
        run: &ServerRun,
        promotion: Option<&Arc<str>>,
        way: &WayToServer,
    ) -> Option<Reason> {
        let is_same = self.predecessor.as_ref().is_some_and(|it| {
            it.run_id == run.id && promotion.is_none_or(|new| it.promotion.as_ref() == Some(new))
        });
        let is_in_place = match &way.place {
            Location::Fixed => true,
            Location::Resolved(_) => {
                self.predecessor.as_ref().is_some_and(|it| it.place == way.place)
            }
            Location::Hidden => false,
        };
        match way.fence {
            Fence::Certain => None,
            // The address may have led to another server in between.
            _ if is_same && self.doubt.is_none() => None,
            Fence::FewSentinels => Some(Reason::FewSentinels),
            Fence::None if promotion.is_some() => Some(Reason::Failover),
            Fence::None if !is_in_place => Some(Reason::Moved),
            Fence::None if self.has_replicated => Some(Reason::Replica),
            Fence::None => self.doubt.as_ref().map(|it| it.reason),
        }
    }

    fn doubt(&mut self, reason: Reason, is_seen: bool, run: &ServerRun, now: WallTime) {
        let server = (Arc::clone(&run.id), run.promotion.clone());
        let mut new = Doubt { reason, is_seen, server, since: now };
        if let Some(earlier) = self.doubt.take() {
            (new.reason, new.is_seen) = (reason.max(earlier.reason), is_seen || earlier.is_seen);
            if earlier.server == new.server {
                new.since = earlier.since;
            }
        }
        self.doubt = Some(new);
    }

    /// Notes that the present server was replaced, and is back. Its successor may still run, like an old primary.
    pub(crate) fn see_return(&mut self, marked: &Marked, fence: Fence) {
        let reason = match fence {
            Fence::Certain => return,
            Fence::FewSentinels => Reason::FewSentinels,
            Fence::None => Reason::Failover,
        };
        self.doubt(reason, true, &marked.run, marked.time);
    }

    /// The old server that the node must outwait, if there may be one.
    pub(crate) fn old_server(&self, stale_time: Duration) -> Option<OldServer> {
        let Doubt { reason, is_seen, since, .. } = *self.doubt.as_ref()?;
        let reclaims_after = match reason {
            Reason::FewSentinels => Some(SENTINEL_SILENCE),
            Reason::Moved | Reason::Failover if is_seen => None,
            // Other clients may know more.
            _ => Some(Duration::ZERO),
        };
        Some(OldServer { since, stale_time, is_seen, reclaims_after })
    }

    /// Why this client must make no reclaims, with the remedy. A node that `has_short_wait` relies on reclaims, so only
    /// a failover stops them there.
    pub(crate) fn reclaim_refusal(&self, has_short_wait: bool) -> Option<&'static str> {
        match self.doubt.as_ref()?.reason {
            Reason::Failover => Some(UNFENCED),
            Reason::Moved if !has_short_wait => Some(MAY_HAVE_MOVED),
            _ => None,
        }
    }

    /// Notes the generation of a single node's server. Several nodes know each other's.
    pub(crate) fn note_generation(&mut self, stored: &StoredMarker, run: &ServerRun) {
        let cluster = &stored.marker.cluster;
        let Some(recovery) = stored.recovery.as_ref().filter(|_| cluster.nodes == 1) else {
            return;
        };
        let (mut generation, is_lost) = (recovery.generations.own, recovery.numbered().is_none());
        match self.last.take() {
            Some(last) if last.cluster != cluster.id => self.former_cluster = Some(last.cluster),
            Some(last) if is_lost => generation = generation.max(last.generation),
            _ => {}
        }
        let (run_id, cluster) = (Arc::clone(&run.id), cluster.id.clone());
        self.last = Some(Last { run_id, cluster, generation, is_lost });
    }

    /// Whether a single node's address leads to a server again that the last one had replaced.
    pub(crate) fn has_returned(&self, stored: &StoredMarker, run: &ServerRun) -> bool {
        let other = self.last.as_ref().filter(|last| last.run_id != run.id);
        let Some((last, generations)) = other.zip(stored.generations()) else { return false };
        let cluster = &stored.marker.cluster.id;
        if *cluster != last.cluster {
            return self.former_cluster.as_ref() == Some(cluster);
        }
        (generations.own, false) < (last.generation, last.is_lost)
    }
}
