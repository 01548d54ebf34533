//! Leases at a Kubernetes API server, as `coordination.k8s.io/v1` objects.
//!
//! Invariants: each write names the resource version that was read, so of two concurrent writes one
//! fails. A term begins with an update, never with the creation of the object, because its token depends on the
//! version of the object.

mod record;
mod sighting;

use std::sync::Arc;
use std::time::Duration;

use k8s_openapi::api::coordination::v1::Lease as Object;
pub use kube;
use kube::api::{Api, PostParams};
use parking_lot::Mutex;

use self::sighting::RecordSighting;
use super::LeaseError;
use super::backend::{AcquireResult, Backend, Defaults, Won};
use super::managed::ManagedLease;
use super::options::LeaseOptions;
use crate::clock::{Clock, Moment, SystemClock, WallTime};
use crate::error::ConfigError;
use crate::protocol::validity::Drift;

/// A lease at an API server.
pub type KubernetesLease = ManagedLease<KubernetesBackend>;

/// The timeout of a request to the API server, or a quarter of the ttl if that is less: a lost
/// request must not cost the lease.
const REQUEST_TIME: Duration = Duration::from_secs(5);
/// How often a renewal or a release is repeated if others change the object, for example its
/// annotations.
const MAX_ROUNDS: u32 = 5;
/// The longest name of an object, and of a namespace.
const MAX_NAME: usize = 253;
const MAX_NAMESPACE: usize = 63;
const NOT_FOUND: u16 = 404;
const CONFLICT: u16 = 409;

/// The leases of one namespace.
#[derive(Clone, derive_more::Debug)]
#[debug("KubernetesLeases")]
pub struct KubernetesLeases {
    api: Api<Object>,
    clock: Arc<dyn Clock>,
}

impl KubernetesLeases {
    /// The leases of this namespace.
    pub fn new(client: kube::Client, namespace: &str) -> Result<Self, ConfigError> {
        check_name("namespace", namespace, MAX_NAMESPACE)?;
        Ok(Self { api: Api::namespaced(client, namespace), clock: Arc::new(SystemClock) })
    }

    /// The leases of the current namespace, by the kubeconfig or the service account of the pod.
    pub async fn infer() -> Result<Self, LeaseError> {
        let client = kube::Client::try_default().await;
        let client = client.map_err(LeaseError::refused)?;
        let namespace = client.default_namespace().to_owned();
        Ok(Self::new(client, &namespace)?)
    }

    /// Gives the leases another clock, for tests.
    #[must_use]
    pub fn with_clock(mut self, clock: Arc<dyn Clock>) -> Self {
        self.clock = clock;
        self
    }

    /// A lease for one contender. The object has the name of the options: 1 to 253 lower-case
    /// letters, digits, `-` and `.`.
    ///
    /// # Panics
    ///
    /// Must be called within a tokio runtime, which then runs the renewals.
    pub fn lease(&self, options: LeaseOptions) -> Result<KubernetesLease, ConfigError> {
        Ok(ManagedLease::new(self.backend(&options)?, options))
    }

    /// The backend of [`Self::lease`], for tests that wrap it.
    pub fn backend(&self, options: &LeaseOptions) -> Result<KubernetesBackend, ConfigError> {
        check_name("name", options.name(), MAX_NAME)?;
        let (leases, options) = (self.clone(), options.clone());
        Ok(KubernetesBackend { leases, options, seen: Mutex::default() })
    }
}

/// Returns an error for a name that every API server refuses. It becomes a part of the URL.
fn check_name(field: &'static str, name: &str, max: usize) -> Result<(), ConfigError> {
    let alphanumeric = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit();
    let allowed = |c| alphanumeric(c) || c == '-' || c == '.';
    let ends = name.starts_with(alphanumeric) && name.ends_with(alphanumeric);
    if ends && name.len() <= max && name.chars().all(allowed) {
        return Ok(());
    }
    let value = format!("a text of {} bytes", name.len());
    let bounds = format!(
        "1 to {max} lower-case letters, digits, '-' and '.', a letter or digit at both ends"
    );
    Err(ConfigError::out_of_bounds(field, &value, bounds))
}

/// One lease at an API server for one owner.
#[derive(derive_more::Debug)]
#[debug("KubernetesBackend")]
pub struct KubernetesBackend {
    leases: KubernetesLeases,
    options: LeaseOptions,
    /// `None` unless the object had a holder at the last attempt.
    seen: Mutex<Option<RecordSighting>>,
}

impl KubernetesBackend {
    /// Makes a request. Returns `None` if it fails with one of the `expected` status codes.
    async fn request<T>(
        &self,
        request: impl Future<Output = kube::Result<T>>,
        expected: &[u16],
    ) -> Result<Option<T>, LeaseError> {
        let limit = REQUEST_TIME.min(self.options.ttl() / 4);
        match tokio::time::timeout(limit, request).await {
            Ok(Ok(value)) => Ok(Some(value)),
            Ok(Err(kube::Error::Api(status))) => match status.code {
                code if expected.contains(&code) => Ok(None),
                400 | 401 | 403 | NOT_FOUND | 405 | 422 => Err(LeaseError::refused(status)),
                _ => Err(LeaseError::unavailable(status)),
            },
            Ok(Err(error)) => Err(LeaseError::unavailable(error)),
            Err(_) => Err(LeaseError::unavailable("the API server does not respond")),
        }
    }

