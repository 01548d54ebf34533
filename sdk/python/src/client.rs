//! A client of the library, which connects at its first request.

use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use everlock::clock::{Clock as _, SystemClock};
use everlock::{ConfigError, Error, Redlock};
use everlock_binding::{ClientSettings, Connection, File, Warnings};
use pyo3::exceptions::PyValueError;
use pyo3::prelude::*;
use tokio::runtime::Handle;

use crate::call::{Call, duration};
use crate::credentials::Questions;
use crate::hold::{Enclosing, Hold, Request};
use crate::local::Local;
use crate::log::Log;
use crate::manual::{Uncollected, held_by, with_own_advice};
use crate::reports::{Holder, Lock, Status};
use crate::runtime::Runtime;

#[derive(FromPyObject)]
#[pyo3(from_item_all)]
pub(crate) struct Fields {
    /// `None` for nodes in memory.
    urls: Option<Vec<String>>,
    global_prefix: Option<String>,
    identity: Option<String>,
    process_note: Option<bool>,
    node_timeout: Option<f64>,
    patience: Option<f64>,
    password_file: Option<PathBuf>,
    ca: Option<File>,
    /// With its key.
    certificate: Option<(File, File)>,
}

impl From<Fields> for ClientSettings {
    fn from(fields: Fields) -> Self {
        Self {
            urls: fields.urls,
            global_prefix: fields.global_prefix,
            identity: fields.identity,
            process_note: fields.process_note,
            node_timeout: fields.node_timeout.map(duration),
            patience: fields.patience.map(duration),
            password_file: fields.password_file,
            ca: fields.ca,
            certificate: fields.certificate,
            spelling: |setting, value| format!("{setting}={value:?}"),
        }
    }
}

/// The checked settings of a client. They are plain data, so the child of a fork may use them.
#[pyclass(frozen)]
pub(crate) struct Settings {
    checked: Arc<ClientSettings>,
    /// After a fork or `close`, a client that has connected once goes on like one that has lost its connections.
    has_started: Arc<AtomicBool>,
}

#[pymethods]
impl Settings {
    #[new]
    fn new(fields: &Bound<'_, PyAny>) -> PyResult<Self> {
        let settings = ClientSettings::from(fields.extract::<Fields>()?);
        match settings.check() {
            Err(problem @ (ConfigError::BadUrl { .. } | ConfigError::NoNodes)) => {
                Err(PyValueError::new_err(format!("urls: {problem}")))
            }
            Err(problem) => Err(PyValueError::new_err(problem.to_string())),
            Ok(()) => Ok(Self { checked: Arc::new(settings), has_started: Arc::default() }),
        }
    }
}

struct Running {
    runtime: Handle,
    connection: Arc<Connection>,
    log: Arc<Log>,
    has_warned_of_pause: Arc<AtomicBool>,
}

/// A client in one process.
#[pyclass(frozen)]
pub(crate) struct Client(Local<Running>);

impl Client {
    /// A request that may `wait` for its lock also has a part of the patience to connect, and a job has its own.
    fn call_within<T, F>(
        &self,
        wait: Option<Duration>,
        patience: Option<Duration>,
        work: impl FnOnce(Redlock) -> F + Send + 'static,
    ) -> PyResult<Call>
    where
        T: for<'py> IntoPyObject<'py> + Send + 'static,
        F: Future<Output = Result<T, Error>> + Send,
    {
        let Running { runtime, connection, .. } = self.0.require()?;
        let within = patience.or_else(|| Some(connection.patience_for(wait?))).unwrap_or_default();
        let connection = Arc::clone(connection);
        Ok(Call::spawn_request(runtime, wait.is_some(), async move {
            work(connection.redlock(within).await?.clone()).await
        }))
    }

