//! A client of the library, which connects at its first request.

use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use everlock::internal::not_initialised;
use everlock::internal::prelude::*;
use everlock::tracing::TracingObserver;
use everlock::{ConfigError, Error, NodeTls, Redlock, RedlockBuilder};
use pyo3::exceptions::PyValueError;
use pyo3::prelude::*;
use tokio::runtime::Handle;
use tokio::sync::OnceCell;
use tokio::time::Instant;

use crate::call::{Call, duration};
use crate::gate::Pass;
use crate::hold::{Enclosing, Hold, Request};
use crate::local::Local;
use crate::manual::{Uncollected, held_by};
use crate::reports::{Holder, Lock, Status};
use crate::runtime::Runtime;

const RECONNECT_EVERY: Duration = Duration::from_millis(250);
const MEMORY_NODES: usize = 3;
/// How long the end of a client waits for its releases, and then for its rebuilds.
const DRAIN_WITHIN: Duration = Duration::from_secs(2);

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

/// A path, and its content when the client was created. That stays in use if the file is deleted.
type File = (PathBuf, Vec<u8>);

impl Fields {
    fn builder(&self) -> RedlockBuilder {
        let mut builder = match &self.urls {
            Some(urls) => Redlock::builder().node_urls(urls),
            None => Redlock::builder().memory_nodes(MEMORY_NODES),
        };
        builder = self.global_prefix.iter().fold(builder, RedlockBuilder::global_prefix);
        builder = self.identity.iter().fold(builder, RedlockBuilder::identity);
        builder = self.password_file.iter().fold(builder, RedlockBuilder::node_password_file);
        builder = self.process_note.into_iter().fold(builder, RedlockBuilder::process_note);
        if let Some(seconds) = self.node_timeout {
            builder = builder.node_timeout(duration(seconds));
        }
        if let Some(seconds) = self.patience {
            builder = builder.patience(duration(seconds));
        }
        let mut tls = NodeTls::default();
        if let Some((path, ca)) = &self.ca {
            tls = tls.ca_of_file(path, ca);
        }
        if let Some(((path, certificate), (key_path, key))) = &self.certificate {
            tls = tls.identity_of_files([path, key_path].map(PathBuf::as_path), certificate, key);
        }
        // The Python code puts the client's prefix before each name.
        let builder = builder.prefix("").spelling(|setting, value| format!("{setting}={value:?}"));
        builder.node_tls(tls).in_own_runtime()
    }

    /// Replaces the advice for empty nodes by one that suits these URLs and Python.
    fn explain(&self, error: ConfigError) -> ConfigError {
        if error != ConfigError::NotInitialised {
            return error;
        }
        let problem = not_initialised(self.urls.as_deref().unwrap_or_default())
            + ". The program everlock is installed separately: see docs/start/install.md";
        ConfigError::CannotInitialise { problem }
    }
}

/// The checked settings of a client. They are plain data, so the child of a fork may use them.
#[pyclass(frozen)]
pub(crate) struct Settings {
    fields: Arc<Fields>,
    /// After a fork or `close`, a client that has connected once goes on like one that has lost its connections.
    has_started: Arc<AtomicBool>,
}

#[pymethods]
impl Settings {
    #[new]
    fn new(fields: &Bound<'_, PyAny>) -> PyResult<Self> {
        let _pass = Pass::new(fields.py());
        let fields: Fields = fields.extract()?;
        let builder = fields.builder();
        match builder.node_problems().into_iter().next().or_else(|| builder.scope_problem()) {
            Some(problem @ (ConfigError::BadUrl { .. } | ConfigError::NoNodes)) => {
                Err(PyValueError::new_err(format!("urls: {problem}")))
            }
            Some(problem) => Err(PyValueError::new_err(problem.to_string())),
            None => Ok(Self { fields: Arc::new(fields), has_started: Arc::default() }),
        }
    }
}

struct Connection {
    runtime: Handle,
    fields: Arc<Fields>,
    has_started: Arc<AtomicBool>,
    redlock: OnceCell<Redlock>,
    has_warned_of_pause: AtomicBool,
}