    async fn read(&self) -> Result<Option<Object>, LeaseError> {
        self.request(self.leases.api.get(self.options.name()), &[NOT_FOUND]).await
    }

    /// Creates the object without a holder. Returns `None` if it exists. Here, "not found" is an error: the
    /// namespace is missing.
    async fn create(&self) -> Result<Option<Object>, LeaseError> {
        let mut object = Object::default();
        object.metadata.name = Some(self.options.name().to_owned());
        self.request(self.leases.api.create(&PostParams::default(), &object), &[CONFLICT]).await
    }

    /// Replaces the version that was read. Returns `None` if the object was changed or deleted.
    async fn write(&self, object: &Object) -> Result<Option<Object>, LeaseError> {
        let params = PostParams::default();
        let request = self.leases.api.replace(self.options.name(), &params, object);
        self.request(request, &[NOT_FOUND, CONFLICT]).await
    }

    /// Notes the object as it was just read. Returns whether its holder's lease may still be valid.
    fn is_held_by_other(&self, object: &Object, asked: Moment) -> bool {
        let (mut seen, clock) = (self.seen.lock(), &self.leases.clock);
        *seen = RecordSighting::after(seen.take(), object, &self.options, asked, &**clock);
        seen.as_ref().is_some_and(|seen| !seen.left(clock.now()).is_zero())
    }

    /// The end of the validity after a write that begins now. Other owners measure the ttl by their
    /// own clocks.
    fn valid_until(&self) -> Moment {
        Drift::default().valid_until(self.leases.clock.now(), self.options.ttl())
    }

    async fn try_acquire(&self) -> Result<AcquireResult<Arc<Mutex<Object>>>, LeaseError> {
        let asked = self.leases.clock.now();
        let found = match self.read().await? {
            Some(found) => Some(found),
            None => self.create().await?,
        };
        let Some(found) = found else { return Ok(AcquireResult::Raced) };
        if self.is_held_by_other(&found, asked) {
            return Ok(AcquireResult::Held);
        }
        let object = record::acquired(found, &self.options, self.leases.clock.wall())?;
        let valid_until = self.valid_until();
        Ok(match self.write(&object).await {
            Ok(Some(written)) => AcquireResult::Won(Won {
                token: Some(record::token(&written)?),
                hold: Arc::new(Mutex::new(written)),
                valid_until,
            }),
            Ok(None) => AcquireResult::Raced,
            Err(error) => {
                AcquireResult::Unknown { error, maybe: Some(Arc::new(Mutex::new(object))) }
            }
        })
    }

    /// Changes the object of a term. Returns the end of its validity, or `None` if the term is over.
    async fn change(
        &self,
        hold: &Mutex<Object>,
        change: impl Fn(Object, WallTime) -> Object,
    ) -> Result<Option<Moment>, LeaseError> {
        for _ in 0..MAX_ROUNDS {
            let (known, valid_until) = (hold.lock().clone(), self.valid_until());
            let changed = change(known.clone(), self.leases.clock.wall());
            if let Some(written) = self.write(&changed).await? {
                *hold.lock() = written;
                return Ok(Some(valid_until));
            }
            match self.read().await? {
                Some(found) if record::is_same_term(&known, &found) => *hold.lock() = found,
                _ => return Ok(None),
            }
        }
        Err(LeaseError::unavailable("other clients keep changing it"))
    }
}

impl Backend for KubernetesBackend {
    /// The object as it was written last.
    type Hold = Arc<Mutex<Object>>;

    fn defaults(&self) -> Defaults {
        Defaults {
            shortest_interval: Duration::from_millis(500),
            attempts: 3,
            retry_delay: Duration::from_millis(100),
            retry_while_held: false,
        }
    }

    fn clock(&self) -> Arc<dyn Clock> {
        Arc::clone(&self.leases.clock)
    }

    async fn acquire(&self) -> AcquireResult<Self::Hold> {
        let result = self.try_acquire().await;
        result.unwrap_or_else(|error| AcquireResult::Unknown { error, maybe: None })
    }

    fn undecided_for(&self) -> Option<Duration> {
        self.seen.lock().as_ref()?.next_look(self.leases.clock.now())
    }

    async fn renew(&self, hold: &Self::Hold) -> Result<Option<Moment>, LeaseError> {
        self.change(hold, record::renewed).await
    }

    async fn release(&self, hold: &Self::Hold) -> Result<(), LeaseError> {
        self.change(hold, record::released).await.map(drop)
    }
}
