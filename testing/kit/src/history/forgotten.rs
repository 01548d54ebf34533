//! What a single node that loses its data may do to its holders (`docs/concepts/failures.md`).

use super::{Event, Excuse, Held};

/// For each loss of data during a hold, whether holders could reclaim their locks.
fn losses(asked: u64, ended: u64, faults: &[&Event]) -> impl Iterator<Item = bool> {
    faults.iter().filter_map(move |fault| match **fault {
        Event::DataLost { from, back, has_reclaims, .. } => {
            (from <= ended && asked <= back).then_some(has_reclaims)
        }
        _ => None,
    })
}

/// Whether the node has lost data between these times, or was in its pause.
pub(super) fn may_forget(began: u64, ended: u64, faults: &[&Event]) -> bool {
    faults.iter().any(
        |it| matches!(**it, Event::DataLost { from, until, .. } if from <= ended && began <= until),
    )
}

/// Whether the node may have lost the last release of this owner with its data.
pub(super) fn has_lost_release(of: &str, events: &[&Event], faults: &[&Event]) -> bool {
    let releases = events.iter().filter_map(|event| match event {
        Event::Releasing { owner, from, until, .. } if owner == of => Some((*from, *until)),
        _ => None,
    });
    releases.max().is_some_and(|(sent, ended)| {
        faults.iter().any(
            |it| matches!(**it, Event::WritesLost { from, until } if from <= ended && sent <= until),
        )
    })
}

/// The excuse for the end of this hold. There is none for the renewals of a holder that can reclaim its lock.
pub(super) fn excuse(
    (held, ended): (&Held, u64),
    is_denied: bool,
    events: &[&Event],
    faults: &[&Event],
) -> Option<Excuse> {
    let has_no_receipt = |it: &&Event| matches!(it, Event::NoReceipt { owner, at, .. } if *owner == held.owner && *at == held.from);
    // These requests reclaim nothing.
    let is_other_request = |it: &&Event| {
        matches!(it, Event::Releasing { owner, until, .. } | Event::Converting { owner, until, .. }
            if *owner == held.owner && *until == ended)
    };
    if !losses(held.asked, ended, faults).min()? {
        Some(Excuse::Promotion)
    } else if events.iter().any(has_no_receipt) {
        Some(Excuse::NoReceipt)
    } else {
        (is_denied && events.iter().any(is_other_request)).then_some(Excuse::Forgotten)
    }
}
