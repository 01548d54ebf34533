//! Runs a function while a lock is held.

use crate::config::AcquireOptions;
use crate::core::names::Resource;
use crate::error::Error;
use crate::redlock::spec::{Locks, Spec};
use crate::redlock::{Held, Redlock};

/// The result of [`Redlock::with_lock`].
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

impl Redlock {
    /// Acquires the lock, runs `work`, and releases the lock.
    ///
    /// **Low-level.** Prefer [`Mutex::with_lock`](crate::sync::Mutex::with_lock), which makes a loss an error.
    ///
    /// The lock is renewed while the work runs, for `max_hold` at most. If the lock is lost, the work is not
    /// stopped: use [`Held::lost`] to react. If the work panics or the future is dropped, the lock is
    /// released in the background, as by a dropped [`Guard`](crate::redlock::Guard). The errors are those of
    /// [`Redlock::acquire`].
    ///
    /// # Sections of one process
    ///
    /// The time during which one call holds the lock is a *section*. If other calls of `with_lock` wait in
    /// this client when a section ends, the lock is passed on to the first of them without a request to the
    /// nodes. This makes many short sections about ten times as fast. Each section has its own signal of
    /// loss, and a fencing token that is higher than those of all earlier holders and lower than those of all
    /// later ones.
    ///
    /// The lock is released on the nodes instead, and the next section acquires it there,
    ///
    /// - when the process has passed it on for half a second;
    /// - after eight sections in a row, or after 20 to 100 ms if that is longer, so that other processes get the
    ///   lock;
    /// - if the next call began to wait after the lock was requested from the nodes, or has another lease or
    ///   [note](crate::sync::Mutex::note);
    /// - if less than two thirds of the lease are left.
    ///
    /// On the nodes, the lock keeps the owner id and the token of the first section. So
    /// [`Held::owner`](crate::redlock::Grant::owner) is the same for all of these sections, and a release by name and
    /// owner id takes the lock from the present section. Calls with the options `owner`, `fifo`, `min_hold`,
    /// `permits`, `shared` or `exclusive` always acquire and release the lock on the nodes.
    ///
    /// ```
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// use everlock::{AcquireOptions, Redlock};
    ///
    /// // In-memory nodes; in production `.node_urls(["redis://…", …])`.
    /// let redlock = Redlock::builder().memory_nodes(5).connect().await?;
    /// let outcome = redlock
    ///     .with_lock("orders:42", AcquireOptions::new(), async |held| {
    ///         // Send the token to the storage, which refuses lower ones.
    ///         format!("written under token {}", held.token())
    ///     })
    ///     .await?;
    /// assert!(outcome.valid_to_the_end && outcome.release.is_ok());
    /// println!("{}", outcome.value);
    /// # Ok(())
    /// # }
    /// ```
    pub async fn with_lock<R, T, F>(
        &self,
        resource: R,
        options: AcquireOptions,
        work: F,
    ) -> Result<Outcome<T>, Error>
    where
        R: TryInto<Resource, Error: Into<Error>>,
        F: AsyncFnOnce(Held) -> T,
    {
        let resource = resource.try_into().map_err(Into::into)?;
        let running =
            self.run_section(Locks::One(resource), Spec::of(options, self.lease_limit())?, work);
        running.await
    }

    /// Acquires locks, runs `work`, and releases them. A single one may be passed on to the next section.
    pub(crate) async fn run_section<T>(
        &self,
        locks: Locks,
        spec: Spec,
        work: impl AsyncFnOnce(Held) -> T,
    ) -> Result<Outcome<T>, Error> {
        let guard = self.acquire_guard(locks, spec.for_section()).await?;
        let value = work(guard.held()).await;
        let valid_to_the_end = guard.is_valid();
        let release = guard.release().await;
        Ok(Outcome { value, valid_to_the_end, release })
    }
}
