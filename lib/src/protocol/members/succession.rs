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
//! [`Succession`] is that memory. [`Visit`] tells a restart in place from a move, and [`Deployments`] notices other
//! Sentinels or another Redis Cluster. [`Admitted`] has the rules for a successor that already votes or waits.
//! [`Trail`] keeps what is needed to show, by the rules in [`old_primary`], that the predecessor has stopped.
//!
//! Invariant: a doubt about the old server lasts until this client knows that the node has voted again.

pub(crate) mod old_primary;

use std::collections::HashSet;
use std::sync::Arc;
use std::time::Duration;

use ::core::net::SocketAddr;

use self::old_primary::{OldPrimary, Replication, Trail};
use super::marker::change::{Change, OldServer};
use super::marker::pause_record::{Outcome, Proof, Suspects};
use super::marker::{Marked, ServerRun};
use crate::protocol::members::generation::{FIRST_GENERATION, Generations, generation_at, time_of};
use crate::protocol::members::marker::pause_record::ServerId;
use crate::protocol::members::marker::{Cause, Phase, Recovery};
use crate::protocol::members::settings::ClusterSettings;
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
    /// Whether the fence is that of Sentinels or of a Redis Cluster with host names, which may move to another
    /// deployment.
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

    /// Notes that the present server must not vote, although its marker allows that. The server that the client has
    /// used before may still run, like an old primary.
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

/// The last server that a client has admitted for a node, and the conditions that the next server must therefore meet.
///
/// The next server may have a valid marker that knows nothing of the last one: it was initialised on its own, or the
/// address has returned to it. So its marker alone does not show that it may vote.
#[derive(Clone, Debug)]
struct Admitted {
    run_id: Arc<str>,
    id: ServerId,
    /// How the node's address has moved since.
    moves: Moves,
    cluster: String,
    /// The cluster before that one. An empty successor may have been initialised anew.
    former_cluster: Option<String>,
    position: usize,
    /// A server with a lower generation is an earlier one.
    generation: u64,
    /// Whether it needs a new generation, so that a server with the same one is earlier, too.
    is_lost: bool,
    settings: ClusterSettings,
    /// The `protected_until` of those settings, by the client's clock.
    protected_until: Moment,
    /// The start of the last look-up that has found it while its marker could be read.
    found_at: Moment,
    /// See [`Visit::read_at`].
    read_at: Moment,
}

impl Admitted {
    /// The server of this answer, which has arrived by `now`. `None` unless its marker is active.
    fn new(marked: &Marked, now: Moment, before: Option<&Self>) -> Option<Self> {
        let (cluster, recovery) = (&marked.marker()?.cluster.id, marked.recovery()?);
        let is_lost = recovery.numbered().is_none();
        let same_cluster = before.filter(|it| it.cluster == *cluster);
        let same_run = before.filter(|it| it.run_id == marked.run.id);
        let lost_generation = same_cluster.filter(|_| is_lost).map_or(0, |it| it.generation);
        let protected_for = recovery.settings.protected_until.saturating_since(marked.time);
        Some(Self {
            run_id: Arc::clone(&marked.run.id),
            id: marked.server_id(),
            moves: Moves::default(),
            cluster: cluster.clone(),
            former_cluster: match same_cluster {
                Some(same) => same.former_cluster.clone(),
                None => before.map(|other| other.cluster.clone()),
            },
            position: recovery.generations.position,
            generation: recovery.generations.own.max(lost_generation),
            is_lost,
            settings: recovery.settings.clone(),
            protected_until: if protected_for.is_zero() {
                Moment::default()
            } else {
                now + protected_for
            },
            found_at: same_run.map_or_default(|it| it.found_at),
            read_at: same_run.map_or_default(|it| it.read_at),
        })
    }

