//! Keeps the busiest of many items in bounded memory, with the Space-Saving algorithm.
//!
//! If there are too many items, the eighth with the lowest counts is removed at once, so that few new items pay for
//! a search. New items continue the highest count that was removed.
//!
//! Invariant: an item with more than `8 / (7 * capacity)` of the total is never removed.

use std::cmp::Reverse;
use std::collections::HashMap;
use std::hash::Hash;

#[derive(Debug)]
pub(super) struct Busiest<K, V> {
    /// At most one more than the capacity.
    entries: HashMap<K, Tally<V>>,
    capacity: usize,
    /// The highest count that was removed.
    floor: u64,
    /// The items that were removed.
    pub(super) replaced: u64,
}

#[derive(Debug)]
struct Tally<V> {
    /// The count that this item may have had before it was added.
    inherited: u64,
    own: u64,
    /// The number of items that were added before it.
    arrival: u64,
    value: V,
}

impl<V> Tally<V> {
    /// Of equal counts, the newer item has had less time to reach it.
    const fn rank(&self) -> (u64, u64) {
        (self.inherited + self.own, self.arrival)
    }
}

impl<K: Clone + Eq + Hash, V> Busiest<K, V> {
    pub(super) fn new(capacity: usize) -> Self {
        Self { entries: HashMap::new(), capacity, floor: 0, replaced: 0 }
    }

    /// Adds to the count of an item, and returns its value.
    pub(super) fn count(&mut self, item: &K, amount: u64, new: impl FnOnce() -> V) -> &mut V {
        if self.entries.len() > self.capacity {
            self.make_room();
        }
        let (inherited, arrival) = (self.floor, self.replaced + self.entries.len() as u64);
        let new = || Tally { inherited, own: 0, arrival, value: new() };
        let entry = self.entries.entry(item.clone()).or_insert_with(new);
        entry.own += amount;
        &mut entry.value
    }

    fn make_room(&mut self) {
        let mut ranks: Vec<_> = self.entries.values().map(Tally::rank).collect();
        let removed = self.capacity.div_ceil(8);
        let highest = *ranks.select_nth_unstable(removed - 1).1;
        self.entries.retain(|_, entry| entry.rank() > highest);
        self.floor = highest.0;
        self.replaced += removed as u64;
    }

    /// Whether this item can be counted without the loss of others.
    pub(super) fn has_room_for(&self, item: &K) -> bool {
        self.entries.len() < self.capacity || self.entries.contains_key(item)
    }

    pub(super) fn get(&mut self, item: &K) -> Option<&mut V> {
        self.entries.get_mut(item).map(|entry| &mut entry.value)
    }

    /// The items with their own counts and their values, the busiest first.
    pub(super) fn sorted(&mut self) -> Vec<(&K, u64, &mut V)> {
        self.highest(self.capacity, |count, _| count)
    }

    /// The first items by a measure of their own count and their value, each with that measure.
    pub(super) fn highest<M: Copy + Ord>(
        &mut self,
        most: usize,
        measure: impl Fn(u64, &mut V) -> M,
    ) -> Vec<(&K, M, &mut V)> {
        let all = self.entries.iter_mut().map(|(item, Tally { own, arrival, value, .. })| {
            ((Reverse(measure(*own, value)), *arrival), item, value)
        });
        let mut all: Vec<_> = all.collect();
        if all.len() > most {
            all.select_nth_unstable_by_key(most, |(order, ..)| *order);
            all.truncate(most);
        }
        all.sort_unstable_by_key(|(order, ..)| *order);
        all.into_iter().map(|((Reverse(measure), _), item, value)| (item, measure, value)).collect()
    }

    /// Halves all counts, so that items that are no longer busy are replaced.
    pub(super) fn halve(&mut self) {
        self.floor /= 2;
        for entry in self.entries.values_mut() {
            entry.inherited /= 2;
            entry.own /= 2;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_new_busy_item_gets_in_among_old_ones_with_higher_counts() {
        let mut busiest = Busiest::new(16);
        for old in 0..16 {
            busiest.count(&old, 1_000, || ());
        }
        for other in 100..10_000 {
            for item in [other, 99] {
                busiest.count(&item, 1, || ());
                assert!(busiest.entries.len() <= 17);
            }
        }
        let (item, count, ()) = busiest.sorted().remove(0);
        assert_eq!((*item, count), (99, 9_900));
    }
}
