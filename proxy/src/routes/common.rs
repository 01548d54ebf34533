//! The code that several routes use. It depends on no route.

pub(super) mod audit;
pub(super) mod limited;
pub(super) mod linked;
pub(super) mod locks;
pub(super) mod names;
pub(super) mod outage;
pub(crate) mod pause;

use everlock::Error;
use everlock_http_api::{Code, free_in};
use ring::digest::{SHA256, digest};

use crate::app::App;
use crate::insights::TroubleKind;
use crate::problem::Problem;
use crate::telemetry;

/// Converts the library's error of a lock operation into that of the HTTP API. `softFail` applies to errors of the
/// lock, not to errors of the request or the proxy. Messages of the nodes are only logged, since they contain
/// addresses.
pub(crate) fn failure(
    app: &App,
    operation: &'static str,
    error: &Error,
    soft_fail: bool,
) -> Problem {
    let code = Code::of(error);
    let message = match (code, error) {
        (Code::Contended, _) => "the lock is held by others",
        (Code::QueueFull, _) => "too many requests wait for the lock",
        (Code::HeldByAnother, _) => "the lock is held under another uuid",
        (Code::NotHeld, _) => {
            "the lock does not exist: it was never acquired, has expired, or was released"
        }
        (Code::Revoked, _) => "the lock was revoked: end the work, and then release it",
        (Code::NotALock, _) => "the key on the nodes holds something other than a lock",
        (Code::InvalidRequest, _) => return Problem::invalid(error.to_string()),
        (_, Error::StepOutdated { step }) => {
            let message = "the lock was extended or acquired again after this step: repeat the request with \
                           the step of this response, unless the uuid was used for another acquisition";
            let step = Some(step.to_string().into());
            return Problem { step, soft_fail, ..Problem::new(code, message) };
        }
        (_, Error::Unavailable { report, .. }) => {
            telemetry::log_outage(operation, report);
            app.insights.trouble(TroubleKind::Unavailable, "nodes", "a request found no quorum");
            let problem = match operation {
                "extend" | "release" => outage::problem_of_holder(report),
                _ => outage::problem(report),
            };
            return Problem { soft_fail, ..problem };
        }
        _ => {
            tracing::error!(operation, error = %error, "a lock operation failed unexpectedly");
            return Problem::new(Code::Internal, "the proxy failed");
        }
    };
    Problem { free_in: free_in(error), soft_fail, ..Problem::new(code, message) }
}

/// Enough to distinguish the holders of one lock.
const FINGERPRINT_BYTES: usize = 6;

/// Stands for a key or a uuid, where these must not appear. It is a short hash, for the log and the console.
pub(crate) fn fingerprint(text: &str) -> String {
    data_encoding::HEXLOWER.encode(&digest(&SHA256, text.as_bytes()).as_ref()[..FINGERPRINT_BYTES])
}
