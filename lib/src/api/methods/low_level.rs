//! The methods that take [`AcquireOptions`], and those that extend and release a lock without a guard.

use std::time::Duration;

use super::{name_of, names_of};
use crate::api::Redlock;
use crate::client::acquire::Tentative;
use crate::client::grant::Grant;
use crate::client::grant::lock_ref::LockRef;
use crate::client::guard::{Guard, Held, Outcome};
use crate::client::hold::{Extension, Released};
use crate::client::spec::{AcquireState, Locks, Minimum, Spec};
use crate::config::AcquireOptions;
use crate::error::{ConfigError, Error};
use crate::names::Resource;
use crate::protocol::op::NewLease;

/// # Low level: guards with options
///
/// These methods are for your own owner id, or your own plan of retries. By default they give up after two to three
/// seconds, whereas a handle goes on waiting.
impl Redlock {
    /// Acquires a lock with a guard, but gives up after two to three seconds by default, unlike
    /// [`Mutex::lock`](crate::sync::Mutex::lock).
    ///
    /// **Low-level.** Prefer the [handles](crate::sync), unless you need your own owner id or plan of retries.
    ///
    /// The lock is renewed in the background until the guard is released or dropped, for `max_hold` at most. See
    /// [`Guard`] for the end of the program. The errors are those of [`Redlock::acquire`].
    ///
    /// With an [owner id](AcquireOptions::owner), this call takes the lock over from a guard of this client that has
    /// the same id and name. That guard is lost before the request is sent, and neither renews nor releases the lock.
    /// An upgrade needs the read lock while it waits, so it takes over only when it is granted.
    /// The error is [`Error::Lost`] if another such call is still in progress when the lock is granted.
    ///
    /// ```
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// # let redlock = everlock::Redlock::builder().memory_nodes(5).connect().await?;
    /// let guard = redlock.lock("reports:daily", everlock::AcquireOptions::new()).await?;
    /// tokio::select! {
    ///     () = async { /* the work, with guard.token() for the storage */ } => {}
    ///     reason = guard.lost() => eprintln!("stopped: the lock is lost ({reason:?})"),
    /// }
    /// guard.release().await?;
    /// # Ok(())
    /// # }
    /// ```
    pub async fn lock<R>(&self, resource: R, options: AcquireOptions) -> Result<Guard, Error>
    where
        R: TryInto<Resource, Error: Into<Error>>,
    {
        let locking = self.acquire_guard(Locks::One(name_of(resource)?), Spec::of(options)?);
        locking.await
    }

    /// Acquires several locks with one guard, all or none, and gives up as soon as [`Redlock::lock`] does.
    ///
    /// **Low-level.** A handle does the same with [`also`](crate::sync::Mutex::also), and goes on waiting.
    ///
    /// The guard renews all of them. If one of them is lost, it reports the loss of all.
    ///
    /// It takes one round trip if all are free. While it waits for one of them, the request holds none, unless others
    /// keep taking them in turn: then it keeps those that it has for up to three seconds. The order of the
    /// names does not matter. [`Grant::tokens`] has a fencing token for each lock.
    ///
    /// ```
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// # let redlock = everlock::Redlock::builder().memory_nodes(5).connect().await?;
    /// let accounts = ["account:17", "account:42"];
    /// let guard = redlock.lock_all(accounts, everlock::AcquireOptions::new()).await?;
    /// for (account, token) in guard.tokens() {
    ///     println!("{} is written under token {token}", account.as_str());
    /// }
    /// guard.release().await?;
    /// # Ok(())
    /// # }
    /// ```
    pub async fn lock_all<R>(
        &self,
        resources: impl IntoIterator<Item = R>,
        options: AcquireOptions,
    ) -> Result<Guard, Error>
    where
        R: TryInto<Resource, Error: Into<Error>>,
    {
        self.acquire_guard(Locks::Several(names_of(resources)?), Spec::of(options)?).await
    }

    /// Runs `work` under a lock, but does not make a loss an error, unlike
    /// [`Mutex::with_lock`](crate::sync::Mutex::with_lock).
    ///
    /// **Low-level.** It gives up as soon as [`Redlock::lock`] does. Check the [`Outcome`] for a loss.
    ///
    /// The lock is renewed while the work runs, for `max_hold` at most. If the lock is lost, the work is not
    /// stopped: use [`Held::lost`] to react. If the work panics or the future is dropped, the lock is
    /// released in the background, as by a dropped [`Guard`](crate::Guard). The errors are those of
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
    /// [`Held::owner`](crate::Grant::owner) is the same for all of these sections, and a release by name and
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
        let resource = name_of(resource)?;
        let running = self.client.renewer.run_section(
            Locks::One(resource),
            self.checked(Spec::of(options)?)?,
            work,
        );
        running.await
    }
}

