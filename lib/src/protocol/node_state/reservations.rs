//! The reservations of waiters for a shared lock on one node: the same rules as in `waiter.lua`.

use super::ticket_queue::{TICKET_LIFE, count};
use crate::protocol::op::{Op, Turn};
use crate::protocol::vote::Vote;
use crate::time::WallTime;

/// A waiter that keeps later requests from taking permits above `limit`.
#[derive(Clone, Copy, Debug)]
pub(super) struct Reservation {
    pub(super) turn: Turn,
    pub(super) limit: u16,
    pub(super) expires: WallTime,
}

/// Sets, removes or counts reservations. `is_open` says whether the lock is free or shared.
pub(super) fn vote(
    reservations: &mut Vec<Reservation>,
    op: &Op,
    is_open: bool,
    now: WallTime,
) -> Vote {
    reservations.retain(|reservation| reservation.expires > now);
    if let Op::SetReservation { turn, limit, .. } | Op::RemoveReservation { turn, limit, .. } = op {
        let id = (turn.ticket, turn.request, *limit);
        reservations.retain(|reservation| {
            (reservation.turn.ticket, reservation.turn.request, reservation.limit) != id
        });
    }
    match op {
        Op::RemoveReservation { .. } => return Vote::LeftQueue { wakes: is_open },
        Op::SetReservation { turn, limit, .. } => {
            reservations.push(Reservation {
                turn: *turn,
                limit: *limit,
                expires: now.plus(TICKET_LIFE),
            });
            return Vote::Queue { length: 0 };
        }
        _ => {}
    }
    Vote::Queue {
        length: count(reservations.iter().filter(|reservation| reservation.limit == 0).count()),
    }
}
