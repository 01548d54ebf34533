//! Runs a future on the caller's thread, with the timers and connections of the library's thread.
//!
//! Tokio's own `block_on` panics in async code, where this one returns an error.

use std::pin::pin;
use std::sync::Arc;
use std::task::{Context, Poll, Wake, Waker};
use std::thread::{self, Thread};

use tokio::runtime::Handle;
use tokio::task::coop::poll_proceed;

use super::thread::shared_runtime;

const IN_ASYNC_CODE: &str =
    "this thread runs async code. Use the async API, or call this in `tokio::task::spawn_blocking`";
const THREAD_ENDS: &str =
    "this thread is ending. Release locks before its thread-local values are dropped";
const NO_THREAD: &str =
    "the system refuses another thread. Raise its limit of threads or open files";

/// Why the calling thread must not block, with the remedy.
pub(crate) struct CannotBlock(pub(crate) &'static str);

struct Unpark(Thread);

impl Wake for Unpark {
    fn wake(self: Arc<Self>) {
        self.0.unpark();
    }
}

/// Blocks until the future has completed. After an error, it is dropped without a poll.
pub(crate) fn block_on<T>(future: impl Future<Output = T>) -> Result<T, CannotBlock> {
    match Handle::try_current() {
        Ok(_) if has_budget() => return Err(CannotBlock(IN_ASYNC_CODE)),
        Err(error) if error.is_thread_local_destroyed() => return Err(CannotBlock(THREAD_ENDS)),
        _ => {}
    }
    let _entered = shared_runtime().ok_or(CannotBlock(NO_THREAD))?.enter();
    let waker = Waker::from(Arc::new(Unpark(thread::current())));
    let mut future = pin!(future);
    loop {
        if let Poll::Ready(value) = future.as_mut().poll(&mut Context::from_waker(&waker)) {
            return Ok(value);
        }
        thread::park();
    }
}

/// Whether tokio limits the work of this thread by a budget. It does so in async code, and not in `spawn_blocking`
/// and `block_in_place`, where a runtime is present, too.
fn has_budget() -> bool {
    /// A budget has fewer units than this.
    const UNITS: usize = 256;
    let mut context = Context::from_waker(Waker::noop());
    // When the first unit is dropped, it restores the whole budget.
    let Poll::Ready(_first) = poll_proceed(&mut context) else { return true };
    (0..UNITS).any(|_| poll_proceed(&mut context).map(|unit| unit.made_progress()).is_pending())
}
