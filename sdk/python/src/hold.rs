//! The request for a lock, and the guard that it gets.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use everlock::clock::{Clock as _, Moment, SystemClock};
use everlock::internal::prelude::*;
use everlock::internal::{
    AcquireState, Caller, Locks, LossCause, MIN_LEASE, Minimum, Schedule, Spec, Tentative, Wait,
    Want, schedule,
};
use everlock::{Error, Grant, Guard, Held, Redlock, Resource, RunOutcome, StopReason};
use pyo3::exceptions::{PyException, PyValueError};
use pyo3::prelude::*;
use pyo3::types::PyType;
use tokio::runtime::Handle;
use tokio_util::sync::CancellationToken;

use crate::call::errors::LockLost;
use crate::call::{Call, duration};
use crate::local::Local;
use crate::locked;
use crate::log::Log;
use crate::manual::with_own_advice;

/// A caller that has waited this long for a name that it holds gets a warning.
const NESTED_AFTER: Duration = Duration::from_secs(1);

#[derive(FromPyObject)]
#[pyo3(from_item_all)]
pub(crate) struct Fields {
    lease: Option<f64>,
    min_hold: Option<f64>,
    max_hold: Option<f64>,
    time_limit: Option<f64>,
    fifo: bool,
    note: Option<String>,
    /// The period and the retries.
    job: Option<(f64, u32)>,
}

#[derive(FromPyObject)]
enum Sharing {
    Permits(u32, u32),
    IsReader(bool),
}

/// A lock with its options. It is plain data, so the child of a fork may use it.
#[pyclass(frozen)]
#[derive(Clone)]
pub(crate) struct Request {
    locks: Locks,
    spec: Spec,
    /// It is zero for the default.
    lease: Duration,
    min_hold: f64,
}

/// A lock with the name of a request, which its caller has acquired before.
pub(crate) struct Enclosing {
    held: Held,
    log: Arc<Log>,
    has_warned: Arc<AtomicBool>,
}

impl Enclosing {
    /// Warns if the request lasts, and never ends.
    pub(crate) async fn watch<T>(this: Option<Self>) -> T {
        if let Some(Self { held, log, has_warned }) = this {
            tokio::time::sleep(NESTED_AFTER).await;
            if held.is_valid() && !has_warned.swap(true, Ordering::Relaxed) {
                log.write(format!(
                    "'{}': this thread or task has the lock, and may wait for itself. Locks are not reentrant: remove the inner one, or set wait",
                    held.resource().as_str().escape_debug()
                ));
            }
        }
        std::future::pending().await
    }
}

impl Request {
    /// `None` unless it is that of a job.
    pub(crate) fn patience(&self) -> Option<Duration> {
        self.spec.job.map(Schedule::patience)
    }

    /// The time since it `began` to connect counts towards the patience of a job.
    pub(crate) async fn acquire(
        mut self,
        redlock: Redlock,
        wait: Duration,
        began: Moment,
    ) -> Result<UncollectedHold, Error> {
        self.spec.used_patience = SystemClock.now().saturating_since(began);
        self.spec.wait = Wait::up_to(wait);
        let guard = redlock.acquire_guard(self.locks, self.spec).await?;
        let lasts = guard.lease().as_secs_f64().max(self.min_hold);
        Ok(UncollectedHold(Some(Hold::new(guard, lasts))))
    }

    /// Acquires its lock without a guard.
    pub(crate) async fn grant(mut self, redlock: &Redlock, wait: Duration) -> Result<Grant, Error> {
        self.spec.wait = Wait::up_to(wait);
        redlock
            .acquire_tentatively(self.locks, self.spec, AcquireState::default())
            .await
            .map(Tentative::take)
            .map_err(|error| with_own_advice(error, redlock, self.lease))
    }
}

