//! Recognises programs that can't use the library's thread, so that their errors name the cause.

use std::sync::atomic::{AtomicU32, Ordering};

use crate::clock::is_runtime_paused;

/// The process whose thread runs the client that was built last; zero if that client has stayed in its runtime.
static LAST_CLIENT: AtomicU32 = AtomicU32::new(0);

const FORKED: &str = "this process has forked after `connect`, and the library's thread has stayed in the parent. \
                      Connect after the fork, or use `in_current_runtime` with a current-thread runtime";
const PAUSED: &str = "tokio's time is paused, so it jumps to the timeout before a reply arrives. Test with \
                      `memory_nodes`, or without paused time: with `in_current_runtime`, only some replies are in time";

/// The process whose thread runs a client or a lease, unless that has stayed in its runtime.
#[derive(Clone)]
pub(crate) struct Origin(Option<forkguard::Guard>);

impl Origin {
    pub(super) fn of_new_client(is_on_thread: bool) -> Self {
        let process = if is_on_thread { std::process::id() } else { 0 };
        LAST_CLIENT.store(process, Ordering::Relaxed);
        Self(is_on_thread.then(forkguard::new))
    }

    /// The cause and the remedy, if this is another process. It makes no system call, so each request can ask.
    pub(crate) fn advice(&self) -> Option<&'static str> {
        self.0.clone()?.detected_fork().then_some(FORKED)
    }
}

/// The cause and the remedy of a timeout on a real server, if the caller's time is paused.
pub(super) fn advice_for_paused_time() -> Option<&'static str> {
    is_runtime_paused().then_some(PAUSED)
}

/// The cause and the remedy of a loss, if this process has inherited its last client without the thread.
pub(crate) fn advice_for_loss() -> Option<&'static str> {
    let process = LAST_CLIENT.load(Ordering::Relaxed);
    (process != 0 && process != std::process::id()).then_some(FORKED)
}
