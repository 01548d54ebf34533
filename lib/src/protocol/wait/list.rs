//! The *waiting list* of a lock: each Redis node keeps the waiting processes in order, in `waiting_list.lua`.
//!
//! A process has one *place*, whose *rank* is the number of places ahead of it. A node tells the process its rank in a
//! *call*, which it publishes to that process's own channel. It does so when the process takes or renews its place, and
//! when the place moves up within the [`FRONT`]. [`ListView`](super::standing::ListView) decides what the process then
//! does.
//!
//! The list is separate from the queue of `fifo`, because its places would count in that queue's length, fill it, and
//! block tickets. A process that does not take its turn is not simply overtaken, because a timeout that is short enough
//! for frozen waiters would starve distant ones. Instead, a *roll call* asks it whether it still runs. Releases don't
//! read the list, so a lock without waiters costs nothing more.
//!
//! Invariant: no node refuses a lock because of the list. So a list that is lost, stale or different on each node can
//! only change who tries first.

use std::fmt;
use std::time::Duration;

/// This many processes listen to the lock's releases. The first one then tries, and the others notice if it does not.
pub(crate) const FRONT: u32 = 3;
/// At most this many processes are called for the free permits of a semaphore at once.
pub(crate) const MOST_ROOM: u32 = 32;
/// A roll call asks this many processes at the front whether they still run.
pub(crate) const ROLL_CALL: u32 = 8;
/// The highest score that is the order of a place. Higher scores in the list's sorted set are times of expiry.
pub(crate) const HIGHEST_ORDER: u64 = 8_000_000_000_000_000 - 1;
/// Serial numbers have four digits.
pub(crate) const SERIALS: u32 = 10_000;
/// The time to answer a roll call is a multiple of this, so that it seldom changes.
const ANSWER_STEP: Duration = Duration::from_millis(50);
const MOST_ANSWER_STEPS: u32 = 30;
/// A process with a longer round trip is *distant*.
const NEAR: Duration = Duration::from_millis(10);
const LONGEST_HEAD_START: Duration = Duration::from_secs(1);

/// One place of one process. It is displayed as the member of the sorted set.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Place {
    process: u64,
    /// Distinguishes the calls for this place from late calls for the process's previous place.
    serial: u32,
    /// After a roll call, the place expires unless it is renewed within this time.
    answers_within: Duration,
}

impl Place {
    pub(crate) fn new(process: u64, serial: u32, round_trip: Duration) -> Self {
        let steps = u32::try_from(3 * round_trip.as_millis() / ANSWER_STEP.as_millis());
        let steps = steps.unwrap_or(u32::MAX).min(MOST_ANSWER_STEPS);
        Self { process, serial, answers_within: ANSWER_STEP * (1 + steps) }
    }
}

impl fmt::Display for Place {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}{:04}{}", self.process, self.serial, self.answers_within.as_millis())
    }
}

/// For how long a process lets others line up ahead of it after its turn.
///
/// Each turn of a process that is 150 ms away leaves the lock unused for 300 ms. Twenty near processes with holds of 5 ms
/// would then have it for a quarter of the time. With a head start of 420 ms, they have it for more than half.
pub(crate) fn head_start(round_trip: Duration) -> Duration {
    round_trip.saturating_sub(NEAR).saturating_mul(3).min(LONGEST_HEAD_START)
}

/// One request to one node: it replaces the `old` place by the `new` one, or renews it if they are equal.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct PlaceChange {
    pub(crate) old: Option<Place>,
    pub(crate) new: Option<Place>,
    /// A reading of the token clock. The lowest one goes first.
    pub(crate) order: u64,
    /// The total of a semaphore, or 1.
    pub(crate) permits: u32,
    /// The node begins a roll call if the lock is free, and the process has not moved up from this rank.
    pub(crate) roll_call: Option<u32>,
}

/// What a node tells a process about its place.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct ListCall {
    pub(crate) serial: u32,
    pub(crate) rank: u32,
    /// How many more holders the lock takes: for a mutex, 1 if it is free.
    pub(crate) room: u32,
    /// Whether the list has other places.
    pub(crate) has_rivals: bool,
    /// Whether this is a roll call, so that the process must renew its place now.
    pub(crate) must_answer: bool,
}

impl ListCall {
    /// Reads a published number. For example, `7 000002 01 1 0` has the fields in their order.
    pub(crate) fn read(mut number: u64) -> Self {
        let mut last = |digits: u32| {
            let field = number % 10_u64.pow(digits);
            number /= 10_u64.pow(digits);
            u32::try_from(field).unwrap_or_default()
        };
        let (must_answer, has_rivals) = (last(1) == 1, last(1) == 1);
        let (room, rank, serial) = (last(2), last(6), last(4));
        Self { serial, rank, room, has_rivals, must_answer }
    }

    /// Whether the lock has room for this process and for all processes ahead of it.
    pub(crate) const fn admits(self) -> bool {
        self.rank < self.room
    }
}
