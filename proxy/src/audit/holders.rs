//! Remembers to whom this proxy has granted or extended a lock, until the release.
//!
//! Clients also release a lock that they may have got, such as after an aborted wait. Unless the nodes have that lock,
//! they can't tell such a release from the late one of a holder.
//!
//! Invariant: memory is bounded, also if no lock is ever released.

use std::collections::HashSet;
use std::hash::{BuildHasher as _, RandomState};

use parking_lot::Mutex;

/// A holder is remembered until at least this many later ones have not released their locks here.
const REMEMBERED: usize = 50_000;

/// An identity, a key and an owner id.
pub(crate) type Holder<'a> = (&'a str, &'a str, &'a str);

#[derive(Default)]
pub(crate) struct Holders {
    hasher: RandomState,
    /// The hashes of the later holders, and those of the earlier ones.
    hashes: Mutex<[HashSet<u64>; 2]>,
}

impl Holders {
    pub(crate) fn add(&self, holder: Holder<'_>) {
        let hash = self.hasher.hash_one(holder);
        let [later, earlier] = &mut *self.hashes.lock();
        if later.len() >= REMEMBERED {
            std::mem::swap(later, earlier);
            later.clear();
        }
        later.insert(hash);
    }

    /// Returns whether the holder was remembered.
    pub(crate) fn remove(&self, holder: Holder<'_>) -> bool {
        let hash = self.hasher.hash_one(holder);
        let [later, earlier] = &mut *self.hashes.lock();
        later.remove(&hash) | earlier.remove(&hash)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_earliest_holders_are_forgotten() {
        let holders = Holders::default();
        for number in 0..=2 * REMEMBERED {
            holders.add(("shop", "job", &number.to_string()));
        }
        let remove = |number: usize| holders.remove(("shop", "job", &number.to_string()));
        assert_eq!([0, REMEMBERED - 1].map(remove), [false; 2]);
        assert_eq!([REMEMBERED, 2 * REMEMBERED].map(remove), [true; 2]);
        assert!(!remove(REMEMBERED));
    }
}
