//! The time for which a key was held. Holds that overlap, such as those of readers, count once.

use std::collections::VecDeque;
use std::time::Duration;

use everlock::clock::Moment;

/// A hold that covers more of the earlier ones counts some time twice.
const MAX_SPANS: usize = 64;

/// The latest spans of time in which a key was held. They don't overlap, and the last one is the latest.
#[derive(Debug, Default)]
pub(super) struct Occupancy(VecDeque<(Moment, Moment)>);

impl Occupancy {
    /// Adds a hold that has lasted until `now`. Returns the part of it that no earlier one has covered.
    pub(super) fn add(&mut self, mut from: Moment, now: Moment) -> Duration {
        let mut covered = Duration::ZERO;
        while let Some(&(start, end)) = self.0.back().filter(|(_, end)| *end >= from) {
            covered += end.saturating_since(start);
            from = from.min(start);
            self.0.pop_back();
        }
        if self.0.len() == MAX_SPANS {
            self.0.pop_front();
        }
        self.0.push_back((from, now));
        now.saturating_since(from).saturating_sub(covered)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn time_counts_once() {
        let at = |second| Moment::default() + Duration::from_secs(second);
        let mut occupancy = Occupancy::default();
        let holds = [(1, 2), (4, 6), (5, 7), (7, 7), (0, 10), (0, 12)];
        let added = holds.map(|(from, now)| occupancy.add(at(from), at(now)).as_secs());
        assert_eq!(added, [1, 2, 1, 0, 6, 2]);
    }
}
