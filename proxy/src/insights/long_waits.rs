//! Joins the requests of one long wait. The commands and the SDK split a wait into requests with one uuid, and all but
//! the last of these end as contended.
//!
//! Invariant: each request is recorded once, alone or as a part of a later one.

use std::collections::{BTreeMap, HashMap};
use std::time::Duration;

use everlock::clock::Moment;

use super::{EndedAcquire, Name, Outcome};

/// A shorter request is no part of a long wait.
const SHORTEST_PART: Duration = Duration::from_millis(500);
/// A waiter that has sent no further request within this time has given up.
const CONTINUED_WITHIN: Duration = Duration::from_secs(3);
const MAX_PAUSED: usize = 10_000;

/// The requests that have ended as contended, and that their waiters may continue.
#[derive(Debug, Default)]
pub(super) struct LongWaits {
    /// By their end, and the hash of name and owner.
    paused: BTreeMap<(Moment, u64), (Name, EndedAcquire)>,
    ends: HashMap<u64, Moment>,
}

impl LongWaits {
    /// Keeps a request that may be continued. Returns any other.
    pub(super) fn pause(
        &mut self,
        name: &Name,
        end: EndedAcquire,
        now: Moment,
    ) -> Option<EndedAcquire> {
        let may_continue = end.outcome == Outcome::Contended && end.took >= SHORTEST_PART;
        if !may_continue || self.ends.len() >= MAX_PAUSED || self.ends.contains_key(&end.grant_id) {
            return Some(end);
        }
        self.ends.insert(end.grant_id, now);
        self.paused.insert((now, end.grant_id), (name.clone(), end));
        None
    }

    /// The earlier requests of the wait that this owner continues.
    pub(super) fn resume(&mut self, grant_id: u64) -> Option<EndedAcquire> {
        let ended = self.ends.remove(&grant_id)?;
        self.paused.remove(&(ended, grant_id)).map(|(_, end)| end)
    }

    /// Removes a wait that was not continued in time.
    pub(super) fn next_given_up(&mut self, now: Moment) -> Option<(Name, EndedAcquire)> {
        let first = self.paused.first_entry();
        let (name, end) = first.filter(|first| first.key().0 + CONTINUED_WITHIN <= now)?.remove();
        self.ends.remove(&end.grant_id);
        Some((name, end))
    }
}

impl EndedAcquire {
    /// This request and the earlier ones of its wait, as one acquire.
    pub(super) fn after(self, earlier: Option<&Self>) -> Self {
        let Some(earlier) = earlier else { return self };
        Self {
            attempts: earlier.attempts.saturating_add(self.attempts),
            took: earlier.took + self.took,
            free_after: earlier.free_after.or_else(|| Some(earlier.took + self.free_after?)),
            waiters: earlier.waiters.max(self.waiters),
            ..self
        }
    }
}
