//! Checks the holds of the library's clients against the specification.

use everlock_testkit::history::{Event, Finding, Held, Hold, Kind, check};

/// From this resource on, those of the same hundred are the permits of one lock.
const PERMITS: u32 = 100;

pub(crate) fn breaches(holds: &[Hold], has_wild_clocks: bool) -> Vec<Finding> {
    let holds: Vec<_> = holds.iter().map(|hold| specified(hold, has_wild_clocks)).collect();
    let mut events = Vec::new();
    for held in &holds {
        let has_overtaken = |it: &Held| {
            it.from < held.from
                && it.token > held.token
                && (&it.key, &it.owner) == (&held.key, &held.owner)
        };
        // Concurrent calls of one owner may return in any order. Such a token must only follow the grants before its
        // request, like that of a hold which ends at once.
        if holds.iter().any(has_overtaken) {
            events.push(Event::Held(Held { until: held.from, ..held.clone() }));
            events.push(Event::Held(Held { token: None, ..held.clone() }));
        } else {
            events.push(Event::Held(held.clone()));
        }
    }
    check(&events)
}

fn specified(hold: &Hold, has_wild_clocks: bool) -> Held {
    let resource = u32::try_from(hold.resource).unwrap();
    let permit = (resource >= PERMITS).then_some(resource % PERMITS);
    let key = format!("r{}", resource - permit.unwrap_or(0));
    match permit {
        // Holders may overlap then. Only their tokens are promised, as for readers.
        _ if has_wild_clocks => hold.specified(key, Kind::Read, None),
        Some(_) => hold.specified(key, Kind::Permits { of: PERMITS, take: 1 }, permit),
        None => hold.specified(key, Kind::Write, None),
    }
}
