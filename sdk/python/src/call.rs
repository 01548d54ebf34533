//! A future on the library's thread, whose result Python collects.

use std::sync::{Arc, Condvar, Mutex, OnceLock, PoisonError, Weak};
use std::time::Duration;

use everlock::internal::prelude::*;
use everlock::protocol::{FaultKind, Vote};
use everlock::{ConfigError, Error};
use pyo3::IntoPyObjectExt as _;
use pyo3::exceptions::{PyRuntimeError, PyValueError};
use pyo3::prelude::*;
use tokio::runtime::Handle;
use tokio::task::AbortHandle;

use crate::bell::{Bell, Channel};
use crate::hold::Hold;
use crate::local::Local;
use crate::locked;

pub(crate) mod errors {
    pyo3::import_exception!(everlock._errors, ConfigurationError);
    pyo3::import_exception!(everlock._errors, Contended);
    pyo3::import_exception!(everlock._errors, EverlockError);
    pyo3::import_exception!(everlock._errors, LockLost);
    pyo3::import_exception!(everlock._errors, Unavailable);

    /// A fork during an import at the first `raise` would leave a child that hangs.
    pub(crate) fn import(py: pyo3::Python<'_>) {
        py.get_type::<ConfigurationError>();
        py.get_type::<Contended>();
        py.get_type::<EverlockError>();
        py.get_type::<LockLost>();
        py.get_type::<Unavailable>();
    }
}

/// A result that becomes a Python object when it is collected.
type Outcome = Box<dyn FnOnce(Python<'_>) -> PyResult<Py<PyAny>> + Send>;

#[derive(Default)]
struct Slot {
    state: Mutex<State>,
    done: Condvar,
}

#[derive(Default)]
struct State {
    is_done: bool,
    outcome: Option<Outcome>,
    listener: Option<(Arc<Channel>, u64)>,
}

/// Ends a call when it is dropped, so also after a panic. If nobody waits, it drops the outcome.
struct Completion {
    slot: Weak<Slot>,
    outcome: Option<Outcome>,
}

impl Completion {
    fn finish(mut self, outcome: Outcome) {
        self.outcome = Some(outcome);
    }
}

impl Drop for Completion {
    fn drop(&mut self) {
        let Some(slot) = self.slot.upgrade() else { return };
        let mut state = locked(&slot.state);
        if !std::mem::replace(&mut state.is_done, true) {
            state.outcome = self.outcome.take();
        }
        let listener = state.listener.take();
        drop(state);
        match listener {
            Some((channel, number)) => channel.ring(number),
            None => slot.done.notify_all(),
        }
    }
}

/// A request in progress, and the lock that it has returned.
#[pyclass(frozen)]
pub(crate) struct Call(Local<(Arc<Slot>, AbortHandle)>, OnceLock<Py<Hold>>);

impl Call {
    pub(crate) fn spawn<T>(
        runtime: &Handle,
        work: impl Future<Output = Result<T, Error>> + Send + 'static,
    ) -> Self
    where
        T: for<'py> IntoPyObject<'py> + Send + 'static,
    {
        Self::spawn_request(runtime, false, work)
    }

    /// Only for a request that `connects_patiently` does a patience help if the client can't connect.
    pub(crate) fn spawn_request<T>(
        runtime: &Handle,
        connects_patiently: bool,
        work: impl Future<Output = Result<T, Error>> + Send + 'static,
    ) -> Self
    where
        T: for<'py> IntoPyObject<'py> + Send + 'static,
    {
        let slot = Arc::<Slot>::default();
        let completion = Completion { slot: Arc::downgrade(&slot), outcome: None };
        let work = Box::pin(work);
        let task = runtime.spawn(async move {
            let result = work.await;
            completion.finish(Box::new(move |py| {
                result.map_err(|it| exception(py, &it, connects_patiently))?.into_py_any(py)
            }));
        });
        Self(Local::new((slot, task.abort_handle())), OnceLock::new())
    }
}

/// Python may be interrupted before it has stored a new call.
impl Drop for Call {
    fn drop(&mut self) {
        if let Some((_, task)) = self.0.get() {
            task.abort();
        }
    }
}

#[pymethods]
impl Call {
    /// Waits without the GIL, and returns whether the call is done.
    fn wait(&self, py: Python<'_>, seconds: f64) -> PyResult<bool> {
        let (slot, _) = self.0.require()?;
        Ok(py.detach(|| {
            let (state, time) = (locked(&slot.state), duration(seconds));
            let waited = slot.done.wait_timeout_while(state, time, |state| !state.is_done);
            waited.unwrap_or_else(PoisonError::into_inner).0.is_done
        }))
    }

    /// Rings the bell with this number when the call is done, in place of `wait`.
    fn notify(&self, bell: &Bell, number: u64) -> PyResult<()> {
        let (channel, mut state) = (bell.0.require()?, locked(&self.0.require()?.0.state));
        if state.is_done {
            channel.ring(number);
        } else {
            state.listener = Some((Arc::clone(channel), number));
        }
        Ok(())
    }

    fn result(&self, py: Python<'_>) -> PyResult<Py<PyAny>> {
        let outcome = locked(&self.0.require()?.0.state).outcome.take();
        let result = outcome
            .ok_or_else(|| PyRuntimeError::new_err("everlock has panicked: see stderr"))?(
            py
        )?;
        if let Ok(hold) = result.bind(py).cast::<Hold>() {
            let _ = self.1.set(hold.clone().unbind());
        }
        Ok(result)
    }

    /// Drops the future or its result, also one that was collected. The library then undoes what it has taken.
    fn cancel(&self) {
        if let Some(hold) = self.1.get() {
            hold.get().undo();
        }
        if let Some((slot, task)) = self.0.get() {
            task.abort();
            *locked(&slot.state) = State { is_done: true, ..State::default() };
        }
    }
}

/// Python has checked that the number is not negative.
pub(crate) fn duration(seconds: f64) -> Duration {
    Duration::try_from_secs_f64(seconds).unwrap_or(Duration::MAX)
}

/// Whether an acquire has met an outage that may end by itself.
fn may_pass(error: &Error, connects_patiently: bool) -> bool {
    error
        .report()
        .map_or(connects_patiently, |report| error.attempts() > 0 && !report.needs_remedy())
}

/// Whether a server may only have been slow. One that refuses connections or pauses new locks is not.
fn is_stall(error: &Error) -> bool {
    use FaultKind::{Backlog, Disconnected, Timeout, Unconfirmed, Unreachable};
    let is_slow = |vote: &Option<Vote>| match vote {
        Some(Vote::Failed(fault)) => {
            matches!(fault.kind, Timeout | Unreachable | Disconnected | Backlog | Unconfirmed)
        }
        _ => false,
    };
    error.report().is_some_and(|report| report.nodes.iter().any(|(_, vote)| is_slow(vote)))
}

/// Sets an attribute of an exception.
fn with<'py>(py: Python<'py>, error: PyErr, name: &str, value: impl IntoPyObject<'py>) -> PyErr {
    error.value(py).setattr(name, value).err().unwrap_or(error)
}

