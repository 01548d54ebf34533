//! Decides whether the answers of the servers prove that a client's predecessor has stopped granting locks.
//!
//! `docs/internals/nodes.md` has the three proofs, and the schedule that each of their conditions rules out.
//!
//! [`OldPrimary`] has the proofs for one server, and [`Trail`] the servers that they must cover. [`ReplicationHistory`]
//! keeps what one server has reported of its replicas.

use std::cmp::Reverse;
use std::sync::Arc;
use std::time::Duration;

use super::Visit;
use crate::protocol::members::marker::change::Evidence;
use crate::protocol::members::marker::evictions::Counters;
use crate::protocol::members::marker::pause_record::{
    Gap, MOST_SERVERS, Outcome, PauseRecord, Proof, ServerId, Suspects, missing_replicas,
};
use crate::protocol::members::marker::{Marked, Recovery};
use crate::protocol::members::settings::TOKEN_LEAD;
use crate::protocol::token::FencingToken;
use crate::time::{Moment, WallTime};

/// Leases are replicated as absolute times, so they end early on a successor whose clock is ahead. The margin for
/// drift, a hundredth of each lease, covers that for long leases. So the successor only waits for the end of leases
/// that are shorter than this many times its lead.
const LEASE_PER_LEAD: u32 = 100;
/// With a greater lead, that wait would cost holders more than reclaims do.
const GREATEST_LEAD: Duration = Duration::from_millis(20);
/// A lead that is not worth another measurement.
const SMALL_LEAD: Duration = Duration::from_millis(2);
/// The successor's clock may be this far behind, so that its tokens can go on from those of the old primary.
const GREATEST_LAG: Duration = Duration::from_secs(1);

/// A server's description of itself.
#[derive(Clone, Debug, Default)]
pub(crate) struct ServerReport<'a> {
    pub(crate) run_id: &'a str,
    pub(crate) replication: Replication<'a>,
    pub(crate) counters: Counters,
}

/// A server's time, and when the client has asked for it and had the answer.
pub(crate) type TimeReading = (WallTime, [Moment; 2]);

/// How the successor's clock compares with that of the old primary.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ClockGap {
    /// It is at most this far ahead.
    lead: Duration,
    /// It is at most this far behind.
    lag: Duration,
    /// The last time of the old primary.
    old_time: WallTime,
}

impl ClockGap {
    /// From a reading of the old primary, a later one of the successor, and any earlier result.
    pub(crate) fn new(old: TimeReading, new: TimeReading, earlier: Option<Self>) -> Self {
        let ((old_time, [asked, answered]), (time, [sent, received])) = (old, new);
        let lead = time.saturating_since(old_time.plus(sent.saturating_since(answered)));
        let lag = old_time.plus(received.saturating_since(asked)).saturating_since(time);
        let (lead, lag) = earlier.map_or((lead, lag), |it| (lead.min(it.lead), lag.min(it.lag)));
        Self { lead, lag, old_time }
    }

    /// Whether another measurement could hardly shorten the wait.
    pub(crate) fn is_exact(self) -> bool {
        self.lead <= SMALL_LEAD && self.lag <= GREATEST_LAG
    }
}

/// What a client knows about an earlier server of a node that it has used.
#[derive(Clone, Debug)]
pub(crate) struct OldPrimary {
    pub(crate) run_id: Arc<str>,
    pub(super) id: ServerId,
    /// The marker with which the predecessor has voted.
    pub(super) recovery: Recovery,
    pub(super) floor_base: FencingToken,
    pub(super) as_primary: AsPrimary,
    /// The predecessor, and the other servers that the client has met since.
    pub(super) servers: Vec<ServerId>,
    /// Their replicas, from the last one that was heard to the first.
    pub(super) replicas: Vec<Replica>,
    /// Whether the client has seen more than restarts in place.
    pub(crate) has_moved: bool,
    /// Whether it has followed each of these servers until its connection ended.
    pub(super) has_watched: bool,
}

impl OldPrimary {
    /// The evidence after restarts in place, if no replica has taken over meanwhile.
    ///
    /// A machine ends the connections of a process that it no longer has. So unless the connection to the predecessor
    /// `has_ended`, a load balancer may have led the client to another machine, while the predecessor still runs.
    pub(crate) fn of_restart(
        &self,
        present: &ServerReport<'_>,
        has_ended: bool,
    ) -> Result<Evidence, Gap> {
        if !has_ended {
            return Err(Gap::NoAnswer);
        }
        if self.replicas.is_empty() || !self.has_watched {
            return Err(Gap::UnknownReplicas);
        }
        let followers = self.followers(&present.replication);
        if !missing_replicas(&addresses(&self.replicas), &followers, 0).is_empty() {
            return Err(Gap::MissingReplica);
        }
        Ok(self.evidence(Proof::Restart, followers, FencingToken::ZERO))
    }

    /// Whether the node has the predecessor's settings again, on which the length of its leases depends.
    pub(crate) const fn has_settings_of(&self, present: &Recovery) -> bool {
        self.recovery.settings.version <= present.settings.version
    }

