//! A fake of Polar, the service that sells licences.
//!
//! It has the routes that Everlock uses, over real TLS, with the statuses and bodies that Polar documents.
//! Tests can inject faults.
//!
//! Invariant: the usage of a licence changes under one lock, as Polar changes it in one database row.

mod routes;

use std::collections::{HashMap, HashSet};
use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;

use hyper::service::service_fn;
use hyper_util::rt::{TokioExecutor, TokioIo};
use hyper_util::server::conn::auto::Builder;
use parking_lot::{Mutex, MutexGuard};
use rustls::ServerConfig;
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use serde_json::Value;
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinHandle;
use tokio_rustls::TlsAcceptor;

use crate::tls::TlsFiles;

/// A licence of the fake.
#[derive(Clone, Debug)]
pub struct Licence {
    /// The secret licence key.
    pub key: String,
    /// Polar's id of the licence, a UUID.
    pub id: String,
    /// The id of the customer, a UUID. The deprecated `user_id` is different.
    pub customer_id: String,
    /// The id of the benefit that grants the licence, a UUID.
    pub benefit_id: String,
    /// `granted`, `revoked` or `disabled`.
    pub status: String,
    /// The maximum usage.
    pub limit_usage: Option<u64>,
    /// The usage: the sum of all increments.
    pub usage: u64,
    /// The expiry, in RFC 3339.
    pub expires_at: Option<String>,
}

/// A fault that affects every request while it is set.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fault {
    /// No fault.
    None,
    /// Status 500 with Polar's error body.
    Broken,
    /// No response.
    Silent,
    /// The request is executed, but the connection is closed without a response.
    LostAnswer,
    /// Status 429 with a `Retry-After` of one minute and no body, for validations of licence keys.
    ThrottledValidations,
    /// Status 307 to another address.
    Redirect,
    /// A body that is larger than a client should read.
    Endless,
    /// This status and this body, which may be invalid JSON.
    Reply(u16, &'static str),
    /// Licences without this field.
    Without(&'static str),
}

#[derive(Debug)]
struct State {
    licences: HashMap<String, Licence>,
    events: Vec<Value>,
    external_ids: HashSet<String>,
    fault: Fault,
    scopes: &'static [&'static str],
    calls: HashMap<String, usize>,
}

/// A running fake. It stops on drop.
#[derive(Debug)]
pub struct FakePolar {
    addr: SocketAddr,
    files: TlsFiles,
    state: Arc<Mutex<State>>,
    serving: JoinHandle<()>,
}

impl FakePolar {
    /// The organisation access token that the fake accepts.
    pub const TOKEN: &str = "polar_oat_canary-of-the-organisation";
    /// The id of the organisation.
    pub const ORGANISATION: &str = "0e5d9f3c-6a4b-4c1e-8f57-2d9b3a6c7e10";

    /// The id of a benefit.
    pub const BENEFIT: &str = "7c1b4a52-9d3e-4f60-a1b2-c3d4e5f60718";

    /// Starts a fake with these licences.
    pub async fn start(licences: impl IntoIterator<Item = Licence>) -> Self {
        let files = TlsFiles::make();
        let acceptor = TlsAcceptor::from(server_config(&files));
        let listener = TcpListener::bind("127.0.0.1:0").await;
        let listener = listener.expect("a free port");
        let addr = listener.local_addr().expect("it is bound");
        let licences = licences.into_iter();
        let state = Arc::new(Mutex::new(State {
            licences: licences.map(|one| (one.key.clone(), one)).collect(),
            events: Vec::new(),
            external_ids: HashSet::new(),
            fault: Fault::None,
            scopes: &["license_keys:write", "events:write"],
            calls: HashMap::new(),
        }));
        let serving = tokio::spawn(serve(listener, acceptor, Arc::clone(&state)));
        Self { addr, files, state, serving }
    }

    /// The base URL.
    pub fn url(&self) -> String {
        format!("https://{}/v1", self.addr)
    }

    /// The path of the CA certificate.
    pub fn ca(&self) -> std::path::PathBuf {
        self.files.ca()
    }

    /// Sets the fault for all further requests.
    pub fn set_fault(&self, fault: Fault) {
        self.lock().fault = fault;
    }

    /// Sets the scopes of the token. At first, it has those that everlock documents.
    pub fn set_scopes(&self, scopes: &'static [&'static str]) {
        self.lock().scopes = scopes;
    }

    /// Gives a licence a new key. All else stays, and the old key is unknown.
    pub fn rotate(&self, key: &str, new_key: &str) {
        let licences = &mut self.lock().licences;
        let licence = licences.remove(key).expect("there is such a licence");
        licences.insert(new_key.to_owned(), Licence { key: new_key.to_owned(), ..licence });
    }

    /// Changes a licence.
    pub fn change(&self, key: &str, change: impl FnOnce(&mut Licence)) {
        change(self.lock().licences.get_mut(key).expect("there is such a licence"));
    }

    /// The usage of a licence.
    pub fn usage(&self, key: &str) -> u64 {
        self.lock().licences[key].usage
    }

    /// The accepted events, without duplicates.
    pub fn events(&self) -> Vec<Value> {
        self.lock().events.clone()
    }

    /// The sum of a metadata field over all events of a customer.
    pub fn metered(&self, customer_id: &str, field: &str) -> u64 {
        let events = self.events();
        let events = events.iter().filter(|event| event["customer_id"] == customer_id);
        events.filter_map(|event| event["metadata"][field].as_u64()).sum()
    }

    /// The number of calls of a route, for example `GET /license-keys/{id}`.
    pub fn calls(&self, route: &str) -> usize {
        self.lock().calls.get(route).copied().unwrap_or(0)
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }
}

impl Drop for FakePolar {
    fn drop(&mut self) {
        self.serving.abort();
    }
}

async fn serve(listener: TcpListener, acceptor: TlsAcceptor, state: Arc<Mutex<State>>) {
    // Dropping this set closes all connections.
    let mut connections = tokio::task::JoinSet::new();
    loop {
        let Ok((stream, _)) = listener.accept().await else {
            continue;
        };
        let (acceptor, state) = (acceptor.clone(), Arc::clone(&state));
        connections.spawn(connection(stream, acceptor, state));
    }
}

async fn connection(stream: TcpStream, acceptor: TlsAcceptor, state: Arc<Mutex<State>>) {
    let Ok(stream) = acceptor.accept(stream).await else {
        return;
    };
    let service = service_fn(move |request| {
        let state = Arc::clone(&state);
        async move {
            match routes::answer(&state, request).await {
                Some(response) => Ok(response),
                // An error of the service closes the connection.
                None => Err(std::io::Error::other("injected")),
            }
        }
    });
    let builder = Builder::new(TokioExecutor::new());
    let _ = builder.serve_connection(TokioIo::new(stream), service).await;
}

fn server_config(files: &TlsFiles) -> Arc<ServerConfig> {
    let read = |path: &Path| std::fs::read(path).expect("the files are there");
    let certificate = CertificateDer::from_pem_slice(&read(&files.certificate()));
    let key = PrivateKeyDer::from_pem_slice(&read(&files.key()));
    #[allow(
        deprecated,
        reason = "`ring` lacks post-quantum algorithms, but builds for each target"
    )]
    let provider = Arc::new(rustls::crypto::ring::default_provider());
    let config = ServerConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .expect("the provider has the default versions")
        .with_no_client_auth()
        .with_single_cert(vec![certificate.expect("a certificate")], key.expect("a key"));
    Arc::new(config.expect("the key matches the certificate"))
}
