//! Decisions about requests that wait: who tries next, and when.

pub(crate) mod backlog;
pub(crate) mod fairness;
pub(crate) mod line;
pub(crate) mod list;
pub(crate) mod outage_retry;
pub(crate) mod progress;
pub(crate) mod release_quorum;
pub(crate) mod schedule;
pub(crate) mod standing;
pub(crate) mod token_range;
pub(crate) mod wait_queue;
pub(crate) mod window;
