//! The public interface for locks: [`Redlock`], its builder, and the handles with their guards.
//!
//! This is the top layer of the crate. It checks its arguments, and calls the parts of the [`Client`].

pub mod blocking;
mod builder;
mod methods;
pub mod sync;

use std::sync::Arc;

pub use self::builder::RedlockBuilder;
use crate::client::Client;

/// A client for locks on a quorum of independent Redis nodes.
///
/// To lock something, get a handle from [`mutex`](Self::mutex), [`rw_lock`](Self::rw_lock) or
/// [`semaphore`](Self::semaphore). The methods that take [`AcquireOptions`](crate::AcquireOptions) are low-level.
///
/// Clones are cheap and share all state. The future of any operation may be dropped at any await point. A
/// dropped acquire is undone in the background. A release or an extension that was sent still takes effect.
#[derive(Clone, derive_more::Debug)]
#[debug("{client:?}")]
pub struct Redlock {
    client: Arc<Client>,
}
