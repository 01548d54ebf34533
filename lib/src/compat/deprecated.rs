//! Names of earlier releases, so that programs that use them still compile and work. Other modules
//! re-export them at their old paths. Nothing else in this crate uses them.

#![allow(deprecated, reason = "deprecated items refer to each other")]

pub(crate) mod events;
#[cfg(feature = "test-util")]
pub(crate) mod faulty;
pub(crate) mod lease;
mod locks;
pub(crate) mod node;
pub(crate) mod protocol;
pub(crate) mod renewal;

/// The old name of [`LockRef`](crate::LockRef).
#[deprecated(note = "use `LockRef`")]
#[doc(hidden)]
pub type Holding = crate::LockRef;
