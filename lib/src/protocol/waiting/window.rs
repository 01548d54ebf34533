//! How many requests a client may have on a group of nodes at once ([`Window`]), and which one goes next ([`Line`]).
//!
//! The time for a quorum's replies has two parts: the distance, and the time in queues of the client and the nodes. The
//! window is as large as it can be while the second part stays short. So it is larger for nodes that are far away, and
//! smaller for requests that cost more.
//!
//! The window follows the fastest quorum, so acquires can pile up for a slower node. They may
//! therefore fill only half of a node's queue.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use crate::names::Resource;

/// The usual lower limit. So few requests cause no long queue, and are still enough to fill the writes to nodes that
/// are near.
const SMALLEST: u32 = 64;
/// The lower limit if callers cancel. A cancelled request costs the nodes several commands, so the window may then
/// shrink further.
const SMALLEST_IF_CANCELLED: u32 = 16;
/// A busy window below [`SMALLEST`] grows by one after this many requests, since callers may cancel again.
const REQUESTS_TO_GROW: u32 = 8;
/// A node's queue has room for this many.
const LARGEST: u32 = 4_000;
/// Without load, the window has this size, and [`PER_MILLISECOND`] more for each millisecond of distance.
const AT_REST: u32 = 256;
const PER_MILLISECOND: u32 = 20;
/// Requests may spend this time in queues, or half of the distance if that is more.
const QUEUE_TIME: Duration = Duration::from_millis(10);

#[derive(Debug)]
pub(crate) struct Window {
    size: u32,
    /// The time for a quorum's replies without queues.
    distance: Duration,
    node_timeout: Duration,
    /// Counts up to [`REQUESTS_TO_GROW`].
    served: u32,
}

impl Window {
    pub(crate) const fn new(node_timeout: Duration) -> Self {
        Self { size: AT_REST, distance: Duration::ZERO, node_timeout, served: 0 }
    }

    pub(crate) const fn size(&self) -> u32 {
        self.size
    }

    /// Begins with the distance that was measured before the first request.
    pub(crate) fn start_at(&mut self, distance: Duration) {
        self.distance = distance;
        self.size = self.size_at_rest();
    }

    /// Records how long a request `took` that was sent as one of `active` ones. There were `at_end` when it ended.
    pub(crate) fn record(&mut self, active: u32, at_end: u32, took: Duration) {
        let most = active.max(at_end);
        let may_shrink = most.min(self.size) > SMALLEST;
        if took >= self.node_timeout {
            self.size -= u32::from(may_shrink);
            return;
        }
        if most <= SMALLEST {
            // A quorum may be further away after a failure. But the delay may also be the queue of other clients, and
            // all of them together must stay within the timeout.
            self.distance = self.distance.max(self.node_timeout / 2);
        }
        self.distance = self.distance.min(took);
        let target = self.target();
        // By Little's law, `active * target / took` requests would take the target time.
        let has_room = || target.saturating_mul(active) > took.saturating_mul(self.size);
        if self.size < SMALLEST {
            self.served = (self.served + 1) % REQUESTS_TO_GROW;
            self.size += u32::from(self.served == 0 || most <= self.size / 2 || took < QUEUE_TIME);
        } else if took > target {
            self.size -= u32::from(may_shrink && !has_room());
        } else if most > self.size / 2 {
            self.size += u32::from(self.size < LARGEST && has_room());
        } else {
            self.size += u32::from(self.size < self.size_at_rest());
        }
    }

    /// Records that one of `active` requests was given up after it had `waited` for the nodes. If it has waited in a
    /// queue, the window shrinks at once, so that the queue does not grow further before replies show it.
    pub(crate) fn record_cancelled(&mut self, active: u32, waited: Duration) {
        let used = active.min(self.size);
        if used > SMALLEST && waited > self.distance + QUEUE_TIME.max(self.distance / 4) {
            self.size = used - 1;
        }
    }

