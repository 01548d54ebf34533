//! Calls the application's code for a client on the library's thread.
//!
//! | code | runs on | because |
//! |---|---|---|
//! | handlers of a loss | one further thread | they must run while the application hangs, and must delay no renewal |
//! | a provider of credentials | a blocking thread | it may block, and a backlog must delay no new connection |
//! | an observer | the thread that has caused the event | events borrow their values, and each command has one |
//!
//! Invariant: a task that such code spawns runs in the application's runtime, for as long as that exists.

use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::sync::Arc;
use std::sync::mpsc::{self, Sender};

use tokio_util::sync::CancellationToken;
#[cfg(feature = "tracing")]
use tracing::{Dispatch, Span, dispatcher, subscriber::NoSubscriber};

use super::application::Application;
use super::thread::{PerProcess, is_library_thread, start};
use crate::observer::{Event, Observer, Trace};

type Call = Box<dyn FnOnce() + Send>;

/// Calls handlers of a loss, after those of all earlier losses. It does not wait for them.
pub(crate) fn call_handlers(application: &Application, handlers: impl FnOnce() + Send + 'static) {
    static THREAD: PerProcess<Sender<Call>> = PerProcess::new();
    let runtime = application.runtime_for_callbacks().clone();
    #[cfg(feature = "tracing")]
    let handlers = {
        let span = Span::current();
        move || span.in_scope(handlers)
    };
    let call = move || {
        let _entered = runtime.enter();
        let _ = catch_unwind(AssertUnwindSafe(handlers));
    };
    let thread = THREAD.get_or_start(|| {
        let (sender, calls) = mpsc::channel::<Call>();
        start("everlock-lost", move || calls.into_iter().for_each(|call| call())).map(|()| sender)
    });
    match thread {
        Some(thread) => drop(thread.send(Box::new(call))),
        None => call(),
    }
}

/// Polls a future of the application on a blocking thread. Dropping the result drops that future.
pub(crate) async fn on_blocking_thread<T: Send + 'static>(
    application: Arc<Application>,
    future: impl Future<Output = T> + Send + 'static,
) -> T {
    let dropped = CancellationToken::new();
    let _guard = dropped.clone().drop_guard();
    let run =
        move || application.runtime_for_callbacks().block_on(dropped.run_until_cancelled(future));
    match tokio::task::spawn_blocking(run).await {
        Ok(value) => value.expect("only the drop of this future cancels it"),
        Err(error) => resume_unwind(error.into_panic()),
    }
}

/// Gives an observer the context of the thread that has called `connect`, when the library's thread calls it.
pub(crate) struct InContext {
    observer: Arc<dyn Observer>,
    application: Arc<Application>,
    /// Tests often have a subscriber for only their own thread.
    #[cfg(feature = "tracing")]
    subscriber: Option<Dispatch>,
}

impl InContext {
    pub(crate) fn wrap(
        observer: Arc<dyn Observer>,
        application: &Arc<Application>,
    ) -> Arc<dyn Observer> {
        Arc::new(Self {
            observer,
            application: Arc::clone(application),
            #[cfg(feature = "tracing")]
            subscriber: dispatcher::get_default(|it| {
                (!it.is::<NoSubscriber>()).then(|| it.clone())
            }),
        })
    }

    fn enter<T>(&self, call: impl FnOnce() -> T) -> T {
        if !is_library_thread() {
            return call();
        }
        let _entered = self.application.runtime_for_callbacks().enter();
        #[cfg(feature = "tracing")]
        let _subscribed = self.subscriber.as_ref().map(dispatcher::set_default);
        call()
    }
}

impl Observer for InContext {
    fn event(&self, event: &Event<'_>) {
        self.enter(|| self.observer.event(event));
    }

    fn follow(&self) -> Option<Arc<dyn Trace>> {
        self.enter(|| self.observer.follow())
    }
}
