//! Old methods of the client and its options.

use std::time::Duration;

use crate::config::DEFAULT_RETRIES;
use crate::{AcquireOptions, Error, LockRef, Redlock, Released, Resource};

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

impl Redlock {
    /// The old name of [`Redlock::queue_length`].
    #[deprecated(note = "use `queue_length`")]
    #[doc(hidden)]
    pub async fn queue<R>(&self, resource: R) -> Result<u32, Error>
    where
        R: TryInto<Resource, Error: Into<Error>>,
    {
        self.queue_length(resource).await
    }

    /// The old name of [`Redlock::release`].
    #[deprecated(note = "use `release`")]
    #[doc(hidden)]
    pub async fn release_timed(&self, held: impl Into<LockRef>) -> Result<Released, Error> {
        self.release(held).await
    }
}
