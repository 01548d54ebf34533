//! The module `everlock._native`: runs the library on a thread of its own, for the Python package around it.
//!
//! Invariants:
//! - That thread never calls Python, so renewals need no GIL. Python collects results and warnings.
//! - A grant that nobody collects is released.
//! - The child of a fork neither uses nor drops what it has inherited.
//! - No Python object is made lazily for a static value: `statics.rs` makes them all during the import.

// The tests are in Python. A test program of cargo could not be linked without an interpreter.
#![cfg(not(test))]

mod bell;
mod call;
mod client;
mod credentials;
mod exits;
mod hold;
mod local;
mod log;
mod manual;
mod reports;
mod runtime;
mod socket;
mod statics;

use std::sync::{Mutex, MutexGuard, PoisonError};

// The package has only been tested with the GIL, so a free-threaded Python must turn it on.
#[pyo3::pymodule(name = "_native", gil_used = true)]
mod native {
    use pyo3::prelude::*;

    #[pymodule_export]
    use crate::{
        bell::Bell,
        call::Call,
        client::{Client, Settings},
        credentials::{Question, Questions},
        exits::{HeldBase, LockBase},
        hold::{Hold, Request},
        log::Line,
        runtime::Runtime,
    };

    #[pymodule_init]
    fn init(module: &Bound<'_, PyModule>) -> PyResult<()> {
        crate::statics::make(module.py())
    }
}

/// The mutexes of `parking_lot` share a table, which a fork could copy while another thread has locked it.
fn locked<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
