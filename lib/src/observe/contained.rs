//! Calls the application's observer and its traces.
//!
//! Invariants:
//! - Their panics end nothing. The panic hook reports them.
//! - On the library's threads, they have the application's runtime and subscriber.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;

use tokio::runtime::Handle;

use crate::names::NodeId;
use crate::observer::{CommandTrace, Event, Observer, Trace};
use crate::protocol::vote::Vote;
use crate::runtime::application::Application;
use crate::runtime::scope::Scope;
use crate::runtime::thread::is_own_thread;

/// The observer that a client calls in place of this one. `scope` is that of the thread that has called `connect`.
pub(crate) fn contained(
    observer: Arc<dyn Observer>,
    application: Option<Arc<Application>>,
    scope: Scope,
) -> Arc<dyn Observer> {
    Arc::new(Contained { observer, application, scope })
}

fn caught<T>(call: impl FnOnce() -> T) -> Option<T> {
    catch_unwind(AssertUnwindSafe(call)).ok()
}

struct Contained {
    observer: Arc<dyn Observer>,
    application: Option<Arc<Application>>,
    scope: Scope,
}

impl Contained {
    fn call<T>(&self, call: impl FnOnce() -> T) -> Option<T> {
        if !is_own_thread() {
            return caught(call);
        }
        let runtime = self.application.as_ref().map(|it| it.runtime());
        let _entered = runtime.as_ref().map(Handle::enter);
        self.scope.run_by_default(|| caught(call))
    }
}

impl Observer for Contained {
    fn event(&self, event: &Event<'_>) {
        self.call(|| self.observer.event(event));
    }

    fn follow(&self) -> Option<Arc<dyn Trace>> {
        let follow = || Some(Traced::new(self.observer.follow()?, Scope::current()));
        Some(Arc::new(self.call(follow)??))
    }
}

/// A trace, with the scope in which its operation began. Any thread may use and drop it.
#[derive(derive_more::Debug)]
#[debug("Traced")]
struct Traced<T> {
    /// `None` after its end.
    trace: Option<T>,
    scope: Scope,
}

impl<T> Traced<T> {
    const fn new(trace: T, scope: Scope) -> Self {
        Self { trace: Some(trace), scope }
    }

    fn end(&mut self, end: impl FnOnce(T)) {
        if let Some(trace) = self.trace.take() {
            self.scope.run(|| caught(|| end(trace)));
        }
    }
}

impl Trace for Traced<Arc<dyn Trace>> {
    fn command(&self, node: &NodeId, operation: &'static str) -> Option<Box<dyn CommandTrace>> {
        let command = self.scope.run(|| caught(|| self.trace.as_ref()?.command(node, operation)));
        Some(Box::new(Traced::new(command??, self.scope.clone())))
    }
}

impl CommandTrace for Traced<Box<dyn CommandTrace>> {
    fn sent(&mut self, together: usize) {
        if let Some(trace) = &mut self.trace {
            self.scope.run(|| caught(|| trace.sent(together)));
        }
    }

    fn answered(mut self: Box<Self>, vote: &Vote) {
        self.end(|trace| trace.answered(vote));
    }
}

impl<T> Drop for Traced<T> {
    fn drop(&mut self) {
        self.end(drop);
    }
}
