//! Tells the observer how an acquire has ended.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use crate::client::spec::AcquireState;
use crate::clock::Moment;
use crate::config::AttemptCounter;
use crate::environment::Environment;
use crate::error::Error;
use crate::observer::{AcquireOutcome, Event};

/// Reports the end of an acquire to the observer, also if the future is dropped. It may take several locks.
pub(super) struct Reported<'a> {
    environment: &'a Environment,
    started: Moment,
    attempts: AttemptCounter,
    has_waited: Arc<AtomicBool>,
    outcome: AcquireOutcome,
}

impl<'a> Reported<'a> {
    /// `None` if the client has no observer.
    pub(super) fn begin(environment: &'a Environment, state: &mut AcquireState) -> Option<Self> {
        environment.observer.is_some().then(|| Self {
            environment,
            started: environment.clock.now(),
            attempts: state.counter.get_or_insert_default().clone(),
            has_waited: Arc::clone(state.has_waited.get_or_insert_default()),
            outcome: AcquireOutcome::Cancelled,
        })
    }

    pub(super) fn end<T>(mut self, result: &Result<T, Error>) {
        self.outcome = match result {
            Ok(_) => AcquireOutcome::Acquired,
            Err(Error::Contended { .. } | Error::QueueFull { .. } | Error::Revoked { .. }) => {
                AcquireOutcome::Contended
            }
            Err(Error::NotALock { .. }) => AcquireOutcome::NotALock,
            Err(error) => {
                if error.is_overloaded() {
                    self.environment.event(&Event::Overloaded);
                }
                AcquireOutcome::Unavailable
            }
        };
    }
}

impl Drop for Reported<'_> {
    fn drop(&mut self) {
        self.environment.event(&Event::Acquired {
            outcome: self.outcome,
            attempts: self.attempts.made(),
            waited: self.has_waited.load(Ordering::Relaxed),
            took: self.environment.clock.now().saturating_since(self.started),
        });
    }
}