fn exception(py: Python<'_>, error: &Error, connects_patiently: bool) -> PyErr {
    let message = error.to_string();
    match error {
        Error::Contended { .. } => {
            with(py, errors::Contended::new_err(message), "holder", error.holder())
        }
        Error::QueueFull { .. } => {
            with(py, errors::Contended::new_err(message), "_reason", "queue_full")
        }
        Error::NotALock { .. } => {
            with(py, errors::EverlockError::new_err(message), "_reason", "not_a_lock")
        }
        Error::Unavailable { .. } | Error::Config(ConfigError::Unreachable { .. }) => {
            let advice = if may_pass(error, connects_patiently) {
                ". To retry for longer, give the Client a patience"
            } else {
                ""
            };
            with(py, errors::Unavailable::new_err(message + advice), "_is_stall", is_stall(error))
        }
        // Only the extension of a manual lock can fail as revoked.
        Error::Lost
        | Error::NotHeld { .. }
        | Error::HeldByAnother { .. }
        | Error::Revoked { .. } => errors::LockLost::new_err(message),
        Error::Config(ConfigError::Name(_) | ConfigError::OutOfBounds { .. }) => {
            PyValueError::new_err(message)
        }
        Error::Config(ConfigError::CannotInitialise { problem }) => {
            errors::ConfigurationError::new_err(problem.clone())
        }
        Error::Config(_) => errors::ConfigurationError::new_err(message),
        _ => errors::EverlockError::new_err(message),
    }
}
