//! Old methods of the options. `redlock/api/deprecated.rs` has those of the client.

use std::time::Duration;

use crate::AcquireOptions;
use crate::config::DEFAULT_RETRIES;

impl AcquireOptions {
    /// Like [`wait`](Self::wait), but the request also ends after the default number of retries.
    #[deprecated(note = "use `wait`, with `retries` if they should limit the request too")]
    #[must_use]
    pub const fn deadline(mut self, deadline: Duration) -> Self {
        self.wait = Some(deadline);
        if self.retries.is_none() {
            self.retries = Some(DEFAULT_RETRIES);
        }
        self
    }
}
