//! Chooses the runtime of a client, and builds the client on the library's thread if it can run there.

use std::panic::resume_unwind;
use std::sync::Arc;

use tokio::runtime::Handle;
use tokio_util::sync::CancellationToken;

use super::RedlockBuilder;
use super::sources::Source;
use crate::background::application::Application;
use crate::background::callbacks::{InContext, on_blocking_thread};
use crate::background::thread::shared_runtime;
use crate::config::Provider;
use crate::error::ConfigError;
use crate::redlock::Redlock;

/// Where the connections and renewals of a client run.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Placement {
    /// On the library's thread if possible, and otherwise in the caller's runtime.
    Automatic,
    /// In the caller's runtime, with the watchdog.
    CurrentRuntime,
    /// In the caller's runtime, which has no work of the application.
    OwnRuntime,
}

impl RedlockBuilder {
    /// The runtime of the library's thread, unless this client needs that of its caller: for its time, or for the tasks
    /// and sockets of custom nodes.
    pub(super) fn library_runtime(&self) -> Option<&'static Handle> {
        let is_redis = |source: &Source| source.survives() && !matches!(source, Source::Memory);
        let can_move = self.placement == Placement::Automatic
            && self.clock.is_system_clock()
            && self.network.is_none()
            && self.sources.iter().all(is_redis);
        can_move.then(shared_runtime)?
    }

    /// Connects in that runtime, so that it has all sockets and timers.
    pub(super) async fn connect_in(mut self, library: &Handle) -> Result<Redlock, ConfigError> {
        let application = Application::current();
        self.observer = self.observer.map(|observer| InContext::wrap(observer, &application));
        if let Some(provider @ Provider::Function(_)) = self.credentials.clone() {
            let application = Arc::clone(&application);
            self.credentials = Some(Provider::Function(Arc::new(move |node| {
                Box::pin(on_blocking_thread(
                    Arc::clone(&application),
                    provider.clone().provide(node),
                ))
            })));
        }
        let connecting = Box::pin(self.in_own_runtime().connect_here(Some(application)));
        let dropped = CancellationToken::new();
        let _guard = dropped.clone().drop_guard();
        match library.spawn(dropped.run_until_cancelled_owned(connecting)).await {
            Ok(connected) => connected.expect("only the drop of this future cancels it"),
            Err(error) => resume_unwind(error.into_panic()),
        }
    }
}
