//! What the holder of a lock does: it extends, converts and releases it.

mod driver;
pub(crate) mod extend;
pub(crate) mod guard;
pub(crate) mod minimum;
mod receipt;
pub(crate) mod release;
mod resolve;
pub(crate) mod step;
pub(crate) mod under_token;
pub(crate) mod with_lock;