    /// Notes what a connection knew when it ended.
    fn leave(&mut self, visit: &Visit) {
        if visit.run_id == self.run_id {
            self.found_at = self.found_at.max(visit.found_at.min(visit.read_at));
            self.read_at = self.read_at.max(visit.read_at);
        }
    }

    /// Whether a single node's address leads to a server again that this one had replaced. Several nodes know each
    /// other's generations.
    fn has_replaced(&self, marked: &Marked) -> bool {
        let cluster = marked.marker().map(|it| &it.cluster);
        let Some((cluster, generations)) = cluster.zip(marked.generations()) else { return false };
        if self.run_id == marked.run.id || cluster.nodes > 1 {
            return false;
        }
        if cluster.id != self.cluster {
            return self.former_cluster.as_ref() == Some(&cluster.id);
        }
        (generations.own, false) < (self.generation, self.is_lost)
    }

    /// The change that guards a successor whose wait ends before the leases that this server may have granted. The
    /// successor's answer has arrived by `now`.
    fn objection(&self, marked: &Marked, now: Moment, way: &WayToServer) -> Option<Change> {
        let (stored, recovery) = (marked.marker()?, marked.recovery()?);
        if self.run_id == marked.run.id || !self.moves.has_moved || self.settings.is_opt_out() {
            return None;
        }
        if marked.pause().is_some_and(|it| it.has_stopped(self.id)) {
            return None;
        }
        let on_successor = |moment: Moment| {
            marked.time.plus(moment.saturating_since(now)).minus(now.saturating_since(moment))
        };
        let (found_at, protected_until) =
            (on_successor(self.found_at), on_successor(self.protected_until));
        let (wait, discovery_time) = (self.settings.recovery_wait, self.settings.discovery_time());
        let is_fenced = self.moves.fence(way) == Fence::Certain;
        let Generations { position, own: generation, .. } = *recovery.generations;
        let (votes_from, planned_end) = ends_of_wait(recovery, marked.time);
        let ends_early =
            planned_end < protected_until.max(found_at.plus(wait)).plus(discovery_time);
        let is_too_early = if stored.cluster.id == self.cluster {
            // A stale address can't explain a server that has voted beside the last one for so long. So it must be a
            // restored copy.
            let is_copy = votes_from.plus(way.stale_time + discovery_time) < found_at;
            if stored.cluster.nodes > 1 {
                is_copy && position == self.position && generation > self.generation
            } else {
                let is_trusted = way.trusts_aof && generation == self.generation;
                !is_trusted && (is_copy || ends_early && !is_fenced)
            }
        } else if generation == FIRST_GENERATION && votes_from >= on_successor(self.read_at) {
            // Only `cluster move` gives the first generation a time. It has copied the locks after the last reading.
            false
        } else {
            // The wait of its initialisation knows nothing of this cluster, and may have begun long before the move.
            let is_first_wait = stored.cause == Some(Cause::Lost) && marked.time < votes_from;
            let is_prepared = recovery.numbered().is_some() && time_of(generation) < found_at;
            let is_short = is_prepared && !is_fenced || recovery.settings.recovery_wait < wait;
            ends_early || votes_from < found_at || is_first_wait && is_short
        };
        let stale_time = if is_fenced { Duration::ZERO } else { way.stale_time };
        is_too_early.then(|| Change::Outlast {
            generation,
            leases_end: marked.time.plus(stale_time + wait).max(protected_until),
            first_valid: generation_at(found_at.minus(discovery_time)),
        })
    }
}

/// Returns when the last wait ends, and when it was planned to end. A rebuild or `cluster resume` may have ended it
/// sooner than planned. The first generation of `cluster init --new` has had no wait at all. If evidence has shortened
/// the wait, the planned end is that short one, too, because evidence says nothing about other servers.
fn ends_of_wait(recovery: &Recovery, now: WallTime) -> (WallTime, WallTime) {
    let Phase::VotesFrom { time, .. } = recovery.phase else {
        let end = now.plus(recovery.wait_left(now));
        return (end, end);
    };
    if recovery.pause.as_ref().is_some_and(|it| it.proof().is_some()) {
        return (time, time);
    }
    let lost_at = time_of(recovery.generations.own);
    (time, time.max(lost_at.plus(recovery.settings.wait(lost_at))))
}

