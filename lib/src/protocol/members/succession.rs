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
//! [`visit`] tells a restart in place from a move, and [`deployment`] notices other Sentinels or another Redis Cluster.
//! [`admitted`] has the rules for a successor that already votes or waits. [`trail`] keeps what is needed to show, by the rules in [`old_primary`],
//! that the predecessor has stopped.
//!
//! Invariant: a doubt about the old server lasts until this client knows that the node has voted again.

mod admitted;
pub(crate) mod deployment;
pub(crate) mod old_primary;
pub(crate) mod replication;
#[cfg(test)]
mod tests;
mod trail;
pub(crate) mod visit;

use std::sync::Arc;
use std::time::Duration;

use self::admitted::Admitted;
use self::old_primary::OldPrimary;
use self::replication::Replication;
use self::trail::Trail;
use self::visit::{Arrival, Visit};
use super::marker::change::Change;
use super::marker::old_server::OldServer;
use super::marker::pause_record::{Outcome, Proof, Suspects};
use super::marker::stored::{Marked, ServerRun};
use crate::time::{Moment, WallTime};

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
/// The same for any doubt, while evidence may still answer it.
const NO_EVIDENCE: &str = "holders can't keep their locks through this pause until the servers show that no old \
    primary still grants them, and `everlock cluster status` says what is missing: use three servers or a Sentinel URL, or \
    add ?failover=fenced to the URL (with & after another parameter, and before any #) if no client can write to an old \
    primary (DNS does not ensure that)";
/// The same if only another client has seen that.
pub(crate) const SEEN_TO_MOVE: &str = "holders can't keep their locks through this pause, since another client has \
    seen the address move from a server that may still grant them: add ?failover=fenced to the URL (with & after \
    another parameter, and before any #) if an old server always stops before its address moves";
/// After a handover, the locks count as they are, and a late reclaim could replace one.
const HANDED_OVER: &str =
    "the failover has lost no lock, and holders can renew their locks again in a moment";

/// The warning for a URL with `pause`, if a stale address may lead to an old primary.
pub(crate) const PAUSE_BESIDE_OLD_PRIMARY: &str = "this server has a replica or was one, and the URL has \
    pause: if the old primary still takes writes after a failover, as behind DNS, a lock can get a second \
    holder, however long the pause is; to be safe, use a Sentinel URL, or remove pause \
    (docs/concepts/how-it-works.md#an-old-primary)";

/// What keeps clients from an old server.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Fence {
    /// The URL states a fence, or lists enough Sentinels. Redis Cluster has its own.
    Certain,
    /// The client may believe a single Sentinel.
    FewSentinels,
    None,
}

/// What a client knows of how it reaches a node's server, from the URL and from that server.
#[derive(Clone, Copy, Debug)]
#[allow(clippy::struct_excessive_bools, reason = "they are independent")]
pub(crate) struct WayToServer {
    /// Whether the URL has an IP address, `localhost` or a socket.
    pub(crate) has_fixed_address: bool,
    pub(crate) fence: Fence,
    /// Whether the fence is that of Sentinels or of a Redis Cluster with host names, which may move to another deployment.
    pub(crate) has_named_fence: bool,
    /// Whether the server has or had a replica, or was one.
    pub(crate) replicates: bool,
    /// For how long look-ups may find an old server without a fence.
    pub(crate) stale_time: Duration,
    pub(crate) trusts_aof: bool,
}

impl WayToServer {
    /// Whether evidence can take the place of a fence.
    fn takes_evidence(&self) -> bool {
        self.fence == Fence::None && !self.has_named_fence
    }
}

/// What has happened to a node's address since some server had it.
#[derive(Clone, Copy, Debug, Default)]
struct Moves {
    /// It has led to another server, which was no restart in place.
    has_moved: bool,
    has_left_deployment: bool,
}

impl Moves {
    const fn add(&mut self, later: Self) {
        self.has_moved |= later.has_moved;
        self.has_left_deployment |= later.has_left_deployment;
    }

