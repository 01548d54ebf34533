//! The rules for errors: a request fails only for a reason that it can have met.

use super::late::LATEST;
use super::{Event, Held, Rule};

/// The errors that the workload can get.
const EXPECTED: [&str; 8] = [
    "contended",
    "held_by_another",
    "not_held",
    "revoked",
    "step_outdated",
    "unavailable",
    "draining",
    "request_timeout",
];

/// Without faults, a waiter takes a lock that is free for this many microseconds.
const LONGEST_GAP: u64 = 400_000;
/// Without faults, a request is undone within this many microseconds.
const LONGEST_UNDO: u64 = 100_000;
/// A minimum hold may last this many microseconds longer than it was promised.
const MINIMUM_MARGIN: u64 = 100_000;

/// The rule that an error breaks. `holds` and `events` are those of its lock.
pub(super) fn breach(
    event: &Event,
    (holds, events): (&[&Held], &[&Event]),
    faults: &[&Event],
    has_faults: bool,
) -> Option<(Rule, u64, String)> {
    let Event::Refused { owner, code, from, until, .. } = event else { return None };
    // These reach the nodes one by one, so a request may meet one on only some of them.
    let may_split = |event: &&Event| match event {
        Event::Revoking { at: asked, .. } | Event::Revoked { asked, .. } => {
            asked <= until && *from <= asked + LATEST
        }
        Event::Converting { owner: of, from: began, until: ended, .. } => {
            of == owner
                && (began, ended) != (from, until)
                && began < until
                && *from < ended + LONGEST_UNDO
        }
        _ => false,
    };
    let is_burst = |it: &&Event| matches!(it, Event::Burst { from: began, until: ended } if began <= until && from <= ended);
    let is_wrong = match code.as_str() {
        "unavailable" => !has_faults && !events.iter().any(may_split),
        "too_many_requests" => !faults.iter().any(is_burst),
        code => !EXPECTED.contains(&code),
    };
    if is_wrong {
        return Some((Rule::WrongError, *until, format!("{owner} got {code}")));
    }
    if code != "contended" || has_faults {
        return None;
    }
    let gap = longest_gap(owner, (*from, *until), holds, events);
    let text = || format!("{owner} has waited since {from}, and it was free for {gap}");
    (gap > LONGEST_GAP).then(|| (Rule::Starved, *until, text()))
}

/// The longest part of this time in which no other owner may have had the lock.
fn longest_gap(of: &str, (from, until): (u64, u64), holds: &[&Held], events: &[&Event]) -> u64 {
    let others = holds.iter().filter(|held| held.owner != of).map(|held| (held.from, held.until));
    let unclear = events.iter().filter_map(|event| match **event {
        Event::Releasing { from, until, .. } | Event::Gathering { from, until, .. } => {
            Some((from, until))
        }
        Event::Minimum { from, until, .. } => Some((from, until + MINIMUM_MARGIN)),
        Event::MayStay { until, .. } => Some((0, until)),
        _ => None,
    });
    let mut busy: Vec<_> = others.chain(unclear).chain([(until, until)]).collect();
    busy.sort_unstable();
    let (mut free_since, mut longest) = (from, 0);
    for (start, end) in busy {
        longest = longest.max(start.min(until).saturating_sub(free_since));
        free_since = free_since.max(end);
    }
    longest
}
