//! Decides where the library's threads call the application's code.
//!
//! | code | runs on | because |
//! |---|---|---|
//! | handlers of a loss | a helper thread for each lock | they must run while the application hangs, and must delay neither a renewal nor another lock's handlers |
//! | a provider of credentials, the hooks of a pool | a blocking thread | they may block, and a backlog must delay no new connection |
//! | an observer | the thread that has caused the event, or a helper in place of the watchdog | events borrow their values, and each command has one |
//!
//! Invariant: a task that such code spawns runs in the application's runtime, for as long as that exists. A pool is the
//! exception, since its connection must run on the library's thread.

use std::panic::resume_unwind;
use std::sync::Arc;

use tokio::runtime::Handle;
use tokio_util::sync::CancellationToken;

use super::application::Application;
use super::helpers::{call_at_once, call_in_turn};
use super::scope::Scope;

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

fn in_context(runtime: Handle, call: impl FnOnce()) -> impl FnOnce() {
    move || {
        let _entered = runtime.enter();
        call();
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

/// Polls the future of `start` on a blocking thread, with the context of the application's runtime. If that ends meanwhile,
/// or if there is none, a new future gets the context of the present one.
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
