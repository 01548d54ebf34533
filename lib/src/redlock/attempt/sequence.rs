//! Numbers the process's joins, proposals of tokens and releases in their order.

use std::sync::atomic::{AtomicU64, Ordering};

/// A number that is higher than all before it.
pub(crate) fn next_sequence_number() -> u64 {
    static LAST: AtomicU64 = AtomicU64::new(0);
    LAST.fetch_add(1, Ordering::SeqCst) + 1
}
