//! Leases in the memory of this process: for tests, and the reference for other backends.
//!
//! Invariant: the tokens of a name rise, also after its lease has expired and was deleted.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;

use super::backend::{AcquireResult, Backend, Won};
use super::managed::ManagedLease;
use super::options::LeaseOptions;
use super::redlock::EarlierTerm;
use super::{LeaseError, LeaseToken};
use crate::clock::{Clock, Moment, SystemClock};

/// A lease of a [`MemoryLeases`].
pub type MemoryLease = ManagedLease<MemoryBackend>;

/// A set of leases that contenders share. Clones share it, too.
#[derive(Clone, derive_more::Debug)]
#[debug("MemoryLeases")]
pub struct MemoryLeases {
    clock: Arc<dyn Clock>,
    state: Arc<Mutex<State>>,
}

#[derive(Default)]
struct State {
    /// The last term of all leases, so that tokens rise although free leases take no memory.
    last_term: u64,
    /// The owner and the term of each name.
    terms: HashMap<String, (String, Won<u64>)>,
}

impl MemoryLeases {
    /// An empty set that uses the machine's clock.
    pub fn new() -> Self {
        Self::with_clock(Arc::new(SystemClock))
    }

    /// An empty set with another clock; for tests.
    pub fn with_clock(clock: Arc<dyn Clock>) -> Self {
        Self { clock, state: Arc::default() }
    }

    /// A lease for one contender.
    ///
    /// # Panics
    ///
    /// Must be called within a tokio runtime, which then runs the renewals.
    pub fn lease(&self, options: LeaseOptions) -> MemoryLease {
        ManagedLease::new(self.backend(&options), options)
    }

    /// The backend of [`Self::lease`], for tests that wrap it.
    pub fn backend(&self, options: &LeaseOptions) -> MemoryBackend {
        let clock = Arc::clone(&self.clock);
        let (leases, options) = (self.clone(), options.clone());
        MemoryBackend { leases, options, clock, earlier: Mutex::default() }
    }

    /// The owner that holds the lease of this name.
    pub fn holder(&self, name: &str) -> Option<String> {
        let (now, state) = (self.clock.now(), self.state.lock());
        let (owner, term) = state.terms.get(name)?;
        (now < term.valid_until).then(|| owner.clone())
    }

    /// Ends the lease of this name. Its holder notices at the next renewal.
    pub fn revoke(&self, name: &str) {
        self.state.lock().terms.remove(name);
    }
}

impl Default for MemoryLeases {
    fn default() -> Self {
        Self::new()
    }
}

/// One lease of a [`MemoryLeases`] for one owner.
#[derive(Debug)]
pub struct MemoryBackend {
    leases: MemoryLeases,
    options: LeaseOptions,
    /// The clock of the owner.
    clock: Arc<dyn Clock>,
    earlier: Mutex<EarlierTerm>,
}

impl MemoryBackend {
    /// Gives the owner a clock of its own, for tests. The set keeps its clock.
    #[must_use]
    pub fn with_clock(mut self, clock: Arc<dyn Clock>) -> Self {
        self.clock = clock;
        self
    }

    /// The end of a lease that begins now, by the clock of the owner. Call it before the set's clock is read.
    fn valid_until(&self) -> Moment {
        self.clock.now() + self.options.ttl()
    }
}

#[allow(clippy::unused_async_trait_impl, reason = "a call must have no effect until it is polled")]
impl Backend for MemoryBackend {
    type Hold = u64;

    fn clock(&self) -> Arc<dyn Clock> {
        Arc::clone(&self.clock)
    }

    async fn acquire(&self) -> AcquireResult<u64> {
        let (name, owner) = (self.options.name(), self.options.owner());
        let (valid_until, now) = (self.valid_until(), self.leases.clock.now());
        let mut state = self.leases.state.lock();
        state.terms.retain(|_, (_, term)| now < term.valid_until);
        let (present, mut earlier) = (state.terms.get(name), self.earlier.lock());
        *earlier = present.filter(|(holder, _)| holder == owner).map_or_default(|(_, term)| {
            earlier.after((now, now), term.valid_until.saturating_since(now), self.options.ttl())
        });
        if present.is_some() {
            return AcquireResult::Held;
        }
        state.last_term += 1;
        let term = Won {
            hold: state.last_term,
            token: Some(LeaseToken::of_numbers(&[state.last_term])),
            valid_until: now + self.options.ttl(),
        };
        let entry = (owner.to_owned(), term.clone());
        state.terms.insert(name.to_owned(), entry);
        AcquireResult::Won(Won { valid_until, ..term })
    }

    fn undecided_for(&self) -> Option<Duration> {
        self.earlier.lock().next_look()
    }

    async fn renew(&self, hold: &u64) -> Result<Option<Moment>, LeaseError> {
        let (valid_until, now) = (self.valid_until(), self.leases.clock.now());
        let mut state = self.leases.state.lock();
        let present = state.terms.get_mut(self.options.name());
        let present = present.filter(|(_, term)| term.hold == *hold && now < term.valid_until);
        Ok(present.map(|(_, term)| {
            term.valid_until = now + self.options.ttl();
            valid_until
        }))
    }

    async fn release(&self, hold: &u64) -> Result<(), LeaseError> {
        let mut state = self.leases.state.lock();
        state.terms.retain(|_, (_, term)| term.hold != *hold);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicU64, Ordering};

    use super::*;
    use crate::clock::WallTime;

    /// Milliseconds since its origin.
    #[derive(Debug, Default)]
    struct TestClock(AtomicU64);

    impl Clock for TestClock {
        fn now(&self) -> Moment {
            Moment::from_origin(Duration::from_millis(self.0.load(Ordering::Relaxed)))
        }

        fn wall(&self) -> WallTime {
            WallTime::default()
        }
    }

    #[tokio::test]
    async fn expired_leases_take_no_memory() {
        let clock = Arc::new(TestClock::default());
        let leases = MemoryLeases::with_clock(clock.clone());
        for number in 0..10_000 {
            let options = LeaseOptions::builder(format!("name-{number}"), "owner");
            let backend = leases.backend(&options.build().unwrap());
            assert!(matches!(backend.acquire().await, AcquireResult::Won(_)));
            clock.0.fetch_add(100, Ordering::Relaxed);
        }
        // At any time, 150 of them are valid.
        assert!(leases.state.lock().terms.len() <= 1_000);
    }
}