    /// Why no answer of the predecessor can help a server with this record.
    pub(crate) fn gap_of(&self, record: &PauseRecord) -> Option<Gap> {
        if self.servers != [self.id] {
            return Some(Gap::ThirdServer);
        }
        let voted = (self.id, self.recovery.generations.own);
        (record.inherited != Some(voted)).then_some(Gap::OtherData)
    }

    /// The evidence after a failover. The `present` server has answered after the `old` one.
    pub(crate) fn of_failover(
        &self,
        old: &ServerReport<'_>,
        present: &ServerReport<'_>,
        clocks: ClockGap,
    ) -> Result<Evidence, Gap> {
        if old.run_id != &*self.run_id {
            return Err(Gap::NoAnswer);
        }
        let (from, to) = (&old.replication, &present.replication);
        if !from.is_linked || to.is_replica || to.stream.is_empty() || from.stream != to.stream {
            return Err(Gap::NotDemoted);
        }
        if self.as_primary.followed.as_deref().is_some_and(|it| it != to.stream) {
            return Err(Gap::ThirdServer);
        }
        // Otherwise the successor has followed another primary in between. The first replica gives a primary a new
        // stream.
        let has_voted_with = |(stream, _)| stream == &*self.as_primary.stream;
        let is_same_stream = to.former_stream.is_some_and(has_voted_with);
        if !is_same_stream && self.as_primary.backlog_start.is_some() {
            return Err(Gap::OtherData);
        }
        let followers = [self.followers(to), self.followers(from)].concat();
        // The old primary is one of the followers, and the successor is the first of the missing replicas, unless it
        // has joined unseen.
        let unseen = self.unseen_replicas(from);
        let missing = missing_replicas(&addresses(&self.replicas), &followers, 1);
        let mut others =
            missing.iter().skip(usize::from(unseen == Some(0))).map(|index| self.replicas[*index]);
        // The old primary has followed no other successor, so each one has the long wait. If that has only just begun,
        // no stale address leads there when it ends.
        let is_recent = |it: Replica| to.asked_at < it.heard_at + self.recovery_wait() / 2;
        if is_same_stream
            && self.has_all_writes(old, present)
            && others.all(is_recent)
            && clocks.lead <= GREATEST_LEAD
            && clocks.lag <= GREATEST_LAG
        {
            let evidence = self.evidence(Proof::Handover, followers, self.floor_base);
            let settling = clocks.lag.max(clocks.lead * LEASE_PER_LEAD);
            return Ok(Evidence { settling, ..evidence });
        }
        // The old primary may have followed another successor before, which then had evidence, too.
        if missing.len() > 1 {
            return Err(Gap::MissingReplica);
        }
        if unseen.is_none_or(|unseen| unseen + missing.len() as u64 > 1) {
            return Err(Gap::UnknownReplicas);
        }
        let last_token = FencingToken::new(clocks.old_time.plus(TOKEN_LEAD).as_micros());
        Ok(self.evidence(Proof::Demotion, followers, last_token))
    }

    /// Whether the successor has each lock of the old primary.
    ///
    /// Both have then left the old stream at the same offset. That is also true if a full copy from a replica has
    /// rewound the old primary. Such a copy begins a new backlog, so the old primary must still have the one from
    /// before.
    fn has_all_writes(&self, old: &ServerReport<'_>, present: &ServerReport<'_>) -> bool {
        let Replication { former_stream, backlog_start, is_backlog_full, .. } = old.replication;
        let reaches_back = |(start, (_, left_at))| start < left_at;
        former_stream == present.replication.former_stream
            && backlog_start.zip(former_stream).is_some_and(reaches_back)
            && (is_backlog_full || backlog_start == self.as_primary.backlog_start)
            && present.counters.evicted_keys == 0
            && !self.recovery.evictions.shows_loss(old.counters)
    }

    /// How many replicas have come to the old primary and left again since this client has last read its list. Those
    /// that it has now have connected again after its demotion. `None` if its statistics don't show that.
    fn unseen_replicas(&self, old: &Replication<'_>) -> Option<u64> {
        let connects = old.connects?.checked_sub(self.as_primary.connects?)?;
        Some(connects.saturating_sub(old.replicas.len() as u64))
    }

    /// The replicas in a server's list. One that has long been silent may be a primary by now.
    fn followers(&self, of: &Replication<'_>) -> Vec<u32> {
        let is_heard = |it: &&Replica| of.asked_at < it.heard_at + self.recovery_wait() / 2;
        of.replicas.iter().filter(is_heard).map(|it| it.address).collect()
    }

    const fn recovery_wait(&self) -> Duration {
        self.recovery.settings.recovery_wait
    }

    fn evidence(&self, proof: Proof, followers: Vec<u32>, floor_base: FencingToken) -> Evidence {
        let resumed = self.recovery.pause.as_ref().filter(|it| it.outcome == Outcome::Resumed);
        Evidence {
            proof,
            stopped: self.servers.clone(),
            followers,
            floor_base,
            settling: Duration::ZERO,
            resumed_until: resumed.map_or_default(|it| it.earlier),
        }
    }
}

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
    /// The last moment at which it was a primary, and a look-up has found it. An open connection alone says nothing
    /// about the address.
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

