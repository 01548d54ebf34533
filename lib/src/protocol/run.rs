//! The record of a job's last run.
//!
//! It is stored like a lock, under a key beside that of its job. So it expires, and rebuilds and moves copy it, also those
//! of earlier releases. The sequence number of its entry is its *version*, and `acquired_at` is the start of the run. In
//! place of an owner, it has these words:
//!
//! ```text
//! run DIGEST OUTCOME DETAIL PERIOD LEASE RETRY ENDED SUCCEEDED NOTE
//! ```
//!
//! Invariants: a record has no owner id, only a digest of it. A node replaces it only by one of a later version.

use std::time::Duration;

use super::stored::codes::StoredOwner;
use super::stored::entry::Entry;
use super::stored::heir::NextOwner;
use super::stored::revocation;
use crate::names::{InvalidName, OwnerId, Resource, note};
use crate::protocol::inspect::survey::{ListedKind, Seen, SeenHolder};
use crate::protocol::job::{RunOutcome, Schedule};
use crate::protocol::op::Op;
use crate::time::{WallTime, millis_ceil};

/// The last run of a [job](crate::Job). Its times are those of the nodes' clocks.
///
/// It is advice for people and monitors. A single server that loses its data also loses the last run.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct LastRun {
    /// How it has ended, or that it has not.
    pub outcome: RunOutcome,
    /// The [note](crate::OwnerId::with_note) of its holder.
    pub note: Option<String>,
    /// The period that its holder has stated; zero if its scheduler tells none.
    pub period: Duration,
    /// The number of runs that its period had before it.
    pub retry: u32,
    /// When it got the lock.
    pub started_at: WallTime,
    /// When its holder reported the outcome.
    pub ended_at: Option<WallTime>,
    /// The end of the last success, which may be that of an earlier run.
    pub succeeded_at: Option<WallTime>,
    /// The time since then.
    pub since_success: Option<Duration>,
    /// Whether no run is going, and none has begun for one and a half periods.
    pub is_overdue: bool,
}

/// The key of the record of this lock.
pub(crate) fn key(lock: &Resource) -> Result<Resource, InvalidName> {
    Resource::new(lock.companion("~run"))
}

/// A digest that identifies the holder of a run without showing its owner id.
fn digest(lock: &Resource, owner: &str) -> String {
    String::from_utf8_lossy(&revocation::hash(lock, owner)[..16]).into_owned()
}

/// The stored record of a run. Its times are readings of the token clock.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Record {
    version: u64,
    digest: String,
    outcome: RunOutcome,
    period: Duration,
    /// A holder that has not renewed the lock for this long has abandoned the run.
    lease: Duration,
    retry: u32,
    started: u64,
    ended: Option<u64>,
    succeeded: Option<u64>,
    note: Option<String>,
}

/// A run that has got its lock.
#[derive(Clone, Copy)]
pub(crate) struct Start<'a> {
    pub(crate) lock: &'a Resource,
    pub(crate) owner: &'a OwnerId,
    pub(crate) job: Schedule,
    pub(crate) lease: Duration,
    pub(crate) retry: u32,
    pub(crate) at: u64,
}

impl Record {
    /// The record of a run that begins after the `last` one. Its version is above that of a late end of that run.
    pub(crate) fn begin(start: Start<'_>, last: Option<&Self>) -> Self {
        Self {
            version: last.map_or(0, |last| last.version + 2).max(start.at),
            digest: digest(start.lock, start.owner.as_str()),
            outcome: RunOutcome::Running,
            period: start.job.period,
            lease: start.lease,
            retry: start.retry,
            started: start.at,
            ended: None,
            succeeded: last.and_then(|last| last.succeeded),
            note: note(start.owner.as_str()).map(str::to_owned),
        }
    }

    /// The record after the end of this run. If it has ended before, that outcome stays.
    pub(crate) fn end(self, outcome: RunOutcome, now: u64) -> Self {
        if self.outcome != RunOutcome::Running {
            return self;
        }
        let ended = Some(now.max(self.started));
        Self {
            version: self.version + 1,
            outcome: if outcome.is_reported() { outcome } else { RunOutcome::Ended },
            succeeded: if outcome == RunOutcome::Succeeded { ended } else { self.succeeded },
            ended,
            ..self
        }
    }

    /// Whether it is the record of this very start, whose request was repeated.
    pub(crate) fn has(&self, start: Start<'_>) -> bool {
        self.started == start.at && self.is_of(start.lock, start.owner.as_str())
    }

    pub(crate) fn is_of(&self, lock: &Resource, owner: &str) -> bool {
        self.digest == digest(lock, owner)
    }

    /// The operation that stores it under this key.
    pub(crate) fn store(&self, key: Resource, life: Duration) -> Op {
        let detail = match (self.outcome.exit_code(), self.outcome.reason()) {
            (Some(code), _) => code.to_string(),
            (None, reason) => reason.map_or("-", |reason| reason.name()).to_owned(),
        };
        let Self { digest, retry, .. } = self;
        let [period, lease] = [self.period, self.lease].map(millis_ceil);
        let [ended, succeeded] = [self.ended, self.succeeded].map(Option::unwrap_or_default);
        let (outcome, note) = (self.outcome.name(), self.note.as_deref().unwrap_or_default());
        let text = format!(
            "run {digest} {outcome} {detail} {period} {lease} {retry} {ended} {succeeded} {note}"
        );
        let (version, started) = (self.version, self.started);
        Op::RecordRun { key, version, started, text: text.into(), life }
    }

