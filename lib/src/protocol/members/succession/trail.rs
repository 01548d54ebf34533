//! The servers that a client has met since its predecessor, and their replicas.
//!
//! Any of them may still grant locks, so evidence must cover all of them.

use std::cmp::Reverse;
use std::sync::Arc;
use std::time::Duration;

use super::old_primary::OldPrimary;
use super::replication::{Replica, Replication, ReplicationHistory, addresses};
use super::visit::Visit;
use crate::protocol::members::marker::pause_record::{MOST_SERVERS, ServerId, Suspects};
use crate::protocol::members::marker::stored::{Marked, Recovery};
use crate::protocol::token::FencingToken;
use crate::time::Moment;

/// Even an idle client reads the marker more often than this. So a client that has not done so was suspended.
const LONGEST_SILENCE: Duration = Duration::from_secs(15);

/// One run of a server.
#[derive(Clone, Debug)]
struct Run {
    id: Arc<str>,
    history: ReplicationHistory,
    /// The last connection that has ended.
    visit: Option<Visit>,
    /// Whether the client was suspended before it noticed that end.
    is_missed: bool,
}

impl Run {
    /// The last moment at which it was a primary, and a look-up has found it. An open connection alone says nothing about
    /// the address.
    fn in_use_at(&self) -> Moment {
        let as_primary = self.history.as_primary.as_ref().map(|it| it.asked_at);
        as_primary.min(self.visit.as_ref().map(|it| it.found_at)).unwrap_or_default()
    }
}

/// A server with the marker by which it has voted.
#[derive(Clone, Debug)]
struct Voter {
    run_id: Arc<str>,
    id: ServerId,
    recovery: Recovery,
    floor_base: FencingToken,
}

#[derive(Clone, Debug, Default)]
pub(super) struct Trail {
    /// The predecessor, if evidence can shorten the pause of its successor.
    voter: Option<Voter>,
    /// The predecessor and each later server, without repetitions. The last one is the present server.
    servers: Vec<ServerId>,
    /// The run id of the present server.
    present: Arc<str>,
    /// The runs that have said something about replication.
    runs: Vec<Run>,
    /// The recovery wait in the last marker.
    recovery_wait: Duration,
}

impl Trail {
    /// Begins again with a server that votes.
    pub(super) fn begin(&mut self, marked: &Marked) {
        let (id, run_id) = (marked.server_id(), &marked.run.id);
        let voting = marked.marker().zip(marked.recovery());
        self.voter = voting.filter(|(_, it)| it.settings.takes_evidence()).map(|(marker, it)| {
            let (run_id, floor_base) = (Arc::clone(run_id), marker.floor_base);
            Voter { run_id, id, recovery: it.clone(), floor_base }
        });
        self.runs.retain(|it| it.id == *run_id);
        self.runs.iter_mut().for_each(|it| it.history.was_demoted = false);
        self.servers.clear();
        self.meet(marked);
    }

    /// Notes the present server.
    pub(super) fn meet(&mut self, marked: &Marked) {
        let id = marked.server_id();
        // A pause record with this many servers disputes all evidence anyway, so more of them need not be kept.
        self.servers.retain(|it| *it != id);
        self.servers.truncate(2 * MOST_SERVERS);
        self.servers.push(id);
        self.present = Arc::clone(&marked.run.id);
        let recovery_wait = marked.recovery().map(|it| it.settings.recovery_wait);
        self.recovery_wait = recovery_wait.unwrap_or(self.recovery_wait);
    }

    /// Notes what the present run has said about its replication.
    pub(super) fn watch(&mut self, id: &Arc<str>, answer: &Replication<'_>) {
        let known = self.runs.iter().position(|it| it.id == *id).map(|it| self.runs.remove(it));
        let mut run = known.unwrap_or_else(|| Run {
            id: Arc::clone(id),
            history: ReplicationHistory::default(),
            visit: None,
            is_missed: false,
        });
        run.history.note(answer);
        self.runs.truncate(2 * MOST_SERVERS);
        self.runs.push(run);
    }

    /// Notes a connection that has ended at `now`.
    pub(super) fn leave(&mut self, visit: &Visit, now: Moment) {
        for run in self.runs.iter_mut().filter(|it| it.id == visit.run_id) {
            run.visit = Some(visit.clone());
            if visit.read_at != Moment::default() {
                run.is_missed = visit.read_at + LONGEST_SILENCE < now;
            }
        }
    }

    pub(super) fn is_replica(&self, id: &str) -> bool {
        self.runs.iter().any(|it| *it.id == *id && it.history.is_replica)
    }

    /// Whether one of the servers has become a replica. Its successor may have evidence of that.
    pub(super) fn has_demotion(&self) -> bool {
        self.runs.iter().any(|it| it.history.was_demoted)
    }

    /// Whether a replica that this client has never seen may have taken over with evidence.
    pub(super) fn may_lack_replica(&self) -> bool {
        self.voter.is_some() && self.runs.iter().any(|it| it.is_missed)
    }

    /// For how long a server that has left matters: a stale address may lead to it, and then its leases must end.
    fn memory(&self, stale_time: Duration) -> Duration {
        stale_time + self.recovery_wait
    }

    fn earlier_servers(&self) -> Vec<ServerId> {
        self.servers.split_last().map_or_default(|(_, earlier)| earlier.to_vec())
    }

