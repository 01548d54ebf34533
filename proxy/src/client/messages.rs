//! Rewrites errors of the HTTP API with the flags and the units that the user has typed.

use std::time::Duration;

use everlock_http_api::StatusResponse;

use super::Failure;
use crate::settings::shown;

/// The fields for times that the maximum lease bounds, as errors name them, and their flags.
const TIMES: [(&str, &str); 3] = [
    ("lease", "--lease"),
    ("extendBy", "--by"),
    (
        "minHold with permits, shared or exclusive",
        "--min-hold with --permits, --shared or --exclusive",
    ),
];

/// Turns `lease is 600000: it takes a whole number from 10 to 300000` into `--lease is 10m: it takes 10ms to 5m`.
/// Only the proxy or the nodes know these bounds. A missing API key or proxy gets its remedy.
pub(super) fn with_flags(failure: Failure) -> Failure {
    if failure.code() == "unauthenticated" {
        return failure.with(
            "message",
            "a valid API key is needed: set EVERLOCK_API_KEY to one that the proxy accepts",
        );
    }
    if failure.to_string().contains("does not answer: Connection refused") {
        let message = format!("{failure}: check --base-url, and that `everlock serve` runs there");
        return failure.with("message", message);
    }
    let message = failure.to_string();
    let of_addition =
        || message.contains("with `lease`").then(|| message.replace("`lease`", "--lease"));
    match of_time(&message).or_else(of_addition).filter(|_| failure.code() == "invalid_request") {
        Some(message) => failure.with("message", message),
        None => failure,
    }
}

/// Names the lock that is busy or unavailable. A log may have the errors of many jobs.
pub(super) fn with_key(failure: Failure, key: &str) -> Failure {
    let message = format!("{failure} (key {key:?})");
    if failure.is_contended() || failure.is_outage() {
        failure.with("message", message)
    } else {
        failure
    }
}

fn of_time(message: &str) -> Option<String> {
    let (field, rest) = message.split_once(" is ")?;
    let (_, flag) = TIMES.iter().find(|(name, _)| *name == field)?;
    let (given, rest) = rest.split_once(": it takes a whole number from ")?;
    let (least, rest) = rest.split_once(" to ")?;
    let (most, remedy) = rest.split_at(rest.find(';').unwrap_or(rest.len()));
    let time = |millis: &str| Some(shown(Duration::from_millis(millis.parse().ok()?)));
    Some(format!(
        "{flag} is {}: it takes {} to {}{remedy}",
        time(given)?,
        time(least)?,
        time(most)?
    ))
}

/// Names what an upgrade or a downgrade needs, if the owner lacks it. It may hold another kind of lock.
pub(super) fn of_conversion(failure: Failure, conversion: Option<&str>) -> Failure {
    let needed = match conversion.filter(|_| failure.code() == "not_held") {
        Some("upgrade") => "--upgrade needs a read lock that was acquired with --upgradable",
        Some("downgrade") => "--downgrade needs a lock without --shared and --permits",
        _ => return failure,
    };
    failure.with("message", format!("{needed}, and this uuid holds none"))
}

/// Adds to the error for a uuid without a note that a holder has one.
pub(super) fn with_note(failure: Failure, status: &StatusResponse) -> Failure {
    let cause = match &status.note {
        Some(note) => format!("its holder has the note {note:?}"),
        None if status.holders.iter().any(|it| it.note.is_some()) => {
            "its holders have notes".to_owned()
        }
        None => return failure,
    };
    let message = format!(
        "{failure}; {cause}. A note is a part of the uuid: if you gave --note to `acquire`, give it here, too"
    );
    failure.with("message", message)
}
