//! A marker as a node stores it.
//!
//! An active marker has a [`Recovery`]. After a loss of data, the node passes through the [`Phase`]s, and a rebuild ends
//! its wait early.
//!
//! Invariant: a server that may have lost data votes only with a new generation, after that was announced.

mod active_text;

use std::sync::Arc;
use std::time::Duration;

use super::evictions::{EVICTED, EvictionRecord, RESET, Statistics};
use super::pause_record::{PauseRecord, Proof, ServerId};
use super::{Marker, MarkerState, NotVoting, not_voting};
use crate::protocol::members::generation::{Generations, time_of};
use crate::protocol::members::settings::{ClusterSettings, TOKEN_LEAD, discovery_time};
use crate::protocol::token::FencingToken;
use crate::time::WallTime;

/// One run of a server.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct ServerRun {
    pub(crate) id: Arc<str>,
    /// Its replication id, if it was promoted from a replica. A server keeps its run id when it becomes a replica
    /// and is promoted again, but it may lose data.
    pub(crate) promotion: Option<Arc<str>>,
    /// `None` if they were not read, since the server evicts no keys.
    pub(crate) statistics: Option<Statistics>,
}

impl ServerRun {
    /// A run of a server that never was a replica.
    pub(crate) fn new(id: &str) -> Self {
        Self { id: id.into(), promotion: None, statistics: None }
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct StoredMarker {
    /// Its `voting_from` is zero, and its maximum lease is the first one of the cluster.
    pub(crate) marker: Marker,
    /// `None` while the marker is only prepared.
    pub(crate) recovery: Option<Recovery>,
}

/// The part of a marker that an active node has.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Recovery {
    /// The position is [`NO_POSITION`] if the server had no marker.
    pub(crate) generations: Arc<Generations>,
    pub(crate) phase: Phase,
    pub(crate) settings: ClusterSettings,
    /// The last promotion of the server that clients have noticed.
    pub(crate) promotion: Option<Arc<str>>,
    pub(crate) evictions: EvictionRecord,
    /// From then on until the end of the wait, reclaims count. `None` unless the wait has begun with reclaims.
    pub(crate) reclaims_from: Option<WallTime>,
    /// The doubts and the evidence of the last pause that has begun in format 5.
    pub(crate) pause: Option<PauseRecord>,
}

/// The position of a server that does not know which node it is.
pub(crate) const NO_POSITION: usize = usize::MAX;
/// When reclaims count from, if a server that voted has evicted keys. The marker has zero for a wait without reclaims.
pub(super) const AT_ONCE: WallTime = WallTime::from_micros(1);

/// A pause remembers the stopped servers of the last one if it begins within this time. An idle client may miss one of
/// several quick failovers.
const STOPPED_FOR: Duration = Duration::from_mins(10);

/// The steps from a loss of data to the next vote.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Phase {
    /// The server needs a new generation.
    Lost,
    /// It has one, which must be announced.
    Numbered,
    /// It votes from this time on. Until then, a client may rebuild it.
    VotesFrom { time: WallTime, claim: Option<Claim> },
}

/// A client's rebuild of a node. Other clients leave it alone until the claim expires.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Claim {
    /// A random number.
    pub(crate) id: u64,
    pub(crate) until: WallTime,
    /// The number of locks that were copied so far.
    pub(crate) copied: u64,
}

impl Recovery {
    /// The state of a node that has lost nothing.
    pub(crate) fn new(position: usize, settings: ClusterSettings, run: &ServerRun) -> Self {
        let mut evictions = EvictionRecord::default();
        evictions.begin(run.statistics);
        Self {
            generations: Arc::new(Generations::first(position, settings.addresses.len())),
            phase: Phase::VotesFrom { time: WallTime::default(), claim: None },
            settings,
            promotion: run.promotion.clone(),
            evictions,
            reclaims_from: None,
            pause: None,
        }
    }

    /// Records a loss of data.
    pub(crate) fn lose(&mut self, run: &ServerRun, now: WallTime) {
        // A restart must not hide the promotion that the node still waits for.
        let is_waiting = !self.wait_left(now).is_zero();
        let awaited = self.promotion.take().filter(|_| is_waiting);
        (self.phase, self.reclaims_from) = (Phase::Lost, None);
        self.promotion = run.promotion.clone().or(awaited);
        self.evictions.begin(run.statistics);
        match &mut self.pause {
            Some(record) if is_waiting => record.inherited = None,
            // The evidence of an earlier pause says nothing about this one.
            Some(record) => *record = PauseRecord::new(self.settings.protected_until, None, None),
            None => {}
        }
    }

