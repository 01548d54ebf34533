//! The *waiting list* of a lock: each Redis node keeps the waiting processes in order, in `waiting_list.lua`.
//!
//! A process has one *place*, whose *rank* is the number of places ahead of it. A node tells the process its rank in a
//! *call*, which it publishes to that process's own channel. It does so when the process takes or renews its place, and
//! when the place moves up within the [`FRONT`]. [`ListView`] decides what the process then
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

use crate::protocol::op::TICKET_LIFE;
use crate::protocol::vote::majority;
use crate::time::Moment;

/// This many processes listen to the lock's releases. The first one then tries, and the others notice if it does not.
pub(crate) const FRONT: u32 = 3;
/// At most this many processes are called for the free permits of a semaphore at once.
pub(crate) const MOST_ROOM: u32 = 32;
/// A roll call asks this many processes at the front whether they still run.
pub(crate) const ROLL_CALL: u32 = 8;
/// The highest score that is the order of a place. Higher scores in the list's sorted set are times of expiry.
pub(crate) const HIGHEST_ORDER: u64 = 8_000_000_000_000_000 - 1;
/// Serial numbers have four digits.
const SERIALS: u32 = 10_000;
/// The time to answer a roll call is a multiple of this, so that it seldom changes.
const ANSWER_STEP: Duration = Duration::from_millis(50);
const MOST_ANSWER_STEPS: u32 = 30;
/// A process with a longer round trip is *distant*.
const NEAR: Duration = Duration::from_millis(10);
const LONGEST_HEAD_START: Duration = Duration::from_secs(1);
/// A turn ends with the first release after this time, unless its [period](super::fairness) ends sooner.
pub(super) const TURN: Duration = Duration::from_millis(500);
/// A place is renewed after a random time between this and twice this. So if all processes at the front are frozen,
/// some other process soon notices that.
const RENEW_AFTER: Duration = TICKET_LIFE.checked_div(6).expect("6 is not zero");
/// Without a call within this time of a request, the process ignores the list.
const CALL_TIMEOUT: Duration = Duration::from_millis(600);
/// Each process ahead has this long to take a free lock, before a roll call begins.
const GRACE: Duration = Duration::from_millis(25);
/// The processes ahead may answer roll calls, and yet be unable to take the lock. If it has been free for this time,
/// the process tries out of turn.
const STALL: Duration = Duration::from_secs(1);
/// A process that has become the first one waits this long for a release. Then it tries, to learn when the lease ends.
const SHORT_HOLD: Duration = Duration::from_millis(60);
/// Rivals are forgotten if no reply to a release has shown them within this time.
const FORGET_AFTER: Duration = Duration::from_millis(300);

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
/// Each turn of a process that is 150 ms away leaves the lock unused for 300 ms. Twenty near processes with holds of 5
/// ms would then have it for a quarter of the time. With a head start of 420 ms, they have it for more than half.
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

/// Where a new place goes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Order {
    /// By the ticket of a waiter with `fifo`, so that the list has the order that the nodes enforce.
    Ticket(u64),
    /// By the time at which the waiter has begun to wait, perhaps in an earlier HTTP request.
    Since(u64),
    /// Behind all that have lined up before the process did.
    Last,
}

/// What to send to all nodes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Update {
    /// The serial number and the order of the place; `None` to leave the list.
    pub(crate) place: Option<(u32, Order)>,
    /// How long ago the process has first lined up since it was served. Without a ticket, its order counts from then.
    pub(crate) waited: Duration,
    pub(crate) permits: u32,
    pub(crate) roll_call: Option<u32>,
}

/// What the process knows of its present place.
#[derive(Debug)]
struct Listed {
    order: Order,
    /// The last call of each node. Its room is updated by the releases since that call.
    calls: Vec<Option<ListCall>>,
    /// When the oldest request without an answer was made.
    unanswered_since: Option<Moment>,
    /// Since when a quorum has had room, without a change of the rank.
    free_since: Option<Moment>,
    /// The end of [`SHORT_HOLD`].
    expects_release_until: Moment,
}

impl Listed {
    /// The best rank on any node, so that a node that is slow or dead holds nobody back.
    fn rank(&self) -> Option<u32> {
        self.calls.iter().flatten().map(|call| call.rank).min()
    }

    fn is_admitted(&self) -> bool {
        self.calls.iter().flatten().any(|call| call.admits())
    }

    /// The rank, if others go first.
    fn behind(&self) -> Option<u32> {
        self.rank().filter(|rank| *rank > 0 && !self.is_admitted())
    }

    fn note_room(&mut self, now: Moment) {
        let free = self.calls.iter().flatten().filter(|call| call.room > 0).count();
        self.free_since =
            (free >= majority(self.calls.len())).then(|| self.free_since.unwrap_or(now));
    }
}

#[derive(Clone, Copy, Debug)]
enum Rivals {
    Known,
    KnownUntil(Moment),
}

