//! The options that only the proxy, the Python package and the leases set. They are not part of the stable interface.

use std::time::Duration;

use super::process_note::MAX_NOTE_BYTES;
use super::{AcquireOptions, Caller, QueuePlace};
use crate::core::holding::step::Step;
use crate::core::names::bounded;
use crate::error::Error;

impl AcquireOptions {
    /// Waits in this place of the queue. This is not part of the stable interface.
    #[doc(hidden)]
    #[must_use]
    pub fn in_place(self, place: QueuePlace) -> Self {
        Self { fifo: true, place: Some(place), ..self }
    }

    /// The same with `fifo`. Without it, the place keeps the waiter's precedence over later readers and permits.
    #[doc(hidden)]
    #[must_use]
    pub fn with_place(self, place: QueuePlace) -> Self {
        Self { place: Some(place), ..self }
    }

    /// Leaves it to the caller to go on after an outage. This is not part of the stable interface.
    #[doc(hidden)]
    #[must_use]
    pub fn repeated_by_caller(self) -> Self {
        Self { caller: Caller::Repeater, ..self }
    }

    /// Gives the lock a minimum hold without a guard, if the nodes keep these. This is not part of the stable
    /// interface.
    #[doc(hidden)]
    #[must_use]
    pub fn kept_by_nodes(self, minimum: Duration) -> Self {
        Self { min_hold: minimum, is_kept_by_nodes: true, ..self }
    }

    /// Names the step that an upgrade or a downgrade follows. This is for the proxy, and not part of the stable
    /// interface.
    #[doc(hidden)]
    #[must_use]
    pub fn after(self, step: &Step) -> Self {
        Self { follows: Some(step.only_number()), ..self }
    }

    /// Lets the request outlast a full queue and a broken connection. This is not part of the stable interface.
    #[doc(hidden)]
    #[must_use]
    pub fn like_handle(self) -> Self {
        Self { caller: Caller::Handle, ..self }
    }

    /// Sets the time limit of a handle. This is for the Python package, and not part of the stable interface.
    #[doc(hidden)]
    #[must_use]
    pub fn with_time_limit(self, time: Duration) -> Self {
        Self { time_limit: Some(time), ..self }
    }

    /// Sets the note of a handle. This is for the Python package, and not part of the stable interface.
    #[doc(hidden)]
    pub fn with_note(self, note: &str) -> Result<Self, Error> {
        bounded("note", note, MAX_NOTE_BYTES)?;
        Ok(Self { note: Some(note.into()), ..self })
    }
}
