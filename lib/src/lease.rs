//! Leases: one owner at a time, for a limited time that is renewed in the background.
//!
//! The trait [`Lease`] has three backends: [`memory`] (in this process), [`redlock`] (a quorum of
//! Redis nodes) and, with the feature `kubernetes`, `kubernetes` (a `coordination.k8s.io` Lease).
//! `docs/guides/recipes.md#leader-election` has examples. For another backend, implement [`Backend`] and pass it to
//! [`ManagedLease`]; the repository's `testkit` has tests for it.
//!
//! ```
//! # #[tokio::main(flavor = "current_thread")]
//! # async fn main() -> Result<(), Box<dyn std::error::Error>> {
//! use everlock::lease::{Lease, LeaseOptions, memory::MemoryLeases};
//! use std::time::Duration;
//!
//! let leases = MemoryLeases::new(); // shared by all contenders
//! let options = |owner| LeaseOptions::builder("scheduler", owner).ttl(Duration::from_secs(15));
//! let ours = leases.lease(options("node-a").build()?);
//! let theirs = leases.lease(options("node-b").build()?);
//!
//! let token = ours.acquire_with_token().await?.expect("the lease is free");
//! let _subscription = ours.on_lost(Box::new(|reason| eprintln!("stop: lost ({reason:?})")));
//! assert!(ours.check_alive()); // no request: call it before each step of the work
//! assert!(!theirs.acquire().await?);
//!
//! ours.release().await?;
//! let later = theirs.acquire_with_token().await?.expect("the lease is free again");
//! assert!(later > token);
//! # Ok(())
//! # }
//! ```

mod backend;
#[cfg(feature = "kubernetes-unversioned")]
pub mod kubernetes;
mod managed;
pub mod memory;
pub(crate) mod options;
pub mod redlock;

use std::fmt;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

pub use backend::{AcquireResult, Backend, Defaults, Won};
pub use managed::ManagedLease;
pub use options::{LeaseOptions, LeaseOptionsBuilder};

use crate::error::ConfigError;
use crate::protocol::validity::LossReason;
pub use crate::subscription::Subscription;

/// The future of an operation; it may be sent between threads.
pub type LeaseFuture<'a, T> = Pin<Box<dyn Future<Output = Result<T, LeaseError>> + Send + 'a>>;

/// A function that is called with the reason of each loss.
pub type LostHandler = Box<dyn Fn(LossReason) + Send + Sync>;

/// A lease: held by one owner at a time, for a limited time, and renewed while it is held.
///
/// A *term* is the time from a successful acquire to the loss or the release. No acquire ends the
/// term of another lease, even if that has the same owner.
///
/// All futures may be dropped at any await point. An acquire that is dropped completes in the
/// background. If it succeeds, the lease is released, unless another acquire has returned it. A
/// release that is dropped completes, too. Dropping the lease ends the renewal and releases it in the
/// background.
pub trait Lease: Send + Sync + fmt::Debug {
    /// The options that the lease was built with.
    fn options(&self) -> &LeaseOptions;

    /// Acquires the lease. Returns `true` if this lease holds it, and `false` if another holder
    /// does. After an error this is not known: a term that existed before goes on until it
    /// expires, and a new one is not begun.
    ///
    /// If the lease is held already, this renews it, in the same term and with the same token. If
    /// the renewal finds that the lease was lost, the handlers are called as for any other loss.
    ///
    /// If the holder has the name of this owner, as after a restart of the process, this waits for
    /// up to one ttl. It then acquires the lease, unless that holder has renewed its term.
    fn acquire(&self) -> LeaseFuture<'_, bool>;

    /// Whether the backend has fencing tokens. If not, use [`Lease::acquire`].
    fn supports_tokens(&self) -> bool;

    /// Like [`Lease::acquire`], but returns the fencing token of the term instead of `true`, and
    /// `None` instead of `false`.
    ///
    /// The token of each term is higher than those of all earlier ones, of any owner, also across
    /// releases, takeovers and restarts that the backend survives.
    fn acquire_with_token(&self) -> LeaseFuture<'_, Option<LeaseToken>>;

    /// Releases the lease; does nothing if it is not held. Before any request is sent, the renewal
    /// has stopped and [`Lease::check_alive`] returns `false`. After an error, other owners may have
    /// to wait until the lease expires; the release can be called again. Handlers of losses are not
    /// called.
    ///
    /// An acquire that is under way is released, too. It returns [`LeaseError::Superseded`], unless
    /// it succeeded before.
    fn release(&self) -> LeaseFuture<'_, ()>;

    /// Whether the lease is valid now. Sends no request. The validity is measured from the start of
    /// the request that acquired or renewed the lease, on a clock that counts suspended time.
    fn check_alive(&self) -> bool;

    /// The token of the present term; `None` if the lease is not valid. Sends no request. A caller can
    /// compare it with the result of an acquire, which may be outdated.
    fn token(&self) -> Option<LeaseToken>;

    /// Calls the handler with the reason of each loss, until the subscription is dropped. A release
    /// is not a loss.
    ///
    /// When a handler is called, [`Lease::check_alive`] returns `false` already. Handlers are called
    /// in the order in which they were added, and should not block. Panics of a handler are caught.
    /// If the lease was lost before and not acquired, denied or released since, the handler is
    /// called at once. Losses after the end of the runtime in which the lease was created are not reported.
    ///
    /// Handlers may run on a [thread of the library](crate#runtimes-and-blocking-work).
    fn on_lost(&self, handler: LostHandler) -> Subscription;

