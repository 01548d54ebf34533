//! Continues a request that has got no decision, for as long as `protocol/wait/outage_retry.rs` says.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use crate::clock::Moment;
use crate::entropy::roll;
use crate::error::Error;
use crate::protocol::wait::outage_retry::{Obstacle, OutageRetry, Outlasts};
use crate::redlock::attempt::Acquired;
use crate::redlock::request::Request;
use crate::redlock::waiting::EarlierReservation;

impl Request {
    /// Follows the retry plan, and goes on if that ends without a decision.
    pub(super) async fn run(self: Arc<Self>) -> Result<Acquired, Error> {
        self.inner.require_thread()?;
        let _reservation = EarlierReservation::of(&self);
        let retrying = match self.retry().await {
            Err(error) if self.obstacle(&error).is_some() => {
                Box::pin(self.retry_through_outage(error))
            }
            decided => return decided,
        };
        retrying.await
    }

    /// What has caused this error, if the request may go on after it.
    fn obstacle(&self, error: &Error) -> Option<Obstacle> {
        match error {
            // A conversion must end within the validity of its lock.
            _ if self.spec.caller.outlasts() == Outlasts::Nothing
                || self.spec.want.is_conversion() =>
            {
                None
            }
            Error::Unavailable { report, .. } if !error.is_overloaded() => Some(
                self.inner.freezes.lock().correct(Obstacle::of(report), self.inner.clock.now()),
            ),
            Error::QueueFull { .. } => Some(Obstacle::FullQueue),
            _ => None,
        }
    }

    fn outage_retry(&self) -> OutageRetry {
        let settings = &self.inner.settings;
        if self.spec.wait.is_single_try() {
            let patient_until = self.began + settings.given_patience.unwrap_or_default();
            let reconnects = self.spec.caller.outlasts() == Outlasts::Everything
                || self.inner.rests.lock().precede(self.began)
                || self.inner.background.has_outlived_runtime();
            return OutageRetry::of_single_try(
                patient_until,
                reconnects.then(|| self.inner.clock.now()),
            );
        }
        OutageRetry::Wait {
            outlasts_pause: settings.given_patience.is_none(),
            outlasts_full_queue: self.spec.caller.outlasts() == Outlasts::Everything,
            paused_until: Moment::default(),
        }
    }

    async fn retry_through_outage(self: &Arc<Self>, mut error: Error) -> Result<Acquired, Error> {
        let (inner, mut outage_retry) = (&self.inner, self.outage_retry());
        while let Some(obstacle) = self.obstacle(&error) {
            let since = self.progress.lock().last_failure.since;
            let (now, roll) = (inner.clock.now(), roll(&*inner.entropy));
            let Some(next) = outage_retry.next(obstacle, (since, self.end()), now, roll) else {
                break;
            };
            self.report_waiting();
            tokio::time::sleep(inner.remaining(next)).await;
            self.progress.lock().schedule.begin_turn();
            self.has_missed_turn.store(false, Ordering::Relaxed);
            match self.retry().await {
                Ok(acquired) => return Ok(acquired),
                Err(again) => error = again,
            }
        }
        Err(error)
    }
}
