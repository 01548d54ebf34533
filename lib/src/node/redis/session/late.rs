//! Keeps confirmations that have arrived after the discovery time, until a look-up has shown the same server.
//!
//! A request may be under way for any time. Meanwhile the address may move, and the holder may reclaim its lock on the
//! new server, so that its key expires on this one. The denial of a release waits in the same way, once a successor may
//! have granted that lock.
//!
//! Invariant: each reply is passed on, or fails when the look-up does or the session ends.

use super::Session;
use crate::clock::Moment;
use crate::node::ReplySender;
use crate::protocol::quorum::replies::Details;
use crate::protocol::vote::{Fault, Reply};

/// A reply that counts only if its server was the node's when it arrived.
pub(super) struct LateReply {
    pub(super) arrived: Moment,
    pub(super) sender: ReplySender,
    pub(super) reply: Reply,
    pub(super) details: Details,
}

impl Session<'_> {
    /// Passes on the replies that are decided, and begins a look-up for the others.
    pub(super) fn pass_late_replies(&mut self) {
        let now = self.now();
        for late in std::mem::take(&mut self.late) {
            if self.look_ups.is_confirmed(late.arrived) {
                late.sender.reply_with(late.reply, late.details);
            } else if self.look_ups.must_wait(now) {
                self.late.push(late);
            } else if let Some(fault) = self.look_ups.refusal(now) {
                late.sender.fail(Fault { maybe_done: true, ..fault });
            } else {
                late.sender.reply_with(late.reply, late.details);
            }
        }
    }
}
