//! Direct access to the server of a node.

mod evictions;
mod extension;
mod moving;
pub(super) mod waiting_list;
