//! A lock that is renewed automatically while it is held, and released when the guard is dropped.
//!
//! Invariant: a lock that was released or lost is not renewed. A loss is reported once, no later than the end
//! of the validity that this process knows.

mod convert;
mod renewal;

use std::ops::Deref;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use parking_lot::Mutex;
use tokio_util::sync::{CancellationToken, DropGuard};
#[cfg(feature = "tracing")]
use tracing::{Instrument as _, Span};

use crate::clock::Moment;
use crate::compat::deprecated::events::guard_released;
use crate::config::AcquireOptions;
use crate::core::names::Resource;
use crate::core::quorum::hold_outcome::HoldOutcome;
use crate::core::validity::LossReason;
use crate::error::Error;
use crate::observer::Event;
use crate::redlock::{Grant, Redlock};

/// A held lock, for the work that needs it: the token, the validity, and a signal if the lock is lost.
///
/// Clones refer to the same lock. Dropping them has no effect; the [`Guard`] releases the lock.
#[derive(Clone, derive_more::Debug)]
#[debug("Held({grant:?}, lost: {:?})", loss.reason())]
pub struct Held {
    grant: Grant,
    pub(crate) loss: Arc<LossSignal>,
}

impl Held {
    /// Completes when the lock is lost. If the lock is released before that, it never completes.
    pub async fn lost(&self) -> LossReason {
        self.loss.token.cancelled().await;
        self.loss.reason().unwrap_or(LossReason::Expired)
    }

    /// A token that is cancelled when the lock is lost.
    ///
    /// Each call returns a token of its own. The caller may cancel it, too, which has no effect on the lock.
    pub fn lost_token(&self) -> CancellationToken {
        self.loss.token.child_token()
    }

    /// Whether the lock is lost because it was [revoked](Redlock::revoke). The reason is [`LossReason::Gone`] then.
    ///
    /// The nodes keep such a lock until the guard is released or dropped, or until its lease ends. So if the work ends
    /// soon, it does not overlap with that of the next holder.
    pub fn is_revoked(&self) -> bool {
        self.loss.is_revoked.load(Ordering::Acquire)
    }

    /// Calls `handler` once when the lock is lost, or at once if it was lost before. It is not called for a
    /// release. [`Grant::is_valid`] is `false` by then. The handler must not block; its panic is caught.
    pub fn on_lost(&self, handler: impl FnOnce(LossReason) + Send + 'static) {
        self.loss.handlers.lock().push(Box::new(handler));
        self.loss.run_handlers();
    }
}

impl Deref for Held {
    type Target = Grant;

    fn deref(&self) -> &Grant {
        &self.grant
    }
}

/// Reports the loss of a guard's lock.
pub(crate) struct LossSignal {
    /// When the guard was created.
    pub(crate) since: Moment,
    token: CancellationToken,
    /// How the guard ended: released or lost.
    end: OnceLock<Result<(), LossReason>>,
    /// Set before the loss is reported.
    is_revoked: AtomicBool,
    handlers: Mutex<Vec<Handler>>,
}

type Handler = Box<dyn FnOnce(LossReason) + Send>;

impl LossSignal {
    fn new(since: Moment) -> Arc<Self> {
        let token = CancellationToken::new();
        let is_revoked = AtomicBool::new(false);
        Arc::new(Self {
            since,
            token,
            end: OnceLock::new(),
            is_revoked,
            handlers: Mutex::default(),
        })
    }

    /// Calls the handlers after a loss, and drops them after a release.
    fn run_handlers(&self) {
        let Some(end) = self.end.get() else { return };
        let handlers = std::mem::take(&mut *self.handlers.lock());
        if let Err(reason) = *end {
            for handler in handlers {
                let _ = catch_unwind(AssertUnwindSafe(|| handler(reason)));
            }
        }
    }

    pub(crate) fn reason(&self) -> Option<LossReason> {
        self.end.get()?.err()
    }

    /// Reports a loss. Returns `false` if the guard had ended before.
    pub(crate) fn report(&self, reason: LossReason) -> bool {
        let is_first = self.end.set(Err(reason)).is_ok();
        if is_first {
            self.token.cancel();
            self.run_handlers();
        }
        is_first
    }
}

/// A held lock that is renewed in the background until it is released or dropped.
///
/// [`Guard::release`] is the reliable way to release the lock: it waits for the nodes, and returns
/// an error if the lock may still be held. Dropping the guard releases the lock in the background.
/// Either way, all clones of its [`Held`] are no longer valid.
///
/// # At the end of the program
///
/// If the tokio runtime shuts down while the guard exists, or soon after the guard was dropped, the
/// shutdown waits until a quorum of nodes has released the lock. So the lock is free at once, also if
/// `main` returns an error or panics. If nodes don't respond, the shutdown waits for one second at
/// most, and the lock stays until its lease ends. It also stays if the process ends without a
/// shutdown of the runtime: by [`std::process::exit`], an abort or a signal, or if the runtime is in
/// a `static`.
///
/// To see errors of the release, release the lock before the result of the work is returned:
///
/// ```
/// # async fn report() -> Result<(), std::io::Error> { Ok(()) }
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// # let redlock = everlock::Redlock::builder().memory_nodes(5).connect().await?;
/// let guard = redlock.lock("reports:daily", everlock::AcquireOptions::new()).await?;
/// let result = report().await; // no `?` here
/// guard.release().await?;
/// result?;
/// # Ok(())
/// # }
/// ```
#[derive(derive_more::Debug)]
#[debug("Guard({held:?})")]
#[must_use = "a guard that is dropped releases its lock"]
pub struct Guard {
    redlock: Redlock,
    held: Held,
    options: AcquireOptions,
    /// Ends the renewal when it is dropped.
    renewal: Option<DropGuard>,
}

