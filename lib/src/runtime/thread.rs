//! The library's threads: the one whose runtime all clients of a process share, the helpers, and the watchdog.
//!
//! [`shared_runtime`] starts the first, and [`block_on`] lets blocking callers use it. The [`helpers`] make the calls that
//! may block, and [`watchdog::watch`] gives the watchdog something to check.
//!
//! The library calls the application's code on these threads:
//!
//! | code | runs on |
//! |---|---|
//! | handlers of a loss | a helper thread for each lock |
//! | a provider of credentials, the hooks of a pool | a blocking thread |
//! | an observer | the thread that has caused the event, or a helper in place of the watchdog |
//!
//! Handlers must run while the application hangs, and must delay neither a renewal nor another lock's handlers.
//! Providers and hooks may block, and a backlog must delay no new connection. An observer stays on its thread because
//! events borrow their values, and each command has one.
//!
//! Invariant: a task that such code spawns runs in the application's runtime, for as long as that exists. A pool is the
//! exception, since its connection must run on the library's thread.

mod helpers;
pub(crate) mod watchdog;

use std::cell::Cell;
use std::future::pending;
use std::panic::resume_unwind;
use std::pin::pin;
use std::sync::Arc;
use std::sync::mpsc;
use std::task::{Context, Poll, Wake, Waker};
use std::thread::{self, Thread};

use parking_lot::Mutex;
use tokio::runtime::{Builder, Handle};
use tokio::task::coop::poll_proceed;
use tokio_util::sync::CancellationToken;

use self::helpers::{call_at_once, call_in_turn};

use super::Scope;
use super::application::Application;

thread_local! {
    static IS_LIBRARY_THREAD: Cell<bool> = const { Cell::new(false) };
    static IS_OWN_THREAD: Cell<bool> = const { Cell::new(false) };
}

pub(crate) fn is_library_thread() -> bool {
    IS_LIBRARY_THREAD.get()
}

/// Whether the library has started this thread: its main one, a blocking thread of that, the watchdog or a helper.
pub(crate) fn is_own_thread() -> bool {
    IS_OWN_THREAD.get()
}

/// The runtime of the library's thread; `None` if the system can't start a thread.
pub(crate) fn shared_runtime() -> Option<&'static Handle> {
    static SHARED: PerProcess<Handle> = PerProcess::new();
    SHARED.get_or_start(|| {
        let (sender, receiver) = mpsc::channel();
        start("everlock", move || {
            IS_LIBRARY_THREAD.set(true);
            let mut builder = Builder::new_current_thread();
            if let Ok(runtime) =
                builder.enable_all().on_thread_start(|| IS_OWN_THREAD.set(true)).build()
            {
                let _ = sender.send(runtime.handle().clone());
                runtime.block_on(pending::<()>());
            }
        })?;
        receiver.recv().ok()
    })
}

/// Starts a thread. `None` if the system refuses it.
pub(super) fn start(name: &str, run: impl FnOnce() + Send + 'static) -> Option<()> {
    let run = || {
        IS_OWN_THREAD.set(true);
        run();
    };
    std::thread::Builder::new().name(name.to_owned()).spawn(run).ok().map(drop)
}

/// A value that belongs to a thread, together with the id of the process that has started that thread. The child of a
/// `fork` has none of its parent's threads, so it needs a new value.
pub(super) struct PerProcess<T: 'static>(Mutex<Option<(u32, &'static T)>>);

impl<T> PerProcess<T> {
    pub(super) const fn new() -> Self {
        Self(Mutex::new(None))
    }

    fn get_or_start(&self, start: impl FnOnce() -> Option<T>) -> Option<&'static T> {
        let (process, mut present) = (std::process::id(), self.0.lock());
        if present.is_none_or(|(owner, _)| owner != process) {
            // No value is ever dropped: a fork may have copied it in the middle of an operation.
            *present = start().map(|value| (process, &*Box::leak(Box::new(value))));
        }
        present.map(|(_, value)| value)
    }
}

const IN_ASYNC_CODE: &str =
    "this thread runs async code. Use the async API, or call this in `tokio::task::spawn_blocking`";
const THREAD_ENDS: &str =
    "this thread is ending. Release locks before its thread-local values are dropped";
const NO_THREAD: &str =
    "the system refuses another thread. Raise its limit of threads or open files";

/// Why the calling thread must not block, with the remedy.
pub(crate) struct CannotBlock(pub(crate) &'static str);

/// Runs a future on the caller's thread, with the timers and connections of the library's thread, and blocks until it
/// has completed.
///
/// Tokio's own `block_on` panics in async code, where this one returns an error. After an error, the future is dropped
/// without a poll.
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

struct Unpark(Thread);

impl Wake for Unpark {
    fn wake(self: Arc<Self>) {
        self.0.unpark();
    }
}

/// Calls the handlers of one loss on another thread, with the context of this runtime. It does not wait for them.
pub(crate) fn call_handlers(runtime: Handle, handlers: impl FnOnce() + Send + 'static) {
    call_at_once(in_context(runtime, handlers));
}

/// Tells the observer of a loss that the watchdog has found. The call runs on another thread, which many of these calls
/// share, and has the context of this runtime.
pub(crate) fn call_observer(runtime: Handle, report: impl FnOnce() + Send + 'static) {
    call_in_turn(in_context(runtime, report));
}

/// Drops a reference on the watchdog's thread. Dropping the last reference may call the application's code, so another
/// thread does that.
pub(crate) fn let_go<T: Send + 'static>(value: Arc<T>) {
    if let Some(last) = Arc::into_inner(value) {
        call_observer(Handle::current(), move || drop(last));
    }
}

/// Polls a future on a blocking thread, with the context of this runtime. Dropping the result drops that future.
pub(crate) async fn on_blocking_thread<T: Send + 'static>(
    runtime: Handle,
    scope: Scope,
    future: impl Future<Output = T> + Send + 'static,
) -> T {
    let dropped = CancellationToken::new();
    let _guard = dropped.clone().drop_guard();
    let run = move || scope.run(|| runtime.block_on(dropped.run_until_cancelled(future)));
    match tokio::task::spawn_blocking(run).await {
        Ok(value) => value.expect("only the drop of this future cancels it"),
        Err(error) => resume_unwind(error.into_panic()),
    }
}

/// Polls the future of `start` on a blocking thread, with the context of the application's runtime. If that ends
/// meanwhile, or if there is none, a new future gets the context of the present one.
pub(crate) async fn call_provider<T, F>(
    application: Option<Arc<Application>>,
    scope: Scope,
    start: impl Fn() -> F,
) -> T
where
    T: Send + 'static,
    F: Future<Output = T> + Send + 'static,
{
    if let Some(application) = application.filter(|it| !it.has_ended()) {
        let (runtime, call) = (application.runtime(), application.until_shutdown(start()));
        if let Some(value) = on_blocking_thread(runtime, scope.clone(), call).await {
            return value;
        }
    }
    on_blocking_thread(Handle::current(), scope, start()).await
}

fn in_context(runtime: Handle, call: impl FnOnce()) -> impl FnOnce() {
    move || {
        let _entered = runtime.enter();
        call();
    }
}
