//! Points in time, for messages and logs.

use std::time::Duration;

use jiff::{SignedDuration, Timestamp};

/// The point at this time since 1970. It is displayed as in RFC 3339, with the precision of the format.
pub(crate) fn at(since_1970: Duration) -> Timestamp {
    let time = SignedDuration::try_from(since_1970).and_then(Timestamp::from_duration);
    time.unwrap_or(Timestamp::MAX)
}
