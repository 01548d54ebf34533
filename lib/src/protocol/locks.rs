//! Decisions about one lock: its acquire, its extensions and its release, what operators see of it, and its use for
//! jobs.

pub(crate) mod acquire;
pub(crate) mod hold;
pub(crate) mod inspect;
pub(crate) mod job;