/// Numbers the deployments that one client has met.
///
/// With these numbers, it notices that the host names of Sentinels or of a Redis Cluster lead to another deployment.
///
/// Sentinels keep clients from an old primary of their own, and a Redis Cluster does so for its slots. Neither knows of
/// the deployment that had its names before.
#[derive(Debug, Default)]
pub(crate) struct Deployments {
    ids: HashSet<String>,
    number: u64,
}

impl Deployments {
    /// Notes the ids of all members that a look-up has heard of, and returns the number of their deployment. One id in
    /// common with the last look-up is enough, so that members can be replaced one by one.
    pub(crate) fn note<'a>(&mut self, ids: impl Iterator<Item = &'a str>) -> u64 {
        let ids: HashSet<_> = ids.filter(|id| !id.is_empty()).map(str::to_owned).collect();
        if !ids.is_empty() {
            self.number += u64::from(self.ids.is_disjoint(&ids));
            self.ids = ids;
        }
        self.number
    }

    /// The number of the last deployment.
    pub(crate) const fn present(&self) -> u64 {
        self.number
    }
}

/// A server's uptime is the difference of two times in whole seconds, so a new process may seem this much older.
const UPTIME_ERROR: Duration = Duration::from_secs(2);

/// Where a connection has found its server. The other addresses that DNS lists mean nothing.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Place {
    /// The peer of the socket. `None` for a Unix socket, and if the application has opened the connection.
    pub(crate) address: Option<SocketAddr>,
    /// The [number](Deployments) of the Sentinels or the Redis Cluster that have named the server.
    pub(crate) deployment: u64,
}

/// One connection's knowledge of its server, by which a client tells a restart in place from a move.
///
/// A restart has ended the earlier server. After a move, that server may still grant locks.
#[derive(Clone, Debug)]
pub(crate) struct Visit {
    pub(crate) run_id: Arc<str>,
    /// Where the last look-up has found the server.
    pub(crate) place: Place,
    /// When that look-up began.
    pub(crate) found_at: Moment,
    /// When the client last asked for the server's marker and could read it. A retired server has no such marker.
    pub(crate) read_at: Moment,
}

impl Visit {
    /// Whether all three signs show that this server has restarted, and is now the `new` one. The place alone proves
    /// nothing, since a load balancer gives all of its servers the same one.
    fn has_restarted_as(&self, new: &Arrival) -> bool {
        let address = self.place.address;
        let is_same_place =
            new.has_fixed_address || address.is_some() && address == new.visit.place.address;
        let has_started_later = self.found_at.max(self.read_at) <= new.started + UPTIME_ERROR;
        is_same_place && has_started_later && !new.has_earlier_answered
    }
}

/// What a client knows of a server when it has just connected to it.
#[derive(Clone, Debug)]
pub(crate) struct Arrival {
    pub(crate) visit: Visit,
    /// When the server's process began, by its uptime.
    pub(crate) started: Moment,
    /// Whether the URL has an IP address, `localhost` or a socket.
    pub(crate) has_fixed_address: bool,
    /// Whether the earlier server has answered since, on its old connection.
    pub(crate) has_earlier_answered: bool,
}

#[cfg(test)]
mod tests;

#[cfg(test)]
mod deployment_tests {
    use super::*;

    #[test]
    fn only_members_that_are_all_new_are_another_deployment() {
        let mut deployments = Deployments::default();
        let numbers = ["a b c", "b c d", "d e f", "", "f", "a b c"];
        assert_eq!(numbers.map(|ids| deployments.note(ids.split(' '))), [1, 1, 1, 1, 1, 2]);
    }
}