    /// Begins the record of a pause, on a server that had this marker of another one, or none.
    pub(super) fn begin_record(&mut self, before: Option<&StoredMarker>, now: WallTime) {
        let voting = before.and_then(|it| Some((&it.marker.run_id, it.recovery.as_ref()?)));
        let voting = voting.filter(|(_, it)| it.wait_left(now).is_zero());
        let inherited = voting
            .map(|(run, it)| (ServerId::new(run, it.promotion.as_deref()), it.generations.own));
        let recent = voting.filter(|(_, it)| now < time_of(it.generations.own).plus(STOPPED_FOR));
        let last = recent.and_then(|(_, it)| it.pause.as_ref());
        self.pause = Some(PauseRecord::new(self.settings.protected_until, inherited, last));
    }

    /// Takes newer settings.
    pub(super) fn adopt(&mut self, mut settings: ClusterSettings, now: WallTime) {
        self.reclaims_from = self.reclaims_from.filter(|_| settings.has_reclaims());
        if settings.has_reclaims() && !self.settings.has_reclaims() {
            settings = settings.succeeding(&self.settings, now);
        }
        if let Some(record) = &mut self.pause {
            record.earlier = record.earlier.max(settings.protected_until);
            // Evidence about another server may have lowered it in these settings.
            settings.protected_until = settings.protected_until.max(self.settings.protected_until);
        }
        settings.records_pauses |= self.settings.records_pauses && settings.has_reclaims();
        self.settings = settings;
    }

    pub(super) fn learn(&mut self, known: &[u64]) {
        for (own, other) in Arc::make_mut(&mut self.generations).known.iter_mut().zip(known) {
            *own = (*own).max(*other);
        }
    }

    pub(super) fn is_claimed(&self, id: u64, now: WallTime) -> bool {
        self.claim(now).is_some_and(|claim| claim.id == id)
    }

    /// The time until the node votes without a rebuild.
    pub(crate) fn wait_left(&self, now: WallTime) -> Duration {
        match self.phase {
            Phase::VotesFrom { time, .. } => time.saturating_since(now),
            Phase::Lost | Phase::Numbered => self.settings.wait(now),
        }
    }

    /// The claim that may write copies at `now`. It may have expired, as long as no other client has noticed that.
    pub(crate) fn claim(&self, now: WallTime) -> Option<Claim> {
        match self.phase {
            Phase::VotesFrom { time, claim } if now < time => claim,
            _ => None,
        }
    }

    /// The generations, unless the server needs a new one.
    pub(crate) fn numbered(&self) -> Option<&Arc<Generations>> {
        (self.phase != Phase::Lost).then_some(&self.generations)
    }

    /// Whether the server was promoted since clients last noticed that.
    pub(super) fn is_promoted(&self, run: &ServerRun) -> bool {
        run.promotion.is_some() && run.promotion != self.promotion
    }
}

impl StoredMarker {
    /// Whether this is a single node with reclaims that waits. Holders can then reclaim their locks.
    pub(crate) fn is_paused(&self, now: WallTime) -> bool {
        let phase = self.recovery.as_ref().map(|recovery| recovery.phase);
        matches!(phase, Some(Phase::VotesFrom { time, .. }) if now < time) && self.has_reclaims()
    }

    /// Whether such a node takes no reclaims, since some client has seen a sign that an old server still grants locks.
    pub(crate) fn has_closed_reclaims(&self, now: WallTime) -> bool {
        let is_closed =
            |it: &Recovery| it.reclaims_from.is_none() && now < it.settings.protected_until;
        self.is_paused(now) && self.recovery.as_ref().is_some_and(is_closed)
    }

    /// See [`ClusterSettings::has_reclaims`].
    pub(crate) fn has_reclaims(&self) -> bool {
        self.settings().is_some_and(ClusterSettings::has_reclaims)
    }

    /// Why the node does not vote at `now`. `None` if it does.
    pub(crate) fn not_voting(&self, run: &ServerRun, now: WallTime) -> Option<NotVoting> {
        not_voting(Some(&self.marker), &run.id, now).or_else(|| {
            let recovery = self.recovery.as_ref()?;
            if recovery.is_promoted(run) || self.has_evicted(run) {
                return Some(NotVoting::Restarted);
            }
            let left = recovery.wait_left(now);
            (!left.is_zero()).then_some(NotVoting::Guarded(left))
        })
    }

    /// The record of evictions and the server's statistics, if they are of one run.
    fn evictions(&self, run: &ServerRun) -> Option<(&EvictionRecord, Statistics)> {
        let statistics = run.statistics.filter(|_| *self.marker.run_id == *run.id)?;
        Some((&self.recovery.as_ref()?.evictions, statistics))
    }

