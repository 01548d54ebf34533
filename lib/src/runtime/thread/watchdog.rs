//! A thread that signals each loss in time, since the application's code may block the library's thread.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::mpsc::{self, Receiver, Sender};
use std::thread;
use std::time::Duration;

use tokio::runtime::Handle;

use super::{PerProcess, start};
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

/// Calls `check` with the time of [`SystemClock`], until it returns `None`. Otherwise it returns the latest time for
/// the next call. It has the context of the `runtime`.
///
/// The checks run on the *watchdog*, a thread that signals each loss in time, since the application's code may block
/// the thread that should do so. If a client stays in the application's runtime, it also moves overdue renewals to a
/// free worker. It starts with the first guard or lease, and sleeps while there is none.
///
/// Invariants:
/// - It never renews a lock itself. So locks end if all workers hang, and stay while any worker is free.
/// - It calls no observer, handler or subscriber, and sends no command, since that takes mutexes under which observers
///   run.
pub(crate) fn watch(runtime: Handle, check: impl Fn(Moment) -> Option<Moment> + Send + 'static) {
    static THREAD: PerProcess<Sender<Watch>> = PerProcess::new();
    let thread = THREAD.get_or_start(|| {
        let (sender, added) = mpsc::channel();
        start("everlock-watch", move || run(&added)).map(|()| sender)
    });
    // Without the thread, locks depend on their runtime alone.
    if let Some(thread) = thread {
        let _ = thread.send(Watch { runtime, check: Box::new(check) });
    }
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
            // Signalling a loss calls the application's wakers, which may panic.
            let due = catch_unwind(AssertUnwindSafe(|| check(now))).unwrap_or(Some(now + GRACE));
            next = next.min(due.unwrap_or(next));
            due.is_some()
        });
        thread::sleep(next.saturating_since(SystemClock.now()));
    }
}
