//! A client: its settings, and the way of its warnings to the caller.

use std::collections::HashMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use everlock::Redlock;
use everlock::clock::{Clock as _, SystemClock};
use everlock::internal::text::read_file;
use everlock::internal::{LONGEST_MAX_LEASE, MAX_NODE_TIMEOUT, MIN_NODE_TIMEOUT};
use everlock::observer::{self, Observer};
use everlock_http_api::millis;
use serde::Deserialize;
use tokio::runtime::Handle;

use super::outcome::parse;
use super::queue::{Event, Queue};
use super::session::Session;
use crate::{Ask, ClientSettings, Connection, File, Warnings};

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Options {
    /// `None` for nodes in memory.
    urls: Option<Vec<String>>,
    global_prefix: Option<String>,
    identity: Option<String>,
    node_timeout_ms: Option<u64>,
    patience_ms: Option<u64>,
    password_file: Option<PathBuf>,
    #[serde(default)]
    has_credentials: bool,
    ca_file: Option<PathBuf>,
    cert_file: Option<PathBuf>,
    key_file: Option<PathBuf>,
    /// The caller's environment variables that name other locks.
    #[serde(default)]
    variables: HashMap<String, String>,
    /// Whether the user gives these options to the methods of a builder, so that errors must spell them as calls.
    #[serde(default)]
    has_builder: bool,
    /// Whether the client goes on with the work of one that had connected.
    #[serde(default)]
    has_started: bool,
}

impl Options {
    fn settings(self) -> Result<ClientSettings, String> {
        let node_timeout = self.node_timeout_ms.map(Duration::from_millis);
        if let Some(time) =
            node_timeout.filter(|it| !(MIN_NODE_TIMEOUT..=MAX_NODE_TIMEOUT).contains(it))
        {
            let [time, least, most] = [time, MIN_NODE_TIMEOUT, MAX_NODE_TIMEOUT].map(millis);
            return Err(format!("nodeTimeoutMs is {time}: it takes {least} to {most}"));
        }
        let settings = ClientSettings {
            urls: self.urls,
            global_prefix: self.global_prefix,
            identity: self.identity,
            // The caller makes the note, as it does for its HTTP client.
            process_note: Some(false),
            node_timeout,
            patience: self.patience_ms.map(Duration::from_millis),
            password_file: self.password_file,
            ca: read("caFile", self.ca_file)?,
            certificate: read("certFile", self.cert_file)?.zip(read("keyFile", self.key_file)?),
            spelling: if self.has_builder {
                |setting, value| format!("{}({value:?})", setting.replace("_p", "P"))
            } else {
                |setting, value| format!("{}: {value:?}", setting.replace("_p", "P"))
            },
        };
        settings.check().map_err(|error| error.to_string())?;
        let variable = |name: &str| self.variables.get(name).cloned();
        settings.check_scope(variable).map_err(|error| error.to_string())?;
        Ok(settings)
    }
}

fn read(option: &str, path: Option<PathBuf>) -> Result<Option<File>, String> {
    let read = |path: PathBuf| match read_file(&path) {
        Ok(content) => Ok((path, content)),
        Err(error) => Err(format!("{option} can't be read: {}: {error}", path.display())),
    };
    path.map(read).transpose()
}

/// A client that has started in an outage does not know it yet. The library then checks the lease later.
pub(super) fn max_lease(redlock: &Redlock) -> Duration {
    redlock.max_lease().unwrap_or(LONGEST_MAX_LEASE)
}

/// Passes on the events that concern the servers.
struct OfServers<O>(O);

impl<O: Observer> Observer for OfServers<O> {
    fn event(&self, event: &observer::Event<'_>) {
        use observer::Event::{LockLost, Revoking};
        // The event `lost` tells of a loss, and a revocation is what the caller has asked for.
        if !matches!(event, LockLost { .. } | Revoking { .. }) {
            self.0.event(event);
        }
    }
}

/// A client, which connects at its first call, and again at the first call after `close`.
pub struct Client {
    /// It is empty before these calls.
    session: Option<Arc<Session>>,
    is_in_memory: bool,
    new_session: Box<dyn Fn() -> Arc<Session> + Send>,
}

impl Client {
    /// The error is the message for the user.
    pub(super) fn new(
        runtime: &Handle,
        queue: &Arc<Queue>,
        number: u32,
        options: &str,
    ) -> Result<Self, String> {
        let parsed = parse::<Options>(options).map_err(|invalid| invalid.message)?;
        let asked = parsed.has_credentials.then(|| Arc::clone(queue));
        let has_started = Arc::new(AtomicBool::new(parsed.has_started));
        let settings = Arc::new(parsed.settings()?);
        let is_in_memory = settings.urls.is_none();
        let (runtime, queue) = (runtime.clone(), Arc::clone(queue));
        let warn = move |line| queue.push(Event::Warning(number, line, SystemClock.now()));
        let new_session = move || {
            let observer = Arc::new(OfServers(Warnings::new(warn.clone())));
            let (settings, has_started) = (Arc::clone(&settings), Arc::clone(&has_started));
            let warn = warn.clone();
            let warn = move |line: &str| warn(line.to_owned());
            let ask = asked.clone().map(|queue| -> Ask {
                Box::new(move |question| queue.push(Event::Question(number, question)))
            });
            let connection = Connection::asking(settings, has_started, observer, warn, ask);
            Session::new(connection, runtime.clone())
        };
        Ok(Self { session: None, is_in_memory, new_session: Box::new(new_session) })
    }

    /// The present session. `on_new` gets the connection of a new one.
    pub(super) fn session(&mut self, on_new: impl FnOnce(&Arc<Connection>)) -> Arc<Session> {
        Arc::clone(self.session.get_or_insert_with(|| {
            let session = (self.new_session)();
            on_new(&session.connection);
            session
        }))
    }

    /// Leaves the present session to the calls and locks that have it.
    pub(super) fn leave_session(&mut self) {
        self.session = None;
    }

    /// The longest lease that its calls may ask for, as far as the client knows it.
    pub fn max_lease(&self) -> Duration {
        let known = self.session.as_ref().and_then(|it| it.connection.max_lease());
        known.unwrap_or(LONGEST_MAX_LEASE)
    }

    /// Whether its nodes are in memory. Such a client loses its locks when it disconnects.
    pub const fn is_in_memory(&self) -> bool {
        self.is_in_memory
    }

    /// Whether it has begun a call since it was created, closed or disconnected.
    pub const fn is_open(&self) -> bool {
        self.session.is_some()
    }

    /// Disconnects, unless the client has a call or a lock. Its next call connects again.
    pub fn disconnect_if_idle(&mut self) {
        self.session.take_if(|session| Arc::strong_count(session) == 1);
    }
}
