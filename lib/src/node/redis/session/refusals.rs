//! Reads the holder in the same write as a single attempt, so that a refusal takes one round trip.
//!
//! That costs the server two more commands. So a client that finds one free lock after another leaves them out, and its
//! first refusal takes a second round.

use std::sync::Arc;
use std::time::Duration;

use redis::{Pipeline, Value};

use super::task::QueuedOp;
use crate::clock::Moment;
use crate::names::note;
use crate::node::Purpose;
use crate::node::redis::codec::keys::Keys;
use crate::node::redis::ops::{KnownState, commands, replies};
use crate::protocol::op::{AcquireMode, Op};
use crate::protocol::vote::Vote;

/// The holder is not read after so many free locks, unless there is such an interval between two attempts.
const FREE_IN_A_ROW: u32 = 16;
const INTERVAL: Duration = Duration::from_millis(50);

#[derive(Default)]
pub(super) struct Refusals {
    free: u32,
    last_at: Moment,
}

/// The inspection that shows the holder, if the request wants that.
fn inspection(request: &QueuedOp) -> Option<Op> {
    match &request.op {
        Op::Acquire { mode: AcquireMode::Plain, lock, .. }
            if request.sender.purpose == Purpose::Holder =>
        {
            Some(Op::Inspect { lock: lock.clone() })
        }
        _ => None,
    }
}

impl Refusals {
    /// Adds the commands that read the holders for all of these requests, or for none. Returns their number.
    pub(super) fn ask(
        &self,
        write: &mut Pipeline,
        keys: &Keys,
        requests: &[QueuedOp],
        now: Moment,
    ) -> usize {
        let before = write.len();
        if self.free < FREE_IN_A_ROW || self.last_at + INTERVAL < now {
            for op in requests.iter().filter_map(inspection) {
                commands::add(write, keys, &op, KnownState::default());
            }
        }
        write.len() - before
    }

    /// Takes a request's part from the `answers` to these commands, and puts another owner into its `vote`. Returns that
    /// owner's note.
    pub(super) fn explain(
        &mut self,
        request: &QueuedOp,
        vote: &mut Vote,
        answers: &mut &[Value],
        now: Moment,
    ) -> Option<Arc<str>> {
        let (Some(op), Op::Acquire { owner: own, .. }) = (inspection(request), &request.op) else {
            return None;
        };
        let is_refused = *vote == Vote::Exists;
        (self.free, self.last_at) = (if is_refused { 0 } else { self.free.saturating_add(1) }, now);
        if let Some(answers) = answers.split_off(..commands::count(&op)).filter(|_| is_refused)
            && let Vote::Holder { owner, remaining, since: acquired_at } =
                replies::reply(&op, answers, None).vote
            && *owner != *own.as_str()
        {
            *vote = Vote::Held { remaining, since: acquired_at };
            return acquired_at.and(note(&owner)).map(Arc::from);
        }
        None
    }
}