/// One process's view of one waiting list.
///
/// It has what the process knows of its place, and decides when the process may therefore try.
///
/// Say that A holds the lock, and the list has B, C and D:
///
/// 1. A releases the lock, and learns that others have listened. So its next request *yields*: it takes the last place
///    instead of making an attempt.
/// 2. B tries, wins, and leaves the list. In its *turn*, it may pass the lock to further waiters of its own.
/// 3. If B is frozen instead, C sees that the lock stays free, and asks for a roll call. B does not answer, and loses
///    its place. It gets the same place back when it runs again.
/// 4. If D gives up and asks again, it lines up where it was. Its order counts from its first wait since it has had the
///    lock.
///
/// Invariant: the list holds a process back only while nodes answer its requests, and for [`STALL`] at most while the
/// lock stays free.
#[derive(Debug)]
pub(crate) struct ListView {
    /// Zero if the nodes keep no lists.
    nodes: usize,
    listed: Option<Listed>,
    serial: u32,
    permits: u32,
    /// Whether an update must be sent at once.
    has_news: bool,
    sent_at: Moment,
    renews_after: Duration,
    /// Whether a request has got no call in time, and none has arrived since.
    is_deaf: bool,
    rivals: Rivals,
    turn_ends: Moment,
    /// When the process has first lined up since it last had its chance. It is kept when the process leaves the list.
    unserved_since: Option<Moment>,
    /// Whether the last call has shown room for the process, and no attempt was refused since.
    is_offered: bool,
}

impl ListView {
    /// `nodes` is zero if they keep no lists. `roll` is a random number in `0.0..1.0`.
    pub(crate) fn new(nodes: usize, roll: f64) -> Self {
        Self {
            nodes,
            listed: None,
            serial: 0,
            permits: 1,
            has_news: false,
            sent_at: Moment::default(),
            renews_after: RENEW_AFTER.mul_f64(1.0 + roll),
            is_deaf: false,
            rivals: Rivals::KnownUntil(Moment::default()),
            turn_ends: Moment::default(),
            unserved_since: None,
            is_offered: false,
        }
    }

    /// Whether other processes are known to wait, and the list can decide between them and this one.
    pub(super) fn has_rivals(&self, now: Moment) -> bool {
        let are_known = !matches!(self.rivals, Rivals::KnownUntil(end) if end <= now);
        self.nodes > 0 && !self.is_deaf && (are_known || self.behind().is_some())
    }

    fn has_turn(&self, now: Moment) -> bool {
        now < self.turn_ends
    }

    /// Whether the process must ask the list before it takes the lock.
    pub(super) fn must_yield(&self, now: Moment) -> bool {
        !self.has_turn(now) && self.has_rivals(now)
    }

    fn behind(&self) -> Option<u32> {
        self.listed.as_ref()?.behind()
    }

    /// Whether so many processes are ahead that this one need not listen to releases.
    pub(super) fn is_far_back(&self) -> bool {
        self.behind() >= Some(FRONT)
    }

    /// Until when the process leaves the lock to those ahead, unless it is called sooner.
    pub(super) fn holds_back_until(&self, now: Moment) -> Option<Moment> {
        let listed = self.listed.as_ref().filter(|it| !it.is_admitted())?;
        match listed.rank() {
            // The nodes enforce the order of tickets themselves.
            None if matches!(listed.order, Order::Ticket(_)) || !self.has_rivals(now) => None,
            None => listed.unanswered_since.map(|since| since + CALL_TIMEOUT),
            Some(0) => Some(listed.expects_release_until),
            Some(_) => Some(listed.free_since.unwrap_or(now) + STALL),
        }
    }

    /// Takes a place for a lock with so many permits, or keeps the present one. A process needs none in its own turn,
    /// unless it has rivals.
    pub(super) fn line_up(&mut self, order: Order, permits: u32, now: Moment) {
        if self.nodes == 0 || self.has_turn(now) && !self.has_rivals(now) {
            return self.leave();
        }
        self.permits = permits;
        self.unserved_since.get_or_insert(now);
        let fits = |it: &Listed| it.order == order || !matches!(order, Order::Ticket(_));
        if !self.listed.as_ref().is_some_and(fits) {
            (self.serial, self.has_news) = ((self.serial + 1) % SERIALS, true);
            self.listed = Some(Listed {
                order,
                calls: vec![None; self.nodes],
                unanswered_since: Some(now),
                free_since: None,
                expects_release_until: now,
            });
        }
    }

    /// Leaves the list. If the lock had room for the process, it counts as served. Otherwise a process whose waits are
    /// too short for an attempt would stay at the front for ever.
    pub(super) fn leave(&mut self) {
        if self.listed.take().is_some() {
            self.has_news = true;
            if self.is_offered {
                self.served();
            }
        }
    }

    /// Records that the process has had its chance, so that its next wait lines up behind the others.
    pub(super) const fn served(&mut self) {
        (self.unserved_since, self.is_offered) = (None, false);
    }

    /// Records that the process has got the lock. That uses up its place and begins a turn, unless others were ahead.
    pub(super) fn won(&mut self, now: Moment) {
        self.served();
        if self.behind().is_some() {
            return;
        }
        if !self.has_turn(now) {
            self.turn_ends = now + TURN;
        }
        if self.listed.as_ref().is_some_and(|it| it.order != Order::Last || it.rank().is_some()) {
            self.leave();
        }
    }

