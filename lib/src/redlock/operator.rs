//! What others than the holder do: they look at locks, list them, revoke them and release them by force.

pub(crate) mod force;
pub(crate) mod list;
pub(crate) mod pause;
pub(crate) mod presence;
pub(crate) mod revoke;
pub(crate) mod status;
pub(crate) mod survey;