#[pymethods]
impl Request {
    #[new]
    fn new(
        names: &Bound<'_, PyAny>,
        sharing: &Bound<'_, PyAny>,
        fields: &Bound<'_, PyAny>,
    ) -> PyResult<Self> {
        let (names, sharing, fields): (Vec<String>, Option<Sharing>, Fields) =
            (names.extract()?, sharing.extract()?, fields.extract()?);
        let names = names.into_iter().map(Resource::new).collect::<Result<Vec<_>, _>>();
        let names = names.map_err(|error| PyValueError::new_err(format!("name: {error}")))?;
        let mut spec = Spec::new(match sharing {
            Some(Sharing::Permits(total, count)) => Want::permits(count, total),
            Some(Sharing::IsReader(true)) => Want::Read,
            Some(Sharing::IsReader(false)) | None => Want::Whole,
        })
        .with_lease(fields.lease.map(duration));
        let min_hold = fields.min_hold.unwrap_or_default();
        spec.is_writer = matches!(sharing, Some(Sharing::IsReader(false)));
        spec.note = fields.note.filter(|note| !note.is_empty()).map(Into::into);
        spec.minimum = Minimum::of(duration(min_hold));
        spec.max_hold = fields.max_hold.map(duration);
        spec.time_limit = fields.time_limit.map(duration);
        (spec.fifo, spec.caller) = (fields.fifo, Caller::Handle);
        let invalid = |error: Error| PyValueError::new_err(error.to_string());
        let job = fields.job.map(|(period, retries)| schedule(duration(period), retries));
        spec.job = job.transpose().map_err(|error| invalid(error.into()))?;
        spec.check_note().map_err(|error| invalid(error.into()))?;
        let min_hold = spec.job.map_or(min_hold, |job| job.min_hold().as_secs_f64());
        let lease = fields.lease.map_or_default(duration);
        Ok(Self { locks: names.into(), spec, lease, min_hold })
    }
}

/// A lock that Python has not collected yet. No work has run under it, so dropping it ends it and its minimum hold, also
/// during the exit.
pub(crate) struct UncollectedHold(Option<Hold>);

impl Drop for UncollectedHold {
    fn drop(&mut self) {
        if let Some(hold) = &self.0 {
            hold.undo();
        }
    }
}

impl<'py> IntoPyObject<'py> for UncollectedHold {
    type Target = Hold;
    type Output = Bound<'py, Hold>;
    type Error = PyErr;

    fn into_pyobject(mut self, py: Python<'py>) -> PyResult<Self::Output> {
        self.0.take().expect("only the conversion takes the lock").into_pyobject(py)
    }
}

struct Guarded {
    runtime: Handle,
    held: Held,
    guard: Mutex<Option<Guard>>,
    /// What the release records, if the lock is that of a job.
    outcome: Mutex<RunOutcome>,
    /// Cancelled by a loss and by the release.
    ended: CancellationToken,
    has_warned: Arc<AtomicBool>,
}

impl Drop for Guarded {
    fn drop(&mut self) {
        self.end(drop);
    }
}

impl Guarded {
    /// The release needs the library's thread.
    fn end(&self, release: fn(Guard)) {
        self.ended.cancel();
        if let Some(guard) = locked(&self.guard).take() {
            self.runtime.spawn(async move { release(guard) });
        }
    }
}

/// One acquisition.
#[pyclass(frozen)]
pub(crate) struct Hold {
    #[pyo3(get)]
    token: u64,
    #[pyo3(get)]
    tokens: Vec<(String, u64)>,
    #[pyo3(get)]
    permits: Vec<u32>,
    /// The most seconds for which the lock stays without a release.
    #[pyo3(get)]
    lasts: f64,
    guarded: Local<Guarded>,
}

impl Hold {
    fn new(guard: Guard, lasts: f64) -> Self {
        let tokens = guard.tokens().into_iter();
        Self {
            token: guard.token().as_u64(),
            tokens: tokens
                .map(|(name, token)| (name.as_str().to_owned(), token.as_u64()))
                .collect(),
            permits: guard.permits(),
            lasts,
            guarded: Local::new(Guarded {
                has_warned: Arc::default(),
                runtime: Handle::current(),
                held: guard.held(),
                ended: guard.lost_token(),
                guard: Mutex::new(Some(guard)),
                outcome: Mutex::new(RunOutcome::Ended),
            }),
        }
    }

    pub(crate) fn enclosing(&self, log: &Arc<Log>) -> Option<Enclosing> {
        let Guarded { held, has_warned, .. } = self.guarded.get()?;
        Some(Enclosing {
            held: held.clone(),
            log: Arc::clone(log),
            has_warned: Arc::clone(has_warned),
        })
    }

