//! Runs a function while a lock is held.

use std::sync::Arc;

use super::renewal::Renewer;
use super::{Guard, Held};
use crate::client::spec::{Locks, Spec};
use crate::error::Error;

/// The result of [`Redlock::with_lock`](crate::Redlock::with_lock).
#[derive(Debug)]
#[must_use]
pub struct Outcome<T> {
    /// The return value of the work, also if the release failed.
    pub value: T,
    /// Whether the lock was valid until the work ended. If not, another client may have held the lock at the
    /// same time. The later holder has the higher fencing token.
    pub valid_to_the_end: bool,
    /// The result of the release. It is `Ok` if the lock was passed on to the next section.
    pub release: Result<(), Error>,
}

impl Renewer {
    /// Acquires locks, runs `work`, and releases them. A single one may be passed on to the next section.
    pub(crate) async fn run_section<T>(
        self: &Arc<Self>,
        locks: Locks,
        spec: Box<Spec>,
        work: impl AsyncFnOnce(Held) -> T,
    ) -> Result<Outcome<T>, Error> {
        let guard = Guard::acquire(self, locks, spec.for_section()).await?;
        let value = work(guard.held()).await;
        let valid_to_the_end = guard.is_valid();
        let release = guard.release().await;
        Ok(Outcome { value, valid_to_the_end, release })
    }
}