    /// What keeps clients from the server that had the address before these moves.
    const fn fence(self, way: &WayToServer) -> Fence {
        if way.has_named_fence && self.has_left_deployment { Fence::None } else { way.fence }
    }
}

/// The last server that the client has seen voting.
#[derive(Clone, Debug)]
struct Predecessor {
    run_id: Arc<str>,
    promotion: Option<Arc<str>>,
}

/// Why an old server may still grant locks, from the weakest reason to the strongest.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Reason {
    /// The server has restarted, and its replica may have taken over meanwhile.
    Replica,
    FewSentinels,
    /// The address has moved, or the client can't know that it has not.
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
    /// What the last marker says about this doubt. `None` unless evidence counts on that node.
    answer: Option<Answer>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Answer {
    Missing,
    Proven(Proof),
}

/// The memory of one client, for one node.
#[derive(Clone, Debug, Default)]
pub(crate) struct Succession {
    /// The present connection, or else the last one.
    visit: Option<Visit>,
    admitted: Option<Admitted>,
    predecessor: Option<Predecessor>,
    /// The moves since the predecessor, or since the client's start.
    moves: Moves,
    /// Whether any server of the node has shown a sign of a replica.
    has_replicated: bool,
    doubt: Option<Doubt>,
    trail: Trail,
}

impl Succession {
    /// Whether a new connection has found another server, which looks like a restart in place.
    pub(crate) fn is_restart(&self, new: &Arrival) -> bool {
        let other = self.visit.as_ref().filter(|it| it.run_id != new.visit.run_id);
        other.is_some_and(|it| it.has_restarted_as(new))
    }

    /// Notes the server of a new connection.
    pub(crate) fn arrive(&mut self, new: Arrival) {
        if let Some(other) = self.visit.as_ref().filter(|it| it.run_id != new.visit.run_id) {
            let moves = Moves {
                has_moved: !other.has_restarted_as(&new),
                has_left_deployment: other.place.deployment != new.visit.place.deployment,
            };
            self.moves.add(moves);
            self.admitted.iter_mut().for_each(|it| it.moves.add(moves));
            // While this client was suspended, a replica may have joined and taken over with evidence.
            if !self.moves.has_moved && !self.has_replicated && self.trail.may_lack_replica() {
                (self.predecessor, self.trail) = (None, Trail::default());
            }
        }
        self.visit = Some(new.visit);
    }

    /// Notes what a server has said about its replication. Only a client that may need evidence does that.
    pub(crate) fn watch(&mut self, run_id: &Arc<str>, answer: &Replication<'_>) {
        self.trail.watch(run_id, answer);
    }

    /// Notes what a connection knew when it ended at `now`.
    pub(crate) fn leave(&mut self, visit: Visit, now: Moment) {
        self.trail.leave(&visit, now);
        self.has_replicated |= self.trail.has_demotion();
        self.admitted.iter_mut().for_each(|it| it.leave(&visit));
        self.visit = Some(visit);
    }

    /// Notes that the client uses the server of this answer, which has arrived by `now`.
    pub(crate) fn admit(&mut self, marked: &Marked, now: Moment) {
        if !self.trail.is_replica(&marked.run.id)
            && let Some(admitted) = Admitted::new(marked, now, self.admitted.as_ref())
        {
            self.admitted = Some(admitted);
        }
    }

    /// Whether the client has used an earlier server, and has not yet compared this run with it.
    pub(crate) fn is_unchecked(&self, run_id: &str) -> bool {
        self.admitted.as_ref().is_some_and(|it| *it.run_id != *run_id)
    }

    /// Whether the client has never used a server of this node.
    pub(crate) const fn is_new(&self) -> bool {
        self.admitted.is_none()
    }

