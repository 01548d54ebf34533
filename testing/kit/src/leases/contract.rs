//! The conformance suite of leases, for all implementations of [`Lease`].
//!
//! Each rule is a function with a descriptive name. [`lease_contract!`](crate::lease_contract) creates a test
//! for each rule. These tests use the paused time of tokio, so the subject must use tokio's time. [`run`]
//! runs all rules at once in real time, for leases on real servers.
//!
//! Rules use a lease through its trait. They use a [`Subject`] to create leases and to inject faults between
//! an owner and the backend. If a subject does not support an action, the rules that need it pass without it.
//!
//! ```
//! use everlock_testkit::leases::contract::Subject;
//! use everlock::lease::{Lease, LeaseOptions, memory::MemoryLeases};
//! use std::sync::Arc;
//!
//! # #[derive(Debug)] struct TokioClock(tokio::time::Instant);
//! # impl everlock::clock::Clock for TokioClock {
//! #     fn now(&self) -> everlock::clock::Moment {
//! #         everlock::clock::Moment::from_origin(self.0.elapsed())
//! #     }
//! #     fn wall(&self) -> everlock::clock::WallTime { Default::default() }
//! # }
//! // In a test file of your crate, with your implementation instead of `MemoryLeases`.
//! struct Ours(MemoryLeases);
//!
//! impl Subject for Ours {
//!     fn lease(&self, options: LeaseOptions) -> Arc<dyn Lease> {
//!         Arc::new(self.0.lease(options))
//!     }
//! }
//!
//! fn ours() -> std::future::Ready<Ours> {
//!     let clock = Arc::new(TokioClock(tokio::time::Instant::now()));
//!     std::future::ready(Ours(MemoryLeases::with_clock(clock)))
//! }
//!
//! everlock_testkit::lease_contract!(ours);
//! # fn main() {}
//! ```

#![allow(
    missing_docs,
    clippy::missing_panics_doc,
    clippy::unwrap_used,
    reason = "the name of each rule describes it, and a broken rule panics"
)]

pub mod acquiring;
pub mod losing;
pub mod releasing;
pub mod timers;
pub mod tokens;

use std::future::ready;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use everlock::LossReason;
use everlock::lease::{
    Lease, LeaseError, LeaseOptions, LeaseOptionsBuilder, LeaseToken, Subscription,
};
use parking_lot::Mutex;

use crate::wait::eventually;

/// A boxed future.
pub type Waiting<'a, T = ()> = Pin<Box<dyn Future<Output = T> + Send + 'a>>;

/// The fault between an owner and the backend.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Weather {
    /// No fault.
    Fine,
    /// Requests are lost.
    Silent,
    /// Requests are executed, but the replies are lost.
    Deaf,
    /// Requests arrive after this delay.
    Slow(Duration),
    /// Requests are executed immediately, but the replies arrive after this delay.
    Lagging(Duration),
}

/// Leases under test, with further actions for the rules.
pub trait Subject: Send + Sync {
    /// Creates a lease as a new process would do. The same owner may also have a lease of an earlier process.
    fn lease(&self, options: LeaseOptions) -> Arc<dyn Lease>;

    /// The TTL in the rules. It must be long enough that no renewal is late without a fault.
    fn ttl(&self) -> Duration {
        Duration::from_secs(3)
    }

    /// The number of owners in rules with many owners.
    fn crowd(&self) -> usize {
        200
    }

    /// Sets the fault between this owner and the backend. Returns whether the subject supports that.
    fn weather(&self, owner: &str, weather: Weather) -> bool {
        let _ = (owner, weather);
        false
    }

    /// Suspends the process of this owner: its clock advances by this time, but no timer runs. Returns
    /// whether the subject supports that.
    fn suspend(&self, owner: &str, time: Duration) -> bool {
        let _ = (owner, time);
        false
    }

    /// Removes the lease of this name at the backend, without a message to the holder. Returns whether the
    /// subject supports that.
    fn revoke<'a>(&'a self, name: &'a str) -> Waiting<'a, bool> {
        let _ = name;
        Box::pin(ready(false))
    }
}

/// The timeout for work in the background, for a busy machine.
const SOON: Duration = Duration::from_secs(8);
/// The interval between two attempts to acquire.
const LOOK_EVERY: Duration = Duration::from_millis(20);

/// Runs all rules at once, except those that inspect the whole runtime or need exact times.
/// Panics at the first broken rule.
pub async fn run(subject: &dyn Subject) {
    futures_util::future::join_all(crate::lease_contract!(@rules all [subject])).await;
}

/// The lease of one rule.
pub(crate) struct Bench<'a> {
    subject: &'a dyn Subject,
    name: String,
    ttl: Duration,
}

/// The lease of one owner, with its losses.
pub(crate) struct Contender {
    lease: Arc<dyn Lease>,
    losses: Arc<Mutex<Vec<LossReason>>>,
    _subscription: Subscription,
}

impl<'a> Bench<'a> {
    /// Each rule has its own lease.
    fn of(subject: &'a dyn Subject) -> Self {
        static COUNT: AtomicU32 = AtomicU32::new(0);
        Self {
            subject,
            name: format!("rule-{}", COUNT.fetch_add(1, Ordering::Relaxed)),
            ttl: subject.ttl(),
        }
    }

    fn options(&self, owner: &str) -> LeaseOptionsBuilder {
        let owner = self.owner(owner);
        LeaseOptions::builder(self.name.as_str(), owner).ttl(self.ttl)
    }

    /// Each rule has its own owners, since rules run at the same time and faults apply to an owner.
    fn owner(&self, owner: &str) -> String {
        format!("{owner}-of-{}", self.name)
    }

    fn contender(&self, owner: &str) -> Contender {
        self.contender_with(self.options(owner))
    }

