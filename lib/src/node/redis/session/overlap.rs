//! Keeps two writes under way, so that the server works on one while the client works on the answers to the other.
//!
//! With all commands in one write, the two take turns, and one of them is always idle. Each write costs both some system
//! calls, so only a client with many commands divides them.
//!
//! Invariant: this only decides when commands are sent. Their order stays the same.

use std::future::poll_fn;
use std::task::Poll;

/// The most commands in one write.
const MAX_BATCH: usize = 128;
/// The fewest commands that get a write of their own on a single node.
const FEWEST_ON_ONE_NODE: usize = 8;
/// The fewest commands that get a write of their own if the client has several nodes. It then already works for one
/// while another is busy.
const FEWEST_ON_SEVERAL_NODES: usize = 64;
/// While a client has at most so many commands, none waits for an earlier write. On a network, that wait would add up to a
/// round trip, and would save the server little.
const LIGHT_LOAD: usize = 8;

pub(super) struct Overlap {
    fewest: usize,
    /// The commands of the writes that are not answered yet.
    unanswered: usize,
}

impl Overlap {
    pub(super) const fn new(nodes: usize) -> Self {
        let fewest = if nodes == 1 { FEWEST_ON_ONE_NODE } else { FEWEST_ON_SEVERAL_NODES };
        Self { fewest, unanswered: 0 }
    }

    pub(super) const fn sent(&mut self, commands: usize) {
        self.unanswered += commands;
    }

    pub(super) const fn answered(&mut self, commands: usize) {
        self.unanswered -= commands;
    }

    /// Whether so many commands are worth a write of their own.
    pub(super) const fn are_many(&self, commands: usize) -> bool {
        commands >= self.fewest
    }

    /// Whether the `waiting` commands are sent at once, beside so many unanswered `writes`.
    pub(super) const fn sends_at_once(&self, waiting: usize, writes: usize) -> bool {
        self.unanswered + waiting <= LIGHT_LOAD || writes < 2 && self.are_many(waiting)
    }

    /// The most commands for the next write: half of all that the callers have submitted, if these are many.
    pub(super) fn write_size(&self, waiting: usize) -> usize {
        let half = (self.unanswered + waiting).div_ceil(2);
        if self.are_many(half) { half.min(MAX_BATCH) } else { MAX_BATCH }
    }
}

/// Goes to the end of the runtime's queue, behind the callers that were just answered. Tokio's `yield_now` would also
/// wait for the sockets to be polled.
pub(super) async fn after_woken_tasks() {
    let mut has_waited = false;
    poll_fn(|context| {
        if std::mem::replace(&mut has_waited, true) {
            return Poll::Ready(());
        }
        context.waker().wake_by_ref();
        Poll::Pending
    })
    .await;
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn many_commands_are_divided_between_two_writes() {
        let mut overlap = Overlap::new(1);
        assert_eq!(overlap.write_size(64), 32);
        overlap.sent(32);
        assert!(overlap.sends_at_once(32, 1) && !overlap.sends_at_once(32, 2));
        assert_eq!(overlap.write_size(32), 32);
        overlap.answered(32);
        assert_eq!(overlap.write_size(20), 10);
        assert_eq!(overlap.write_size(10_000), MAX_BATCH);
    }

    #[test]
    fn under_a_light_load_no_command_waits() {
        let mut overlap = Overlap::new(1);
        overlap.sent(7);
        assert!(overlap.sends_at_once(1, 7) && !overlap.sends_at_once(2, 7));
    }

    #[test]
    fn few_commands_share_one_write() {
        for (nodes, waiting) in [(1, 7), (3, 63)] {
            let mut overlap = Overlap::new(nodes);
            overlap.sent(2);
            assert!(overlap.write_size(waiting) >= waiting && !overlap.sends_at_once(waiting, 1));
        }
    }
}
