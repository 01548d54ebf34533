//! Work that outlives the request that has caused it.

pub(crate) mod cleanup;
pub(crate) mod copies;
pub(crate) mod leftovers;
pub(crate) mod overdue;
pub(crate) mod upkeep;
