//! Reads and changes the marker on the server.
//!
//! Invariant: a change is written only if the marker is still the one that was read, and soon enough after
//! that. Otherwise the client reads it again.

use std::time::Duration;

use redis::{Pipeline, Value};

use super::codec::{self, Keys};
use super::connect::connection::{Connection, Sections};
use super::format::{self, unreadable};
use super::ops;
use crate::clock::Moment;
use crate::node::Checked;
use crate::protocol::members::marker::change::Change;
use crate::protocol::members::marker::{Marked, MarkerCommand, ServerRun, StoredMarker};
use crate::protocol::vote::{Fault, FaultKind};
use crate::time::WallTime;

/// A marker must be written within this time after it was read, or within two round trips. Each further try has four
/// times as long.
pub(crate) const SHORTEST_ALLOWANCE: Duration = Duration::from_millis(50);
/// With a longer one, the clock would seem to have stepped back.
const LONGEST_ALLOWANCE: Duration = Duration::from_secs(2);
const MAX_TRIES: usize = 8;
/// A request for a lock waits for a check if the marker's highest time may pass within this time.
const LEAST_HEADROOM: Duration = Duration::from_secs(1);
/// If there is no marker, it does so this long after the last read.
const ABSENCE_AGE: Duration = Duration::from_secs(4);
/// A read of the marker also asks for `INFO` if the last answer is older, so that idle clients need no checks.
const INFO_AGE: Duration = Duration::from_secs(4);
/// A release assumes that a node does not wait, if it did not this long ago. So busy clients cost the server no more.
const RECENT: Duration = Duration::from_millis(20);

/// The marker as it was read last.
#[derive(Default)]
pub(crate) struct CachedMarker {
    /// `None` if it was not read together with commands.
    text: Option<Vec<u8>>,
    pub(crate) marker: Option<StoredMarker>,
    pub(crate) read_at: Moment,
    /// The server's time at that moment.
    time: WallTime,
    /// Whether the cluster, its settings or its generations have changed since the last check.
    pub(crate) has_news: bool,
}

impl CachedMarker {
    pub(crate) fn new(state: Option<Marked>, now: Moment) -> Self {
        let (marker, time) = state.map_or_default(|it| (it.stored, it.time));
        Self { text: None, marker, read_at: now, time, has_news: false }
    }

    /// Whether the highest time may have passed, or soon will. That happens after the client was idle or suspended.
    pub(crate) fn is_outdated(&self, now: Moment) -> bool {
        let left = |stored: &StoredMarker| {
            stored.marker.highest_time.saturating_since(self.time.plus(LEAST_HEADROOM))
        };
        self.read_at + self.marker.as_ref().map_or(ABSENCE_AGE, left) <= now
    }

    /// Whether this may be a single node that waits, and takes reclaims.
    pub(crate) fn may_be_paused(&self, now: Moment) -> bool {
        self.marker.as_ref().is_none_or(|stored| {
            stored.has_reclaims() && (stored.is_paused(self.time) || self.read_at + RECENT < now)
        })
    }

    /// See [`StoredMarker::has_closed_reclaims`].
    pub(crate) fn has_closed_reclaims(&self) -> bool {
        self.marker.as_ref().is_some_and(|stored| stored.has_closed_reclaims(self.time))
    }

    /// Whether a marker differs from this one in a way that the client must follow.
    pub(crate) fn is_news(&self, new: Option<&StoredMarker>) -> bool {
        self.marker.as_ref().zip(new).is_some_and(|(old, new)| {
            old.marker.cluster != new.marker.cluster
                || old.settings() != new.settings()
                || old.generations() != new.generations()
        })
    }

    /// Reads the marker after some commands, and returns the server's time before them.
    pub(crate) fn read(&mut self, time: &Value, marker: &Value, now: Moment) -> Option<WallTime> {
        let time = codec::time(time)?;
        let text = match marker {
            Value::Nil => &[][..],
            marker => codec::bytes(marker)?,
        };
        // It changes every few seconds only.
        if self.text.as_deref() != Some(text) {
            let mut new = std::str::from_utf8(text).ok().and_then(StoredMarker::parse);
            self.has_news |= self.is_news(new.as_ref());
            if let Some(old) = &self.marker {
                // The node was initialised again. It does not vote before its next check.
                new = new.filter(|new| new.marker.cluster == old.marker.cluster);
            }
            self.marker = new;
            self.text = Some(text.to_owned());
        }
        (self.read_at, self.time) = (now, time);
        Some(time)
    }
}

/// The marker on the server at one time.
pub(crate) struct FoundMarker {
    text: String,
    pub(crate) marked: Marked,
    /// When the client asked for it, and when it had the answer.
    times: [Moment; 2],
}

impl FoundMarker {
    /// From the marker and the time after it.
    fn new(answers: &[Value], run: ServerRun, times: [Moment; 2]) -> Result<Self, Fault> {
        let [marker, time] = answers else { return Err(unreadable()) };
        let text = text(marker)?;
        let time = codec::time(time).ok_or_else(unreadable)?;
        let stored = match &*text {
            "" => None,
            text => Some(StoredMarker::parse(text).ok_or_else(|| format::refusal(text))?),
        };
        Ok(Self { text, marked: Marked { time, run, stored }, times })
    }
}