    fn call<T, F>(&self, work: impl FnOnce(Redlock) -> F + Send + 'static) -> PyResult<Call>
    where
        T: for<'py> IntoPyObject<'py> + Send + 'static,
        F: Future<Output = Result<T, Error>> + Send,
    {
        self.call_within(None, None, work)
    }
}

#[pymethods]
impl Client {
    /// A client that has `questions` asks them for its credentials.
    #[new]
    fn new(
        runtime: &Runtime,
        settings: &Settings,
        questions: Option<&Questions>,
    ) -> PyResult<Self> {
        let log = runtime.log()?;
        let (of_events, of_settings) = (Arc::clone(&log), Arc::clone(&log));
        let connection = Connection::asking(
            Arc::clone(&settings.checked),
            Arc::clone(&settings.has_started),
            Arc::new(Warnings::new(move |warning| of_events.write(warning))),
            move |warning| of_settings.write(warning.to_owned()),
            questions.and_then(Questions::take_ask),
        );
        let (runtime, has_warned_of_pause) = (runtime.handle()?, Arc::default());
        Ok(Self(Local::new(Running { runtime, connection, log, has_warned_of_pause })))
    }

    fn acquire(&self, request: &Request, wait: f64, own: Option<&Hold>) -> PyResult<Call> {
        let log = &self.0.require()?.log;
        let (request, enclosing) = (request.clone(), own.and_then(|own| own.enclosing(log)));
        let (wait, began) = (duration(wait), SystemClock.now());
        self.call_within(Some(wait), request.patience(), move |redlock| async move {
            tokio::select! {
                biased;
                acquired = request.acquire(redlock, wait, began) => acquired,
                never = Enclosing::watch(enclosing) => never,
            }
        })
    }

    fn acquire_manually(&self, request: &Request, wait: f64) -> PyResult<Call> {
        let (request, wait) = (request.clone(), duration(wait));
        let Running { log, has_warned_of_pause, .. } = self.0.require()?;
        let (log, has_warned) = (Arc::clone(log), Arc::clone(has_warned_of_pause));
        self.call_within(Some(wait), None, move |redlock| async move {
            let grant = request.grant(&redlock, wait).await?;
            Ok(Uncollected::new(redlock, grant, &log, &has_warned))
        })
    }

    /// Returns the seconds of validity.
    fn extend_manually(&self, name: String, owner: String, lease: f64) -> PyResult<Call> {
        let (name, owner) = held_by(name, owner)?;
        self.call(move |redlock| async move {
            let lease = duration(lease);
            let extended = redlock.extend((&name, &owner), lease).await;
            Ok(extended
                .map_err(|error| with_own_advice(error, &redlock, lease))?
                .remaining()
                .as_secs_f64())
        })
    }

    fn release_manually(&self, name: String, owner: String) -> PyResult<Call> {
        let (name, owner) = held_by(name, owner)?;
        self.call(|redlock| async move { redlock.release((&name, &owner)).await.map(drop) })
    }

    fn status(&self, name: String) -> PyResult<Call> {
        self.call(|redlock| async move { redlock.status(name).await.map(Status::from) })
    }

    fn list(&self, prefix: String) -> PyResult<Call> {
        self.call(|redlock| async move {
            let (mut locks, mut cursor) = (Vec::new(), None::<String>);
            loop {
                let page = redlock.list(&prefix, cursor.as_deref()).await?;
                locks.extend(page.locks.into_iter().map(Lock::from));
                cursor = page.cursor;
                if cursor.is_none() {
                    return Ok(locks);
                }
            }
        })
    }

    fn revoke(&self, name: String, acquisition: Option<String>) -> PyResult<Call> {
        self.call(|redlock| async move {
            let acquisition = acquisition.map(|text| text.parse()).transpose()?;
            match redlock.revoke(name, acquisition).await {
                Err(Error::NotHeld { .. } | Error::HeldByAnother { .. }) => Ok(Vec::new()),
                revoked => Ok(revoked?.holders.into_iter().map(Holder::from).collect()),
            }
        })
    }

    /// Finishes the work in the background.
    fn drain(&self) -> PyResult<Call> {
        let Running { runtime, connection, .. } = self.0.require()?;
        let connection = Arc::clone(connection);
        Ok(Call::spawn(runtime, async move {
            connection.drain().await;
            Ok(())
        }))
    }
}
