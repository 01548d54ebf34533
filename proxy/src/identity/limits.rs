//! The limits of each identity on this proxy: requests per second, and acquires in progress.
//!
//! All API keys of an identity share its counts, also if their licences have different limits. Each request
//! is judged by the lower of the proxy's limit and that of its own licence.
//!
//! Invariant: memory is bounded by the number of identities. Only the operator and the licence backend
//! create them. An acquire above a limit gets an error at once, and never waits for a permit.

use std::collections::HashMap;
use std::num::NonZeroU32;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use everlock_http_api::{Code, millis_up};
use governor::clock::{Clock as _, DefaultClock};
use governor::{DefaultKeyedRateLimiter, Quota, RateLimiter};
use hyper::header::RETRY_AFTER;
use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use super::{Caller, Identity};
use crate::problem::Problem;

/// A second in nanoseconds. With a limit of four per second, a request uses a quarter of it.
const SECOND: NonZeroU32 = NonZeroU32::new(1_000_000_000).expect("it is not zero");

/// The most extensions and releases of an identity over its limits that are on the nodes at once.
const MAX_BEYOND: usize = 32;

/// The limits of this proxy, and the current usage of each identity.
#[derive(Debug)]
pub(crate) struct IdentityLimits {
    rate: Option<u32>,
    /// Extensions and releases are counted apart, so that other requests can't cost an identity its locks.
    requests: DefaultKeyedRateLimiter<(Identity, bool)>,
    max_acquires: Option<usize>,
    acquires: Mutex<HashMap<Identity, Arc<AtomicUsize>>>,
    beyond: Mutex<HashMap<Identity, Arc<Semaphore>>>,
}

/// Counts an acquire until it is dropped.
pub(crate) struct AcquirePermit(Arc<AtomicUsize>, usize);

impl Drop for AcquirePermit {
    fn drop(&mut self) {
        self.0.fetch_sub(self.1, Ordering::Relaxed);
    }
}

impl IdentityLimits {
    /// `rate` is the number of requests per second. `None` is no limit.
    pub(crate) fn new(rate: Option<u32>, max_acquires: Option<usize>) -> Self {
        let requests = RateLimiter::keyed(Quota::per_second(SECOND));
        Self { rate, requests, max_acquires, acquires: Mutex::default(), beyond: Mutex::default() }
    }

    /// Waits until an extension or a release that is over a limit may go to the nodes.
    pub(crate) async fn turn(&self, caller: &Caller) -> OwnedSemaphorePermit {
        let new = || Arc::new(Semaphore::new(MAX_BEYOND));
        let turns =
            Arc::clone(self.beyond.lock().entry(caller.account().clone()).or_insert_with(new));
        turns.acquire_owned().await.expect("it is never closed")
    }

    /// Counts a request, or an extension or release of a lock that is held. Returns an error if the identity has sent
    /// too many.
    pub(crate) fn request(&self, caller: &Caller, of_held: bool) -> Result<(), Problem> {
        let Some(rate) = lower(self.rate, caller.limits().rate).and_then(NonZeroU32::new) else {
            return Ok(());
        };
        let share = NonZeroU32::new(SECOND.get() / rate).unwrap_or(NonZeroU32::MIN);
        let checked = self.requests.check_key_n(&(caller.account().clone(), of_held), share);
        checked.expect("a share is at most a second").map_err(|until| {
            let wait = until.wait_time_from(DefaultClock::default().now());
            // Rounded up, so that the retry is not too early.
            let seconds = millis_up(wait).div_ceil(1_000).max(1);
            let setting = if self.rate == Some(rate.get()) {
                "--identity-rate"
            } else {
                "the rate of its licence"
            };
            let message =
                format!("too many requests per second from this identity: {setting} is {rate}");
            Problem {
                header: Some(Box::new((RETRY_AFTER, seconds.into()))),
                ..Problem::new(Code::TooManyRequests, message)
            }
        })
    }

    /// Counts an acquire until the permit is dropped. Returns an error if too many are in progress.
    pub(crate) fn acquire(&self, caller: &Caller) -> Result<Option<AcquirePermit>, Problem> {
        self.count_acquires(caller, |_| 1)
    }

    /// Counts the further keys of an acquire. One request alone always fits.
    pub(crate) fn more_keys(
        &self,
        caller: &Caller,
        keys: usize,
    ) -> Result<Option<AcquirePermit>, Problem> {
        if keys == 0 {
            Ok(None)
        } else {
            self.count_acquires(caller, |most| keys.min(most.saturating_sub(1)))
        }
    }

    /// `added` gets the limit, and returns the number to count.
    fn count_acquires(
        &self,
        caller: &Caller,
        added: impl FnOnce(usize) -> usize,
    ) -> Result<Option<AcquirePermit>, Problem> {
        let most = lower(self.max_acquires, caller.limits().max_waiters);
        // Another licence of the identity may have a limit.
        let Some(most) = most.or(caller.licence.as_ref().map(|_| usize::MAX)) else {
            return Ok(None);
        };
        let count = Arc::clone(self.acquires.lock().entry(caller.account().clone()).or_default());
        let added = added(most);
        let more = |count: usize| count.checked_add(added).filter(|count| *count <= most);
        if count.try_update(Ordering::Relaxed, Ordering::Relaxed, more).is_err() {
            let is_own = self.max_acquires == Some(most);
            let setting =
                if is_own { "--identity-max-waiters" } else { "max-waiters of its licence" };
            let message = format!(
                "{most} acquires are in progress, which is the limit of this identity: {setting}"
            );
            return Err(Problem::new(Code::TooManyRequests, message));
        }
        Ok(Some(AcquirePermit(count, added)))
    }
}

fn lower<T: Ord>(one: Option<T>, other: Option<T>) -> Option<T> {
    one.into_iter().chain(other).min()
}
