//! What the work under a lock sees of it: the grant, and the signal of a loss.
//!
//! Invariant: a signal ends once, by a release or by a loss, and each handler runs at most once.

use std::ops::Deref;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::{Arc, OnceLock};

use parking_lot::Mutex;
use tokio_util::sync::CancellationToken;

use crate::core::validity::LossReason;
use crate::redlock::Grant;

/// A held lock, for the work that needs it: the token, the validity, and a signal if the lock is lost.
///
/// Clones refer to the same lock. Dropping them has no effect; the guard releases the lock.
///
/// The signals last through upgrades and downgrades. The token and the validity don't: after a conversion, get them
/// from the new guard.
#[derive(Clone, derive_more::Debug)]
#[debug("Held({grant:?}, lost: {:?})", signal.loss().map(|loss| loss.reason))]
pub struct Held {
    pub(super) grant: Grant,
    pub(super) signal: Arc<Signal>,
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
    /// `None` inside after a release.
    end: OnceLock<Option<Loss>>,
    /// Most locks are released without a look at it.
    token: OnceLock<CancellationToken>,
    handlers: Mutex<Vec<Handler>>,
}

type Handler = Box<dyn FnOnce(LossReason) + Send>;

impl Signal {
    /// Records the end, unless there was one before. [`Self::notify`] must follow.
    pub(super) fn end(&self, loss: Option<Loss>) {
        if self.end.set(loss).is_ok() && loss.is_some() {
            self.token().cancel();
        }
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
