//! Takes events from the library's threads to the caller.
//!
//! Invariant: while the queue has events, the caller has been woken, or is about to be, unless it does not listen.

use std::sync::Arc;

use everlock::clock::Moment;
use parking_lot::Mutex;

use super::outcome::{Failure, Outcome};
use crate::Question;

/// While the caller collects nothing, warnings beyond this number of events are dropped.
const MOST_WITH_WARNINGS: usize = 100_000;

pub(super) enum Event {
    /// The call with this number has ended. Each call has one such event.
    Ended(u32, Outcome),
    /// The lock with this number is lost.
    Lost(u32),
    /// For the client with this number, with the time at which it arose.
    Warning(u32, String, Moment),
    /// For the callback of the client with this number.
    Question(u32, Question),
}

/// Tells the caller that there are events to collect. It runs on any thread, and must neither block nor use the calls.
pub type Wake = Box<dyn Fn() + Send>;

#[derive(Default)]
pub(super) struct Queue {
    events: Mutex<Vec<Event>>,
    wake: Mutex<Option<Wake>>,
}

impl Queue {
    /// Sets the function that wakes the caller. Without one, the events wait.
    pub(super) fn listen(&self, wake: Option<Wake>) {
        *self.wake.lock() = wake;
        if !self.events.lock().is_empty() {
            self.wake();
        }
    }

    fn wake(&self) {
        if let Some(wake) = &*self.wake.lock() {
            wake();
        }
    }

    pub(super) fn push(&self, event: Event) {
        let mut events = self.events.lock();
        let length = events.len();
        if length < MOST_WITH_WARNINGS || !matches!(event, Event::Warning(..)) {
            events.push(event);
        }
        drop(events);
        if length == 0 {
            self.wake();
        }
    }

    pub(super) fn take(&self) -> Vec<Event> {
        std::mem::take(&mut self.events.lock())
    }

    /// Turns the chosen outcomes into failures, and returns them as they were.
    pub(super) fn withdraw(
        &self,
        is_chosen: impl Fn(&Outcome) -> bool,
        failure: impl Fn() -> Failure,
    ) -> Vec<Outcome> {
        let mut events = self.events.lock();
        let withdrawn = events.iter_mut().filter_map(|event| match event {
            Event::Ended(_, outcome) if is_chosen(outcome) => {
                Some(std::mem::replace(outcome, Err(failure())))
            }
            _ => None,
        });
        withdrawn.collect()
    }
}

/// Ends a call when it is dropped, so also after a cancellation or a panic.
pub(super) struct Completion {
    queue: Arc<Queue>,
    call: u32,
    outcome: Option<Outcome>,
}

impl Completion {
    pub(super) const fn new(queue: Arc<Queue>, call: u32) -> Self {
        Self { queue, call, outcome: None }
    }

    pub(super) fn finish(mut self, outcome: Outcome) {
        self.outcome = Some(outcome);
    }
}

impl Drop for Completion {
    fn drop(&mut self) {
        // The caller knows which calls it has cancelled, and shows its own reason for these.
        let panicked =
            || Err(Failure::new("panic", "everlock has panicked: see the standard error output"));
        self.queue.push(Event::Ended(self.call, self.outcome.take().unwrap_or_else(panicked)));
    }
}
