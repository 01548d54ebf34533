//! What a single node that loses its data may do to its holders (`docs/concepts/guarantees.md`).

use super::late::last_confirmed;
use super::{Event, Excuse, Held};

/// In a run in which the only node loses data, a lease ends within this many microseconds, also after a late request.
pub(super) const LEASES_END: u64 = 25_000_000;

/// For each loss of data that may have ended a hold, whether holders could reclaim their locks. A hold has outlived the
/// loss if it was `confirmed` after the pause, or has lasted a lease longer than that.
fn losses(
    (asked, confirmed, ended): (u64, u64, u64),
    faults: &[&Event],
) -> impl Iterator<Item = bool> {
    faults.iter().filter_map(move |fault| match **fault {
        Event::DataLost { from, back, until, has_reclaims } => {
            let has_outlived = confirmed > until || ended > until + LEASES_END;
            (from <= ended && asked <= back && !has_outlived).then_some(has_reclaims)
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

/// When the last release of this owner has ended, if the node may have lost it with its data.
pub(super) fn lost_release(of: &str, events: &[&Event], faults: &[&Event]) -> Option<u64> {
    let releases = events.iter().filter_map(|event| match event {
        Event::Releasing { owner, from, until, .. } if owner == of => Some((*from, *until)),
        _ => None,
    });
    let (sent, ended) = releases.max()?;
    let is_lost = faults.iter().any(
        |it| matches!(**it, Event::WritesLost { from, until } if from <= ended && sent <= until),
    );
    is_lost.then_some(ended)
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
    let confirmed = last_confirmed(&held.owner, ended, (&[held], events));
    if !losses((held.asked, confirmed, ended), faults).min()? {
        Some(Excuse::Promotion)
    } else if events.iter().any(has_no_receipt) {
        Some(Excuse::NoReceipt)
    } else {
        (is_denied && events.iter().any(is_other_request)).then_some(Excuse::Forgotten)
    }
}
