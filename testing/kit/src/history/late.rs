//! For how long a request whose result is unknown can still explain anything.
//!
//! Invariant: such a request is executed within [`LATEST`], or never. So it explains nothing that the nodes have
//! confirmed after that time.

use super::{Event, Held};

/// A request without a response is executed within this many microseconds, or never.
pub(super) const LATEST: u64 = 60_000_000;

/// When this owner has sent the last request that had succeeded by this time. Without any, it is that time.
pub(super) fn last_confirmed(of: &str, time: u64, (holds, events): (&[&Held], &[&Event])) -> u64 {
    let grants = holds.iter().filter(|it| it.owner == of && it.from <= time).map(|it| it.asked);
    let others = successes(of, events).filter(|(_, at)| *at <= time).map(|(sent, _)| sent);
    grants.chain(others).max().unwrap_or(time)
}

/// When each successful request of this owner was sent, and when its response arrived.
pub(super) fn successes(of: &str, events: &[&Event]) -> impl Iterator<Item = (u64, u64)> {
    events.iter().filter_map(move |event| match event {
        Event::Succeeded { owner, sent, at, .. } if owner == of => Some((*sent, *at)),
        _ => None,
    })
}
