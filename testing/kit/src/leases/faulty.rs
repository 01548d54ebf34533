//! A lease backend with faults in its calls.
//!
//! It wraps another backend and only affects requests and replies, never the state of the backend. Delays use
//! the timers of tokio, so with a paused clock they take no real time.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use everlock::clock::{Clock, Moment};
use everlock::lease::{AcquireResult, Backend, Defaults, LeaseError};
use parking_lot::Mutex;

/// A call of a backend.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Call {
    /// [`Backend::acquire`].
    Acquire,
    /// [`Backend::renew`].
    Renew,
    /// [`Backend::release`].
    Release,
}

/// The fault of one call.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mishap {
    /// The request is lost. The call fails after this time.
    RequestLost(Duration),
    /// The request is executed, but the reply is lost. The call fails after this time.
    ReplyLost(Duration),
    /// The request arrives after this delay.
    RequestDelayed(Duration),
    /// The request is executed immediately, but the reply arrives after this delay.
    ReplyDelayed(Duration),
}

type Plan = dyn FnMut(Call) -> Option<Mishap> + Send;

/// The faults of a backend. Clones share them.
#[derive(Clone)]
pub struct Faults(Arc<Mutex<Box<Plan>>>);

impl Faults {
    /// No faults until [`Faults::plan`] is called.
    pub fn none() -> Self {
        Self(Arc::new(Mutex::new(Box::new(|_| None))))
    }

    /// From now on, this function returns the fault of each call.
    pub fn plan(&self, plan: impl FnMut(Call) -> Option<Mishap> + Send + 'static) {
        *self.0.lock() = Box::new(plan);
    }

    fn draw(&self, call: Call) -> Option<Mishap> {
        self.0.lock()(call)
    }

    /// Runs a call with its fault. Returns `None` if there is no reply. A lost reply is passed to `unheard`.
    async fn meet<T>(
        &self,
        call: Call,
        asking: impl Future<Output = T>,
        unheard: impl FnOnce(T),
    ) -> Option<T> {
        match self.draw(call) {
            None => Some(asking.await),
            Some(Mishap::RequestLost(after)) => {
                tokio::time::sleep(after).await;
                None
            }
            Some(Mishap::ReplyLost(after)) => {
                unheard(asking.await);
                tokio::time::sleep(after).await;
                None
            }
            Some(Mishap::RequestDelayed(late)) => {
                tokio::time::sleep(late).await;
                Some(asking.await)
            }
            Some(Mishap::ReplyDelayed(late)) => {
                let answer = asking.await;
                tokio::time::sleep(late).await;
                Some(answer)
            }
        }
    }
}

impl fmt::Debug for Faults {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Faults").finish_non_exhaustive()
    }
}

/// A backend with faults.
#[derive(Debug)]
pub struct FaultyBackend<B> {
    inner: B,
    faults: Faults,
    /// The clock of the owner's process, if it is not that of the backend.
    clock: Option<Arc<dyn Clock>>,
}

impl<B: Backend> FaultyBackend<B> {
    /// Wraps a backend with these faults.
    pub const fn new(inner: B, faults: Faults) -> Self {
        Self { inner, faults, clock: None }
    }

    /// Gives the owner's process a clock of its own.
    #[must_use]
    pub fn with_clock(mut self, clock: Arc<dyn Clock>) -> Self {
        self.clock = Some(clock);
        self
    }

    /// Converts the end of a validity that is granted now to the owner's clock.
    fn owners_time(&self) -> impl Fn(Moment) -> Moment + use<B> {
        let (owners, backends) = (self.clock().now(), self.inner.clock().now());
        move |valid_until| owners + valid_until.saturating_since(backends)
    }
}

fn silent() -> LeaseError {
    LeaseError::unavailable("injected")
}

impl<B: Backend> Backend for FaultyBackend<B> {
    type Hold = B::Hold;

    fn defaults(&self) -> Defaults {
        self.inner.defaults()
    }

    fn supports_tokens(&self) -> bool {
        self.inner.supports_tokens()
    }

    fn clock(&self) -> Arc<dyn Clock> {
        self.clock.clone().unwrap_or_else(|| self.inner.clock())
    }

    async fn acquire(&self) -> AcquireResult<B::Hold> {
        let mut maybe = None;
        let unheard = |answer| {
            if let AcquireResult::Won(won) = answer {
                maybe = Some(won.hold);
            }
        };
        let asking = async {
            let owners_time = self.owners_time();
            let mut answer = self.inner.acquire().await;
            if let AcquireResult::Won(won) = &mut answer {
                won.valid_until = owners_time(won.valid_until);
            }
            answer
        };
        let answer = self.faults.meet(Call::Acquire, asking, unheard).await;
        answer.unwrap_or_else(|| AcquireResult::Unknown { error: silent(), maybe })
    }

    fn undecided_for(&self) -> Option<Duration> {
        self.inner.undecided_for()
    }

    async fn renew(&self, hold: &B::Hold) -> Result<Option<Moment>, LeaseError> {
        let asking = async {
            let owners_time = self.owners_time();
            Ok(self.inner.renew(hold).await?.map(owners_time))
        };
        let answer = self.faults.meet(Call::Renew, asking, drop).await;
        answer.unwrap_or_else(|| Err(silent()))
    }

    async fn release(&self, hold: &B::Hold) -> Result<(), LeaseError> {
        let asking = self.inner.release(hold);
        let answer = self.faults.meet(Call::Release, asking, drop).await;
        answer.unwrap_or_else(|| Err(silent()))
    }
}
