//! Gives the node's [`ClockWatch`](crate::protocol::members::clock_watch::ClockWatch) each reading of the server's time,
//! and withholds new locks after a jump.

use super::Session;
use crate::clock::{Moment, WallTime};
use crate::observer::Event;
use crate::protocol::members::clock_watch::{ClockReading, NOTICE};
use crate::protocol::op::Op;
use crate::protocol::vote::Vote;

impl Session<'_> {
    /// Notes the server's time in the answer from which the session has just got its marker.
    pub(super) fn note_reading(&mut self, time: WallTime, [sent, received]: [Moment; 2]) {
        let Some(stored) = &self.marker.marker else { return };
        self.marker_asked_at = self.marker_asked_at.max(sent);
        let reading = ClockReading { run_id: &self.connection.run_id, time, sent, received };
        if self.task.clock_watch.note(reading, stored) && !self.task.context.is_dropped() {
            let jump = Event::ClockJumped { node: &self.task.id, notice: NOTICE };
            self.task.context.environment.event(&jump);
        }
    }

    /// Replaces a vote for a new lock by that of a node that waits, while leases may have ended early.
    pub(super) fn withhold(&self, op: &Op, vote: &mut Vote, now: Moment) {
        let watch = &self.task.clock_watch;
        // An operator's commands take no locks, and report the node itself.
        let left = watch.pause_left(now).filter(|_| !self.task.context.is_dropped());
        let Some(left) = left else { return };
        *vote = match (op, &*vote) {
            (Op::Reclaim { .. }, answer) if answer.is_confirmation() => {
                let Some(left) = watch.reclaims_in(now) else { return };
                Vote::Guarded { remaining: Some(left), taken: false }
            }
            (Op::Ping, Vote::Pong) => Vote::Guarded { remaining: Some(left), taken: false },
            (_, Vote::Granted | Vote::Unfenced { .. }) if op.acquires() => {
                Vote::Guarded { remaining: Some(left), taken: true }
            }
            _ => return,
        };
    }
}