    fn contender_with(&self, options: LeaseOptionsBuilder) -> Contender {
        let lease = self.subject.lease(options.build().unwrap());
        let losses = Arc::new(Mutex::new(Vec::new()));
        let (noted, alive) = (Arc::clone(&losses), Arc::downgrade(&lease));
        let subscription = lease.on_lost(Box::new(move |reason| {
            let alive = alive.upgrade().is_some_and(|lease| lease.check_alive());
            assert!(!alive, "the lease is not alive when a handler runs");
            noted.lock().push(reason);
        }));
        Contender { lease, losses, _subscription: subscription }
    }

    fn weather(&self, owner: &str, weather: Weather) -> bool {
        self.subject.weather(&self.owner(owner), weather)
    }

    fn suspend(&self, owner: &str, time: Duration) -> bool {
        self.subject.suspend(&self.owner(owner), time)
    }

    async fn revoke(&self) -> bool {
        self.subject.revoke(&self.name).await
    }
}

impl Contender {
    async fn acquire(&self) -> bool {
        self.lease.acquire().await.unwrap()
    }

    /// Acquires as soon as possible. Panics if that takes longer than `within`.
    async fn acquires_within(&self, within: Duration) {
        let acquiring = async {
            while !self.acquire().await {
                tokio::time::sleep(LOOK_EVERY).await;
            }
        };
        let acquired = tokio::time::timeout(within, acquiring).await;
        assert!(acquired.is_ok(), "not free within {within:?}");
    }

    /// Acquires, and returns the token.
    async fn token(&self) -> LeaseToken {
        let token = self.lease.acquire_with_token().await.unwrap();
        token.expect("no other owner holds the lease")
    }

    async fn release(&self) -> Result<(), LeaseError> {
        self.lease.release().await
    }

    fn is_alive(&self) -> bool {
        self.lease.check_alive()
    }

    fn losses(&self) -> Vec<LossReason> {
        self.losses.lock().clone()
    }

    async fn is_lost_within(&self, within: Duration) {
        until(within, || !self.losses().is_empty()).await;
    }
}

/// Waits until the condition is true. Panics if that takes longer than `within`.
#[track_caller]
fn until(within: Duration, is_so: impl Fn() -> bool) -> impl Future<Output = ()> {
    let place = std::panic::Location::caller();
    async move {
        let came_true = eventually(within, move || ready(is_so())).await;
        assert!(came_true, "{place}: not true within {within:?}");
    }
}

/// Creates a test for every rule. The argument is the name of an async function that creates a
/// [`Subject`](crate::leases::contract::Subject).
#[macro_export]
macro_rules! lease_contract {
    (@rules $what:ident $make:tt) => {
        $crate::lease_contract! { @$what $make
            acquiring::a_second_owner_is_denied_while_the_first_renews
            acquiring::a_second_process_of_one_owner_is_denied_while_the_first_renews
            acquiring::one_of_many_concurrent_acquires_succeeds
            acquiring::a_repeated_acquire_keeps_the_token
            acquiring::frequent_acquires_do_not_lose_the_lease
            acquiring::a_lost_acquire_is_an_error
            acquiring::an_acquire_can_be_repeated_after_a_lost_reply
            acquiring::a_failed_repetition_keeps_the_lease
            acquiring::a_denied_repetition_ends_the_lease
            acquiring::a_release_ends_all_retries
            tokens::the_token_belongs_to_the_present_lease
            tokens::tokens_increase_after_each_release
            tokens::tokens_increase_after_an_expiry
            tokens::a_restarted_owner_gets_a_higher_token
            releasing::a_release_without_a_lease_succeeds
            releasing::a_release_ends_the_lease_immediately
            releasing::a_failed_release_stops_renewals
            releasing::a_failed_release_can_be_repeated
            releasing::a_late_release_keeps_the_next_lease
            releasing::a_release_ends_a_pending_renewal
            releasing::a_dropped_release_completes
            releasing::a_dropped_acquire_leaves_no_lease
            releasing::a_release_ends_a_pending_acquire
            releasing::a_release_does_not_wait_for_the_acquire_future
            releasing::the_last_call_determines_the_state
            losing::a_rejected_renewal_is_a_loss
            losing::a_disconnected_lease_is_lost_at_its_deadline
            losing::a_short_failure_does_not_lose_the_lease
            losing::each_loss_handler_runs_once_in_order
            losing::a_loss_handler_can_change_the_handlers
            losing::a_late_loss_handler_is_called_immediately
            losing::a_later_call_clears_the_loss
            losing::a_pause_beyond_the_ttl_ends_the_lease
            losing::a_short_pause_keeps_the_lease
            losing::a_late_renewal_does_not_restore_the_lease
            losing::a_late_acquire_is_an_error
            timers::a_dropped_lease_can_be_acquired
        }
    };
    (@all [$subject:ident] $($group:ident :: $rule:ident)+) => {
        [$(Box::pin($group::$rule($subject)) as Waiting<'_>),+]
    };
    (@make [$($make:tt)+]) => { $($make)+().await };
    (@tests $make:tt $($group:ident :: $rule:ident)+) => {
        $(
            #[tokio::test(start_paused = true)]
            async fn $rule() {
                let subject = $crate::lease_contract! { @make $make };
                $crate::leases::contract::$group::$rule(&subject).await;
            }
        )+
    };
    ($($make:tt)+) => {
        $crate::lease_contract! { @rules tests [$($make)+] }
        $crate::lease_contract! { @tests [$($make)+]
            losing::the_deadline_counts_from_the_request_and_is_reported_at_once
            timers::a_dropped_lease_leaves_no_task
            timers::repeated_acquires_leave_no_task
        }
    };
}