    /// The replicas of the earlier runs, from the last one that was heard to the first. One that has followed several of
    /// these runs counts once.
    fn replicas(&self, stale_time: Duration) -> Vec<Replica> {
        let mut all = Vec::<Replica>::new();
        for run in self.runs.iter().rev().filter(|it| it.id != self.present) {
            let (mut later, since) = (addresses(&all), run.in_use_at() - self.memory(stale_time));
            all.extend(run.history.replicas_since(since).filter(|replica| {
                let same = later.iter().position(|it| *it == replica.address);
                same.map(|it| later.swap_remove(it)).is_none()
            }));
        }
        all.sort_by_key(|it| Reverse(it.heard_at));
        all
    }

    pub(super) fn suspects(&self, has_moved: bool, stale_time: Duration) -> Suspects {
        Suspects {
            servers: self.earlier_servers(),
            replicas: addresses(&self.replicas(stale_time)),
            has_moved: has_moved || self.has_demotion(),
        }
    }

    /// The predecessor and its run, unless the client has used it so long ago that much may have happened since.
    fn recent_voter(&self, stale_time: Duration, now: Moment) -> Option<(&Voter, &Run)> {
        let voter = self.voter.as_ref()?;
        let run = self.runs.iter().find(|it| it.id == voter.run_id)?;
        (now < run.in_use_at() + stale_time.max(self.recovery_wait)).then_some((voter, run))
    }

    pub(super) fn visit_to_ask(&self, stale_time: Duration, now: Moment) -> Option<&Visit> {
        self.recent_voter(stale_time, now)?.1.visit.as_ref()
    }

    /// `None` unless another run has followed the predecessor.
    pub(super) fn old_primary(
        &self,
        has_moved: bool,
        stale_time: Duration,
        now: Moment,
    ) -> Option<OldPrimary> {
        let recent = self.recent_voter(stale_time, now);
        let (voter, run) = recent.filter(|(_, it)| it.id != self.present)?;
        Some(OldPrimary {
            run_id: Arc::clone(&voter.run_id),
            id: voter.id,
            recovery: voter.recovery.clone(),
            floor_base: voter.floor_base,
            as_primary: run.history.as_primary.clone()?,
            servers: self.earlier_servers(),
            replicas: self.replicas(stale_time),
            has_moved: has_moved || self.has_demotion(),
            has_watched: self.runs.iter().all(|it| !it.is_missed),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::protocol::members::marker::stored::{ServerRun, StoredMarker};
    use crate::protocol::members::succession::visit::Place;
    use crate::time::WallTime;

    const STALE_TIME: Duration = Duration::from_secs(150);

    fn at(seconds: u64) -> Moment {
        Moment::from_origin(Duration::from_secs(1_000 + seconds))
    }

    /// The answer of a run that has the marker of the run `old`, with a recovery wait of 30 s.
    fn answer(run: &str) -> Marked {
        let text = "5 5 2000 4 0 - old 0 id 1 - - lost 30000 - 0 1 1 1 - 1 30000 30000 0 1 0 0 0 -";
        let stored = Some(StoredMarker::parse(text).unwrap());
        Marked { time: WallTime::from_micros(9), run: ServerRun::new(run), stored }
    }

    /// The run `old` has the replicas 1 and 2 at 0 s, and only the first at `last`. The client notices its end at `end`.
    fn after_loss(last: u64, end: u64) -> Trail {
        let (mut trail, run_id) = (Trail::default(), Arc::from("old"));
        for (time, addresses) in [(0, &[1, 2][..]), (last, &[1])] {
            let replica = |address: &u32| Replica { address: *address, heard_at: at(time) };
            let replicas = addresses.iter().map(replica).collect();
            trail.watch(
                &run_id,
                &Replication { asked_at: at(time), replicas, ..Replication::default() },
            );
        }
        trail.begin(&answer("old"));
        let (place, found_at, read_at) = (Place::default(), at(last), at(last));
        trail.leave(&Visit { run_id, place, found_at, read_at }, at(end));
        trail.meet(&answer("new"));
        trail
    }

    #[test]
    fn a_replica_that_has_left_is_known_for_the_stale_time_and_the_recovery_wait() {
        for (last, replicas) in [(180, &[1, 2][..]), (181, &[1])] {
            assert_eq!(after_loss(last, last).suspects(true, STALE_TIME).replicas, replicas);
        }
    }

    #[test]
    fn a_client_gives_evidence_only_within_the_stale_time() {
        let may_ask = |now| after_loss(10, 10).old_primary(true, STALE_TIME, at(now)).is_some();
        assert_eq!([159, 160].map(may_ask), [true, false]);
    }

    #[test]
    fn a_suspended_client_may_have_missed_a_replica() {
        for (end, is_missed) in [(25, false), (26, true)] {
            let trail = after_loss(10, end);
            let old = trail.old_primary(false, STALE_TIME, at(end)).unwrap();
            assert_eq!((trail.may_lack_replica(), old.has_watched), (is_missed, !is_missed));
        }
    }

    #[test]
    fn a_demotion_rules_out_a_restart_in_place() {
        let mut trail = after_loss(10, 10);
        assert!(!trail.suspects(false, STALE_TIME).has_moved);
        let demoted = Replication { asked_at: at(11), is_replica: true, ..Replication::default() };
        trail.watch(&"old".into(), &demoted);
        assert!(trail.suspects(false, STALE_TIME).has_moved);
    }
}
