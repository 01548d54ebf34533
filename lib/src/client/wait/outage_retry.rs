//! Continues a request that has got no decision, for as long as `protocol/wait/outage_retry.rs` says.

use std::sync::Arc;
use std::time::Duration;

use super::Waiters;
use crate::client::attempt::Acquired;
use crate::client::attempt::request::Request;
use crate::clock::Moment;
use crate::config::MIN_LEASE;
use crate::entropy::roll;
use crate::error::{ConfigError, Error};
use crate::protocol::vote::Report;
use crate::protocol::wait::outage_retry::{Obstacle, OutageRetry, Outlasts};

/// A patient request that tries only once still outlasts an outage of this length, as the request of an HTTP client
/// does.
const GRACE: Duration = Duration::from_millis(1_500);

impl Waiters {
    fn outage_retry(&self, request: &Request) -> OutageRetry {
        let settings = &self.group().env.settings;
        if request.spec.wait.is_single_try() {
            let grace = request.spec.is_patient.then_some(GRACE);
            let patient_until =
                request.began + settings.given_patience.or(grace).unwrap_or_default();
            let reconnects = request.spec.caller.outlasts() == Outlasts::Everything
                || self.rests.lock().precede(request.began)
                || self.group().env.background.has_outlived_runtime();
            return OutageRetry::of_single_try(
                patient_until,
                reconnects.then(|| self.group().now()),
            );
        }
        let is_patient = request.spec.is_patient;
        OutageRetry::Wait {
            outlasts_pause: is_patient || settings.given_patience.is_none(),
            outlasts_full_queue: request.spec.caller.outlasts() == Outlasts::Everything,
            paused_until: if is_patient { request.history.end() } else { Moment::default() },
        }
    }

    /// Keeps retrying after the retry plan has ended with this `error`, as long as the cause is one that the request
    /// may outlast.
    pub(super) async fn retry_through_outage(
        self: &Arc<Self>,
        request: &Arc<Request>,
        mut error: Error,
    ) -> Result<Acquired, Error> {
        let (group, mut outage_retry) = (self.group(), self.outage_retry(request));
        while let Some(cause) = obstacle(request, &error) {
            if request.spec.is_patient {
                // A client that has started in an outage learns the maximum only now. No wait would get it a longer lease.
                ConfigError::check_lease(
                    "lease",
                    request.spec.lease,
                    MIN_LEASE..=group.max_lease(),
                )?;
            }
            let since = request.history.last_failure().since;
            let (now, roll) = (group.now(), roll(&*group.env.entropy));
            let Some(next) = outage_retry.next(cause, (since, request.history.end()), now, roll)
            else {
                break;
            };
            request.report_waiting();
            tokio::time::sleep(group.remaining(next)).await;
            request.history.resume();
            match self.retry(request).await {
                Ok(acquired) => return Ok(acquired),
                Err(again) => error = again,
            }
        }
        Err(error)
    }
}

/// What has caused this error, if the request may go on after it.
pub(super) fn obstacle(request: &Request, error: &Error) -> Option<Obstacle> {
    match error {
        // A conversion must end within the validity of its lock.
        _ if request.spec.caller.outlasts() == Outlasts::Nothing
            || request.spec.want.is_conversion() =>
        {
            None
        }
        Error::Unavailable { report, .. }
            if request.spec.is_patient && is_hopeless(request, report) =>
        {
            None
        }
        Error::Unavailable { report, .. } if !error.is_overloaded() => Some(
            request.group().env.freezes.lock().correct(Obstacle::of(report), request.group().now()),
        ),
        Error::QueueFull { .. } => Some(Obstacle::FullQueue),
        _ => None,
    }
}

/// Whether it is useless for a patient request to go on after this report: a setting is wrong, or the request tries
/// only once and the pause is too long.
fn is_hopeless(request: &Request, report: &Report) -> bool {
    let is_paused_for_long = || report.votes_in().is_some_and(|left| left > GRACE);
    report.needs_remedy() || request.spec.wait.is_single_try() && is_paused_for_long()
}
