//! The slot that this client has released last, for each of some semaphores.
//!
//! Its next request proposes that one. This spares the nodes a search, and clients seldom propose the same slot. A
//! wrong slot does no harm, so locks may share a place here.

use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::sync::atomic::{AtomicU16, Ordering};

use crate::core::names::Resource;
use crate::core::op::Hold;

#[derive(Default)]
pub(crate) struct FreedSlots([AtomicU16; 32]);

impl FreedSlots {
    fn place(&self, key: &Resource) -> &AtomicU16 {
        let hash = BuildHasherDefault::<DefaultHasher>::default().hash_one(key);
        &self.0[usize::from(hash.to_le_bytes()[0]) % self.0.len()]
    }

    /// Records the release of this lock, if it is an entry whose slots are known.
    pub(crate) fn record(&self, hold: Hold<'_>) {
        if let Some(slot) = hold.share.and_then(|slots| slots.numbers.first()) {
            self.place(hold.lock).store(*slot, Ordering::Relaxed);
        }
    }

    /// Only one request gets each slot.
    pub(crate) fn take(&self, key: &Resource) -> Option<u16> {
        Some(self.place(key).swap(0, Ordering::Relaxed)).filter(|slot| *slot > 0)
    }
}