    /// Notes the present server, before or after its marker has recorded a loss of data.
    pub(crate) fn see(&mut self, marked: &Marked, way: &WayToServer) {
        let Marked { time, run, stored } = marked;
        self.has_replicated |= way.replicates;
        // A server that has just been demoted looks like a promoted one, and soon has the marker of its successor.
        if self.trail.is_replica(&run.id) {
            return;
        }
        if stored.as_ref().is_some_and(|it| it.has_voted(run, *time)) {
            let promotion = run.promotion.clone().or_else(|| marked.recovery()?.promotion.clone());
            self.predecessor = Some(Predecessor { run_id: Arc::clone(&run.id), promotion });
            (self.moves, self.doubt) = (Moves::default(), None);
            // Forget earlier replicas. Otherwise the holders would lose their locks in each later restart, because no
            // replica could give evidence.
            if marked.recovery().is_some_and(|it| it.settings.takes_evidence()) {
                self.has_replicated = way.replicates;
            }
            return self.trail.begin(marked);
        }
        self.trail.meet(marked);
        if let Some(reason) = self.reason(marked, way) {
            self.doubt(reason, self.predecessor.is_some(), run, *time);
        }
        let suspects = self.suspects(way);
        if let Some(doubt) = &mut self.doubt {
            let counts = marked.recovery().is_some_and(|it| it.settings.takes_evidence());
            // A new client leaves the short wait alone that a running one has begun.
            let record =
                marked.pause().filter(|it| doubt.is_seen || it.outcome != Outcome::NoDoubt);
            let is_own = stored.as_ref().is_some_and(|it| it.is_of(run));
            doubt.answer = record.filter(|_| counts).zip(suspects).map(|(record, suspects)| {
                let proof = record.proof().filter(|_| is_own && record.answers(&suspects));
                proof.map_or(Answer::Missing, Answer::Proven)
            });
        }
    }

    /// What evidence must cover for this client.
    fn suspects(&self, way: &WayToServer) -> Option<Suspects> {
        way.takes_evidence().then(|| self.trail.suspects(self.moves.has_moved, way.stale_time))
    }

    /// What this client can say about its predecessor at `now`, if it has a doubt that evidence could answer.
    pub(crate) fn old_primary(&self, way: &WayToServer, now: Moment) -> Option<OldPrimary> {
        let doubt = self.doubt.as_ref().filter(|_| self.predecessor.is_some());
        doubt.filter(|it| it.answer == Some(Answer::Missing))?;
        self.trail.old_primary(self.moves.has_moved, way.stale_time, now)
    }

    /// The last connection to the predecessor, as long as this client may ask that server for evidence.
    pub(crate) fn visit_to_ask(&self, stale_time: Duration, now: Moment) -> Option<Visit> {
        self.trail.visit_to_ask(stale_time, now).cloned()
    }

    /// Whether this client would make the server of this answer wait for the leases of an old one.
    pub(crate) fn doubts(&self, marked: &Marked, way: &WayToServer) -> bool {
        self.reason(marked, way).is_some()
    }

    /// Why the predecessor may still grant locks. `None` if it has certainly stopped.
    fn reason(&self, marked: &Marked, way: &WayToServer) -> Option<Reason> {
        let Marked { time, run, .. } = marked;
        // A restart must not hide the promotion that the node still waits for.
        let awaited = marked.recovery().filter(|it| !it.wait_left(*time).is_zero());
        let promotion = run.promotion.as_ref().or_else(|| awaited?.promotion.as_ref());
        let is_same = self.predecessor.as_ref().is_some_and(|it| {
            it.run_id == run.id && promotion.is_none_or(|new| it.promotion.as_ref() == Some(new))
        });
        let is_new = self.predecessor.is_none();
        let may_have_moved = self.moves.has_moved || is_new && !way.has_fixed_address;
        match self.moves.fence(way) {
            _ if is_new && may_be_new_deployment(marked, way) => Some(Reason::Moved),
            Fence::Certain => None,
            // The address may have led to another server in between.
            _ if is_same && self.doubt.is_none() => None,
            Fence::FewSentinels => Some(Reason::FewSentinels),
            // The advice after a failover is to use Sentinels, which does not help if their names have moved.
            Fence::None if promotion.is_some() && !way.has_named_fence => Some(Reason::Failover),
            Fence::None if promotion.is_some() || may_have_moved => Some(Reason::Moved),
            Fence::None if self.has_replicated || way.replicates => Some(Reason::Replica),
            Fence::None => self.doubt.as_ref().map(|it| it.reason),
        }
    }

