//! The input and the output of the wait queue.
//!
//! `W` is the driver's handle of a waiter, and `L` an acquired lock. The queue never looks into them.

use std::time::Duration;

use smallvec::SmallVec;

use crate::protocol::op::Op;
use crate::protocol::wait::list::ListCall;
use crate::protocol::wait::progress::Progress;
use crate::protocol::wait::standing::Update;
use crate::protocol::want::Want;
use crate::time::Moment;

/// The order of waiters: the ticket, or the token clock when the waiter joined, and the request id.
pub(crate) type Position = (u64, u64);

/// The facts of a waiter that don't change.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Profile {
    pub(crate) want: Want,
    /// When it joined, as an event index.
    pub(crate) joined: u64,
    /// Whether the nodes know its place among the waiters of all processes.
    pub(crate) has_ticket: bool,
    pub(crate) lease: Duration,
    /// Its delay between attempts, with all of the jitter.
    pub(crate) longest_delay: Duration,
}

/// Where a waiter is in its retry plan, by its own timer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Deadline {
    Ahead,
    /// The last attempt is due.
    Reached,
    /// The last attempt should have ended long ago.
    Overdue,
}

/// Something that has happened. `ahead` is the number of requests with earlier tickets on the nodes, `roll` a random
/// number in `0.0..1.0`, and `event_index` the next event index.
pub(crate) enum Event<W, L> {
    /// A request begins to wait.
    Joined { position: Position, waiter: W, profile: Profile, progress: Progress, ahead: u32 },
    /// A waiter's future was polled. It goes on waiting unless there is an [`Action::Return`].
    Polled { position: Position, deadline: Deadline },
    /// A waiter's future was dropped.
    Left { position: Position },
    /// A waiter has renewed its ticket.
    TicketRenewed,
    /// The queue's task woke up. The last action is [`Action::Sleep`] or [`Action::End`].
    Tick,
    /// An attempt has acquired the lock. `free` is the number of permits that are left, if that is known.
    Won { position: Position, lock: L, free: Option<u32>, roll: f64 },
    /// An attempt has failed.
    Failed { position: Position, progress: Progress, ahead: u32 },
    /// An attempt was dropped before its end, and undone.
    Abandoned { position: Position, progress: Progress },
    /// A request that is not in the queue has made an attempt.
    TriedAlone { want: Want, acquired: bool },
    /// A section has passed its lock on to the waiter that [`next_section`](super::WaitQueue::next_section) named.
    PassedOn { position: Position, lock: L, roll: f64 },
    /// This process is about to send a release with this `number`. The actions are for the time after that.
    Releasing { number: u64, release: Op, event_index: u64 },
    /// This process has sent a release, and the first waiter should try at this time.
    Released { try_at: Moment },
    /// A node has published a release, or `None` if a subscription to it has begun.
    Published { node: usize, release: Option<u64>, event_index: u64 },
    /// A node has published a release of this process to this many subscribers, including this process.
    PublishedTo { subscribers: u32 },
    /// A node has told the process of its place on the waiting list.
    Called { node: usize, call: ListCall },
}

/// Something that the driver must do. The order of actions matters.
pub(crate) enum Action<W, L> {
    /// Make an attempt, and report its end. Until then, the request keeps its progress, and not the queue.
    Attempt { position: Position, waiter: W, progress: Progress },
    /// Have the waiter's future polled.
    Wake(W),
    /// Have the queue's task send [`Event::Tick`].
    WakeTask,
    /// Give back a lock that no waiter takes.
    Undo(L),
    /// Send the release without `PUBLISH`, since an attempt is right behind it.
    Withhold,
    /// Send a withheld release again, with `PUBLISH`.
    Publish(Op),
    /// Send [`Event::Released`] with this time once the release was sent.
    ReportRelease { try_at: Moment },
    /// Take, renew or leave the place on the waiting list of each node.
    UpdateList(Update),
    /// End the wait of the future that was polled. It has left the queue.
    Return(Exit<L>),
    /// Send the next [`Event::Tick`] at this time at the latest.
    Sleep(Moment),
    /// Remove the queue, which has been idle for long enough.
    End,
}

/// How a wait ends. The progress replaces that of the request, if there is any.
pub(crate) enum Exit<L> {
    Acquired(L),
    /// Its retry plan is over.
    Refused(Option<Progress>),
    /// It has lost its place, and begins again unless its retry plan is over.
    Dismissed(Option<Progress>),
    /// It has shown that it still runs, and joins the queue again at the same position.
    Rejoin(Progress),
}

/// Most events have two actions at most, which need no allocation.
pub(crate) type Actions<W, L> = SmallVec<Action<W, L>, 2>;