    /// Releases in the background a lock under which no work has run, so that it does not stay for its minimum hold.
    pub(crate) fn undo(&self) {
        if let Some(guarded) = self.guarded.get() {
            guarded.end(GuardInternal::undo);
        }
    }

    fn guarded(&self) -> PyResult<&Guarded> {
        let message = "the lock belongs to the parent process: acquire it after the fork";
        self.guarded.get().ok_or_else(|| LockLost::new_err(message))
    }
}

#[pymethods]
impl Hold {
    fn remaining(&self) -> f64 {
        let guarded = self.guarded.get().filter(|it| !it.ended.is_cancelled());
        guarded.map_or(0.0, |it| it.held.remaining().as_secs_f64())
    }

    fn is_revoked(&self) -> bool {
        self.guarded.get().is_some_and(|it| it.held.is_revoked())
    }

    /// Whether it was lost at its time limit.
    fn is_at_time_limit(&self) -> bool {
        self.guarded.get().is_some_and(|it| it.held.loss() == Some(LossCause::TimeLimit))
    }

    /// Whether it was lost because the only server has failed over.
    fn is_lost_in_failover(&self) -> bool {
        self.guarded.get().is_some_and(|it| it.held.loss() == Some(LossCause::FailedOver))
    }

    fn set_time_limit(&self, seconds: f64) -> PyResult<Call> {
        let Guarded { runtime, held, .. } = self.guarded()?;
        let held = held.clone();
        Ok(Call::spawn(runtime, async move { held.set_time_limit(duration(seconds)).await }))
    }

    /// Moves the limit by this time, which may be negative. Returns `false`, and changes nothing, if there is no limit.
    /// Nor does a limit change that would be in the past.
    fn add_to_time_limit(&self, seconds: f64) -> PyResult<Call> {
        let Guarded { runtime, held, .. } = self.guarded()?;
        let held = held.clone();
        // No other call runs between the reading and the move, so all additions count.
        Ok(Call::spawn(runtime, async move {
            if !held.is_valid() {
                return Err(Error::Lost);
            }
            let Some(rest) = held.rest_of_time_limit() else { return Ok(false) };
            let time = rest.as_secs_f64() + seconds;
            if time > 0.0 {
                held.set_time_limit(duration(time).max(MIN_LEASE)).await?;
            }
            Ok(true)
        }))
    }

    /// Ends with the lock or after this time, and tells whether the lock is lost.
    fn lost(&self, timeout: f64) -> PyResult<Call> {
        let Guarded { runtime, held, ended, .. } = self.guarded()?;
        let (lost, ended) = (held.lost_token(), ended.clone());
        Ok(Call::spawn(runtime, async move {
            let _ = tokio::time::timeout(duration(timeout), ended.cancelled()).await;
            Ok(lost.is_cancelled())
        }))
    }

    /// Notes the class of the exception with which the work has ended. A cancellation or an exit is no failure.
    fn note_exit(&self, kind: &Bound<'_, PyAny>) -> PyResult<()> {
        let outcome = match kind.cast::<PyType>() {
            Err(_) => RunOutcome::Succeeded,
            Ok(kind) if kind.is_subclass_of::<PyException>()? => {
                RunOutcome::Failed { exit_code: None }
            }
            Ok(_) => RunOutcome::Stopped(StopReason::Cancelled),
        };
        if let Some(guarded) = self.guarded.get() {
            *locked(&guarded.outcome) = outcome;
        }
        Ok(())
    }

    /// Releases the lock in the background.
    fn abandon(&self) {
        if let Some(guarded) = self.guarded.get() {
            guarded.end(drop);
        }
    }

    /// Only the first call has an effect.
    fn release(&self) -> PyResult<Call> {
        let Guarded { runtime, held, guard, outcome, ended, .. } = self.guarded()?;
        let outcome = *locked(outcome);
        let (guard, was_valid) = (locked(guard).take(), held.is_valid());
        ended.cancel();
        Ok(Call::spawn(runtime, async move {
            let Some(guard) = guard else { return Ok(()) };
            let released = guard.finish(outcome).await;
            if was_valid { released } else { Err(Error::Lost) }
        }))
    }
}
