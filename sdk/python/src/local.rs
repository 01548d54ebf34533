//! Values that belong to one process.

use std::process;
use std::sync::atomic::{AtomicU32, Ordering};

use pyo3::exceptions::PyRuntimeError;
use pyo3::prelude::*;

/// The process whose interpreter is shutting down.
static EXITING: AtomicU32 = AtomicU32::new(0);

/// From now on, no value is dropped. Python may free the lock of a thread that still works.
pub(crate) fn begin_exit() {
    EXITING.store(process::id(), Ordering::Relaxed);
}

/// A value that the child of a fork can neither use nor drop.
pub(crate) struct Local<T> {
    process: u32,
    value: Option<T>,
}

impl<T> Local<T> {
    pub(crate) fn new(value: T) -> Self {
        Self { process: process::id(), value: Some(value) }
    }

    /// `None` in the child of a fork.
    pub(crate) fn get(&self) -> Option<&T> {
        self.value.as_ref().filter(|_| self.process == process::id())
    }

    pub(crate) fn require(&self) -> PyResult<&T> {
        let message = "this request belongs to the parent process: make a new one after the fork";
        self.get().ok_or_else(|| PyRuntimeError::new_err(message))
    }
}

impl<T> Drop for Local<T> {
    fn drop(&mut self) {
        if self.get().is_none() || EXITING.load(Ordering::Relaxed) == self.process {
            std::mem::forget(self.value.take());
        }
    }
}
