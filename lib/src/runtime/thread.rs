//! The library's thread, whose runtime all clients of a process share.

use std::cell::Cell;
use std::future::pending;
use std::sync::mpsc;

use parking_lot::Mutex;
use tokio::runtime::{Builder, Handle};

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

    pub(super) fn get_or_start(&self, start: impl FnOnce() -> Option<T>) -> Option<&'static T> {
        let (process, mut present) = (std::process::id(), self.0.lock());
        if present.is_none_or(|(owner, _)| owner != process) {
            // No value is ever dropped: a fork may have copied it in the middle of an operation.
            *present = start().map(|value| (process, &*Box::leak(Box::new(value))));
        }
        present.map(|(_, value)| value)
    }
}
