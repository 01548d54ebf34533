//! The subscriber and the span of `tracing` in which the application has begun something, for the library's threads.
//!
//! Tests often have a subscriber for only their own thread. Without the feature `tracing`, a scope is empty.
//!
//! Invariant: the library's threads enter and drop a span only under its own subscriber. The registry of
//! tracing-subscriber closes a span's parent in that of the present thread, and panics if it is not there.

#[cfg(feature = "tracing")]
use std::cell::Cell;
use std::future::poll_fn;
use std::pin::pin;

#[cfg(feature = "tracing")]
use tracing::{Dispatch, Span, dispatcher, subscriber::NoSubscriber};

#[cfg(feature = "tracing")]
use super::thread::is_own_thread;

#[cfg(feature = "tracing")]
thread_local! {
    /// Whether a scope has set this thread's subscriber.
    static IS_SUBSCRIBED: Cell<bool> = const { Cell::new(false) };
}

#[derive(Clone)]
pub(crate) struct Scope {
    #[cfg(feature = "tracing")]
    subscriber: Option<Dispatch>,
    #[cfg(feature = "tracing")]
    span: Option<Span>,
}

impl Scope {
    /// The subscriber of this thread.
    pub(crate) fn current() -> Self {
        Self::with_span_if(false)
    }

    /// The subscriber of this thread, and the present span if `has_span` is set. The scope then keeps that span open.
    #[cfg_attr(not(feature = "tracing"), allow(unused_variables, reason = "there are no spans"))]
    pub(crate) fn with_span_if(has_span: bool) -> Self {
        Self {
            #[cfg(feature = "tracing")]
            subscriber: dispatcher::get_default(|it| {
                (!it.is::<NoSubscriber>()).then(|| it.clone())
            }),
            #[cfg(feature = "tracing")]
            span: has_span.then(Span::current),
        }
    }

    /// Calls a function in this scope. A thread of the application keeps its subscriber.
    #[cfg_attr(not(feature = "tracing"), allow(clippy::unused_self, reason = "it is empty"))]
    pub(crate) fn run<T>(&self, call: impl FnOnce() -> T) -> T {
        #[cfg(feature = "tracing")]
        let _subscribed = self.subscribe();
        #[cfg(feature = "tracing")]
        let _entered = self.span.as_ref().map(Span::enter);
        call()
    }

    /// Calls a function in this scope, unless the caller is in one already. The scope of a guard comes before that of its
    /// client.
    pub(crate) fn run_by_default<T>(&self, call: impl FnOnce() -> T) -> T {
        #[cfg(feature = "tracing")]
        if IS_SUBSCRIBED.get() {
            return call();
        }
        self.run(call)
    }

    /// Polls a future in this scope.
    pub(crate) async fn poll<T>(&self, future: impl Future<Output = T>) -> T {
        let mut future = pin!(future);
        poll_fn(|context| self.run(|| future.as_mut().poll(context))).await
    }

    #[cfg(feature = "tracing")]
    fn subscribe(&self) -> Option<Subscribed> {
        let subscriber = self.subscriber.as_ref().filter(|_| is_own_thread())?;
        let default = dispatcher::set_default(subscriber);
        Some(Subscribed { _default: default, was_subscribed: IS_SUBSCRIBED.replace(true) })
    }
}

#[cfg(feature = "tracing")]
impl Drop for Scope {
    fn drop(&mut self) {
        if let Some(span) = self.span.take() {
            let _subscribed = self.subscribe();
            drop(span);
        }
    }
}

/// Gives the thread its earlier subscriber back when it is dropped.
#[cfg(feature = "tracing")]
struct Subscribed {
    _default: dispatcher::DefaultGuard,
    was_subscribed: bool,
}

#[cfg(feature = "tracing")]
impl Drop for Subscribed {
    fn drop(&mut self) {
        IS_SUBSCRIBED.set(self.was_subscribed);
    }
}
