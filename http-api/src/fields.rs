//! Checks the fields that the requests of several routes have, and defines the error of all checks.

use std::borrow::Cow;
use std::ops::RangeInclusive;

use everlock::internal::prelude::*;
use everlock::internal::{MAX_PERMITS, MAX_TOGETHER};
use everlock::protocol::Step;
use serde::de::IgnoredAny;
use serde_json::Number;

/// The longest key, in bytes.
pub const MAX_KEY_BYTES: usize = 512;

/// A request is malformed, or a field is out of bounds. Its code is [`InvalidRequest`](crate::Code::InvalidRequest).
#[derive(Clone, Debug)]
pub struct Invalid {
    /// Names the field and its bounds.
    pub message: Cow<'static, str>,
    /// The longest wait in milliseconds, if the request has asked for more.
    pub max_wait: Option<u64>,
    /// The maximum lease in milliseconds, if a time in the request is above it.
    pub max_lease: Option<u64>,
}

impl Invalid {
    /// An error that names no limit of the deployment.
    pub fn new(message: impl Into<Cow<'static, str>>) -> Self {
        Self { message: message.into(), max_wait: None, max_lease: None }
    }
}

/// Reads the `step` of a request. A program that knows no steps may send the whole response to its acquire with each
/// request, which the field `acquired` shows. That step is outdated after the first extension, so it is ignored, unless
/// the program passes on the responses to its extensions, too.
pub(crate) fn check_step(
    text: Option<&str>,
    acquired: Option<IgnoredAny>,
    extended: Option<IgnoredAny>,
) -> Result<Option<Step>, Invalid> {
    let text = text.filter(|_| acquired.is_none() || extended.is_some());
    let invalid = || Invalid::new("step is not valid: it takes the step of an earlier response");
    text.map(|text| Step::parse(text).ok_or_else(invalid)).transpose()
}

/// Returns an error if a string is empty or has more than `most` bytes.
pub fn check_length(field: &str, text: &str, most: usize) -> Result<(), Invalid> {
    if (1..=most).contains(&text.len()) {
        return Ok(());
    }
    let bytes = text.len();
    Err(Invalid::new(format!("{field} has {bytes} bytes: it takes a string of 1 to {most} bytes")))
}

/// Checks the keys that are locked together with another one.
pub(crate) fn check_also(also: Option<Vec<String>>) -> Result<Vec<String>, Invalid> {
    let also = also.unwrap_or_default();
    let (given, most) = (also.len(), MAX_TOGETHER - 1);
    if given > most {
        let message = format!("also has {given} keys: it takes up to {most}");
        return Err(Invalid::new(message));
    }
    for key in &also {
        check_length("a key in also", key, MAX_KEY_BYTES)?;
    }
    Ok(also)
}

/// The number of permits, also of a lock that is `shared`.
pub(crate) fn check_permits(
    permits: Option<Number>,
    shared: Option<bool>,
) -> Result<Option<u32>, Invalid> {
    let permits = integer("permits", permits, 1..=MAX_PERMITS.into())?;
    match (permits, shared.unwrap_or(false)) {
        (Some(_), true) => Err(Invalid::new("permits can't be combined with shared")),
        (None, true) => Ok(Some(MAX_PERMITS)),
        (permits, false) => Ok(permits.and_then(|permits| permits.try_into().ok())),
    }
}

/// Reads an optional integer within bounds. Floats such as 5000.0 are accepted, too.
pub(crate) fn integer(
    field: &str,
    given: Option<Number>,
    bounds: RangeInclusive<u64>,
) -> Result<Option<u64>, Invalid> {
    let Some(number) = given else {
        return Ok(None);
    };
    let integer = number.as_u64().or_else(|| {
        let float = number.as_f64().filter(|float| float.fract() == 0.0)?;
        // Adding 0 makes -0.0 positive.
        format!("{:.0}", float + 0.0).parse().ok()
    });
    match integer.filter(|integer| bounds.contains(integer)) {
        Some(integer) => Ok(Some(integer)),
        None => Err(Invalid::new(format!(
            "{field} is {number}: it takes a whole number from {} to {}",
            bounds.start(),
            bounds.end()
        ))),
    }
}

/// Like [`integer`] for a time that the maximum lease bounds. If it is too long, the error has that maximum and
/// the remedy.
pub(crate) fn lease_time(
    field: &str,
    given: Option<Number>,
    bounds: RangeInclusive<u64>,
) -> Result<Option<u64>, Invalid> {
    let most = *bounds.end();
    let is_too_long = given.as_ref().and_then(Number::as_f64) > Number::from(most).as_f64();
    integer(field, given, bounds).map_err(|mut invalid| {
        if is_too_long {
            invalid.message += everlock::ConfigError::remedy_for_too_long(field);
            invalid.max_lease = Some(most);
        }
        invalid
    })
}
