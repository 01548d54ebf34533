//! Translates a marker of format 1 into one of format 2.
//!
//! The translation does not depend on the present time or the present run of the server. So clients
//! notice a restart or a jump of the clock that happened before the upgrade, or during it.

use std::collections::HashMap;
use std::time::Duration;

use crate::protocol::clocks::{Baseline, ClockRecord};
use crate::protocol::members::marker::{Cause, ClusterInfo, HEADROOM, Marker};
use crate::protocol::token::FencingToken;
use crate::time::WallTime;

/// The marker with these fields. `None` if one is missing or invalid.
pub(super) fn translate(fields: &HashMap<&str, &str>) -> Option<Marker> {
    let field = |name: &str| fields.get(name).copied();
    let number = |name: &str| field(name)?.parse::<u64>().ok();
    // The marker of format 2 separates its fields by spaces.
    let word = |name: &str| {
        let word = field(name).filter(|word| !word.is_empty() && !word.contains(' '));
        word.map(ToOwned::to_owned)
    };
    Some(Marker {
        cluster: ClusterInfo {
            id: word("cluster")?,
            nodes: field("nodes")?.parse().ok()?,
            max_lease: Duration::from_millis(number("max_lease")?),
        },
        nonce: if field("phase")? == "active" { None } else { Some(word("nonce")?) },
        run_id: word("run")?,
        voting_from: WallTime::from_micros(number("voting_from")?),
        floor_base: FencingToken::new(number("floor_base")?),
        // The node has voted for up to a second after this time, which the headroom covers. Fences have expired
        // only if their tokens are a day older, and later formats refuse all tokens that are an hour older.
        highest_time: WallTime::from_micros(number("high_water")?).plus(HEADROOM),
        durable: field("durable")? == "1",
        clock: ClockRecord {
            first: field("clock_first").and_then(baseline),
            baseline: field("clock").and_then(baseline),
        },
        cause: field("cause").and_then(cause),
    })
}

fn baseline(text: &str) -> Option<Baseline> {
    let mut words = text.split(' ');
    Some(Baseline {
        offset: words.next()?.parse().ok()?,
        width: words.next()?.parse().ok()?,
        at: WallTime::from_micros(words.next()?.parse().ok()?),
    })
}

fn cause(text: &str) -> Option<Cause> {
    match text {
        "lost" => Some(Cause::Lost),
        "restarted" => Some(Cause::Restarted),
        "stepped-back" => Some(Cause::SteppedBack),
        _ => Some(Cause::Jumped { by: text.strip_prefix("jumped ")?.parse().ok()? }),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::protocol::members::marker::{NotVoting, not_voting};

    const FIELDS: [(&str, &str); 14] = [
        ("cluster", "0197c2f4"),
        ("nodes", "5"),
        ("max_lease", "60000"),
        ("phase", "active"),
        ("nonce", ""),
        ("run", "run"),
        ("voting_from", "1030000000"),
        ("floor_base", "1020000000"),
        ("high_water", "1000000000"),
        ("durable", "1"),
        ("cause", "jumped -3"),
        ("clock_era", "7"),
        ("clock", "-7 12 999000000"),
        ("clock_first", ""),
    ];

    #[test]
    fn settings_guards_and_baselines_are_kept() {
        assert_eq!(
            translate(&FIELDS.into()).unwrap().to_string(),
            "2 1010000000 60000 1020000000 1030000000 - run 1 0197c2f4 5 - -7:12:999000000 jumped:-3"
        );
    }

    #[test]
    fn a_node_that_did_not_vote_in_format_1_does_not_vote_in_format_2() {
        let reason = |changed: &[(&'static str, &'static str)], run: &str, seconds: u64| {
            let marker = translate(&FIELDS.iter().chain(changed).copied().collect());
            not_voting(marker.as_ref(), run, WallTime::from_micros(seconds * 1_000_000))
        };
        assert_eq!(reason(&[], "run", 1_030), None);
        assert_eq!(reason(&[], "run", 1_029), Some(NotVoting::Guarded(Duration::from_secs(1))));
        assert_eq!(reason(&[], "other", 1_030), Some(NotVoting::Restarted));
        assert_eq!(reason(&[("voting_from", "0")], "run", 997), Some(NotVoting::SteppedBack));
        let prepared = [("phase", "prepared"), ("nonce", "abc")];
        assert_eq!(reason(&prepared, "run", 1_030), Some(NotVoting::Prepared));
    }

    #[test]
    fn a_hash_that_lacks_a_needed_field_is_no_marker() {
        for needed in ["cluster", "max_lease", "phase", "run", "voting_from", "floor_base"] {
            let fields = FIELDS.into_iter().filter(|(name, _)| *name != needed);
            assert_eq!(translate(&fields.collect()), None, "{needed}");
        }
    }
}
