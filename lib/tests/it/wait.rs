//! Requests that wait for a lock.

pub(crate) mod attacks_waiting;
pub(crate) mod coordination;
pub(crate) mod crowds;
mod dead_node;
pub(crate) mod fairness;
pub(crate) mod fifo;
pub(crate) mod fifo_cost;
pub(crate) mod habits;
pub(crate) mod handing;
pub(crate) mod line;
pub(crate) mod relied_on;
pub(crate) mod schedule;
pub(crate) mod split_votes;
pub(crate) mod waiters;
pub(crate) mod wakeups;
