//! Lets the votes of a server count only while look-ups show that the node's address still leads to it.
//!
//! The [`LookUpSchedule`] decides when to look up the address. This file applies its results to requests and replies.
//!
//! A request may be in flight for any time. Meanwhile the address may move, and the holder may reclaim its lock on the
//! new server, so that its key expires on this one. So a confirmation that arrives after the discovery time is *late*,
//! and is held back until a look-up has found the same server. The denial of a release waits in the same way, once a
//! successor may have granted that lock.
//!
//! Invariant: each late reply is delivered, or fails when the look-up does or the session ends.

use std::sync::Arc;
use std::time::Duration;

use super::shared::NodeContext;
use super::writes::{LateReply, QueuedOp, asks_for_vote, is_release};
use crate::clock::Moment;
use crate::node::redis::connect::LOOK_UP_AGE;
use crate::node::redis::connect::connection::Connection;
use crate::node::redis::look_up::{Dns, LookUpProgress, LookUpSchedule};
use crate::protocol::confirmation::SuccessorTerms;
use crate::protocol::members::marker::StoredMarker;
use crate::protocol::members::succession::Visit;
use crate::protocol::op::Op;
use crate::protocol::vote::{Fault, Vote};

/// The look-ups of one session, and the replies that wait for them.
pub(super) struct LookUps<'a> {
    node: &'a NodeContext,
    schedule: LookUpSchedule,
    late: Vec<LateReply>,
}

impl<'a> LookUps<'a> {
    /// `began` says when the connection's own look-up began, and how it has used DNS.
    pub(super) fn new(
        node: &'a NodeContext,
        connection: &Connection,
        began: (Moment, Dns),
    ) -> Self {
        let (look_up, waking) = (node.look_up.clone(), Arc::clone(&node.waking));
        let schedule = LookUpSchedule::new(look_up, waking, connection.server(), began);
        Self { node, schedule, late: Vec::new() }
    }

    /// Whether a look-up is recent enough for each vote to count.
    pub(super) fn is_confirmed(&self, now: Moment) -> bool {
        self.schedule.is_confirmed(now)
    }

    /// The problem, while look-ups fail.
    pub(super) fn warning(&self) -> Option<String> {
        self.schedule.warning()
    }

    /// What the look-ups have shown of the server, whose marker was last read at `read_at`.
    pub(super) fn visit(&self, read_at: Moment) -> Visit {
        self.schedule.visit(read_at)
    }

    /// Takes the discovery time and the recovery wait from the server's marker.
    pub(super) fn follow(&mut self, stored: &StoredMarker, connection: &Connection) {
        let age = if connection.is_slot { LOOK_UP_AGE } else { Duration::ZERO };
        let terms = SuccessorTerms::of(stored, self.node.environment().settings.drift, age);
        self.schedule.follow(terms, connection.latest().replicates);
    }

    /// Follows the marker at once if an upgrade has allowed reclaims. The next check would be too late for that.
    pub(super) fn follow_upgrade(&mut self, stored: &StoredMarker, connection: &Connection) {
        if stored.has_reclaims() && !self.schedule.has_reclaims() {
            self.follow(stored, connection);
        }
    }

    /// Begins a look-up if one is due. Returns the time until the next one, if that must begin on time.
    ///
    /// A server that `is_far` counts as used, since a request would have no time to wait for its look-up.
    pub(super) fn tick(
        &mut self,
        now: Moment,
        is_idle: bool,
        is_far: bool,
        back_off: Duration,
    ) -> Option<Duration> {
        if is_far {
            self.schedule.used();
        }
        self.schedule.refresh_within(self.node.previous_answer.refresh_within(), now);
        self.schedule.tick(now, is_idle, back_off)
    }

    /// Begins the look-up that a request has asked for, if it is still needed.
    pub(super) fn begin_if_requested(&mut self, now: Moment) {
        self.schedule.wake(now);
    }

    /// Notes that these operations are about to be sent. Returns whether one of their votes needs a recent look-up.
    pub(super) fn note_votes<'b>(
        &mut self,
        mut ops: impl Iterator<Item = &'b Op>,
        now: Moment,
    ) -> bool {
        let needs_look_up = ops.any(|op| asks_for_vote(op) && !self.schedule.covers(op, now));
        if needs_look_up {
            self.schedule.used();
        }
        needs_look_up
    }

    /// Whether such votes must wait for a look-up, which then begins.
    pub(super) fn must_wait(&mut self, now: Moment) -> bool {
        self.schedule.must_wait(now)
    }

    /// The progress of the running look-up. The future stays pending if there is none, and its drop loses nothing.
    pub(super) fn progress(&mut self) -> impl Future<Output = LookUpProgress> {
        &mut self.schedule.running
    }

    /// Applies the progress of a look-up. Returns whether look-ups have begun or ceased to fail. An error means that the
    /// address leads to another server.
    pub(super) fn finish(&mut self, progress: LookUpProgress) -> Result<bool, Fault> {
        let was_failing = self.warning().is_some();
        match progress {
            LookUpProgress::Slow(rest) => self.schedule.run_on(rest),
            LookUpProgress::Ended(found, dns) => {
                self.schedule.ended(found, dns, self.node.now())?;
            }
        }
        let has_failed = self.warning().is_some();
        if has_failed {
            // The maintenance asks the other nodes, which may confirm the server instead.
            self.node.environment().maintenance_due.notify_one();
        }
        self.deliver_late_replies();
        Ok(has_failed != was_failing)
    }

    /// Why a request must not be sent to the server; `None` if the look-ups allow it.
    pub(super) fn refusal(&mut self, request: &QueuedOp, now: Moment) -> Option<Fault> {
        match &request.op {
            op if self.schedule.covers(op, now) => None,
            op if op.can_grant() => self.schedule.refusal(now),
            // Nobody reads the vote of a heartbeat.
            Op::Ping if self.schedule.has_long_wait() && !request.sender.is_awaited() => None,
            Op::Ping => self.schedule.refusal_of_ping(now),
            _ => None,
        }
    }

    /// Restricts a vote that has arrived without a recent look-up to what is safe beside another primary. Returns whether
    /// it must be [held back](Self::hold_back).
    pub(super) fn restrict_late(&self, op: &Op, vote: &mut Vote, now: Moment) -> bool {
        if self.schedule.covers(op, now) && !self.schedule.is_outlasted(op, vote, now) {
            self.schedule.limit(vote, now);
            return false;
        }
        if is_release(op) {
            // Another proxy may have got the lock from a successor. After a denial, its holder would not try again.
            let is_denial = matches!(vote, Vote::Absent | Vote::Held { .. });
            return is_denial && self.schedule.may_lack_locks(now);
        }
        op.can_grant() && vote.is_confirmation()
    }

    /// Keeps these replies until a look-up decides whether they count.
    pub(super) fn hold_back(&mut self, replies: Vec<LateReply>) {
        self.late.extend(replies);
        self.deliver_late_replies();
    }

    /// Delivers the replies that are decided, and begins a look-up for the others.
    fn deliver_late_replies(&mut self) {
        let now = self.node.now();
        for late in std::mem::take(&mut self.late) {
            if self.schedule.is_confirmed(late.arrived_at) {
                late.sender.reply_with(late.reply, late.details);
            } else if self.schedule.must_wait(now) {
                self.late.push(late);
            } else if let Some(fault) = self.schedule.refusal(now) {
                late.sender.fail(Fault { maybe_done: true, ..fault });
            } else {
                late.sender.reply_with(late.reply, late.details);
            }
        }
    }
}
