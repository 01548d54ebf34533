//! Reads the values in the answers of Redis.

use std::borrow::Cow;
use std::time::Duration;

use redis::{FromRedisValue, Value};

use super::errors::unreadable;
use crate::protocol::stored::entry::{Entry, number_of};
use crate::protocol::vote::{Fault, Vote};
use crate::time::WallTime;

/// Converts an answer. An error of the server is a fault, and so is an answer of another form.
pub(crate) fn decode<T: FromRedisValue>(answer: Value) -> Result<T, Fault> {
    redis::from_redis_value(answer.extract_error()?).map_err(|_| unreadable())
}

pub(crate) fn held(left: &Value, value: &Value) -> Option<Vote> {
    // Other Redlock clients may set no expiry, which is -1.
    let remaining = number(left).map(Duration::from_millis);
    Some(Vote::Held { remaining, since: acquired_at(&lock(value)?) })
}

pub(crate) fn queued(position: &Value, length: &Value) -> Option<Vote> {
    Some(Vote::Queued { position: number(position)?, length: number(length)? })
}

/// When a lock with this value was first taken; `None` if another client wrote it.
pub(crate) fn acquired_at(value: &str) -> Option<u64> {
    Entry::parse(value).map(|(entry, _)| entry.since())
}

/// A lock's value. Other clients' values may not be UTF-8.
pub(crate) fn lock(value: &Value) -> Option<Cow<'_, str>> {
    bytes(value).map(String::from_utf8_lossy)
}

/// The server's time: seconds and microseconds.
pub(crate) fn time(value: &Value) -> Option<WallTime> {
    let [seconds, micros] = value.as_sequence()? else { return None };
    let whole = |part: &Value| match bytes(part) {
        Some(digits) if (1..=16).contains(&digits.len()) => number_of::<10>(digits),
        _ => number(part),
    };
    let (seconds, micros) = (whole(seconds)?, whole(micros)?);
    let micros = seconds.checked_mul(1_000_000)?.checked_add(micros)?;
    Some(WallTime::from_micros(micros))
}

pub(crate) fn number<T: TryFrom<i64>>(value: &Value) -> Option<T> {
    match value {
        Value::Int(number) => T::try_from(*number).ok(),
        _ => None,
    }
}

pub(crate) fn bytes(value: &Value) -> Option<&[u8]> {
    match value {
        Value::BulkString(bytes) => Some(bytes),
        Value::SimpleString(text) => Some(text.as_bytes()),
        _ => None,
    }
}

pub(crate) fn text(value: &Value) -> Option<&str> {
    std::str::from_utf8(bytes(value)?).ok()
}