    /// Records how long such a request `took` together with its undo.
    pub(crate) fn record_undone(&mut self, active: u32, took: Duration) {
        let may_shrink = active.min(self.size) > SMALLEST_IF_CANCELLED;
        self.size -= u32::from(may_shrink && took > self.target());
    }

    /// The longest time that a request should take.
    #[inline]
    fn target(&self) -> Duration {
        let spare = self.node_timeout.saturating_sub(self.distance);
        self.distance + QUEUE_TIME.max(self.distance / 2).min(spare / 3)
    }

    fn size_at_rest(&self) -> u32 {
        let millis = u32::try_from(self.distance.as_millis()).unwrap_or(u32::MAX);
        millis.saturating_mul(PER_MILLISECOND).saturating_add(AT_REST).min(LARGEST)
    }
}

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

/// The order in which waiting requests get their turns on the nodes: urgent ones first, and then the oldest.
///
/// But if callers cancel after a fixed time, the oldest request is always about to be cancelled, and every turn would
/// be wasted. So after each turn that the oldest request has wasted, some turns go to the newest requests.
///
/// Invariants:
/// - Requests that name the same lock keep their order within their rank.
/// - At most [`OVERTAKERS`] overtake for each oldest request that has had its turn. So none waits forever.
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

    const TIMEOUT: Duration = Duration::from_millis(300);

    /// Keeps all windows full for 20 round trips, on nodes that need `cost` for a request. Returns the share of the
    /// nodes' capacity that is used in the end, and the time of a request.
    fn saturate(windows: &mut [Window], distance: Duration, cost: Duration) -> (f64, Duration) {
        let work = |windows: &[Window]| cost * windows.iter().map(Window::size).sum::<u32>();
        for _ in 0..20 {
            let took = work(windows).max(distance).min(TIMEOUT);
            for window in &mut *windows {
                let active = window.size();
                (0..active).for_each(|_| window.record(active, active, took));
            }
        }
        let took = work(windows).max(distance);
        (work(windows).div_duration_f64(took), took)
    }

    #[test]
    fn nodes_are_kept_busy_with_a_short_queue_while_distance_and_cost_change() {
        let mut windows = [Window::new(TIMEOUT)];
        for (millis, micros) in [(1, 25), (80, 25), (80, 500), (140, 50), (0, 200), (1, 25)] {
            let (distance, cost) = (Duration::from_millis(millis), Duration::from_micros(micros));
            // A quiet moment shows that the nodes have come closer.
            windows[0].record(1, 1, distance);
            let (used, took) = saturate(&mut windows, distance, cost);
            let longest = distance * 3 / 2 + 3 * QUEUE_TIME;
            assert!(used > 0.99 && took < longest, "{millis} ms, {micros} µs: {used}, {took:?}");
        }
    }

    #[test]
    fn the_window_recovers_from_cancellations() {
        let (mut windows, distance) = ([Window::new(TIMEOUT)], Duration::from_millis(80));
        windows[0].start_at(distance);
        windows[0].record_cancelled(100, distance);
        assert!(windows[0].size() > AT_REST, "no queue has caused that");
        windows[0].record_cancelled(100, 2 * distance);
        (0..100).for_each(|_| windows[0].record_undone(100, TIMEOUT));
        assert_eq!(windows[0].size(), SMALLEST_IF_CANCELLED);
        saturate(&mut windows, distance, Duration::from_micros(25));
        assert!(windows[0].size() > AT_REST, "{}", windows[0].size());
    }

    #[test]
    fn many_clients_together_stay_within_the_timeout() {
        let mut windows = Vec::new();
        for _ in 0..5 {
            windows.extend((0..10).map(|_| Window::new(TIMEOUT)));
            let (_, took) = saturate(&mut windows, Duration::ZERO, Duration::from_micros(25));
            assert!(took < TIMEOUT * 3 / 4, "{}: {took:?}", windows.len());
        }
    }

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
