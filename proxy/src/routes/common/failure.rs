//! Converts the errors of the library into those of the HTTP API.

use everlock::{ConfigError, Error};

use super::outage;
use crate::app::App;
use crate::insights::TroubleKind;
use crate::millis::millis_up;
use crate::problem::{Code, Problem};
use crate::telemetry;

/// Converts the error of a lock operation. `softFail` applies to errors of the lock, not to errors of the
/// request or the proxy. Messages of the nodes are only logged, since they contain addresses.
pub(crate) fn failure(
    app: &App,
    operation: &'static str,
    error: &Error,
    soft_fail: bool,
) -> Problem {
    let (code, message) = match error {
        Error::Contended { .. } => (Code::Contended, "the lock is held by others"),
        Error::QueueFull { .. } => (Code::QueueFull, "too many requests wait for the lock"),
        Error::HeldByAnother { .. } => (Code::HeldByAnother, "the lock is held under another uuid"),
        Error::NotHeld { .. } | Error::Lost => (
            Code::NotHeld,
            "the lock does not exist: it was never acquired, has expired, or was released",
        ),
        Error::Revoked { .. } => {
            (Code::Revoked, "the lock was revoked: end the work, and then release it")
        }
        Error::StepOutdated { step } => {
            let message = "the lock was extended or acquired again after this step: repeat the request with \
                           the step of this response, unless the uuid was used for another acquisition";
            let step = Some(step.to_string().into());
            return Problem { step, soft_fail, ..Problem::new(Code::StepOutdated, message) };
        }
        Error::NotALock { .. } => {
            (Code::NotALock, "the key on the nodes holds something other than a lock")
        }
        Error::Unavailable { report, .. } => {
            telemetry::log_outage(operation, report);
            app.insights.trouble(TroubleKind::Unavailable, "nodes", "a request found no quorum");
            let problem = match operation {
                "extend" | "release" => outage::problem_of_holder(report),
                _ => outage::problem(report),
            };
            return Problem { soft_fail, ..problem };
        }
        // For example, the maximum lease was not known before the first node responded.
        Error::Config(
            ConfigError::OutOfBounds { .. }
            | ConfigError::BadCursor { .. }
            | ConfigError::ForeignLock,
        ) => {
            return Problem::invalid(error.to_string());
        }
        other => {
            tracing::error!(operation, error = %other, "a lock operation failed unexpectedly");
            return Problem::new(Code::Internal, "the proxy failed");
        }
    };
    let free_in = match error {
        Error::Contended { retry_after, .. } | Error::HeldByAnother { retry_after, .. } => {
            retry_after.map(millis_up)
        }
        _ => None,
    };
    Problem { free_in, soft_fail, ..Problem::new(code, message) }
}