    /// The latest record that these nodes have.
    pub(crate) fn latest(seen: &[&Seen]) -> Option<Self> {
        let all = seen.iter().flat_map(|node| &node.holders).filter_map(Self::read);
        all.max_by_key(|record| record.version)
    }

    /// Reads a record. If a rebuild or a move has found different records, it has stored a placeholder, whose next
    /// owner is the record that was written last.
    fn read(value: &SeenHolder) -> Option<Self> {
        match NextOwner::of(&value.owner) {
            Some(next_owner) => Self::parse(next_owner.entry, next_owner.owner),
            None => Self::parse(value.entry?, &value.owner),
        }
    }

    fn parse(entry: Entry, text: &str) -> Option<Self> {
        let words: Vec<_> = text.strip_prefix("run ")?.splitn(9, ' ').collect();
        let [digest, outcome, detail, period, lease, retry, ended, succeeded, note] = words[..]
        else {
            return None;
        };
        // A later release may have more outcomes and reasons.
        let outcome = match outcome.parse() {
            Ok(RunOutcome::Failed { .. }) => RunOutcome::Failed { exit_code: detail.parse().ok() },
            Ok(RunOutcome::Stopped(_)) => RunOutcome::Stopped(detail.parse().unwrap_or_default()),
            outcome => outcome.unwrap_or(RunOutcome::Ended),
        };
        let time = |word: &str| word.parse().ok().filter(|time| *time > 0);
        Some(Self {
            version: entry.number(),
            digest: digest.to_owned(),
            outcome,
            period: Duration::from_millis(period.parse().ok()?),
            lease: Duration::from_millis(lease.parse().ok()?),
            retry: retry.parse().ok()?,
            started: entry.since(),
            ended: time(ended),
            succeeded: time(succeeded),
            note: Some(note.to_owned()).filter(|note| !note.is_empty()),
        })
    }

    /// The run as others see it `now`. Each node must have shown the record and the `lock` in one step: a holder takes the
    /// lock before it records the start, and records the end before it releases the lock.
    pub(crate) fn shown(self, lock: &Resource, seen: &[&Seen], now: u64) -> LastRun {
        let age = |time: u64| Duration::from_micros(now.saturating_sub(time));
        let is_renewed = |value: &SeenHolder| {
            value.kind == ListedKind::Exclusive
                && matches!(StoredOwner::of(&value.owner), StoredOwner::Client(_))
                && self.is_of(lock, &value.owner)
                && value.entry.is_some_and(|entry| age(entry.number()) <= self.lease)
        };
        let outcome = match self.outcome {
            RunOutcome::Running if !seen.iter().flat_map(|it| &it.holders).any(is_renewed) => {
                RunOutcome::Abandoned
            }
            outcome => outcome,
        };
        let is_late =
            !self.period.is_zero() && age(self.started) > self.period.saturating_mul(3) / 2;
        LastRun {
            outcome,
            period: self.period,
            retry: self.retry,
            started_at: WallTime::from_micros(self.started),
            ended_at: self.ended.map(WallTime::from_micros),
            succeeded_at: self.succeeded.map(WallTime::from_micros),
            since_success: self.succeeded.map(age),
            is_overdue: is_late && outcome != RunOutcome::Running,
            note: self.note,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::protocol::job::StopReason;
    use crate::protocol::rebuild::{StoredLock, candidates, copy};

    const JOB: Schedule = Schedule { period: Duration::from_secs(60), retries: 0 };

    fn begun(owner: &str, at: u64, last: Option<&Record>) -> Record {
        let (lock, owner) = (&Resource::new("r").unwrap(), &OwnerId::new(owner).unwrap());
        Record::begin(Start { lock, owner, job: JOB, lease: JOB.period, retry: 2, at }, last)
    }

    fn value(record: &Record) -> String {
        let Op::RecordRun { version, started, text, .. } =
            record.store(Resource::new("r~run").unwrap(), JOB.period)
        else {
            panic!("it is another operation");
        };
        Entry::Pinned { number: version, since: started }.head() + &text
    }

    fn read(value: &str) -> Option<Record> {
        Record::read(&SeenHolder::of(value, None, false, 0))
    }

    #[test]
    fn a_record_is_read_as_it_was_written_and_has_no_owner_id() {
        for owner in ["secret", "secret#a b  \n7 run #"] {
            for outcome in [
                RunOutcome::Succeeded,
                RunOutcome::Failed { exit_code: Some(3) },
                RunOutcome::Failed { exit_code: None },
                RunOutcome::Stopped(StopReason::HeldTooLong),
                RunOutcome::Ended,
            ] {
                let record = begun(owner, 100, None).end(outcome, 200);
                assert_eq!(read(&value(&record)).as_ref(), Some(&record));
                assert!(!value(&record).contains("secret"));
            }
        }
    }

    #[test]
    fn a_late_end_has_a_lower_version_than_the_next_start_also_if_the_clock_goes_back() {
        let first = begun("a", 100, None);
        let second = begun("b", 90, Some(&first));
        assert!(first.end(RunOutcome::Succeeded, 300).version < second.version);
    }

    #[test]
    fn a_copy_of_nodes_that_differ_has_the_later_record() {
        let running = begun("a", 100, None);
        let ended = running.clone().end(RunOutcome::Succeeded, 200);
        let [old, new] = [(&running, 50), (&ended, 60)].map(|(record, seconds)| StoredLock {
            value: value(record).into_bytes(),
            lease: Duration::from_secs(seconds),
            shares: None,
        });
        let copied = copy(&candidates(&[Some(&old), Some(&new)], 3)).unwrap();
        assert_eq!(read(std::str::from_utf8(&copied.value).unwrap()), Some(ended));
    }
}
