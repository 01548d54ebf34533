//! The holder's view of a lock: its grant, and the signal that tells of a loss.
//!
//! Invariant: a signal ends once, by a release or by a loss, and each handler runs at most once.

use std::ops::Deref;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use tokio_util::sync::CancellationToken;

use crate::client::grant::Grant;
use crate::error::Error;
use crate::protocol::validity::LossReason;
use crate::runtime::executor::block_on;

/// A held lock, for the work that needs it: the token, the validity, and a signal if the lock is lost.
///
/// Clones refer to the same lock. Dropping them has no effect; the guard releases the lock.
///
/// The signals last through upgrades and downgrades. The token and the validity don't: after a conversion, get them
/// from the new guard.
#[derive(Clone, derive_more::Debug)]
#[debug("Held({grant:?}, lost: {:?})", signal.loss().map(|loss| loss.reason))]
pub struct Held {
    pub(super) grant: Arc<Grant>,
    pub(super) signal: Arc<Signal>,
    pub(super) hold: Weak<dyn Control>,
    pub(super) has_max_hold: bool,
}

impl Held {
    /// Completes when the lock is lost. If the lock is released before that, it never completes.
    pub async fn lost(&self) -> LossReason {
        self.signal.token().cancelled().await;
        self.signal.loss().map_or(LossReason::Expired, |loss| loss.reason)
    }

    /// A token that is cancelled when the lock is lost.
    ///
    /// Each call returns a token of its own. The caller may cancel it, too, which has no effect on the lock.
    pub fn lost_token(&self) -> CancellationToken {
        self.signal.token().child_token()
    }

    /// Whether the lock is lost because it was [revoked](crate::Redlock::revoke). The reason is [`LossReason::Gone`]
    /// then.
    ///
    /// The nodes keep such a lock until the guard is released or dropped, or until its lease ends. So if the work ends
    /// soon, it does not overlap with that of the next holder.
    pub fn is_revoked(&self) -> bool {
        self.signal.is_revoked()
    }

    /// Calls `handler` once when the lock is lost, or at once if it was lost before. It is not called for a
    /// release. [`Grant::is_valid`] is `false` by then. The handler must not block; its panic is caught.
    /// It may run on a [thread of the library](crate#runtimes-and-blocking-work).
    pub fn on_lost(&self, handler: impl FnOnce(LossReason) + Send + 'static) {
        self.signal.handlers.lock().push(Box::new(handler));
        self.signal.notify();
    }

    /// Moves the [time limit](crate::Mutex::time_limit) to this time from now, or gives the lock one. It renews the lock
    /// at once, and returns when the nodes have confirmed that. Call it whenever the work has made progress.
    ///
    /// ```
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> Result<(), everlock::Error> {
    /// # let redlock = everlock::Redlock::builder().memory_nodes(5).connect().await?;
    /// # async fn import(_: u32) {}
    /// let minute = std::time::Duration::from_secs(60);
    /// let guard = redlock.mutex("import").time_limit(minute).lock().await?;
    /// for page in 0..100 {
    ///     import(page).await; // If this hangs, the lock ends after a minute.
    ///     guard.set_time_limit(minute).await?;
    /// }
    /// guard.release().await?;
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// A limit that is moved closer does not shorten [`remaining`](Grant::remaining). The lock then ends with its present
    /// lease.
    ///
    /// The error is [`Error::Lost`] if the lock is lost or released. After [`Error::Unavailable`], the limit has moved, and
    /// the renewals go on towards it. [`Error::Config`] changes nothing: the time is below
    /// 10 ms or the rest of `min_hold`, or the lock has a `max_hold`.
    ///
    /// Without an async runtime, call [`blocking_set_time_limit`](Self::blocking_set_time_limit).
    ///
    /// # Cancel safety
    ///
    /// If the future is dropped after its first poll, the limit has moved, and the renewals go on towards it.
    pub async fn set_time_limit(&self, time: Duration) -> Result<(), Error> {
        let hold = self.hold.upgrade().ok_or(Error::Lost)?;
        tokio::select! {
            biased;
            _ = self.lost() => Err(Error::Lost),
            moved = hold.move_limit(time) => moved,
        }
    }

    /// Like [`set_time_limit`](Self::set_time_limit), for programs [without an async runtime](crate::blocking).
    ///
    /// ```
    /// # fn main() -> Result<(), everlock::Error> {
    /// # let redlock = everlock::Redlock::builder().memory_nodes(5).connect_blocking()?;
    /// # fn import(_: u32) {}
    /// let minute = std::time::Duration::from_secs(60);
    /// redlock.mutex("import").time_limit(minute).with_lock(|held| {
    ///     (0..100).try_for_each(|page| {
    ///         import(page);
    ///         held.blocking_set_time_limit(minute)
    ///     })
    /// })??;
    /// # Ok(())
    /// # }
    /// ```
    pub fn blocking_set_time_limit(&self, time: Duration) -> Result<(), Error> {
        block_on(self.set_time_limit(time))?
    }

    /// The time until the limit. This is for the Python package.
    pub(crate) fn rest_of_time_limit(&self) -> Option<Duration> {
        self.hold.upgrade()?.rest()
    }

    /// Lets the lock last for this time from now, at least, but not beyond its time limit.
    pub(crate) async fn extend(&self, lease: Duration) -> Result<(), Error> {
        self.hold.upgrade().ok_or(Error::Lost)?.extend(lease).await
    }

    /// Why the lock is lost, if it is. It notices that the validity has just ended even before [`Self::lost`]
    /// completes.
    pub(crate) fn loss(&self) -> Option<LossCause> {
        let hold = self.hold.upgrade();
        let loss = self.signal.loss().or_else(|| hold.as_ref()?.expiry())?;
        Some(match loss.reason {
            _ if loss.is_revoked => LossCause::Revoked,
            LossReason::Gone => LossCause::Gone,
            LossReason::HeldTooLong if self.has_max_hold => LossCause::MaxHold,
            LossReason::HeldTooLong => LossCause::TimeLimit,
            LossReason::Expired => LossCause::Expired,
        })
    }

    /// Ends the renewals, and marks the lock as lost. Nothing releases it afterwards, so it ends with its lease.
    pub(crate) fn disown(&self) {
        if let Some(hold) = self.hold.upgrade() {
            hold.disown();
        }
    }
}

/// Why a lock is lost, in more detail than [`LossReason`] has.
#[derive(Clone, Copy, Debug, PartialEq, Eq, strum::IntoStaticStr)]
#[strum(serialize_all = "snake_case")]
#[cfg_attr(
    not(feature = "internal"),
    allow(unnameable_types, reason = "no public signature has it")
)]
pub enum LossCause {
    /// No renewal has succeeded in time, or the lock is not renewed.
    Expired,
    /// The nodes no longer have it, or a later request has its owner id.
    Gone,
    /// An operator has revoked it.
    Revoked,
    /// It has reached its time limit.
    TimeLimit,
    /// The last lease of its maximum hold has ended.
    MaxHold,
}

