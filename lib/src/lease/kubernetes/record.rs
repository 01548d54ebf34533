//! The content of a Lease object, as pure functions.
//!
//! Invariants: each write raises the renewal time, so that other owners notice it. The number of
//! transitions never falls, so that tokens rise. It begins at the resource version, and each transition takes a new
//! version. So it never exceeds the version, and a new object begins above all transitions of a deleted one.

use std::time::Duration;

use k8s_openapi::api::coordination::v1::{Lease as Object, LeaseSpec};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::MicroTime;
use k8s_openapi::jiff::Timestamp;

use crate::clock::WallTime;
use crate::lease::{LeaseError, LeaseOptions, LeaseToken};

/// Begins a term of this owner.
pub(super) fn acquired(
    mut object: Object,
    options: &LeaseOptions,
    wall: WallTime,
) -> Result<Object, LeaseError> {
    let version = version(&object)?;
    let spec = object.spec.get_or_insert_default();
    let now = after(spec, wall);
    let is_takeover = spec.holder_identity.as_deref() != Some(options.owner());
    spec.lease_transitions = Some(match spec.lease_transitions {
        // Among terms with the highest number of transitions, the version alone orders the tokens.
        None | Some(0) => i32::try_from(version).unwrap_or(i32::MAX),
        Some(transitions) => transitions.saturating_add(is_takeover.into()),
    });
    spec.holder_identity = Some(options.owner().to_owned());
    spec.lease_duration_seconds = Some(seconds(options.ttl()));
    spec.acquire_time = Some(now.clone());
    spec.renew_time = Some(now);
    Ok(object)
}

pub(super) fn renewed(mut object: Object, wall: WallTime) -> Object {
    let spec = object.spec.get_or_insert_default();
    spec.renew_time = Some(after(spec, wall));
    object
}

/// Removes the holder. The transitions stay, so that later tokens are higher.
pub(super) fn released(object: Object, wall: WallTime) -> Object {
    let mut object = renewed(object, wall);
    object.spec.get_or_insert_default().holder_identity = Some(String::new());
    object
}

/// Whether both objects are of the same term.
pub(super) fn is_same_term(known: &Object, found: &Object) -> bool {
    let [known, found] = [known, found].map(|object| object.spec.clone().unwrap_or_default());
    known.holder_identity == found.holder_identity && known.acquire_time == found.acquire_time
}

pub(super) fn token(object: &Object) -> Result<LeaseToken, LeaseError> {
    let transitions = object.spec.as_ref().and_then(|spec| spec.lease_transitions);
    let transitions = transitions.unwrap_or(0).unsigned_abs().into();
    Ok(LeaseToken::of_numbers(&[transitions, version(object)?]))
}

fn version(object: &Object) -> Result<u64, LeaseError> {
    let version = object.metadata.resource_version.as_deref().unwrap_or_default();
    version.parse().map_err(|_| LeaseError::refused("the resource version is not a number"))
}

/// The present time, but later than the times in the object: the clocks of machines differ.
fn after(spec: &LeaseSpec, wall: WallTime) -> MicroTime {
    let times = spec.renew_time.iter().chain(&spec.acquire_time);
    let last = times.map(|time| time.0.as_microsecond()).max();
    let now = i64::try_from(wall.as_micros()).unwrap_or(i64::MAX);
    let now = last.map_or(now, |last| now.max(last.saturating_add(1)));
    MicroTime(Timestamp::from_microsecond(now).unwrap_or(Timestamp::MAX))
}

/// Whole seconds, rounded up: other owners must not wait for less than the ttl.
fn seconds(ttl: Duration) -> i32 {
    i32::try_from(ttl.as_nanos().div_ceil(1_000_000_000)).unwrap_or(i32::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    const TTL: Duration = Duration::from_millis(1_500);

    fn wall(seconds: u64) -> WallTime {
        WallTime::from_micros(seconds * 1_000_000)
    }

    fn options(owner: &str) -> LeaseOptions {
        let options = LeaseOptions::builder("n", owner).ttl(TTL);
        options.build().unwrap()
    }

    /// An object at the API server, held by this owner.
    fn held(owner: &str, wall: WallTime) -> Object {
        acquired(created("7"), &options(owner), wall).unwrap()
    }

    fn created(version: &str) -> Object {
        let mut object = Object::default();
        object.metadata.resource_version = Some(version.to_owned());
        object
    }

    fn spec(object: &Object) -> &LeaseSpec {
        object.spec.as_ref().unwrap()
    }

    #[test]
    fn times_are_written_with_six_digits_whatever_the_instant() {
        for micros in [0, 1, 1_700_000_000_000_000, 1_700_000_000_123_000, 1_700_000_000_100_001] {
            let object = held("a", WallTime::from_micros(micros));
            let time = spec(&object).renew_time.clone().unwrap();
            let text = serde_json::to_string(&time).unwrap();
            let digits = text.trim_end_matches("Z\"").rsplit_once('.').unwrap().1;
            assert_eq!(digits.len(), 6, "{text}");
        }
    }

    #[test]
    fn a_length_is_rounded_up_to_whole_seconds_and_is_one_at_least() {
        for (millis, expected) in [(1, 1), (1_000, 1), (1_001, 2), (1_500, 2), (9_000, 9)] {
            assert_eq!(seconds(Duration::from_millis(millis)), expected, "{millis}");
        }
    }

    #[test]
    fn what_is_written_is_later_than_what_stood_there_also_by_a_slow_clock() {
        let first = held("a", wall(1_000));
        assert_eq!(spec(&first).lease_transitions, Some(7));
        let renewed = renewed(first.clone(), wall(10));
        assert!(spec(&renewed).renew_time > spec(&first).renew_time);
        let taken = acquired(renewed.clone(), &options("b"), wall(10)).unwrap();
        assert!(spec(&taken).acquire_time > spec(&renewed).renew_time);
        assert_eq!(spec(&taken).lease_transitions, Some(8));
        let free = released(taken, wall(10));
        assert_eq!(spec(&free).lease_transitions, Some(8));
        assert_eq!(spec(&free).holder_identity.as_deref(), Some(""));
    }

    #[test]
    fn tokens_rise_also_if_versions_exceed_the_highest_number_of_transitions() {
        let first = |version| token(&acquired(created(version), &options("a"), wall(1)).unwrap());
        let tokens = ["9", "2147483647", "2147483648", "9000000000"].map(|it| first(it).unwrap());
        assert!(tokens.is_sorted_by(|earlier, later| earlier < later), "{tokens:?}");
    }

    #[test]
    fn a_later_term_of_the_same_owner_is_another_one() {
        let first = held("a", wall(5));
        assert!(is_same_term(&first, &renewed(first.clone(), wall(6))));
        let again = acquired(first.clone(), &options("a"), wall(5)).unwrap();
        assert!(!is_same_term(&first, &again));
        assert!(!is_same_term(&first, &released(first.clone(), wall(6))));
    }

    #[test]
    fn tokens_are_padded_and_transitions_come_first() {
        let of = |transitions, version: &str| {
            let mut object = held("a", wall(1));
            object.spec.as_mut().unwrap().lease_transitions = Some(transitions);
            object.metadata.resource_version = Some(version.to_owned());
            token(&object)
        };
        assert!(of(1, "9").unwrap() < of(1, "10").unwrap());
        assert!(of(1, "99").unwrap() < of(2, "10").unwrap());
        assert!(of(9, "99").unwrap() < of(10, "1").unwrap());
        assert!(of(1, "abc").is_err() && of(1, "").is_err());
    }
}
