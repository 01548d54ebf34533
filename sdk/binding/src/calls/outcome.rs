//! How a call has ended. Its JSON is the body that the HTTP API would send.

use everlock::internal::prelude::*;
use everlock::{ConfigError, Error, Held};
use everlock_http_api::{Code, Invalid, free_in, millis_up};
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use super::lock::Uncollected;
use crate::is_misconfigured;

pub(super) type Outcome = Result<Success, Failure>;

pub(super) enum Success {
    Body(String),
    /// A body with a validity. That must count from the time at which the caller collects it.
    Timed(Box<dyn FnOnce() -> String + Send>),
    /// A new lock, which gets the number of its call.
    Locked(Uncollected, String),
    /// The lock with this number has a new term.
    Converted(u32, Box<Held>, String),
}

impl Success {
    pub(super) fn of(body: &impl Serialize) -> Self {
        Self::Body(text(body))
    }

    /// The body has the fields in which the new grant differs from the last one.
    pub(super) fn converted(lock: u32, term: Held) -> Self {
        let body = json!({
            "fencingToken": term.token().as_u64(),
            "permit": term.permit(),
            "lockAcquisitionAttempts": term.attempts(),
        });
        Self::Converted(lock, Box::new(term), body.to_string())
    }

    pub(super) fn empty() -> Self {
        Self::Body("null".to_owned())
    }
}

/// A body with a `code` and a `message`.
pub(super) struct Failure(pub(super) Value);

impl Failure {
    pub(super) fn new(code: &str, message: &str) -> Self {
        Self(json!({ "code": code, "message": message }))
    }

    /// The failure of a call of a lock. To its holder, a wrong setting is an outage, in which the renewals go on.
    pub(super) fn of_lock(error: Error) -> Self {
        if let Error::Config(error) = error {
            return error.into();
        }
        let mut failure = Self::new(Code::of(&error).name(), &error.to_string());
        if let Some(millis) = retry_after(&error) {
            failure.0["retryAfter"] = millis.into();
        }
        if let Some(holder) = error.holder() {
            failure.0["holder"] = holder.into();
        }
        if let Error::StepOutdated { step } = error {
            failure.0["step"] = step.to_string().into();
        }
        failure
    }
}

impl From<Invalid> for Failure {
    fn from(invalid: Invalid) -> Self {
        let mut failure = Self::new(Code::InvalidRequest.name(), &invalid.message);
        if let Some(millis) = invalid.max_lease {
            failure.0["maxLease"] = millis.into();
        }
        failure
    }
}

impl From<ConfigError> for Failure {
    fn from(error: ConfigError) -> Self {
        match error {
            ConfigError::Unreachable { .. } => {
                Self::new(Code::Unavailable.name(), &error.to_string())
            }
            ConfigError::CannotInitialise { problem } => Self::new("configuration", &problem),
            _ => Self::new(error.code(), &error.to_string()),
        }
    }
}

impl From<Error> for Failure {
    fn from(error: Error) -> Self {
        if is_misconfigured(&error) {
            return Self::new("configuration", &error.to_string());
        }
        Self::of_lock(error)
    }
}

/// The milliseconds until the holder's lease ends, or else until the pause does.
pub(super) fn retry_after(error: &Error) -> Option<u64> {
    let pause = error
        .report()
        .filter(|_| matches!(error, Error::Unavailable { .. }))
        .and_then(ReportInternal::votes_in);
    free_in(error).or(pause.map(millis_up))
}

pub(super) fn text(value: &impl Serialize) -> String {
    serde_json::to_string(value).expect("the keys of all bodies are strings")
}

/// Reads the options of a call or of a client. The error names the option.
pub(super) fn parse<T: DeserializeOwned>(json: &str) -> Result<T, Invalid> {
    serde_json::from_str(json).map_err(|error| {
        // Only invalid options pay for the search.
        let found =
            serde_path_to_error::deserialize::<_, T>(&mut serde_json::Deserializer::from_str(json));
        let option = found.err().map_or_default(|it| it.path().to_string());
        Invalid::new(problem(&option, &error))
    })
}

/// The parser's own text quotes a value of the wrong type, which may be a secret.
fn problem(option: &str, error: &serde_json::Error) -> String {
    let text = error.to_string();
    let cause = text.rsplit_once(" at line ").map_or(&*text, |(cause, _)| cause);
    match cause.rsplit_once(", expected ") {
        Some((_, kind)) => {
            format!("{option} has the wrong type: it takes {}", kind.replace("JSON ", ""))
        }
        // The caller's writer of JSON produces no other text that the parser refuses.
        None if error.is_syntax() => {
            format!("{option} is not valid Unicode: it has half of a surrogate pair")
        }
        None => format!("the options are invalid: {cause}"),
    }
}
