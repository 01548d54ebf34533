//! The rule for released locks: when the faults have healed, each value needs an excuse of its own.

use super::forgotten::may_forget;
use super::{Event, Excuse, Held};

/// The owner of each value that a lock has at this time, with its excuse. The name of an unknown owner is empty.
pub(super) fn values<'a>(
    at: u64,
    (holds, events): (&[&Held], &[&'a Event]),
    faults: &[&Event],
) -> Vec<(&'a str, Option<Excuse>)> {
    let excuse = |of: &str, acquisition: Option<u64>, end: u64| {
        let mut own = holds.iter().filter(|held| held.owner == of);
        let was_granted = acquisition.is_some() && own.clone().any(|it| it.token == acquisition);
        let stays = events.iter().find_map(|event| match event {
            Event::MayStay { until, .. } if of.is_empty() => {
                (*until > at).then_some(Excuse::UnknownOwner)
            }
            Event::MayStay { owner, until, is_attempt, .. } if owner == of && *until > end => {
                let excuse =
                    if *is_attempt { Excuse::UnansweredAcquire } else { Excuse::NotReleased };
                (!(*is_attempt && was_granted)).then_some(excuse)
            }
            _ => None,
        });
        // A late reclaim stores a released lock again.
        stays.or_else(|| {
            own.any(|it| may_forget(it.until, it.until, faults)).then_some(Excuse::Forgotten)
        })
    };
    let listed = events.iter().filter_map(|event| match event {
        Event::Listed { owner, acquisition, until, .. } if *until >= at => {
            Some((owner.as_str(), excuse(owner, *acquisition, *until)))
        }
        _ => None,
    });
    let values: Vec<_> = listed.collect();
    if values.is_empty() { vec![("", excuse("", None, at))] } else { values }
}