    pub(super) fn end_turn(&mut self) {
        self.turn_ends = Moment::default();
    }

    /// Records that the free permits are gone. Only the first process tries for the next one.
    pub(super) fn refused(&mut self) {
        self.is_offered = false;
        for call in self.listed.iter_mut().flat_map(|it| it.calls.iter_mut().flatten()) {
            call.room = call.room.min(1);
        }
    }

    /// Records a release of any process.
    pub(super) fn released(&mut self, now: Moment) {
        if let Some(listed) = &mut self.listed {
            listed.calls.iter_mut().flatten().for_each(|call| call.room = call.room.max(1));
            listed.note_room(now);
        }
    }

    pub(super) const fn saw_rivals(&mut self) {
        self.rivals = Rivals::Known;
    }

    pub(super) fn forget_rivals(&mut self) {
        self.rivals = Rivals::KnownUntil(Moment::default());
    }

    /// Forgets the rivals soon, unless they are seen again.
    pub(super) fn doubt_rivals(&mut self, now: Moment) {
        if matches!(self.rivals, Rivals::Known) {
            self.rivals = Rivals::KnownUntil(now + FORGET_AFTER);
        }
    }

    /// Records a node's call. Returns whether it is a reason to try, or `None` if it is for an earlier place.
    pub(super) fn called(&mut self, node: usize, call: ListCall, now: Moment) -> Option<bool> {
        (self.is_deaf, self.is_offered) = (false, call.admits());
        if call.has_rivals {
            self.saw_rivals();
        }
        let (has_rivals, holds_all) =
            (self.has_rivals(now), self.has_turn(now) && self.permits == 1);
        let listed = self.listed.as_mut().filter(|_| call.serial == self.serial)?;
        let (rank, was_admitted) = (listed.rank(), listed.is_admitted());
        listed.calls[node] = Some(ListCall { room: call.room.min(self.permits), ..call });
        listed.unanswered_since = None;
        let has_moved = listed.rank() != rank;
        if has_moved {
            listed.free_since = None;
            listed.expects_release_until = if has_rivals { now + SHORT_HOLD } else { now };
        }
        listed.note_room(now);
        let has_become_first = has_moved && rank.is_some() && call.rank == 0;
        let should_try = has_become_first || listed.is_admitted() && !was_admitted && !holds_all;
        self.has_news |= call.must_answer;
        if rank.is_none() && call.admits() && !call.has_rivals {
            self.doubt_rivals(now);
        }
        Some(should_try)
    }

    pub(super) const fn has_news(&self) -> bool {
        self.has_news
    }

    /// When to ask for a roll call. The longer the lock stays free, the less often.
    fn roll_call_at(&self) -> Option<Moment> {
        let (rank, since) = (self.behind()?, self.listed.as_ref()?.free_since?);
        Some(since.max(self.sent_at) + (GRACE * rank).max(self.sent_at.saturating_since(since) / 2))
    }

    /// When [`Self::tick`] has something to do.
    pub(super) fn due_at(&self) -> Option<Moment> {
        let timeout = self.listed.as_ref()?.unanswered_since.map(|since| since + CALL_TIMEOUT);
        [Some(self.sent_at + self.renews_after), self.roll_call_at(), timeout]
            .into_iter()
            .flatten()
            .min()
    }

    /// Returns the update that is due.
    pub(super) fn tick(&mut self, now: Moment) -> Option<Update> {
        if let Some(listed) = &mut self.listed
            && listed.unanswered_since.take_if(|since| *since + CALL_TIMEOUT <= now).is_some()
        {
            self.is_deaf = true;
            listed.calls.fill(None);
        }
        if !std::mem::take(&mut self.has_news) && self.due_at().is_none_or(|at| at > now) {
            return None;
        }
        let roll_call = self.roll_call_at().filter(|at| *at <= now).and_then(|_| self.behind());
        self.sent_at = now;
        let place = self.listed.as_mut().map(|listed| {
            listed.unanswered_since.get_or_insert(now);
            (self.serial, listed.order)
        });
        let waited = now.saturating_since(self.unserved_since.unwrap_or(now));
        Some(Update { place, waited, permits: self.permits, roll_call })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_process_tries_out_of_turn_only_if_the_lock_stays_free_and_the_list_stands_still() {
        let at = |millis| Moment::from_origin(Duration::from_millis(millis));
        for (rank, room, until) in [(2, 1, 1_000), (1, 1, 1_500), (2, 0, 1_900)] {
            let mut list_view = ListView::new(1, 0.0);
            list_view.line_up(Order::Last, 1, at(0));
            let call =
                ListCall { serial: 1, rank: 2, room: 1, has_rivals: true, must_answer: false };
            list_view.called(0, call, at(0));
            list_view.called(0, ListCall { rank, room, ..call }, at(500));
            assert_eq!(list_view.holds_back_until(at(900)), Some(at(until)));
        }
    }
}
