//! Recognises the one case in which a released lock may stay (`docs/internals/protocol.md`, under "Limits").
//!
//! A request that fails raises the number of the owner's value on one node. That node misses the release, so no client
//! learns the number. Before its link is back, another node loses its data, and the rebuild copies the value.

use super::{Event, Held};

/// Whether each owner that still has the lock has met all three faults at once. `events` are those of the lock.
pub(super) fn is_left_by_three_faults(
    holds: &[&Held],
    events: &[&Event],
    faults: &[&Event],
) -> bool {
    let listed = events.iter().filter_map(|event| match event {
        Event::Listed { owner, .. } => Some(owner),
        _ => None,
    });
    let has_met_them = |of: &String| {
        events.iter().any(|event| {
            let Event::Releasing { owner, proxy, from, until, .. } = event else { return false };
            let grants = holds.iter().filter(|held| held.owner == *of && held.asked <= *from);
            let Some(granted) = grants.map(|held| held.asked).max().filter(|_| owner == of) else {
                return false;
            };
            faults.iter().any(|link| {
                let Event::LinkDown { proxy: of_link, from: down, until: up } = link else { return false };
                let is_failure = |it: &&Event| {
                    matches!(it, Event::Failed { owner, at, .. } if owner == of && (granted..=*up).contains(at))
                };
                let is_loss = |it: &&Event| matches!(it, Event::NodeLost { from: lost, until: back } if lost <= up && from.max(down) <= back);
                of_link == proxy && down <= until && from <= up && events.iter().any(is_failure) && faults.iter().any(is_loss)
            })
        })
    };
    listed.clone().next().is_some() && listed.clone().all(has_met_them)
}