impl Connection {
    /// While a Redis Cluster is out of reach, it tries for the patience, but only `within` this time.
    async fn redlock(self: Arc<Self>, within: Duration) -> Result<Redlock, ConfigError> {
        if let Some(redlock) = self.redlock.get() {
            return Ok(redlock.clone());
        }
        // A task of its own goes on if the request is cancelled, so the next one need not begin again.
        let task = tokio::spawn(async move {
            let (began, patience) =
                (Instant::now(), duration(self.fields.patience.unwrap_or_default()));
            loop {
                match self.redlock.get_or_try_init(|| Box::pin(self.connect())).await {
                    Err(ConfigError::Unreachable { .. })
                        if began.elapsed() < patience.min(within) =>
                    {
                        tokio::time::sleep(RECONNECT_EVERY).await;
                    }
                    connected => return connected.cloned(),
                }
            }
        });
        task.await.expect("connecting does not panic")
    }

    /// A request that tries once has the whole patience to connect.
    fn redlock_to_acquire(
        self: Arc<Self>,
        wait: Duration,
    ) -> impl Future<Output = Result<Redlock, ConfigError>> {
        self.redlock(if wait.is_zero() { Duration::MAX } else { wait })
    }

    async fn connect(&self) -> Result<Redlock, ConfigError> {
        let builder = self.fields.builder().observer(Arc::new(TracingObserver::new()));
        let builder = builder.continues(self.has_started.load(Ordering::Relaxed));
        let redlock = builder.connect().await.map_err(|error| self.fields.explain(error))?;
        self.has_started.store(true, Ordering::Relaxed);
        for warning in redlock.warnings() {
            tracing::warn!("{warning}");
        }
        Ok(redlock)
    }
}

/// A client in one process.
#[pyclass(frozen)]
pub(crate) struct Client(Local<Arc<Connection>>);

impl Client {
    fn call<T, F>(&self, work: impl FnOnce(Redlock) -> F + Send + 'static) -> PyResult<Call>
    where
        T: for<'py> IntoPyObject<'py> + Send + 'static,
        F: Future<Output = Result<T, Error>> + Send,
    {
        let connection = self.0.require()?;
        let redlock = Arc::clone(connection).redlock(Duration::ZERO);
        Ok(Call::spawn(&connection.runtime, async move { work(redlock.await?).await }))
    }
}

#[pymethods]
impl Client {
    #[new]
    fn new(runtime: &Runtime, settings: &Settings) -> PyResult<Self> {
        Ok(Self(Local::new(Arc::new(Connection {
            runtime: runtime.handle()?,
            fields: Arc::clone(&settings.fields),
            has_started: Arc::clone(&settings.has_started),
            redlock: OnceCell::new(),
            has_warned_of_pause: AtomicBool::new(false),
        }))))
    }

    fn acquire(&self, request: &Request, wait: f64, own: Option<&Hold>) -> PyResult<Call> {
        let (request, enclosing) = (request.clone(), own.and_then(Hold::enclosing));
        let (connection, wait) = (self.0.require()?, duration(wait));
        let redlock = Arc::clone(connection).redlock_to_acquire(wait);
        Ok(Call::spawn(&connection.runtime, async move {
            let redlock = redlock.await?;
            tokio::select! {
                biased;
                acquired = request.acquire(redlock, wait) => acquired,
                never = Enclosing::watch(enclosing) => never,
            }
        }))
    }

    fn acquire_manually(&self, request: &Request, wait: f64) -> PyResult<Call> {
        let (request, wait) = (request.clone(), duration(wait));
        let connection = Arc::clone(self.0.require()?);
        Ok(Call::spawn(&connection.runtime.clone(), async move {
            let redlock = Arc::clone(&connection).redlock_to_acquire(wait).await?;
            let grant = request.grant(&redlock, wait).await?;
            Ok(Uncollected::new(redlock, grant, &connection.has_warned_of_pause))
        }))
    }

    /// Returns the seconds of validity.
    fn extend_manually(&self, name: String, owner: String, lease: f64) -> PyResult<Call> {
        let (name, owner) = held_by(name, owner)?;
        self.call(move |redlock| async move {
            Ok(redlock.extend((&name, &owner), duration(lease)).await?.remaining().as_secs_f64())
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
        let connection = self.0.require()?;
        let redlock = connection.redlock.get().cloned();
        Ok(Call::spawn(&connection.runtime, async move {
            if let Some(redlock) = redlock {
                redlock.drained(DRAIN_WITHIN).await;
                redlock.finish_rebuilds(DRAIN_WITHIN).await;
            }
            Ok(())
        }))
    }
}
