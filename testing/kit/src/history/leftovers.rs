//! The rule for released locks: when the faults have healed, each value needs an excuse of its own.

use super::forgotten::{LEASES_END, lost_release, may_forget};
use super::late::LATEST;
use super::{Event, Excuse, Held};

/// A release can overtake an extension that was sent up to this many microseconds earlier.
const CROSSES_WITHIN: u64 = 200_000;

/// The owner of each value that a lock has at this time, with its excuse. The name of an unknown owner is empty.
pub(super) fn values<'a>(
    at: u64,
    (holds, events): (&[&Held], &[&'a Event]),
    faults: &[&Event],
) -> Vec<(&'a str, Option<Excuse>)> {
    let excuse = |of: &str, acquisition: Option<u64>, end: u64| {
        let mut own = holds.iter().filter(|held| held.owner == of);
        // An acquire that finds its owner's earlier value keeps the date of that acquisition.
        let is_taken_over = |grant: &Held| {
            acquires(of, events)
                .any(|it| !it.is_answered && it.until > grant.from && end <= it.latest_end())
        };
        let was_granted = acquisition.is_some()
            && own.clone().any(|it| it.token == acquisition && !is_taken_over(it));
        let stays = events.iter().find_map(|event| match event {
            Event::MayStay { until, .. } if of.is_empty() => {
                (*until > end).then_some(Excuse::UnknownOwner)
            }
            Event::MayStay { owner, until, is_attempt, .. } if owner == of && *until > end => {
                let excuse =
                    if *is_attempt { Excuse::UnansweredAcquire } else { Excuse::NotReleased };
                (!(*is_attempt && was_granted)).then_some(excuse)
            }
            _ => None,
        });
        let stays = stays
            .or_else(|| is_reused(of, (end, was_granted), events).then_some(Excuse::ReusedUuid));
        let stays =
            stays.or_else(|| is_crossed(of, end, events, faults).then_some(Excuse::CrossedRelease));
        // A lease may outlast a release in the pause. A long minimum hold may only if the node has lost that release.
        let is_lease =
            |it: &&Held| may_forget(it.until, it.until, faults) && end <= it.until + LATEST;
        let stays = stays.or_else(|| own.any(is_lease).then_some(Excuse::Forgotten));
        stays.or_else(|| outlasts_release(of, end, events, faults).then_some(Excuse::LostRelease))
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

/// Whether no other owner has used the lock for so long that their leases must have ended.
pub(super) fn is_alone(of: &str, at: u64, (holds, events): (&[&Held], &[&Event])) -> bool {
    let holds = holds.iter().filter(|it| it.owner != of).map(|it| it.until);
    let attempts = events.iter().filter_map(|event| match event {
        Event::Acquiring { owner, from, until, .. } if owner != of && *from < at => Some(*until),
        _ => None,
    });
    holds.chain(attempts).all(|until| until + LEASES_END < at)
}

/// Whether the node may have lost the last release of this owner, and its lease or its minimum hold lasts until this `end`.
fn outlasts_release(of: &str, end: u64, events: &[&Event], faults: &[&Event]) -> bool {
    lost_release(of, events, faults).is_some_and(|released| {
        end <= released + LATEST || acquires(of, events).any(|it| end <= it.latest_end())
    })
}

/// Whether this owner has released its lock right after an extension without `step` that got no response, while a node
/// was lost. The extension may raise the value on one node above the release, and the rebuild then copies that value.
fn is_crossed(of: &str, end: u64, events: &[&Event], faults: &[&Event]) -> bool {
    let is_in_rebuild = |at: &u64| {
        faults.iter().any(
            |it| matches!(it, Event::NodeLost { from, until, .. } if (from..until).contains(&at)),
        )
    };
    let is_released_after = |sent: u64| {
        events.iter().any(|it| {
            matches!(it, Event::Releasing { owner, from, .. }
                if owner == of && (sent..sent + CROSSES_WITHIN).contains(from) && is_in_rebuild(from))
        })
    };
    // With `extendBy`, the extension adds its lease to the one that is left.
    events.iter().any(|it| {
        matches!(it, Event::UnansweredExtension { owner, at, lease, .. }
            if owner == of && end <= at + 2 * lease && is_released_after(*at))
    })
}

/// The fields of [`Event::Acquiring`].
struct Acquire {
    from: u64,
    until: u64,
    lease: u64,
    minimum: u64,
    is_answered: bool,
}

impl Acquire {
    /// Its value ends by this time, unless it is extended.
    fn latest_end(&self) -> u64 {
        self.until + LATEST + self.lease.max(self.minimum)
    }
}

fn acquires(of: &str, events: &[&Event]) -> impl Iterator<Item = Acquire> {
    events.iter().filter_map(move |event| match **event {
        Event::Acquiring { ref owner, from, until, lease, minimum, is_answered, .. }
            if owner == of =>
        {
            Some(Acquire { from, until, lease, minimum, is_answered })
        }
        _ => None,
    })
}

/// Whether this owner has sent an acquire after a request without `step` that got no response, and one of their leases
/// lasts until this `end`. A late extension pins the value of that acquire, and so does the copy of an unread grant.
fn is_reused(of: &str, (end, was_granted): (u64, bool), events: &[&Event]) -> bool {
    let extensions = events.iter().filter_map(|event| match event {
        Event::UnansweredExtension { owner, at, lease, .. } if owner == of => Some((*at, *lease)),
        _ => None,
    });
    // Most unanswered acquires are repeated and then granted, and the release of that grant must free the lock.
    let attempts = acquires(of, events).filter(|it| !it.is_answered && !was_granted);
    extensions.chain(attempts.map(|it| (it.from, it.lease))).any(|(sent, lease)| {
        acquires(of, events).any(|next| {
            (sent + 1..sent + LATEST).contains(&next.from)
                && end <= next.until + LATEST + next.lease.max(lease)
        })
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_crossed_release_needs_the_same_owner_a_rebuild_and_little_time() {
        let (key, owner) = (String::new, || "a".to_owned());
        let extension =
            Event::UnansweredExtension { key: key(), owner: owner(), at: 0, lease: 1_000_000 };
        for (of, from, rebuilt, end, expected) in [
            ("a", 30_000, 900_000, 1_000_000, true),
            ("b", 30_000, 900_000, 1_000_000, false),
            ("a", 300_000, 900_000, 1_000_000, false),
            ("a", 30_000, 20_000, 1_000_000, false),
            ("a", 30_000, 900_000, 3_000_000, false),
        ] {
            let release =
                Event::Releasing { key: key(), owner: owner(), proxy: None, from, until: from };
            let rebuild = Event::NodeLost { node: 0, from: 0, until: rebuilt };
            assert_eq!(is_crossed(of, end, &[&extension, &release], &[&rebuild]), expected);
        }
    }
}