/// Reads or changes the marker.
pub(crate) async fn mark(connection: &mut Connection, change: &Change) -> Result<Marked, Fault> {
    // The other changes may record the server's history.
    let is_routine = matches!(
        change,
        Change::Command(MarkerCommand::Read | MarkerCommand::Raise | MarkerCommand::Clock(_))
    );
    let found = find(connection, !is_routine).await?;
    Ok(apply(connection, found, change).await?.marked)
}

/// Reads the marker, and `INFO` if that is asked for or the marker needs it.
pub(crate) async fn find(
    connection: &mut Connection,
    mut with_info: bool,
) -> Result<FoundMarker, Fault> {
    with_info |= !Sections::NONE.cover(connection.sections_for(None))
        || connection.latest().asked_at.is_none_or(|at| at + INFO_AGE <= connection.clock.now());
    loop {
        let mut read = Pipeline::new();
        ask_for_marker(&mut read, &connection.keys);
        let asked_at = connection.clock.now();
        let all = Sections::All { asked_at };
        let sections = if with_info { all } else { Sections::NONE };
        sections.add_to(&mut read);
        let answers = connection.send(&read).await?;
        let found = in_answers(connection, answers, sections, [asked_at, connection.clock.now()])?;
        if sections.cover(connection.sections_for(found.marked.stored.as_ref())) {
            return Ok(found);
        }
        with_info = true;
    }
}

/// Reads the answers to [`ask_for_marker`] and to these `sections`.
pub(super) fn in_answers(
    connection: &Connection,
    mut answers: Vec<Value>,
    sections: Sections,
    [sent, received]: [Moment; 2],
) -> Result<FoundMarker, Fault> {
    connection.known.note_round_trip(received.saturating_since(sent));
    let run = connection.run(sections, &mut answers, sent)?;
    FoundMarker::new(&answers, run, [sent, received])
}

/// Changes a marker that was just read.
pub(crate) async fn apply(
    connection: &mut Connection,
    mut found: FoundMarker,
    change: &Change,
) -> Result<FoundMarker, Fault> {
    let mut allowance =
        (2 * connection.known.round_trip()).clamp(SHORTEST_ALLOWANCE, LONGEST_ALLOWANCE);
    for _ in 0..=MAX_TRIES {
        let Marked { time, run, stored } = &found.marked;
        let latest = time.plus(allowance);
        let mut changed = stored.clone();
        change.clone().apply(&mut changed, run, latest);
        let is_raise = *change == Change::RAISE;
        let is_due = |it: &StoredMarker| is_raise && it.lacks_statistics(run, *time);
        let is_changed = changed != *stored || stored.as_ref().is_some_and(is_due);
        let Some(mut changed) = changed.filter(|_| is_changed) else { return Ok(found) };
        changed.follow_statistics(run, *time);
        let after = changed.to_string();
        let write = ops::mark(&connection.keys, &found.text, &after, latest);
        let sent = connection.clock.now();
        let mut answers = connection.send_with_scripts(&write).await?;
        found = match answers.pop() {
            Some(Value::Array(answer)) => {
                FoundMarker::new(&answer, found.marked.run, [sent, connection.clock.now()])?
            }
            Some(Value::ServerError(error)) => {
                return Err(codec::fault_of_answer("EVALSHA", error));
            }
            _ => return Err(unreadable()),
        };
        if found.text == after {
            return Ok(found);
        }
        // Another client has changed the marker, or this one was too slow. Statistics must be later than it.
        let needed = connection.sections_for(found.marked.stored.as_ref());
        if found.marked.run.statistics.is_some() || !Sections::NONE.cover(needed) {
            found = find(connection, true).await?;
        }
        allowance = LONGEST_ALLOWANCE.min(allowance * 4);
    }
    let detail = "the node's marker keeps changing";
    Err(Fault::maybe_executed(FaultKind::Unexpected, detail))
}

/// Raises the marker's highest time and records the server's statistics, if either is due.
pub(crate) async fn raise(
    connection: &mut Connection,
    found: FoundMarker,
) -> Result<Checked, Fault> {
    let FoundMarker { marked, times: [sent, received], .. } =
        apply(connection, found, &Change::RAISE).await?;
    Ok(Checked { marked, sent, received })
}

/// Deletes all old tokens. If the server refuses, they only use memory.
pub(crate) async fn trim(mut connection: Connection) {
    let trim = ops::trim(&connection.keys);
    while let Ok([Value::Int(1..)]) = connection.send(&trim).await.as_deref() {}
}

pub(super) fn ask_for_marker(write: &mut Pipeline, keys: &Keys) {
    // The time is read after the marker, since a change counts from that time on.
    write.cmd("GET").arg(keys.marker()).cmd("TIME");
}

/// The marker's text; empty if there is none.
pub(super) fn text(marker: &Value) -> Result<String, Fault> {
    match marker {
        Value::Nil => Ok(String::new()),
        // Only the first format has a marker that is no text.
        Value::ServerError(error) if error.code() == "WRONGTYPE" => Err(format::older(1)),
        Value::ServerError(error) => Err(codec::fault_of_answer("GET", error.clone())),
        marker => codec::text(marker).map(ToOwned::to_owned).ok_or_else(unreadable),
    }
}