/// The servers that a client has met since its predecessor, and their replicas.
///
/// Any of them may still grant locks, so evidence must cover all of them.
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

    /// The replicas of the earlier runs, from the last one that was heard to the first. One that has followed several
    /// of these runs counts once.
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

// The following types record what a client has seen of one server's part in replication.

/// A client remembers at most so many replicas of one server.
const MOST_REPLICAS: usize = 64;

/// A replica in the list of its primary.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Replica {
    /// The hash of its address. Several replicas may have the same one.
    pub(crate) address: u32,
    /// When the primary has last heard from it.
    pub(crate) heard_at: Moment,
}

pub(super) fn addresses(replicas: &[Replica]) -> Vec<u32> {
    replicas.iter().map(|it| it.address).collect()
}

/// The replication section of one answer to `INFO`.
#[derive(Clone, Debug, Default)]
pub(crate) struct Replication<'a> {
    pub(crate) asked_at: Moment,
    pub(crate) is_replica: bool,
    /// Whether it is a replica that has its primary's data, and gets the new writes.
    pub(crate) is_linked: bool,
    /// The id of the stream of writes that the server produces or follows.
    pub(crate) stream: &'a str,
    /// The stream that it had before, and the offset at which it has left that one. A full copy clears this.
    pub(crate) former_stream: Option<(&'a str, u64)>,
    /// The offset of the first byte in its backlog, which a full copy begins anew. `None` without a backlog.
    pub(crate) backlog_start: Option<u64>,
    /// Whether the backlog is so long that it drops its oldest bytes.
    pub(crate) is_backlog_full: bool,
    pub(crate) replicas: Vec<Replica>,
    /// How often a replica has connected to it. `None` if the answer has no statistics.
    pub(crate) connects: Option<u64>,
}

/// The last answer that a server has given as a primary.
#[derive(Clone, Debug, Default)]
pub(super) struct AsPrimary {
    pub(super) asked_at: Moment,
    pub(super) stream: Arc<str>,
    pub(super) backlog_start: Option<u64>,
    /// The number of all connects of replicas that the client knows of. `None` until it has read statistics.
    pub(super) connects: Option<u64>,
    /// The first other stream that it has followed since, as a replica.
    pub(super) followed: Option<Arc<str>>,
    /// The addresses in the list.
    listed: Vec<u32>,
}

impl AsPrimary {
    fn note(&mut self, answer: &Replication<'_>) {
        (self.asked_at, self.backlog_start) = (answer.asked_at, answer.backlog_start);
        self.followed = None;
        if *self.stream != *answer.stream {
            self.stream = answer.stream.into();
        }
        let listed = addresses(&answer.replicas);
        let joined = missing_replicas(&listed, &self.listed, 0).len() as u64;
        self.connects = answer.connects.or(self.connects.map(|it| it + joined));
        self.listed = listed;
    }
}

/// What all such answers of one run of a server have shown together.
#[derive(Clone, Debug, Default)]
pub(super) struct ReplicationHistory {
    asked_at: Moment,
    pub(super) is_replica: bool,
    /// Whether it has been a primary, and then a replica.
    pub(super) was_demoted: bool,
    pub(super) as_primary: Option<AsPrimary>,
    /// Its replicas, including those that have left. The one that was heard last comes first.
    replicas: Vec<Replica>,
}

impl ReplicationHistory {
    pub(super) fn note(&mut self, answer: &Replication<'_>) {
        // Several tasks read the answers of one connection, so an earlier one may be noted later.
        if self.asked_at <= answer.asked_at {
            (self.asked_at, self.is_replica) = (answer.asked_at, answer.is_replica);
            self.was_demoted |= answer.is_replica && self.as_primary.is_some();
            if !answer.is_replica {
                self.as_primary.get_or_insert_default().note(answer);
            } else if let Some(before) = &mut self.as_primary
                && *before.stream != *answer.stream
                && answer.is_linked
            {
                before.followed.get_or_insert_with(|| answer.stream.into());
            }
        }
        if answer.is_replica {
            return;
        }
        let mut earlier = std::mem::replace(&mut self.replicas, answer.replicas.clone());
        for listed in &mut self.replicas {
            if let Some(index) = earlier.iter().position(|it| it.address == listed.address) {
                listed.heard_at = listed.heard_at.max(earlier.remove(index).heard_at);
            }
        }
        self.replicas.append(&mut earlier);
        self.replicas.sort_by_key(|it| Reverse(it.heard_at));
        self.replicas.truncate(MOST_REPLICAS);
    }

    /// Its replicas, apart from those that have left before this moment.
    fn replicas_since(&self, moment: Moment) -> impl Iterator<Item = Replica> {
        self.replicas.iter().copied().filter(move |it| moment <= it.heard_at)
    }
}

#[cfg(test)]
mod tests;

#[cfg(test)]
mod trail_tests {
    use super::*;
    use crate::protocol::members::marker::{ServerRun, StoredMarker};
    use crate::protocol::members::succession::Place;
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

    /// The run `old` has the replicas 1 and 2 at 0 s, and only the first at `last`. The client notices its end at
    /// `end`.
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