impl Guard {
    /// The held lock, for tasks that need it.
    pub fn held(&self) -> Held {
        self.held.clone()
    }

    /// Ends the renewal and releases the lock.
    ///
    /// The error is [`Error::Lost`] if the lock was lost before, else one of [`Redlock::release`]. All clones
    /// of [`Guard::held`] are no longer valid, even after an error. Within
    /// [`min_hold`](AcquireOptions::min_hold), the lock stays until that is over. If the future is dropped, the release
    /// continues in the background.
    pub async fn release(mut self) -> Result<(), Error> {
        self.renewal = None;
        if !self.end() {
            if self.is_revoked() {
                // If this fails, it is repeated in the background.
                let _ = self.redlock.release(&self.held.grant).await;
            }
            return Err(Error::Lost);
        }
        if self.pass_on_locally() {
            self.note_released(Some(HoldOutcome::Done));
            return Ok(());
        }
        if self.must_stay() {
            self.held.expire();
            self.note_released(Some(HoldOutcome::Done));
            return Ok(());
        }
        let (grant, age) = (&self.held.grant, self.age());
        let released = self.redlock.release_with_age(grant.with_minimum(), Some(age)).await;
        released.map(drop)
    }

    /// Ends the guard. Returns `false` if the lock was lost before.
    fn end(&self) -> bool {
        let loss = &self.held.loss;
        let is_held = loss.end.get_or_init(|| Ok(())).is_ok();
        if is_held {
            loss.run_handlers();
            if let Some(observer) = &self.redlock.inner.observer {
                observer.event(&guard_released(self.age()));
            }
        }
        is_held
    }

    /// Whether the lock must stay until its lease ends. The first lease covers a `min_hold` that the nodes don't keep.
    fn must_stay(&self) -> bool {
        !self.held.has_minimum() && self.age() < self.options.min_hold
    }

    fn age(&self) -> Duration {
        let now = self.redlock.inner.clock.now();
        now.saturating_since(self.held.loss.since)
    }

    /// Reports a release without the nodes' responses.
    fn note_released(&self, outcome: Option<HoldOutcome>) {
        let event = Event::Released { outcome, held: Some(self.age()), took: Duration::ZERO };
        self.redlock.inner.event(&event);
    }

    /// Passes the lock on to the next section of this process, if there is one.
    fn pass_on_locally(&self) -> bool {
        let grant = &self.held.grant;
        let queue = || self.redlock.group(&grant.key).waiting.queue(&grant.key);
        let queue = grant.next_tokens.and_then(|_| queue());
        queue.is_some_and(|queue| queue.pass_on_locally(grant))
    }
}

impl Deref for Guard {
    type Target = Held;

    fn deref(&self) -> &Held {
        &self.held
    }
}

impl Drop for Guard {
    fn drop(&mut self) {
        // After `release`, there is nothing to do.
        let unreleased = self.renewal.take().is_some();
        if unreleased && self.end() {
            self.note_released(None);
            if self.pass_on_locally() {
                return;
            }
            if self.must_stay() {
                self.held.expire();
            } else {
                self.redlock.finish_in_background(&self.held.grant);
            }
        } else if unreleased && self.is_revoked() {
            self.redlock.release_in_background(&self.held.grant);
        }
    }
}

impl Redlock {
    /// Acquires the lock, with the errors of [`Redlock::acquire`], and renews it in the background until the
    /// guard is released or dropped, for `max_hold` at most. See [`Guard`] for the end of the program.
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
        let options = options.checked(self.inner.max_lease())?;
        let grant = self.acquire(resource, self.for_guard(&options)?).await?;
        Ok(self.guard(grant, options))
    }

    /// Starts to renew a grant.
    pub(crate) fn guard(&self, grant: Grant, options: AcquireOptions) -> Guard {
        let held = Held { grant, loss: LossSignal::new(self.inner.clock.now()) };
        let stop = CancellationToken::new();
        let renewal = Some(stop.clone().drop_guard());
        let guard =
            Guard { redlock: self.clone(), held: held.clone(), options: options.clone(), renewal };
        let redlock = self.clone();
        // The caller's span shows which lock was renewed or lost.
        #[cfg(feature = "tracing")]
        let span = self.inner.observer.as_ref().map_or_else(Span::none, |_| Span::current());
        let task = Arc::new((redlock, held, options, stop));
        self.inner.background.spawn(move || {
            let task = Arc::clone(&task);
            let renewing = async move {
                let (redlock, held, options, stop) = &*task;
                // A short section ends before this runs, and then needs no memory for renewals.
                if !stop.is_cancelled() {
                    stop.run_until_cancelled(Box::pin(renewal::renew(redlock, held, options)))
                        .await;
                }
            };
            #[cfg(feature = "tracing")]
            let renewing = renewing.instrument(span.clone());
            renewing
        });
        guard
    }
}
