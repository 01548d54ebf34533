//! Chooses the runtime of a client, and builds the client on the library's thread if it can run there.

use std::panic::resume_unwind;
use std::sync::Arc;

use tokio::runtime::Handle;
use tokio_util::sync::CancellationToken;

use super::RedlockBuilder;
use super::sources::NodeSource;
use crate::api::Redlock;
use crate::config::Provider;
use crate::error::ConfigError;
use crate::runtime::application::Application;
use crate::runtime::callbacks::call_provider;
use crate::runtime::movable::MovableTasks;
use crate::runtime::runner::Runner;
use crate::runtime::scope::Scope;
use crate::runtime::thread::shared_runtime;

/// What the builder was told about the runtime. With the nodes and the clock, it decides on the [`Runner`].
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum RuntimeChoice {
    /// On the library's thread if possible, and otherwise in the caller's runtime.
    Automatic,
    /// In the caller's runtime, with the watchdog.
    CurrentRuntime,
    /// In the caller's runtime, which has no work of the application.
    OwnRuntime,
    /// In the caller's runtime, which is that of the library's thread.
    LibraryThread,
}

impl RedlockBuilder {
    /// The runtime of the library's thread, unless this client needs that of its caller: for its time, or for the tasks
    /// and sockets of custom nodes.
    pub(super) fn library_runtime(&self) -> Option<&'static Handle> {
        let is_redis =
            |source: &NodeSource| source.survives() && !matches!(source, NodeSource::Memory);
        let can_move = self.placement == RuntimeChoice::Automatic
            && self.clock.is_system_clock()
            && self.network.is_none()
            && self.sources.iter().all(is_redis);
        can_move.then(shared_runtime)?
    }

    /// Whether the observer may write to a recorder of metrics that only the caller's thread has, as in a test. Such a
    /// recorder can't be passed to the `library`'s thread.
    #[cfg(feature = "metrics")]
    pub(super) async fn has_local_recorder(&self, library: &Handle) -> bool {
        let recorder = || metrics::with_recorder(|it| std::ptr::from_ref(it).addr());
        self.observer.is_some()
            && library.spawn(async move { recorder() }).await.is_ok_and(|it| it != recorder())
    }

    /// How a client runs that connects in the present runtime. If that is not the caller's, `application` is.
    pub(super) fn runner(&self, application: Option<Arc<Application>>) -> Runner {
        if let Some(application) = application {
            return Runner::LibraryThread(application);
        }
        match self.placement {
            // The watchdog can't read the clock of a test.
            _ if !self.clock.is_system_clock() => Runner::OwnRuntime,
            RuntimeChoice::OwnRuntime => Runner::OwnRuntime,
            RuntimeChoice::LibraryThread => Runner::Blocking,
            RuntimeChoice::Automatic | RuntimeChoice::CurrentRuntime => {
                Runner::ApplicationRuntime(MovableTasks::new())
            }
        }
    }

    /// For a client that connects with the context of the library's thread.
    pub(crate) fn on_library_thread(mut self, application: Option<Arc<Application>>) -> Self {
        self.placement = RuntimeChoice::LibraryThread;
        if let Some(provider @ Provider::Function(_)) = self.credentials.clone() {
            let scope = Scope::current();
            self.credentials = Some(Provider::Function(Arc::new(move |node| {
                let provider = provider.clone();
                let provide = move || provider.clone().provide(node.clone());
                Box::pin(call_provider(application.clone(), scope.clone(), provide))
            })));
        }
        self
    }

    /// Connects in that runtime, so that it has all sockets and timers.
    pub(super) async fn connect_in(self, library: &Handle) -> Result<Redlock, ConfigError> {
        let (application, scope) = (Some(Application::current(library)), Scope::current());
        let builder = self.on_library_thread(application.clone());
        let connecting = Box::pin(builder.connect_here(application));
        let connecting = async move { scope.poll(connecting).await };
        let dropped = CancellationToken::new();
        let _guard = dropped.clone().drop_guard();
        match library.spawn(dropped.run_until_cancelled_owned(connecting)).await {
            Ok(connected) => connected.expect("only the drop of this future cancels it"),
            Err(error) => resume_unwind(error.into_panic()),
        }
    }
}
