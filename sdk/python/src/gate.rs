//! Keeps daemon threads out of native code while the interpreter ends.
//!
//! Up to version 3.13, Python then ends each thread that asks for the GIL, with `pthread_exit`. glibc unwinds that
//! thread's stack, and the process crashes if the stack has Rust frames. So the gate closes just before, and stops
//! these threads for good, as later versions of Python do.
//!
//! Invariant: native code has a [`Pass`] while it may give up the GIL. It may do so whenever it calls Python, as
//! conversions may.

use std::cell::Cell;
use std::sync::atomic::Ordering::SeqCst;
use std::sync::atomic::{AtomicBool, AtomicUsize};
use std::thread;
use std::time::Duration;

use everlock::clock::{Clock as _, SystemClock};
use pyo3::prelude::*;

/// A thread with a pass may run the application's code, such as a handler of `logging` that never returns.
const CLOSES_WITHIN: Duration = Duration::from_secs(5);
const CHECK_EVERY: Duration = Duration::from_millis(1);

// A thread counts its passes before it reads `IS_CLOSED`, and `close_gate` sets that before it reads the count. So
// at least one of them sees the other. A fork could copy a mutex while it is locked.
static IS_CLOSED: AtomicBool = AtomicBool::new(false);
/// The passes of all threads that may ask for the GIL without a look at the gate.
static PASSES: AtomicUsize = AtomicUsize::new(0);

thread_local! {
    /// Nested calls and greenlets have one each.
    static OWN_PASSES: Cell<usize> = const { Cell::new(0) };
    /// The thread that ends the interpreter goes on, since finalizers may use locks.
    static HAS_CLOSED: Cell<bool> = const { Cell::new(false) };
}

/// Delays the end of the interpreter.
pub(crate) struct Pass<'py>(Python<'py>);

impl<'py> Pass<'py> {
    /// Never returns if the gate is closed.
    pub(crate) fn new(py: Python<'py>) -> Self {
        OWN_PASSES.set(OWN_PASSES.get() + 1);
        PASSES.fetch_add(1, SeqCst);
        if must_stop() {
            py.detach(stop);
        }
        Self(py)
    }

    /// Waits without the GIL. The interpreter may end meanwhile, and then this never returns.
    pub(crate) fn detach<T: Send>(&self, wait: impl FnOnce() -> T + Send) -> T {
        self.0.detach(|| {
            PASSES.fetch_sub(OWN_PASSES.get(), SeqCst);
            let result = wait();
            PASSES.fetch_add(OWN_PASSES.get(), SeqCst);
            if must_stop() {
                stop();
            }
            result
        })
    }
}

impl Drop for Pass<'_> {
    fn drop(&mut self) {
        OWN_PASSES.set(OWN_PASSES.get() - 1);
        PASSES.fetch_sub(1, SeqCst);
    }
}

fn must_stop() -> bool {
    IS_CLOSED.load(SeqCst) && !HAS_CLOSED.get()
}

fn stop() {
    PASSES.fetch_sub(OWN_PASSES.get(), SeqCst);
    loop {
        thread::park();
    }
}

/// Closes the gate, and waits until each other thread has stopped or left native code.
#[pyfunction]
pub(crate) fn close_gate(py: Python<'_>) {
    HAS_CLOSED.set(true);
    IS_CLOSED.store(true, SeqCst);
    let deadline = SystemClock.now() + CLOSES_WITHIN;
    while PASSES.load(SeqCst) > OWN_PASSES.get() && SystemClock.now() < deadline {
        py.detach(|| thread::sleep(CHECK_EVERY));
    }
}

/// For the child of a fork, which has only the calling thread.
#[pyfunction]
pub(crate) fn reset_gate() {
    PASSES.store(OWN_PASSES.get(), SeqCst);
    IS_CLOSED.store(false, SeqCst);
}
