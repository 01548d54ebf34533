//! The last server that a client has admitted for a node, and the conditions that the next server must therefore meet.
//!
//! The next server may have a valid marker that knows nothing of the last one: it was initialised on its own, or the
//! address has returned to it. So its marker alone does not show that it may vote.

use std::sync::Arc;
use std::time::Duration;

use super::visit::Visit;
use super::{Fence, Moves, WayToServer};
use crate::protocol::members::generation::{FIRST_GENERATION, Generations, generation_at, time_of};
use crate::protocol::members::marker::Cause;
use crate::protocol::members::marker::change::Change;
use crate::protocol::members::marker::pause_record::ServerId;
use crate::protocol::members::marker::stored::{Marked, Phase, Recovery};
use crate::protocol::members::settings::ClusterSettings;
use crate::time::{Moment, WallTime};

#[derive(Clone, Debug)]
pub(super) struct Admitted {
    pub(super) run_id: Arc<str>,
    id: ServerId,
    /// How the node's address has moved since.
    pub(super) moves: Moves,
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
    pub(super) fn new(marked: &Marked, now: Moment, before: Option<&Self>) -> Option<Self> {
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
    pub(super) fn leave(&mut self, visit: &Visit) {
        if visit.run_id == self.run_id {
            self.found_at = self.found_at.max(visit.found_at.min(visit.read_at));
            self.read_at = self.read_at.max(visit.read_at);
        }
    }

    /// Whether a single node's address leads to a server again that this one had replaced. Several nodes know each
    /// other's generations.
    pub(super) fn has_replaced(&self, marked: &Marked) -> bool {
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
    pub(super) fn objection(
        &self,
        marked: &Marked,
        now: Moment,
        way: &WayToServer,
    ) -> Option<Change> {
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