    fn doubt(&mut self, reason: Reason, is_seen: bool, run: &ServerRun, now: WallTime) {
        let server = (Arc::clone(&run.id), run.promotion.clone());
        let mut new = Doubt { reason, is_seen, server, since: now, answer: None };
        if let Some(earlier) = self.doubt.take() {
            (new.reason, new.is_seen) = (reason.max(earlier.reason), is_seen || earlier.is_seen);
            new.answer = earlier.answer.and(Some(Answer::Missing));
            if earlier.server == new.server {
                new.since = earlier.since;
            }
        }
        self.doubt = Some(new);
    }

    /// Notes that the present server must not vote, although its marker allows that. The server that the client has used
    /// before may still run, like an old primary.
    fn overrule(&mut self, marked: &Marked, way: &WayToServer, unfenced: Reason) {
        let reason = match self.admitted.as_ref().map_or(way.fence, |it| it.moves.fence(way)) {
            Fence::Certain => return,
            Fence::FewSentinels => Reason::FewSentinels,
            Fence::None => unfenced,
        };
        self.doubt(reason, true, &marked.run, marked.time);
    }

    /// Whether a single node's address leads to a server again that the last one had replaced.
    pub(crate) fn has_returned(&self, marked: &Marked) -> bool {
        self.admitted.as_ref().is_some_and(|it| it.has_replaced(marked))
    }

    /// Notes that the present server was replaced, and is back.
    pub(crate) fn see_return(&mut self, marked: &Marked, way: &WayToServer) {
        self.overrule(marked, way, Reason::Failover);
    }

    /// The change that guards the present server if it votes too early for the leases of the last one. Its answer has
    /// arrived by `now`.
    pub(crate) fn object(
        &mut self,
        marked: &Marked,
        way: &WayToServer,
        now: Moment,
    ) -> Option<Change> {
        let change = self.admitted.as_ref()?.objection(marked, now, way)?;
        self.overrule(marked, way, Reason::Moved);
        Some(change)
    }

    /// The old server whose leases the node must wait for, if there may be one.
    pub(crate) fn old_server(&self, way: &WayToServer) -> Option<OldServer> {
        let Doubt { reason, is_seen, since, .. } = *self.doubt.as_ref()?;
        let reclaims_after = match reason {
            Reason::Moved | Reason::Failover if is_seen => None,
            _ if reason == Reason::FewSentinels || way.fence == Fence::FewSentinels => {
                Some(SENTINEL_SILENCE)
            }
            // Other clients may know more.
            _ => Some(Duration::ZERO),
        };
        let (stale_time, suspects) = (way.stale_time, self.suspects(way));
        Some(OldServer { since, stale_time, is_seen, reclaims_after, suspects })
    }

    /// Why this client must make no reclaims, with the remedy. A node that `has_short_wait` relies on reclaims, so only
    /// a failover stops them there.
    pub(crate) fn reclaim_refusal(&self, has_short_wait: bool) -> Option<&'static str> {
        let doubt = self.doubt.as_ref()?;
        match (doubt.answer, doubt.reason) {
            (Some(Answer::Missing), _) => Some(NO_EVIDENCE),
            (Some(Answer::Proven(Proof::Handover)), _) => Some(HANDED_OVER),
            (None, Reason::Failover) => Some(UNFENCED),
            (None, Reason::Moved) if !has_short_wait => Some(MAY_HAVE_MOVED),
            _ => None,
        }
    }
}

/// Whether a new client must assume that the host names of its Sentinels or its Redis Cluster have just moved to
/// another deployment. The signs are that the server is not initialised, or that another client has made it wait for an
/// old server. With few Sentinels, each failover causes such a wait, too, so it is no sign then.
fn may_be_new_deployment(marked: &Marked, way: &WayToServer) -> bool {
    let is_failover = way.fence == Fence::FewSentinels && marked.run.promotion.is_some();
    way.has_named_fence
        && marked
            .recovery()
            .is_none_or(|it| it.settings.protected_until > marked.time && !is_failover)
}
