//! Decides whether the answers of the servers prove that a client's predecessor has stopped granting locks.
//!
//! `docs/internals/nodes.md` has the three proofs, and the schedule that each of their conditions rules out.

#[cfg(test)]
mod tests;

use std::sync::Arc;
use std::time::Duration;

use super::replication::{AsPrimary, Replica, Replication, addresses};
use crate::protocol::members::marker::evictions::Counters;
use crate::protocol::members::marker::evidence::Evidence;
use crate::protocol::members::marker::pause_record::{
    Gap, Outcome, PauseRecord, Proof, ServerId, missing_replicas,
};
use crate::protocol::members::marker::stored::Recovery;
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
    pub(crate) fn of_restart(&self, present: &ServerReport<'_>) -> Result<Evidence, Gap> {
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
        // Otherwise the successor has followed another primary in between. The first replica gives a primary a new stream.
        let has_voted_with = |(stream, _)| stream == &*self.as_primary.stream;
        let is_same_stream = to.former_stream.is_some_and(has_voted_with);
        if !is_same_stream && self.as_primary.backlog_start.is_some() {
            return Err(Gap::OtherData);
        }
        let followers = [self.followers(to), self.followers(from)].concat();
        // The old primary is one of the followers, and the successor is the first of the missing replicas, unless it has
        // joined unseen.
        let unseen = self.unseen_replicas(from);
        let missing = missing_replicas(&addresses(&self.replicas), &followers, 1);
        let mut others =
            missing.iter().skip(usize::from(unseen == Some(0))).map(|index| self.replicas[*index]);
        // The old primary has followed no other successor, so each one has the long wait. If that has only just begun, no
        // stale address leads there when it ends.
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
    /// Both have then left the old stream at the same offset. That is also true if a full copy from a replica has rewound
    /// the old primary. Such a copy begins a new backlog, so the old primary must still have the one from before.
    fn has_all_writes(&self, old: &ServerReport<'_>, present: &ServerReport<'_>) -> bool {
        let Replication { former_stream, backlog_start, is_backlog_full, .. } = old.replication;
        let reaches_back = |(start, (_, left_at))| start < left_at;
        former_stream == present.replication.former_stream
            && backlog_start.zip(former_stream).is_some_and(reaches_back)
            && (is_backlog_full || backlog_start == self.as_primary.backlog_start)
            && present.counters.evicted_keys == 0
            && !self.recovery.evictions.shows_loss(old.counters)
    }

    /// How many replicas have come to the old primary and left again since this client has last read its list. Those that
    /// it has now have connected again after its demotion. `None` if its statistics don't show that.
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
