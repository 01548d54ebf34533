//! The ways in which a client or a lease runs, and what the watchdog does for each.

use std::sync::Arc;

use super::application::Application;
use super::movable::MovableTasks;

/// Where the connections and the renewals run.
pub(crate) enum Runner {
    /// On the library's thread, for the runtime of an application. Renewals stop while that hangs, and its shutdown
    /// waits for releases.
    LibraryThread(Arc<Application>),
    /// On the library's thread, for a program without a runtime.
    Blocking,
    /// In the runtime of an application. The watchdog moves these tasks away from a blocked worker.
    ApplicationRuntime(Arc<MovableTasks>),
    /// In a runtime that the watchdog leaves alone: it has no work of the application, or the client has a test's clock.
    OwnRuntime,
}

impl Runner {
    /// The runtime of the application, if the tasks run outside of it.
    pub(crate) const fn application(&self) -> Option<&Arc<Application>> {
        if let Self::LibraryThread(application) = self { Some(application) } else { None }
    }

    /// The tasks, if the watchdog moves them.
    pub(crate) const fn movable(&self) -> Option<&Arc<MovableTasks>> {
        if let Self::ApplicationRuntime(tasks) = self { Some(tasks) } else { None }
    }

    /// Whether the watchdog signals the losses.
    pub(super) const fn is_watched(&self) -> bool {
        !matches!(self, Self::OwnRuntime)
    }

    /// Whether it needs the library's thread, which the child of a fork lacks.
    pub(super) const fn is_on_thread(&self) -> bool {
        matches!(self, Self::LibraryThread(_) | Self::Blocking)
    }
}
