//! Makes the static values of `PyO3` during the import, which would otherwise be made at their first use.
//!
//! A thread that makes such a value marks it as begun, and then waits for the GIL. If another thread forks meanwhile,
//! the child waits for that value forever.
//!
//! Invariant: this reaches each `intern!`, each imported exception, and each derived conversion with named fields.

use pyo3::panic::PanicException;
use pyo3::prelude::*;

use crate::{call, client, exits, hold, reports};

pub(crate) fn make(py: Python<'_>) -> PyResult<()> {
    call::errors::import(py);
    // Each exception from Python is compared with it.
    py.get_type::<PanicException>();
    exits::Names::get(py);

    let none_type = py.None().bind(py).get_type();
    let fields = py.import("collections")?.call_method1("defaultdict", (none_type,))?;
    fields.set_item("fifo", false)?;
    fields.extract::<client::Fields>()?;
    fields.extract::<hold::Fields>()?;

    reports::Holder::default().into_pyobject(py)?;
    reports::LastRun::default().into_pyobject(py)?;
    reports::Status::default().into_pyobject(py)?;
    reports::Lock::default().into_pyobject(py)?;
    Ok(())
}
