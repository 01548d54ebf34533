//! The calls for a lock that one process takes and another releases. Nothing renews it.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use everlock::internal::MIN_LEASE;
use everlock::internal::prelude::*;
use everlock::{ConfigError, Error, Grant, OwnerId, Redlock, Resource};
use pyo3::exceptions::PyValueError;
use pyo3::prelude::*;
use pyo3::types::PyTuple;
use tokio::runtime::Handle;

use crate::log::Log;

/// Replaces the library's advice for a lease above the maximum, which is meant for locks that are renewed.
pub(crate) fn with_own_advice(mut error: Error, redlock: &Redlock, lease: Duration) -> Error {
    if let Error::Config(ConfigError::OutOfBounds { bounds, .. }) = &mut error
        && let Some(most) = redlock.max_lease().filter(|most| lease > *most)
    {
        *bounds = format!(
            "{} to {} ms; nothing renews a manual lock, so ask for less, and call extend in time",
            MIN_LEASE.as_millis(),
            most.as_millis()
        );
    }
    error
}

/// A lock whose owner id Python has not collected yet. Nobody else could release it, so dropping it does.
pub(crate) struct Uncollected {
    grant: Option<Grant>,
    redlock: Redlock,
    runtime: Handle,
}

impl Uncollected {
    pub(crate) fn new(redlock: Redlock, grant: Grant, log: &Log, has_warned: &AtomicBool) -> Self {
        let has_short_pause = redlock.renew_within(grant.remaining()).is_some();
        if has_short_pause && !has_warned.swap(true, Ordering::Relaxed) {
            log.write(format!(
                "'{}': the server has a short pause, and nothing renews a manual lock. If the server loses its data, the lock can get a second holder. Remove pause from the server's URL, or use a lock that is renewed",
                grant.resource().as_str().escape_debug()
            ));
        }
        Self { grant: Some(grant), redlock, runtime: Handle::current() }
    }
}

impl Drop for Uncollected {
    fn drop(&mut self) {
        if let Some(grant) = self.grant.take() {
            let redlock = self.redlock.clone();
            self.runtime.spawn(async move { redlock.release_in_background(&grant) });
        }
    }
}

/// The owner id, the token and the seconds of validity.
impl<'py> IntoPyObject<'py> for Uncollected {
    type Target = PyTuple;
    type Output = Bound<'py, PyTuple>;
    type Error = PyErr;

    fn into_pyobject(mut self, py: Python<'py>) -> PyResult<Self::Output> {
        let grant = self.grant.take().expect("only the conversion and the drop take the grant");
        let (owner, token) = (grant.owner().as_str(), grant.token().as_u64());
        (owner, token, grant.remaining().as_secs_f64()).into_pyobject(py)
    }
}

pub(crate) fn held_by(name: String, owner: String) -> PyResult<(Resource, OwnerId)> {
    let name = Resource::new(name).map_err(|it| PyValueError::new_err(format!("name: {it}")))?;
    Ok((name, OwnerId::new(owner).map_err(|it| PyValueError::new_err(it.to_string()))?))
}