    /// Waits without a limit until this owner holds the lease, also through outages of the backend. It fails only if
    /// another attempt can't succeed. To end the wait, drop the future: a release does not end it.
    ///
    /// It tries four times within the ttl, and at least once a second.
    fn wait(&self) -> LeaseFuture<'_, ()> {
        Box::pin(until_won(self.options(), || async { Ok(self.acquire().await?.then_some(())) }))
    }

    /// Like [`Lease::wait`], but returns the fencing token of the term.
    fn wait_with_token(&self) -> LeaseFuture<'_, LeaseToken> {
        Box::pin(until_won(self.options(), || self.acquire_with_token()))
    }

    /// Completes when a handler of [`Lease::on_lost`] would be called: at the next loss, or at once if the last term
    /// was lost. A release is not a loss. In the leases of this crate, a handler that blocks delays it only by a
    /// moment.
    fn lost(&self) -> Pin<Box<dyn Future<Output = LossReason> + Send + '_>> {
        let (sender, mut losses) = tokio::sync::mpsc::channel(1);
        let subscription = self.on_lost(Box::new(move |reason| _ = sender.try_send(reason)));
        Box::pin(async move {
            let _subscription = subscription;
            match losses.recv().await {
                Some(reason) => reason,
                None => std::future::pending().await,
            }
        })
    }
}

/// Repeats an acquire until it wins, or is refused.
async fn until_won<T, F>(options: &LeaseOptions, acquire: impl Fn() -> F) -> Result<T, LeaseError>
where
    F: Future<Output = Result<Option<T>, LeaseError>>,
{
    loop {
        match acquire().await {
            Ok(Some(won)) => return Ok(won),
            Ok(None) | Err(LeaseError::Unavailable { .. } | LeaseError::Superseded) => {}
            Err(error) => return Err(error),
        }
        tokio::time::sleep(Duration::from_secs(1).min(options.ttl() / 4)).await;
    }
}

/// Compiles the examples of the manual.
#[cfg(all(doctest, feature = "kubernetes"))]
#[doc = include_str!("../../docs/guides/recipes.md")]
struct Manual;

type BackendError = Arc<dyn std::error::Error + Send + Sync>;

/// Why an operation on a lease failed. If another owner holds the lease, that is a result and not an
/// error.
///
/// Its `Debug` output is the message. The variants distinguish an unknown outcome from a refused request.
#[derive(Clone, derive_more::Display)]
#[non_exhaustive]
pub enum LeaseError {
    /// The backend did not respond. The request may have taken effect.
    #[display("the lease's backend is unavailable: {cause}")]
    Unavailable {
        /// The failure.
        cause: BackendError,
    },
    /// The backend refuses the request, for example because a permission is missing. Do not repeat
    /// it.
    #[display("the lease's backend refuses the request: {cause}")]
    Refused {
        /// The backend's response.
        cause: BackendError,
    },
    /// The lease was released while it was being acquired.
    #[display("the lease was released while it was being acquired")]
    Superseded,
    /// The backend has no tokens: [`supports_tokens`](Lease::supports_tokens) is false.
    #[display("the lease's backend has no fencing tokens")]
    NoTokens,
    /// An option is out of its bounds, or the backend does not support it.
    #[display("{_0}")]
    Config(ConfigError),
}

impl std::error::Error for LeaseError {}

impl From<ConfigError> for LeaseError {
    fn from(error: ConfigError) -> Self {
        Self::Config(error)
    }
}

impl fmt::Debug for LeaseError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

impl LeaseError {
    /// The backend did not respond.
    pub fn unavailable(cause: impl Into<Box<dyn std::error::Error + Send + Sync>>) -> Self {
        let cause = cause.into().into();
        Self::Unavailable { cause }
    }

    /// The backend refuses the request.
    pub fn refused(cause: impl Into<Box<dyn std::error::Error + Send + Sync>>) -> Self {
        let cause = cause.into().into();
        Self::Refused { cause }
    }
}

/// A fencing token. Of two terms of one lease, the later one has the greater token, compared byte
/// by byte. Tokens of different leases or backends can't be compared.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, derive_more::Debug, derive_more::Display)]
#[debug("LeaseToken({_0})")]
pub struct LeaseToken(Arc<str>);

/// The digits of the largest number of 64 bits.
const DIGITS: usize = 20;

impl LeaseToken {
    /// The token with this text; for other backends.
    pub fn new(text: impl Into<Arc<str>>) -> Self {
        Self(text.into())
    }

    /// The token with these numbers, the most significant one first. They are padded with zeros, so
    /// that the texts have the order of the numbers.
    pub fn of_numbers(numbers: &[u64]) -> Self {
        let padded = numbers.iter().map(|number| format!("{number:0DIGITS$}"));
        Self(padded.collect::<Vec<_>>().join("-").into())
    }

    /// The text.
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl AsRef<str> for LeaseToken {
    fn as_ref(&self) -> &str {
        &self.0
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn the_order_of_tokens_is_that_of_their_numbers(one: [u64; 2], other: [u64; 2]) {
            let tokens = [one, other].map(|numbers| LeaseToken::of_numbers(&numbers));
            prop_assert_eq!(tokens[0].cmp(&tokens[1]), one.cmp(&other));
            prop_assert_eq!(tokens[0].as_str().cmp(tokens[1].as_str()), one.cmp(&other));
        }
    }

    #[test]
    fn a_tenth_term_is_later_than_a_ninth() {
        assert!(LeaseToken::of_numbers(&[10]) > LeaseToken::of_numbers(&[9]));
        assert!(LeaseToken::of_numbers(&[u64::MAX]) > LeaseToken::of_numbers(&[1 << 53]));
    }
}
