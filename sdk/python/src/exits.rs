//! The ends of `with` statements.
//!
//! Python runs signal handlers at the entry of each Python function, before any `try` in it. So `__exit__` is native:
//! it finds its acquisition without running Python code, and releases it if the rest of the exit is interrupted.

use pyo3::intern;
use pyo3::prelude::*;
use pyo3::types::{PyDict, PyString, PyTuple};

/// The attributes that the exits use.
pub(crate) struct Names<'py> {
    present_frame: &'py Bound<'py, PyString>,
    open: &'py Bound<'py, PyString>,
    exit: &'py Bound<'py, PyString>,
    pop: &'py Bound<'py, PyString>,
}

impl<'py> Names<'py> {
    pub(crate) fn get(py: Python<'py>) -> Self {
        Self {
            present_frame: intern!(py, "_present_frame"),
            open: intern!(py, "_open"),
            exit: intern!(py, "_exit"),
            pop: intern!(py, "pop"),
        }
    }
}

/// The base of `everlock.Lock`.
#[pyclass(frozen, subclass)]
pub(crate) struct LockBase;

#[pymethods]
impl LockBase {
    #[new]
    #[pyo3(signature = (*_arguments))]
    fn new(_arguments: &Bound<'_, PyTuple>) -> Self {
        Self
    }

    #[pyo3(signature = (kind, *_rest))]
    fn __exit__(
        this: &Bound<'_, Self>,
        kind: &Bound<'_, PyAny>,
        _rest: &Bound<'_, PyTuple>,
    ) -> PyResult<()> {
        let py = this.py();
        let names = Names::get(py);
        let frame = this.call_method0(names.present_frame)?;
        let open = this.getattr(names.open)?.cast_into::<PyDict>()?;
        let mut own = None;
        for (held, origin) in open.copy()? {
            if origin.get_item(0)?.is(&frame) {
                own = Some(held);
            }
        }
        match (this.call_method1(names.exit, (frame, kind)), own) {
            (Err(error), Some(held)) => {
                open.call_method1(names.pop, (&held, py.None()))?;
                abandon(&held).and(Err(error))
            }
            (exited, _) => exited.map(drop),
        }
    }
}

/// The base of `everlock.Held`.
#[pyclass(frozen, subclass)]
pub(crate) struct HeldBase;

#[pymethods]
impl HeldBase {
    #[new]
    #[pyo3(signature = (*_arguments))]
    fn new(_arguments: &Bound<'_, PyTuple>) -> Self {
        Self
    }

    fn __enter__(this: Bound<'_, Self>) -> Bound<'_, Self> {
        this
    }

    #[pyo3(signature = (kind, *_rest))]
    fn __exit__(
        this: &Bound<'_, Self>,
        kind: &Bound<'_, PyAny>,
        _rest: &Bound<'_, PyTuple>,
    ) -> PyResult<()> {
        let exited = this.call_method1(Names::get(this.py()).exit, (kind,));
        exited.map(drop).or_else(|error| abandon(this).and(Err(error)))
    }
}

/// Releases a lock in the background. Only the second step runs Python code.
fn abandon(held: &Bound<'_, PyAny>) -> PyResult<()> {
    held.getattr("_hold")?.call_method0("abandon")?;
    held.call_method0("_forget").map(drop)
}
