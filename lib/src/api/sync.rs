//! Named locks with the methods of `tokio::sync`: [`Mutex`], [`RwLock`] and [`Semaphore`], and the [`Job`] of a scheduler.
//!
//! A *handle* is a client, the name of a lock, and its settings. Creating or cloning one sends nothing to the nodes.
//! All handles with the same name are the same lock, in any process. They contain no data: they guard something
//! outside of the process.
//!
//! ```
//! # #[tokio::main(flavor = "current_thread")]
//! # async fn main() -> Result<(), everlock::Error> {
//! use std::time::Duration;
//!
//! // In-memory nodes; in production `.node_urls(["redis://…", …])`.
//! let redlock = everlock::Redlock::builder().memory_nodes(5).connect().await?;
//! let invoices = redlock.mutex("invoices").lease(Duration::from_secs(30));
//! let guard = invoices.lock().await?;
//! println!("the storage refuses tokens below {}", guard.token());
//! guard.release().await?;
//! # Ok(())
//! # }
//! ```
//!
//! # Waiting
//!
//! A method that waits does so until its future is dropped, or for the handle's [`max_wait`](Mutex::max_wait). The
//! waiters of one client are served in their order. The locks are not reentrant: a task that asks for a lock that
//! it holds waits for itself.
//!
//! # Errors
//!
//! - [`Error::Unavailable`](crate::Error::Unavailable): no quorum of nodes has responded for the client's
//!   [`patience`](crate::RedlockBuilder::patience).
//! - [`Error::Contended`](crate::Error::Contended): `max_wait` is over.
//! - [`Error::Config`](crate::Error::Config): the name or a setting of the handle is invalid.
//! - [`Error::Lost`](crate::Error::Lost), from `release`, conversions and the `with_` methods: the lock was lost while it was held.
//!
//! The others are those of [`Redlock::acquire`](crate::Redlock::acquire).
//!
//! # Guards
//!
//! A guard renews its lock in the background, and releases it when it is dropped. It borrows nothing, so it can move
//! to another task. Unlike a lock in memory, this one can be lost, for example if the process is cut off from the nodes.
//! Each guard dereferences to a [`Held`](crate::Held), which has the fencing token and signals a loss.
//! The signal, the time limit, `min_hold` and `max_hold` belong to the acquisition, so they last through upgrades and
//! downgrades.
//! [`Guard`](crate::Guard) describes what happens at the end of the program.

mod guard;
pub(crate) mod handle;
mod job;
mod mutex;
mod rw_lock;
mod semaphore;

pub use self::guard::{
    MutexGuard, RwLockReadGuard, RwLockUpgradableReadGuard, RwLockWriteGuard, SemaphorePermit,
};
pub use self::job::{Job, Run};
pub use self::mutex::Mutex;
pub use self::rw_lock::RwLock;
pub use self::semaphore::Semaphore;

/// The examples of the pages about the library run as tests.
#[cfg(doctest)]
#[doc = include_str!("../../../docs/guides/rust.md")]
#[doc = include_str!("../../../docs/guides/switching.md")]
struct Manual;
