//! The options that only the proxy, the Python package and the leases set. The modules `internal` and `testing` export them.

use std::time::Duration;

use super::process_note::MAX_NOTE_BYTES;
use super::{AcquireOptions, AttemptCounter, Caller, QueuePlace};
use crate::error::Error;
use crate::protocol::names::bounded;
use crate::protocol::step::Step;

impl AcquireOptions {
    /// Counts the attempts while they are made, for callers that may drop the future.
    #[must_use]
    pub(crate) fn count_attempts(self, counter: AttemptCounter) -> Self {
        Self { counter: Some(counter), ..self }
    }

    /// Waits in this place of the queue.
    #[must_use]
    pub(crate) fn in_place(self, place: QueuePlace) -> Self {
        Self { fifo: true, place: Some(place), ..self }
    }

    /// The same with `fifo`. Without it, the place keeps the waiter's precedence over later readers and permits.
    #[must_use]
    pub(crate) fn with_place(self, place: QueuePlace) -> Self {
        Self { place: Some(place), ..self }
    }

    /// Leaves it to the caller to go on after an outage.
    #[must_use]
    pub(crate) fn repeated_by_caller(self) -> Self {
        Self { caller: Caller::Repeater, ..self }
    }

    /// Gives the lock a minimum hold without a guard, if the nodes keep these.
    #[must_use]
    pub(crate) fn kept_by_nodes(self, minimum: Duration) -> Self {
        Self { min_hold: minimum, is_kept_by_nodes: true, ..self }
    }

    /// Names the step that an upgrade or a downgrade follows. This is for the proxy.
    #[must_use]
    pub(crate) fn after(self, step: &Step) -> Self {
        Self { follows: Some(step.only_number()), ..self }
    }

    /// Lets the request outlast a full queue and a broken connection.
    #[must_use]
    pub(crate) fn like_handle(self) -> Self {
        Self { caller: Caller::Handle, ..self }
    }

    /// Sets the time limit of a handle. This is for the Python package.
    #[must_use]
    pub(crate) fn with_time_limit(self, time: Duration) -> Self {
        Self { time_limit: Some(time), ..self }
    }

    /// Sets the note of a handle. This is for the Python package.
    pub(crate) fn with_note(self, note: &str) -> Result<Self, Error> {
        bounded("note", note, MAX_NOTE_BYTES)?;
        Ok(Self { note: Some(note.into()), ..self })
    }
}
