//! The names that methods had in earlier releases.

use crate::core::names::Resource;
use crate::error::Error;
use crate::redlock::{LockRef, Redlock, Released};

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
