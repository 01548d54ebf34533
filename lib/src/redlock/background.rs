//! Work that outlives the request that has caused it.

pub(crate) mod cleanup;
pub(crate) mod copies;
pub(crate) mod upkeep;
