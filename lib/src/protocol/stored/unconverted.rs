//! The sign that a name has holders without entries.
//!
//! Such permits are from before an upgrade (`cluster/upgrade/permits.rs`). A lock with this suffix lasts as long as any of
//! them. Once they have entries, the upgrade gives it the number [`CONVERTED`].
//!
//! Invariant: while a node has this lock with another number, it grants the name no new entry and no write lock.

/// The suffix to the first segment of the name.
pub(crate) const SUFFIX: &str = "~permits";
/// Lower than the sequence number of any extension.
pub(crate) const CONVERTED: u64 = 1;
