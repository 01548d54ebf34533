//! Work that outlives the request that has caused it.

pub(crate) mod alarms;
pub(crate) mod cleanup;
pub(crate) mod copies;
pub(crate) mod leftovers;
pub(crate) mod maintenance;
pub(crate) mod missed;
pub(crate) mod overdue;
mod sweep;