    /// Whether the server may have evicted keys since it got its generation, and the client does not allow that.
    pub(crate) fn has_evicted(&self, run: &ServerRun) -> bool {
        self.evictions(run)
            .is_some_and(|(record, seen)| !seen.is_allowed && record.shows_loss(seen.counters))
    }

    /// Whether a node with reclaims has evicted keys, and its server is otherwise unchanged.
    pub(crate) fn has_only_evicted(&self, run: &ServerRun, now: WallTime) -> bool {
        self.has_reclaims()
            && self.has_evicted(run)
            && not_voting(Some(&self.marker), &run.id, now).is_none()
            && self.recovery.as_ref().is_some_and(|it| !it.is_promoted(run))
    }

    /// Whether the marker is active, and was written for this run of the server after its last promotion.
    pub(crate) fn is_of(&self, run: &ServerRun) -> bool {
        *self.marker.run_id == *run.id
            && self.recovery.as_ref().is_some_and(|it| !it.is_promoted(run))
    }

    /// Whether the server has voted since its start and its last promotion, and at most evictions have made it wait.
    pub(crate) fn has_voted(&self, run: &ServerRun, now: WallTime) -> bool {
        let is_over =
            |it: &Recovery| it.wait_left(now).is_zero() || it.reclaims_from == Some(AT_ONCE);
        self.is_of(run) && self.recovery.as_ref().is_some_and(is_over)
    }

    /// The number of evictions that the server counts, if its statistics have shown its last loss of data. It is zero
    /// if they were only reset.
    pub(crate) fn evicted_keys(&self, run: &ServerRun) -> Option<u64> {
        if self.has_evicted(run) {
            return run.statistics.map(|seen| seen.counters.evicted_keys);
        }
        let record = &self.recovery.as_ref()?.evictions;
        record.is_cause.then_some(record.counters.evicted_keys)
    }

    /// Whether the marker should be written soon, since the server's eviction policy has changed.
    pub(crate) fn lacks_statistics(&self, run: &ServerRun, now: WallTime) -> bool {
        self.evictions(run).is_some_and(|(record, seen)| record.is_behind(seen, now))
    }

    /// Records the server's statistics, unless they show a loss. The higher the recorded counters are, the longer a
    /// reset of the statistics can be noticed.
    pub(crate) fn follow_statistics(&mut self, run: &ServerRun, now: WallTime) {
        let seen = self.evictions(run).map(|(_, seen)| seen);
        if let (Some(seen), Some(recovery)) = (seen, &mut self.recovery) {
            recovery.evictions.follow(seen, now);
        }
    }

    /// Whether this marker may be written again after its server was emptied. That needs a single node whose operator
    /// has given up the recovery wait, and the same server, so that no earlier one can still answer.
    pub(crate) fn may_restore(&self, run: &ServerRun, now: WallTime) -> bool {
        self.is_unprotected(now)
            && not_voting(Some(&self.marker), &run.id, now).is_none()
            && self.recovery.as_ref().is_some_and(|it| !it.is_promoted(run))
    }

    /// Whether the node does not vote, and a client with `init=test` may change that.
    pub(crate) fn may_skip_wait(&self, run: &ServerRun, now: WallTime) -> bool {
        self.is_unprotected(now) && self.not_voting(run, now).is_some()
    }

    /// Whether this is a single node on whose recovery wait no lease relies.
    fn is_unprotected(&self, now: WallTime) -> bool {
        let has_none =
            |it: &ClusterSettings| it.recovery_wait.is_zero() && it.protected_until <= now;
        self.marker.cluster.nodes == 1 && self.settings().is_some_and(has_none)
    }

    /// The generations that go with the node's replies.
    pub(crate) fn generations(&self) -> Option<&Arc<Generations>> {
        self.recovery.as_ref()?.numbered()
    }

    pub(crate) fn settings(&self) -> Option<&ClusterSettings> {
        self.recovery.as_ref().map(|recovery| &recovery.settings)
    }

    pub(crate) fn max_lease(&self) -> Duration {
        self.settings().map_or(self.marker.cluster.max_lease, |settings| settings.max_lease)
    }

    pub(crate) fn discovery_time(&self) -> Duration {
        self.settings()
            .map_or_else(|| discovery_time(self.max_lease()), ClusterSettings::discovery_time)
    }

    /// How far a token may be ahead of the node's clock. Tokens follow the clocks of all nodes, and this one may be
    /// behind.
    pub(crate) fn token_lead(&self) -> Duration {
        let ahead = self.marker.clock.baseline.map_or(0, |baseline| baseline.offset);
        TOKEN_LEAD + Duration::from_millis(ahead.min(0).unsigned_abs().div_ceil(1_000))
    }

