//! Extending, keeping and releasing locks.

pub(crate) mod aborted;
mod added_time;
mod alarms;
mod applications;
mod backlog;
mod blocked_workers;
pub(crate) mod blocking;
mod busy_application;
mod by_name;
pub(crate) mod converting;
pub(crate) mod copies;
pub(crate) mod copy_retry;
pub(crate) mod downgrades;
mod dropped_guards;
pub(crate) mod ending;
mod events;
pub(crate) mod handles;
mod jobs;
pub(crate) mod leftovers;
pub(crate) mod loss_handlers;
pub(crate) mod losses;
pub(crate) mod minimum;
mod observers;
pub(crate) mod one_owner;
pub(crate) mod renewals;
pub(crate) mod repetitions;
mod runtimes;
pub(crate) mod scenarios;
mod shutdown;
pub(crate) mod stale;
#[cfg(feature = "tracing")]
mod subscribers;
pub(crate) mod suspended;
mod time_limit;
pub(crate) mod under_token;
mod without_the_thread;
