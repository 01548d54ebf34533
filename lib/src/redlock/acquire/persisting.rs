//! Continues a request that has got no decision, for as long as `core/waiting/persistence.rs` says.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use crate::clock::Moment;
use crate::core::waiting::persistence::{Obstacle, Outlasts, Persistence};
use crate::entropy::roll;
use crate::error::Error;
use crate::redlock::attempt::Acquired;
use crate::redlock::request::Request;
use crate::redlock::waiting::EarlierMark;

impl Request {
    /// Follows the retry plan, and goes on if that ends without a decision.
    pub(super) async fn run(self: Arc<Self>) -> Result<Acquired, Error> {
        let _mark = EarlierMark::of(&self);
        let persisting = match self.retry().await {
            Err(error) if self.obstacle(&error).is_some() => Box::pin(self.persist(error)),
            decided => return decided,
        };
        persisting.await
    }

    /// What has caused this error, if the request may go on after it.
    fn obstacle(&self, error: &Error) -> Option<Obstacle> {
        match error {
            // A conversion must end within the validity of its lock.
            _ if self.options.outlasts == Outlasts::Nothing
                || self.options.conversion.is_some() =>
            {
                None
            }
            Error::Unavailable { report, .. } if !error.is_overloaded() => {
                Some(Obstacle::of(report))
            }
            Error::QueueFull { .. } => Some(Obstacle::FullQueue),
            _ => None,
        }
    }

    fn persistence(&self) -> Persistence {
        let settings = &self.inner.settings;
        if self.options.is_single_try {
            let patient_until = self.began + settings.given_patience.unwrap_or_default();
            let reconnects = self.options.outlasts == Outlasts::Everything
                || self.inner.rests.lock().precede(self.began)
                || self.inner.background.has_outlived_runtime();
            return Persistence::of_single_try(
                patient_until,
                reconnects.then(|| self.inner.clock.now()),
            );
        }
        Persistence::Wait {
            // With `?init=`, the default patience covers a pause.
            outlasts_pause: settings.given_patience.is_none() && settings.init.is_none(),
            outlasts_full_queue: self.options.outlasts == Outlasts::Everything,
            paused_until: Moment::default(),
        }
    }

    async fn persist(self: &Arc<Self>, mut error: Error) -> Result<Acquired, Error> {
        let (inner, mut persistence) = (&self.inner, self.persistence());
        while let Some(obstacle) = self.obstacle(&error) {
            let since = self.progress.lock().last_failure.since;
            let (now, roll) = (inner.clock.now(), roll(&*inner.entropy));
            let Some(next) = persistence.next(obstacle, (since, self.end()), now, roll) else {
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
