//! Continues a request that has got no decision, for as long as `core/waiting/persistence.rs` says.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use crate::clock::Moment;
use crate::core::waiting::persistence::{Obstacle, Outlasts, Persistence};
use crate::entropy::roll;
use crate::error::Error;
use crate::redlock::Redlock;
use crate::redlock::attempt::Acquired;
use crate::redlock::request::Request;

impl Request {
    /// What has caused this error, if the request may go on after it.
    pub(super) fn obstacle(&self, error: &Error) -> Option<Obstacle> {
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
                || self.inner.rests.lock().precede(self.began);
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
}

impl Redlock {
    pub(super) async fn persist(
        &self,
        request: &Arc<Request>,
        mut error: Error,
    ) -> Result<Acquired, Error> {
        let (inner, mut persistence) = (&request.inner, request.persistence());
        while let Some(obstacle) = request.obstacle(&error) {
            let since = request.progress.lock().last_failure.since;
            let (now, roll) = (inner.clock.now(), roll(&*inner.entropy));
            let Some(next) = persistence.next(obstacle, (since, request.end()), now, roll) else {
                break;
            };
            request.report_waiting();
            tokio::time::sleep(inner.remaining(next)).await;
            request.progress.lock().schedule.begin_turn();
            request.has_missed_turn.store(false, Ordering::Relaxed);
            match self.follow_plan(request).await {
                Ok(acquired) => return Ok(acquired),
                Err(again) => error = again,
            }
        }
        Err(error)
    }
}
