//! What others than the holder do: they look at locks, list them and revoke them.

pub(crate) mod list;
pub(crate) mod revoke;
pub(crate) mod status;
pub(crate) mod survey;
