//! What a node stores for a lock, and for how long.

pub(crate) mod codes;
pub(crate) mod entry;
pub(crate) mod heir;
pub(crate) mod minimum;
pub(crate) mod revocation;
pub(crate) mod stale;
pub(crate) mod unconverted;
