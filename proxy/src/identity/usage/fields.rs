//! The fields of a usage record that count attempts. `scripts/usage.lua` reads them by the same rules.
//!
//! - `c:<day>:<counter>`: the attempts of one counter on one day.
//! - `c:<day>`: the sum of all days until then.
//! - `c:<16 hex digits>`: the attempts of a counter of release 0.1.0. The script copies it to `u:<16 hex digits>`, and
//!   only the copy counts, as in 0.10.0. Stored data may have the original, the copy or both.
//! - `u:<counter>`, and all other fields that begin with `c:`: attempts without a day. They are never summed up.
//!
//! Invariant: each attempt counts in exactly one field.

use std::collections::BTreeMap;
use std::time::Duration;

use everlock::clock::{Clock as _, SystemClock};

/// The prefix of fields with attempts.
const ATTEMPTS: &str = "c:";
/// The prefix of the copies of fields without a day.
const UNDATED: &str = "u:";
const DAY: Duration = Duration::from_hours(24);
/// A longer number is not a day.
const MAX_DAY_DIGITS: usize = 7;
/// The number of days whose fields are not summed up yet, since counters may still write them.
const DAYS_KEPT: u64 = 2;

/// Values by field.
pub(super) type Fields = BTreeMap<String, u64>;

/// The field of a counter on a day.
pub(super) fn field(day: u64, counter: &str) -> String {
    format!("{ATTEMPTS}{day}:{counter}")
}

/// The day of a field with attempts, and whether it is the sum of all days until then.
pub(super) fn day_of(field: &str) -> Option<(u64, bool)> {
    let field = field.strip_prefix(ATTEMPTS)?;
    let (day, is_sum) = match field.split_once(':') {
        Some((day, _)) => (day, false),
        None => (field, true),
    };
    (day.len() <= MAX_DAY_DIGITS).then_some((day.parse().ok()?, is_sum))
}

/// Whether the field is a counter of release 0.1.0, or its copy.
pub(in crate::identity) fn is_of_first_release(field: &str) -> bool {
    let id = field.strip_prefix(ATTEMPTS).or_else(|| field.strip_prefix(UNDATED));
    id.is_some_and(|id| id.len() == 16 && id.bytes().all(|byte| byte.is_ascii_hexdigit()))
}

fn counts(field: &str) -> bool {
    field.starts_with(UNDATED) || (field.starts_with(ATTEMPTS) && !is_of_first_release(field))
}

/// The sum of all attempts.
pub(super) fn attempts(fields: &Fields) -> u64 {
    fields.iter().filter(|(field, _)| counts(field)).map(|(_, value)| value).sum()
}

/// The current day, or a later one that another process has written. So a process whose clock is behind
/// does not write a field that is already summed up.
pub(super) fn today(fields: &Fields) -> u64 {
    let now = Duration::from_micros(SystemClock.wall().as_micros());
    let days = fields.keys().filter_map(|field| day_of(field));
    let days = days.map(|(day, is_sum)| day + u64::from(is_sum));
    days.fold(now.as_secs() / DAY.as_secs(), u64::max)
}

/// The sum that replaces the fields of earlier days, if there are any.
pub(super) fn sum_of_earlier_days(fields: &Fields) -> Option<(String, u64)> {
    let last = today(fields).checked_sub(DAYS_KEPT)?;
    let is_earlier = |field: &str| day_of(field).is_some_and(|day| day < (last, true));
    let earlier = fields.iter().filter(|(field, _)| is_earlier(field));
    let sum: u64 = earlier.map(|(_, value)| value).sum();
    (sum > 0).then(|| (format!("{ATTEMPTS}{last}"), sum))
}
