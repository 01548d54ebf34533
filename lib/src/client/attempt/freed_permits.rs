//! The permit that this client has released last, for each of some semaphores.
//!
//! Its next request proposes that one. This spares the nodes a search, and clients seldom propose the same permit. A
//! wrong permit does no harm, so several locks may share an element of the table.

use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::sync::atomic::{AtomicU16, Ordering};

use crate::names::Resource;
use crate::protocol::op::Hold;

#[derive(Default)]
pub(crate) struct FreedPermits([AtomicU16; 32]);

impl FreedPermits {
    fn place(&self, key: &Resource) -> &AtomicU16 {
        let hash = BuildHasherDefault::<DefaultHasher>::default().hash_one(key);
        &self.0[usize::from(hash.to_le_bytes()[0]) % self.0.len()]
    }

    /// Records the release of this lock, if it is an entry whose permits are known.
    pub(crate) fn record(&self, hold: Hold<'_>) {
        if let Some(permit) = hold.share.and_then(|permits| permits.numbers.first()) {
            self.place(hold.lock).store(*permit, Ordering::Relaxed);
        }
    }

    /// Only one request gets each permit.
    pub(crate) fn take(&self, key: &Resource) -> Option<u16> {
        Some(self.place(key).swap(0, Ordering::Relaxed)).filter(|permit| *permit > 0)
    }
}
