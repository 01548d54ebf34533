//! Keeps the commands of an idle client few.
//!
//! The client's maintenance reads each marker every few seconds. An idle session sends nothing but looks at those
//! answers, and the new baselines of the clock stay in memory for a minute.
//!
//! Invariant: an idle session leaves out only work that no answer depends on, or that it does before its next vote.

use std::time::Duration;

use crate::clock::Moment;
use crate::node::redis::look_up::schedule::IDLE_INTERVAL;
use crate::protocol::clocks::{Baseline, ClockStep};
use crate::protocol::members::marker::MarkerCommand;
use crate::protocol::members::marker::change::Change;
use crate::protocol::members::marker::stored::Marked;
use crate::protocol::op::Op;
use crate::protocol::vote::Vote;

/// A session is idle after this time without a request for a lock, unless its client holds one.
const IDLE_AFTER: Duration = Duration::from_secs(3);

/// Whether the client uses a node. The count of its locks is an estimate, since other processes may release them.
#[derive(Default)]
pub(crate) struct Activity {
    asks_until: Moment,
    held: u32,
    /// The end of the last lease.
    held_until: Moment,
}

impl Activity {
    pub(crate) fn is_idle(&self, now: Moment) -> bool {
        self.asks_until <= now && (self.held == 0 || self.held_until <= now)
    }

    pub(crate) fn asked(&mut self, now: Moment) {
        self.asks_until = now + IDLE_AFTER;
        if self.held_until <= now {
            self.held = 0;
        }
    }

    pub(crate) fn answered(&mut self, op: &Op, vote: &Vote, now: Moment) {
        let (held, lease) = match (op, vote) {
            (Op::Acquire { lease, .. } | Op::AcquireShare { lease, .. }, Vote::Granted) => {
                (self.held.saturating_add(1), *lease)
            }
            (_, Vote::Extended { remaining, .. }) => (self.held.max(1), *remaining),
            (_, Vote::Released { .. } | Vote::Undone { deleted: true }) => {
                (self.held.saturating_sub(1), Duration::ZERO)
            }
            _ => return,
        };
        (self.held, self.held_until) = (held, self.held_until.max(now + lease));
    }
}

/// Whether a command is a request for a lock or a ticket. Its answer needs a marker with a recent highest time.
pub(crate) fn asks_for_vote(op: &Op) -> bool {
    op.needs_marker() && !matches!(op, Op::Ping)
}

/// A baseline that only this client knows. It stands for an older one in the marker.
#[derive(Clone, Copy)]
pub(crate) struct Unwritten {
    stored: Baseline,
    newer: Baseline,
}

impl Unwritten {
    pub(crate) fn replace(self, baseline: &mut Option<Baseline>) {
        if *baseline == Some(self.stored) {
            *baseline = Some(self.newer);
        }
    }
}

/// The state that a session shares with the maintenance.
#[derive(Default)]
pub(crate) struct IdleHints {
    pub(crate) is_idle: bool,
    pub(crate) unwritten: Option<Unwritten>,
    /// The last answer to the maintenance, and when that asked for it.
    pub(crate) last: Option<(Marked, Moment)>,
    /// Whether a request has failed since the session last looked.
    pub(crate) has_failed: bool,
}

impl IdleHints {
    /// Keeps a new baseline in memory, and returns the marker. `None` if the change must be written.
    pub(crate) fn defer(&mut self, change: &mut Change, run_id: &str) -> Option<Marked> {
        let Change::Command(MarkerCommand::Clock(update)) = change else { return None };
        if let Some(unwritten) = self.unwritten.filter(|it| update.from == Some(it.newer)) {
            update.from = Some(unwritten.stored);
        }
        let (stored, (marked, _)) = (update.from?, self.last.as_ref()?);
        let may_wait = self.is_idle
            && update.step == ClockStep::Refresh
            && *marked.run.id == *run_id
            && marked.marker()?.clock.baseline == Some(stored)
            && update.baseline.at.saturating_since(stored.at) < IDLE_INTERVAL;
        may_wait.then(|| {
            self.unwritten = Some(Unwritten { stored, newer: update.baseline });
            marked.clone()
        })
    }
}