/// # Low level: locks without renewal
///
/// Nothing renews or releases these locks. You do both, in this process or in another one.
impl Redlock {
    /// Acquires a lock that nothing renews or releases, unlike [`Semaphore::acquire`](crate::sync::Semaphore::acquire)
    /// and the other methods of the handles.
    ///
    /// **Low-level.** While another owner holds the lock, the request waits and retries as the options say.
    ///
    /// If the [owner](AcquireOptions::owner) of the options holds the lock already, the request succeeds with
    /// a higher token, and the lease is extended if it is shorter than requested.
    ///
    /// The error is [`Error::Contended`] if another owner still holds the lock after all retries, and
    /// [`Error::Unavailable`] if no quorum of nodes responds, or if the client is
    /// [overloaded](Error::is_overloaded). After an error, or if the future is dropped,
    /// the attempts are undone in the background. On nodes that don't respond, the lock may stay until its
    /// lease ends.
    pub async fn acquire<R>(&self, resource: R, options: AcquireOptions) -> Result<Grant, Error>
    where
        R: TryInto<Resource, Error: Into<Error>>,
    {
        let name = name_of(resource)?;
        // In one statement, the future of each waiter would keep room for another copy of the request.
        let acquiring = self.acquire_tentatively(
            Locks::One(name),
            without_guard(options)?,
            AcquireState::default(),
        );
        acquiring.await.map(Tentative::take)
    }

    /// Acquires several locks that nothing renews or releases, all or none.
    ///
    /// **Low-level.** With the grant, you extend and release all of them.
    ///
    /// It takes 1 to 100 names. The options `fifo`, `exclusive`, `shared` and `permits` are not supported.
    /// The other errors are those of [`Redlock::acquire`]. If the future is dropped, locks that were acquired are released in the
    /// background.
    pub async fn acquire_all<R>(
        &self,
        resources: impl IntoIterator<Item = R>,
        options: AcquireOptions,
    ) -> Result<Grant, Error>
    where
        R: TryInto<Resource, Error: Into<Error>>,
    {
        let (locks, spec) = (Locks::Several(names_of(resources)?), without_guard(options)?);
        self.acquire_tentatively(locks, spec, AcquireState::default()).await.map(Tentative::take)
    }

    /// Extends the lease, so that it lasts for at least `lease` from now. A longer lease stays as it is.
    ///
    /// It is safe to retry, for example after [`Error::Unavailable`]. A failed extension does not release the
    /// lock. If the future is dropped, an extension that was sent still takes effect.
    ///
    /// A lock that has expired or was released is not acquired again. The error is [`Error::Lost`] if the
    /// given grant is no longer valid, and [`Error::NotHeld`] or [`Error::HeldByAnother`] if the nodes report
    /// it. After [`Error::Revoked`], the lock stays valid as before. If a minority of the nodes lacks the lock's key, they get it in the background.
    ///
    /// If you have only the lock's name and owner, add [`LockRef::valid_until`]. Otherwise a node that never got
    /// the lock counts as failed.
    pub async fn extend(
        &self,
        held: impl Into<LockRef>,
        lease: Duration,
    ) -> Result<Extension, Error> {
        self.client.extender.extend_to(held.into(), NewLease::AtLeast(lease)).await
    }

    /// Adds `by` to the remaining lease. If the sum exceeds the cluster's maximum lease, the error is
    /// [`ExtensionTooLong`](crate::ConfigError::ExtensionTooLong), and the lock is valid as before.
    ///
    /// A retry may add the time twice. If the holder dies, its lock stays for that much longer. So prefer
    /// [`Redlock::extend`], which has the other errors, too.
    pub async fn extend_by(
        &self,
        held: impl Into<LockRef>,
        by: Duration,
    ) -> Result<Extension, Error> {
        self.client.extender.extend_to(held.into(), NewLease::LongerBy(by)).await
    }

    /// Releases the lock of a grant, or the lock with this name and owner id.
    ///
    /// After `Ok`, this owner no longer holds the lock. [`Error::NotHeld`] and [`Error::HeldByAnother`] mean
    /// that there was nothing to release. After [`Error::Unavailable`], the lock may be held until its lease
    /// ends. With a grant, it is safe to retry.
    ///
    /// The release is repeated in the background on nodes that don't respond, also if the future is dropped.
    /// But a client that has not yet learned the nodes' time does so before it sends one.
    ///
    /// The grant and its clones are no longer valid as soon as the release is sent, even if it fails: another
    /// client may have acquired the lock.
    pub async fn release(&self, held: impl Into<LockRef>) -> Result<Released, Error> {
        self.client.releaser.release_with_age(held.into(), None).await.map(|ended| ended.released())
    }

    /// How often a lock with this remaining validity must be extended, if a single node has a shorter pause than that, as
    /// with `?init=30s&pause=5s`. Otherwise `None`.
    ///
    /// Begin each extension at most this long after the last one began, also if that has failed. Otherwise the lock can
    /// get a second holder when the node loses its data. Guards and leases do this by themselves.
    pub(crate) fn renew_within(&self, validity: Duration) -> Option<Duration> {
        self.client.group().renew_within(validity)
    }

    /// The part of this lease that is reserved for clock drift. The validity is shorter by that much.
    pub(crate) fn drift_of(&self, lease: Duration) -> Duration {
        self.client.group().drift_of(lease)
    }
}

/// The request for a lock without a guard. It can't have a minimum hold, since the release of a grant keeps none.
fn without_guard(options: AcquireOptions) -> Result<Spec, ConfigError> {
    let spec = Spec::of(options)?;
    let Minimum::ByLease(time) = spec.minimum else { return Ok(spec) };
    let bounds = "0 ms for a lock without a guard; remove it, or use `lock` or `lock_all`";
    Err(ConfigError::out_of_bounds("min_hold", &format!("{} ms", time.as_millis()), bounds))
}
