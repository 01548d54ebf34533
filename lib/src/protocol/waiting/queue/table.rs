//! Runs a wait queue through a table of events, and compares its actions with the expected text.
//!
//! Waiters are numbered in their order. A waiter's lock has its number.

use std::collections::BTreeMap;
use std::time::Duration;

use super::{Action, Deadline, Event, Exit, Profile, WaitQueue};
use crate::names::Resource;
use crate::protocol::op::Op;
use crate::protocol::quorum::Failure;
use crate::protocol::waiting::list::{ListCall, ListView, Update};
use crate::protocol::waiting::retry::{FailedAttempt, Plan, Progress, Schedule};
use crate::protocol::want::Want;
use crate::time::Moment;

/// The delay of each waiter.
const DELAY: Duration = Duration::from_millis(200);
/// Each waiter gives up after this time.
const WAIT: Duration = Duration::from_secs(1);
pub(super) const HELD: Failure = Failure::Contended { free_in: None, split: false };

/// An event, without the fields that don't matter to the tests.
#[derive(Clone, Copy, Debug)]
pub(super) enum Input {
    /// A waiter joins after an attempt of its own has failed.
    Join(u64, Want),
    /// A waiter joins with a ticket, behind this many others on the nodes.
    JoinWithTicket(u64, u32),
    Poll(u64, Deadline),
    Leave(u64),
    Tick,
    Win(u64),
    /// A permit was won, and this many are still free.
    WinLeaving(u64, u32),
    Fail(u64, Failure),
    Abandon(u64),
    /// A section passes its lock on, if the queue lets it.
    PassOn,
    /// This process releases the lock, with this number.
    Release(u64),
    /// A node publishes the release with this number. Two nodes are a quorum.
    Publish(usize, u64),
    /// A node has published a release of this process to this many subscribers.
    Heard(u32),
    /// A node calls the present place, with its rank and the room of the lock.
    Called(usize, u32, u32),
}

