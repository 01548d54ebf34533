//! The order in which waiting requests get their turns on the nodes: urgent ones first, and then the oldest.
//!
//! But if callers cancel after a fixed time, the oldest request is always about to be cancelled, and every turn would
//! be wasted. So after each turn that the oldest request has wasted, some turns go to the newest requests.
//!
//! Invariants:
//! - Requests that name the same lock keep their order within their rank.
//! - At most [`OVERTAKERS`] overtake for each oldest request that has had its turn. So none waits forever.

use std::collections::{BTreeMap, BTreeSet};

use crate::names::Resource;

/// How many of the newest requests go first after a wasted turn. That turn costs the nodes as much as two others, so
/// with this many in between, the waste is about 6 % of their time.
const OVERTAKERS: u32 = 32;

/// The part of the line that a request joins.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Rank {
    /// The request has something on the nodes that would expire while it waits.
    Urgent,
    Ordinary,
}

pub(crate) type Position = (Rank, u64);

pub(crate) struct Line<T> {
    requests: BTreeMap<Position, (T, Option<Resource>)>,
    /// The requests that have named a lock.
    by_lock: BTreeSet<(Resource, Position)>,
    joined: u64,
    /// How many of the next turns go to the newest requests.
    overtakers: u32,
}

impl<T> Line<T> {
    pub(crate) const fn new() -> Self {
        Self { requests: BTreeMap::new(), by_lock: BTreeSet::new(), joined: 0, overtakers: 0 }
    }

    pub(crate) fn len(&self) -> usize {
        self.requests.len()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.requests.is_empty()
    }

    /// Adds a request. If it names a `lock`, it overtakes no other that has named it.
    pub(crate) fn join(&mut self, request: T, rank: Rank, lock: Option<&Resource>) -> Position {
        self.joined += 1;
        let position = (rank, self.joined);
        self.by_lock.extend(lock.map(|lock| (lock.clone(), position)));
        self.requests.insert(position, (request, lock.cloned()));
        position
    }

    pub(crate) fn remove(&mut self, position: Position) -> Option<T> {
        let (request, lock) = self.requests.remove(&position)?;
        if let Some(lock) = lock {
            self.by_lock.remove(&(lock, position));
        }
        Some(request)
    }

    pub(crate) fn remove_first_if(&mut self, condition: impl FnOnce(&T) -> bool) -> Option<T> {
        let (&position, _) = self.requests.first_key_value().filter(|(_, it)| condition(&it.0))?;
        self.remove(position)
    }

    /// Removes the request whose turn it is. The flag says whether it has got the turn as the oldest ordinary request.
    pub(crate) fn take_next(&mut self) -> Option<(T, bool)> {
        let (&first, _) = self.requests.first_key_value()?;
        let is_ordinary = first.0 == Rank::Ordinary;
        if !is_ordinary || self.overtakers == 0 {
            return Some((self.remove(first)?, is_ordinary));
        }
        self.overtakers -= 1;
        let position = match self.requests.last_key_value()? {
            (_, (_, Some(lock))) => self.by_lock.range((lock.clone(), first)..).next()?.1,
            (&newest, _) => newest,
        };
        Some((self.remove(position)?, false))
    }

    /// Records that a request was cancelled during the turn that it got for being the oldest.
    pub(crate) const fn record_waste(&mut self) {
        self.overtakers = self.overtakers.saturating_add(OVERTAKERS);
    }

    /// Gives the next turn to the oldest request again.
    pub(crate) const fn forget_waste(&mut self) {
        self.overtakers = 0;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn turns<T>(line: &mut Line<T>) -> Vec<T> {
        std::iter::from_fn(|| Some(line.take_next()?.0)).collect()
    }

    #[test]
    fn a_wasted_turn_lets_only_some_overtake() {
        let mut line = Line::new();
        for number in 0..OVERTAKERS + 3 {
            line.join(number, Rank::Ordinary, None);
        }
        line.record_waste();
        assert!(turns(&mut line).into_iter().eq((3..OVERTAKERS + 3).rev().chain(0..3)));
    }

    #[test]
    fn none_overtakes_an_urgent_request_or_one_for_its_lock() {
        let (mut line, [a, b]) = (Line::new(), ["a", "b"].map(|it| Resource::new(it).unwrap()));
        let gone = line.join("gone", Rank::Ordinary, Some(&b));
        line.join("a", Rank::Ordinary, Some(&a));
        line.join("b 1", Rank::Ordinary, Some(&b));
        line.join("urgent 1", Rank::Urgent, None);
        line.join("urgent 2", Rank::Urgent, None);
        line.join("b 2", Rank::Ordinary, Some(&b));
        line.remove(gone);
        line.record_waste();
        assert_eq!(turns(&mut line), ["urgent 1", "urgent 2", "b 1", "b 2", "a"]);
        assert!(line.by_lock.is_empty());
    }
}