/// The methods with which a [`Held`] reads and changes its acquisition.
pub(super) trait Control: Send + Sync {
    /// Moves the time limit to this time from now, and renews the lock.
    fn move_limit(&self, time: Duration) -> BoxFuture<'_, Result<(), Error>>;

    /// The time until the limit, if there is one.
    fn rest(&self) -> Option<Duration>;

    /// See [`Held::extend`].
    fn extend(&self, lease: Duration) -> BoxFuture<'_, Result<(), Error>>;

    /// The loss that is about to be signalled, if the validity of the present term has ended.
    fn expiry(&self) -> Option<Loss>;

    /// See [`Held::disown`].
    fn disown(&self);
}

impl Deref for Held {
    type Target = Grant;

    fn deref(&self) -> &Grant {
        &self.grant
    }
}

/// How a lock was lost.
#[derive(Clone, Copy)]
pub(super) struct Loss {
    pub(super) reason: LossReason,
    pub(super) is_revoked: bool,
}

impl Loss {
    pub(super) const EXPIRED: Self = Self { reason: LossReason::Expired, is_revoked: false };
    pub(super) const GONE: Self = Self { reason: LossReason::Gone, is_revoked: false };
    pub(super) const REVOKED: Self = Self { reason: LossReason::Gone, is_revoked: true };
}

/// Tells the work how its acquisition has ended.
#[derive(Default)]
pub(super) struct Signal {
    /// Empty while the lock is held. Then it has the loss, or `None` after a release.
    end: OnceLock<Option<Loss>>,
    /// Created on first use, because most holders never wait for a loss.
    token: OnceLock<CancellationToken>,
    handlers: Mutex<Vec<Handler>>,
}

type Handler = Box<dyn FnOnce(LossReason) + Send>;

impl Signal {
    /// Records how the acquisition has ended, unless it has ended before. Returns whether it has recorded that. The
    /// caller must then call [`Self::notify`].
    pub(super) fn end(&self, loss: Option<Loss>) -> bool {
        let is_first = self.end.set(loss).is_ok();
        if is_first && loss.is_some() {
            self.token().cancel();
        }
        is_first
    }

    /// Calls the handlers after a loss, and drops them after a release. They may use the guard, so the caller must hold
    /// no mutex.
    pub(super) fn notify(&self) {
        let Some(end) = self.end.get() else { return };
        let handlers = std::mem::take(&mut *self.handlers.lock());
        if let Some(Loss { reason, .. }) = *end {
            for handler in handlers {
                let _ = catch_unwind(AssertUnwindSafe(|| handler(reason)));
            }
        }
    }

    pub(super) fn has_handlers(&self) -> bool {
        !self.handlers.lock().is_empty()
    }

    pub(super) fn is_revoked(&self) -> bool {
        self.loss().is_some_and(|loss| loss.is_revoked)
    }

    fn token(&self) -> &CancellationToken {
        self.token.get_or_init(CancellationToken::new)
    }

    pub(super) fn loss(&self) -> Option<Loss> {
        *self.end.get()?
    }
}