    /// Like [`Marker::fences`].
    pub(crate) fn fences(&self, time: WallTime, token: FencingToken) -> bool {
        self.marker.fences_within(time, token, self.token_lead())
    }

    /// The highest token that can have counted on this node.
    pub(crate) fn highest_token(&self, now: WallTime) -> FencingToken {
        let highest = self.marker.highest_time.max(now).plus(self.token_lead());
        FencingToken::new(highest.as_micros())
    }

    /// No token above this one has counted here. `highest` is the node's highest token, read before the marker.
    pub(crate) fn floor(&self, highest: FencingToken, now: WallTime) -> FencingToken {
        let counted = highest.min(self.highest_token(now));
        counted.max(self.marker.floor_base).max(self.marker.oldest_token())
    }

    /// The marker in its public form, for reports and for the comparison of clocks. The wait appears as a guard, which
    /// is no longer than the maximum lease.
    pub(crate) fn to_public(&self, run: &ServerRun, now: WallTime) -> Marker {
        let mut marker = self.marker.clone();
        if let Some(recovery) = &self.recovery {
            marker.cluster.max_lease = recovery.settings.max_lease;
            let left = recovery.wait_left(now).min(marker.cluster.max_lease);
            if !left.is_zero() {
                marker.voting_from = now.plus(left);
            }
            if recovery.is_promoted(run) || self.has_evicted(run) {
                marker.run_id.clear();
            }
        }
        marker
    }
}

impl From<Marker> for StoredMarker {
    fn from(marker: Marker) -> Self {
        Self { marker, recovery: None }
    }
}

/// A node's clock and its marker.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Marked {
    pub(crate) time: WallTime,
    pub(crate) run: ServerRun,
    pub(crate) stored: Option<StoredMarker>,
}

impl Marked {
    /// Why the node does not vote. `None` if it does.
    pub(crate) fn not_voting(&self) -> Option<NotVoting> {
        let Some(stored) = &self.stored else { return Some(NotVoting::Unmarked) };
        stored.not_voting(&self.run, self.time)
    }

    pub(crate) fn marker(&self) -> Option<&Marker> {
        self.stored.as_ref().map(|stored| &stored.marker)
    }

    pub(crate) fn recovery(&self) -> Option<&Recovery> {
        self.stored.as_ref()?.recovery.as_ref()
    }

    /// The server that has answered. It forgets its promotion an hour after its last replica has left.
    pub(crate) fn server_id(&self) -> ServerId {
        let own = self.stored.as_ref().filter(|it| *it.marker.run_id == *self.run.id);
        let recorded = || own?.recovery.as_ref()?.promotion.as_deref();
        ServerId::new(&self.run.id, self.run.promotion.as_deref().or_else(recorded))
    }

    /// Whether the server has got all locks from the old primary, and has lost none since.
    pub(crate) fn is_handed_over(&self) -> bool {
        self.pause().is_some_and(|it| it.proof() == Some(Proof::Handover))
            && self.recovery().is_some_and(|it| {
                matches!(it.phase, Phase::VotesFrom { .. }) && it.reclaims_from.is_none()
            })
    }

    pub(crate) fn pause(&self) -> Option<&PauseRecord> {
        self.recovery()?.pause.as_ref()
    }

    /// The generations, unless the server needs a new one.
    pub(crate) fn generations(&self) -> Option<&Generations> {
        self.stored.as_ref()?.generations().map(|generations| &**generations)
    }

    /// The cause and the remedy, if the node does not vote because of its statistics.
    pub(crate) fn eviction_problem(&self) -> Option<&'static str> {
        let evicted = self.not_voting().and(self.stored.as_ref()?.evicted_keys(&self.run))?;
        Some(if evicted == 0 { RESET } else { EVICTED })
    }

    /// Whether the node's clock has a baseline. Without one, its votes don't count.
    pub(crate) fn has_baseline(&self) -> bool {
        self.marker().is_some_and(|marker| marker.clock.baseline.is_some())
    }

    pub(crate) fn to_public(&self) -> MarkerState {
        let marker = self.stored.as_ref().map(|stored| stored.to_public(&self.run, self.time));
        MarkerState { time: self.time, run_id: self.run.id.to_string(), marker }
    }
}

impl From<MarkerState> for Marked {
    fn from(state: MarkerState) -> Self {
        let stored = state.marker.map(StoredMarker::from);
        Self { time: state.time, run: ServerRun::new(&state.run_id), stored }
    }
}
