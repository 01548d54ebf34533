//! A thread that checks on renewals, since the application may block the runtime that should make them.
//!
//! It starts with the first guard or lease of the process, and sleeps while there is none. It is not the shared thread,
//! whose renewals must not wait for the handlers of other clients.
//!
//! Invariant: it never renews a lock itself, so an application that hangs loses its locks.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::mpsc::{self, Receiver, Sender};
use std::thread;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::runtime::Handle;

use crate::clock::{Clock as _, Moment, SystemClock};

/// The longest time between two checks.
pub(crate) const PERIOD: Duration = Duration::from_millis(100);
/// A renewal is overdue if it has not ended this long after its time.
pub(crate) const OVERDUE_AFTER: Duration = Duration::from_millis(50);
/// The runtime has this long to report a loss itself.
pub(crate) const GRACE: Duration = Duration::from_millis(5);

struct Watch {
    runtime: Handle,
    check: Box<dyn Fn(Moment) -> Option<Moment> + Send>,
}

/// Calls `check` with the time of [`SystemClock`], until it returns `None`. Otherwise it returns the latest time for the
/// next call. It has the context of the `runtime`, so the application's handlers can spawn tasks.
pub(crate) fn watch(runtime: Handle, check: impl Fn(Moment) -> Option<Moment> + Send + 'static) {
    /// The thread, and the id of the process that has it.
    static THREAD: Mutex<Option<(u32, Sender<Watch>)>> = Mutex::new(None);
    let (process, mut thread) = (std::process::id(), THREAD.lock());
    if thread.as_ref().is_none_or(|(owner, _)| *owner != process) {
        // A fork may have copied the parent's channel in the middle of an operation.
        std::mem::forget(thread.take());
        *thread = start().map(|sender| (process, sender));
    }
    if let Some((_, sender)) = &*thread {
        let _ = sender.send(Watch { runtime, check: Box::new(check) });
    }
}

/// `None` if the system refuses another thread. Locks then depend on their runtime alone.
fn start() -> Option<Sender<Watch>> {
    let (sender, added) = mpsc::channel();
    let thread = thread::Builder::new().name("everlock-watch".to_owned());
    thread.spawn(move || run(&added)).ok().map(|_| sender)
}

fn run(added: &Receiver<Watch>) {
    let mut watches = Vec::new();
    loop {
        if watches.is_empty() {
            let Ok(first) = added.recv() else { return };
            watches.push(first);
        }
        watches.extend(added.try_iter());
        let now = SystemClock.now();
        let mut next = now + PERIOD;
        watches.retain(|Watch { runtime, check }| {
            let _entered = runtime.enter();
            // The application's observer may panic.
            let due = catch_unwind(AssertUnwindSafe(|| check(now))).unwrap_or(Some(now + GRACE));
            next = next.min(due.unwrap_or(next));
            due.is_some()
        });
        thread::sleep(next.saturating_since(SystemClock.now()));
    }
}
