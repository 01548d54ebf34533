//! Hazard: a lease in memory that breaks the contract of leases, or concurrent calls of a backend.

use everlock::lease::memory::MemoryLeases;
use everlock::lease::{
    AcquireResult, Backend, Lease, LeaseError, LeaseOptions, LeaseOptionsBuilder, ManagedLease,
};
use everlock_testkit::leases::faulty::{Faults, FaultyBackend, Mishap};
use everlock_testkit::poll_at_most;

use crate::support::leases::MemorySubject;
use crate::support::prelude::*;

fn in_memory() -> std::future::Ready<MemorySubject> {
    std::future::ready(MemorySubject::new())
}

everlock_testkit::lease_contract!(in_memory);

/// A backend that counts its calls.
#[derive(Debug)]
struct Counting<B> {
    inner: B,
    calls: Arc<Calls>,
}

#[derive(Debug, Default)]
struct Calls {
    /// Locked during a call.
    busy: tokio::sync::Mutex<()>,
    made: AtomicUsize,
    /// Those that began during another one.
    overlapping: AtomicUsize,
}

impl Calls {
    async fn count<T>(&self, call: impl Future<Output = T>) -> T {
        let alone = self.busy.try_lock();
        self.made.fetch_add(1, Ordering::SeqCst);
        let overlaps = alone.is_err().into();
        self.overlapping.fetch_add(overlaps, Ordering::SeqCst);
        call.await
    }
}

impl<B: Backend> Backend for Counting<B> {
    type Hold = B::Hold;

    fn clock(&self) -> Arc<dyn Clock> {
        self.inner.clock()
    }

    async fn acquire(&self) -> AcquireResult<B::Hold> {
        self.calls.count(self.inner.acquire()).await
    }

    async fn renew(&self, hold: &B::Hold) -> Result<Option<Moment>, LeaseError> {
        self.calls.count(self.inner.renew(hold)).await
    }

    async fn release(&self, hold: &B::Hold) -> Result<(), LeaseError> {
        self.calls.count(self.inner.release(hold)).await
    }
}

/// Leases on tokio's time, and the options of an owner.
fn leases() -> (MemoryLeases, LeaseOptionsBuilder) {
    let clock = TokioClock::new(Instant::now());
    let options = LeaseOptions::builder("lease", "owner").ttl(SECOND);
    (MemoryLeases::with_clock(Arc::new(clock)), options)
}

#[tokio::test(start_paused = true)]
async fn a_backend_gets_one_call_at_a_time() {
    let (leases, options) = leases();
    let options = options.renewal_interval(ms(10)).build().unwrap();
    let faults = Faults::none();
    faults.plan(|_| Some(Mishap::RequestDelayed(ms(7))));
    let calls = Arc::new(Calls::default());
    let backend = Counting {
        inner: FaultyBackend::new(leases.backend(&options), faults),
        calls: Arc::clone(&calls),
    };
    let lease = ManagedLease::new(backend, options);
    for round in 0..50 {
        let (one, other) = tokio::join!(lease.acquire(), async {
            sleep(ms(round % 9)).await;
            lease.acquire().await
        });
        assert!(one.unwrap() && other.unwrap());
        sleep(ms(30)).await;
        if round % 3 == 0 {
            let (released, acquired) = tokio::join!(lease.release(), lease.acquire());
            released.unwrap();
            assert!(acquired.unwrap(), "the acquire after the release counts");
        }
    }
    assert!(calls.made.load(Ordering::SeqCst) > 150);
    assert_eq!(calls.overlapping.load(Ordering::SeqCst), 0);
}

#[tokio::test(start_paused = true)]
async fn an_acquire_makes_all_its_attempts_while_the_lease_is_held() {
    let (leases, options) = leases();
    let holder = leases.lease(options.build().unwrap());
    let patient = LeaseOptions::builder("lease", "patient").ttl(SECOND);
    let patient = patient.acquire_retries(5).acquire_retry_delay(ms(100));
    let patient = leases.lease(patient.build().unwrap());
    assert!(holder.acquire().await.unwrap());
    let started = Instant::now();
    assert!(!patient.acquire().await.unwrap());
    // Five attempts, and four delays.
    assert_eq!(started.elapsed().as_millis(), 400);
    let (acquired, released) = tokio::join!(patient.acquire(), async {
        sleep(ms(250)).await;
        holder.release().await
    });
    assert!(acquired.unwrap() && released.is_ok());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn a_returned_lease_does_not_depend_on_acquires_that_are_dropped() {
    let options = LeaseOptions::builder("lease", "owner").build().unwrap();
    let lease = Arc::new(MemoryLeases::new().lease(options));
    for round in 0..2_000 {
        let mut callers = JoinSet::new();
        for caller in 0..3 {
            let lease = Arc::clone(&lease);
            callers.spawn(async move {
                let polls = 1 + (round >> caller) % 2;
                let acquired = poll_at_most(polls, std::pin::pin!(lease.acquire())).await;
                matches!(acquired, Some(Ok(true)))
            });
        }
        let is_returned = callers.join_all().await.contains(&true);
        tokio::task::yield_now().await;
        assert_eq!(lease.check_alive(), is_returned, "round {round}");
        lease.release().await.unwrap();
    }
}
