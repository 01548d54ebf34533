//! The marks of waiters for a shared lock on one node: the same rules as in `waiter.lua`.

use super::ticket_queue::{TICKET_LIFE, count};
use crate::core::op::{Op, Turn};
use crate::core::time::WallTime;
use crate::core::vote::Vote;

/// A waiter that keeps later requests from taking slots above `limit`.
#[derive(Clone, Copy, Debug)]
pub(super) struct Mark {
    pub(super) turn: Turn,
    pub(super) limit: u16,
    pub(super) expires: WallTime,
}

/// Sets, removes or counts marks. `is_open` says whether the lock is free or shared.
pub(super) fn vote(marks: &mut Vec<Mark>, op: &Op, is_open: bool, now: WallTime) -> Vote {
    marks.retain(|mark| mark.expires > now);
    if let Op::SetMark { turn, limit, .. } | Op::RemoveMark { turn, limit, .. } = op {
        let id = (turn.ticket, turn.request, *limit);
        marks.retain(|mark| (mark.turn.ticket, mark.turn.request, mark.limit) != id);
    }
    match op {
        Op::RemoveMark { .. } => return Vote::LeftQueue { wakes: is_open },
        Op::SetMark { turn, limit, .. } => {
            marks.push(Mark { turn: *turn, limit: *limit, expires: now.plus(TICKET_LIFE) });
        }
        _ => {}
    }
    Vote::Queue { length: count(marks.iter().filter(|mark| mark.limit == 0).count()) }
}
