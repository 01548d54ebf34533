//! Keeps the busiest of many items in bounded memory, with the Space-Saving algorithm.
//!
//! A new item replaces the one with the lowest count, and continues that count. So an item with more than
//! `1 / capacity` of the total is never replaced.

use std::cmp::Reverse;
use std::collections::HashMap;
use std::hash::Hash;

#[derive(Debug)]
pub(super) struct Busiest<K, V> {
    entries: HashMap<K, Tally<V>>,
    capacity: usize,
    /// How often an item was replaced.
    pub(super) replaced: u64,
}

#[derive(Debug)]
struct Tally<V> {
    /// The count of the item that this one replaced.
    inherited: u64,
    own: u64,
    value: V,
}

impl<K: Clone + Eq + Hash, V> Busiest<K, V> {
    pub(super) fn new(capacity: usize) -> Self {
        Self { entries: HashMap::new(), capacity, replaced: 0 }
    }

    /// Adds to the count of an item, and returns its value.
    pub(super) fn count(&mut self, item: &K, amount: u64, new: impl FnOnce() -> V) -> &mut V {
        let mut inherited = 0;
        if self.entries.len() >= self.capacity && !self.entries.contains_key(item) {
            let counts = self.entries.iter().map(|(item, one)| (item, one.inherited + one.own));
            if let Some((lowest, count)) = counts.min_by_key(|(_, count)| *count) {
                inherited = count;
                self.entries.remove(&lowest.clone());
                self.replaced += 1;
            }
        }
        let new = || Tally { inherited, own: 0, value: new() };
        let entry = self.entries.entry(item.clone()).or_insert_with(new);
        entry.own += amount;
        &mut entry.value
    }

    pub(super) fn get(&mut self, item: &K) -> Option<&mut V> {
        self.entries.get_mut(item).map(|entry| &mut entry.value)
    }

    /// The items with their own counts and their values, the busiest first.
    pub(super) fn sorted(&mut self) -> Vec<(&K, u64, &mut V)> {
        let all = self.entries.iter_mut().map(|(item, one)| (item, one.own, &mut one.value));
        let mut all: Vec<_> = all.collect();
        all.sort_by_key(|(_, count, _)| Reverse(*count));
        all
    }

    /// Halves all counts, so that items that are no longer busy are replaced.
    pub(super) fn halve(&mut self) {
        for entry in self.entries.values_mut() {
            entry.inherited /= 2;
            entry.own /= 2;
        }
    }
}