/// The time in milliseconds, the event, and the actions.
pub(super) type Row = (u64, Input, &'static str);

struct Driver {
    queue: WaitQueue<u64, u64>,
    /// The progress of the waiters that are trying.
    trying: BTreeMap<u64, Progress>,
    event_index: u64,
    serial: u32,
}

/// For nodes that keep no waiting lists.
#[track_caller]
pub(super) fn check(rows: &[Row]) {
    check_with(ListView::new(0, 0.0), rows);
}

#[track_caller]
pub(super) fn check_with(list_view: ListView, rows: &[Row]) {
    let queue = WaitQueue::new(2, list_view, Moment::default());
    let mut driver = Driver { queue, trying: BTreeMap::new(), event_index: 0, serial: 0 };
    for (index, &(millis, input, expected)) in rows.iter().enumerate() {
        let now = Moment::from_origin(Duration::from_millis(millis));
        let actions = driver.event(input, now).map(|event| driver.queue.handle(event, now));
        let actions = actions.into_iter().flatten().map(|action| driver.perform(action, now));
        let mut actions: Vec<_> = actions.collect();
        actions.dedup();
        assert_eq!(actions.join(", "), expected, "row {index}: {input:?}");
    }
}

impl Driver {
    fn event(&mut self, input: Input, now: Moment) -> Option<Event<u64, u64>> {
        self.event_index += 1;
        let (event_index, roll) = (self.event_index, 0.0);
        Some(match input {
            Input::Join(id, want) => self.joined(id, want, None, now),
            Input::JoinWithTicket(id, ahead) => self.joined(id, Want::Whole, Some(ahead), now),
            Input::Poll(id, deadline) => Event::Polled { position: (id, 0), deadline },
            Input::Leave(id) => Event::Left { position: (id, 0) },
            Input::Tick => Event::Tick,
            Input::Win(id) => Event::Won { position: (id, 0), lock: id, free: None, roll },
            Input::WinLeaving(id, free) => {
                Event::Won { position: (id, 0), lock: id, free: Some(free), roll }
            }
            Input::Fail(id, reason) => {
                let mut progress = self.trying.remove(&id).unwrap();
                progress.last_failure = self.failure(reason, now);
                Event::Failed { position: (id, 0), progress, ahead: 0 }
            }
            Input::Heard(subscribers) => Event::PublishedTo { subscribers },
            Input::Called(node, rank, room) => {
                let call = ListCall {
                    serial: self.serial,
                    rank,
                    room,
                    has_rivals: true,
                    must_answer: false,
                };
                Event::Called { node, call }
            }
            Input::Abandon(id) => {
                Event::Abandoned { position: (id, 0), progress: self.trying.remove(&id).unwrap() }
            }
            Input::PassOn => {
                let (position, &lock, _) = self.queue.next_section(now)?;
                Event::PassedOn { position, lock, roll }
            }
            Input::Release(number) => {
                let release = Op::Inspect { lock: Resource::new("r").unwrap() };
                Event::Releasing { number, release, event_index }
            }
            Input::Publish(node, number) => {
                Event::Published { node, release: Some(number), event_index }
            }
        })
    }

    const fn failure(&self, reason: Failure, now: Moment) -> FailedAttempt {
        FailedAttempt {
            reason,
            votes: None,
            at: now,
            since: now,
            holder: None,
            proposed: self.event_index,
            roll: 0.0,
        }
    }

    fn joined(&self, id: u64, want: Want, ahead: Option<u32>, now: Moment) -> Event<u64, u64> {
        let deadline = Some(now + WAIT);
        let plan = Plan { retries: u32::MAX, delay: DELAY, jitter: Duration::ZERO, deadline };
        let (schedule, last_failure) = (Schedule::new(plan, now), self.failure(HELD, now));
        let profile = Profile {
            want,
            joined: self.event_index,
            has_ticket: ahead.is_some(),
            lease: Duration::from_secs(10),
            longest_delay: DELAY,
        };
        let progress = Progress { schedule, last_failure, patience: WAIT, blocks_others: false };
        let ahead = ahead.unwrap_or(0);
        Event::Joined { position: (id, 0), waiter: id, profile, progress, ahead }
    }

    fn perform(&mut self, action: Action<u64, u64>, now: Moment) -> String {
        let millis = |moment: Moment| moment.since_origin().as_millis();
        match action {
            Action::Attempt { waiter, mut progress, .. } => {
                progress.schedule.begin(now);
                self.trying.insert(waiter, progress);
                format!("try {waiter}")
            }
            Action::Wake(waiter) => format!("wake {waiter}"),
            Action::WakeTask => "task".to_owned(),
            Action::Undo(lock) => format!("undo {lock}"),
            Action::Withhold => "withhold".to_owned(),
            Action::Publish(_) => "publish".to_owned(),
            Action::ReportRelease { try_at } => {
                self.queue.handle(Event::Released { try_at }, now);
                format!("next at {}", millis(try_at))
            }
            Action::Return(Exit::Acquired(lock)) => format!("take {lock}"),
            Action::Return(Exit::Refused(_)) => "refused".to_owned(),
            Action::Return(Exit::Dismissed(_)) => "dismissed".to_owned(),
            Action::Return(Exit::Rejoin(_)) => "rejoin".to_owned(),
            Action::UpdateList(Update { place: None, .. }) => "leave list".to_owned(),
            Action::UpdateList(Update { roll_call: Some(_), .. }) => "roll call".to_owned(),
            Action::UpdateList(Update { place: Some((serial, order)), waited, .. }) => {
                let is_new = std::mem::replace(&mut self.serial, serial) != serial;
                match waited.as_millis() {
                    _ if !is_new => "renew".to_owned(),
                    0 => format!("line up {order:?}"),
                    waited => format!("line up {order:?} after {waited}"),
                }
            }
            Action::Sleep(until) => format!("sleep {}", millis(until)),
            Action::End => "end".to_owned(),
        }
    }
}
