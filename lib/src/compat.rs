//! The interfaces of earlier releases, as adapters around the present code.

pub(crate) mod command;
pub(crate) mod deprecated;
#[cfg(feature = "test-util")]
pub mod explored;
