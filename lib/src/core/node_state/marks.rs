//! The marks of waiters for a shared lock on one node: the same rules as in `waiter.lua`.

use super::ticket_queue::{TICKET_LIFE, count};
use crate::core::command::{Command, Turn};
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
pub(super) fn vote(
    marks: &mut Vec<Mark>,
    command: &Command,
    limit: u16,
    is_open: bool,
    now: WallTime,
) -> Vote {
    marks.retain(|mark| mark.expires > now);
    if let Command::RenewTicket { turn, .. } | Command::LeaveQueue { turn, .. } = command {
        marks.retain(|mark| (mark.turn, mark.limit) != (*turn, limit));
    }
    match command {
        Command::LeaveQueue { .. } => return Vote::LeftQueue { wakes: is_open },
        Command::RenewTicket { turn, .. } => {
            marks.push(Mark { turn: *turn, limit, expires: now.plus(TICKET_LIFE) });
        }
        _ => {}
    }
    Vote::Queue { length: count(marks.iter().filter(|mark| mark.limit == 0).count()) }
}
