//! Leases at a Kubernetes API server, as `coordination.k8s.io/v1` objects.
//!
//! Invariants: each write names the resource version that was read, so of two concurrent writes one
//! fails. A term begins with an update, never with the creation of the object, because its token depends on the
//! version of the object.

use std::sync::Arc;
use std::time::Duration;

use k8s_openapi::api::coordination::v1::{Lease as Object, LeaseSpec};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::MicroTime;
use k8s_openapi::jiff::Timestamp;
pub use kube;
use kube::api::{Api, PostParams};
use parking_lot::Mutex;

use super::LeaseError;
use super::backend::{AcquireResult, Backend, Defaults, Won};
use super::managed::ManagedLease;
use super::options::LeaseOptions;
use crate::clock::{Clock, Moment, SystemClock, WallTime};
use crate::error::ConfigError;
use crate::lease::LeaseToken;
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
        let object = acquired(found, &self.options, self.leases.clock.wall())?;
        let valid_until = self.valid_until();
        Ok(match self.write(&object).await {
            Ok(Some(written)) => AcquireResult::Won(Won {
                token: Some(token(&written)?),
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
                Some(found) if is_same_term(&known, &found) => *hold.lock() = found,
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
        self.change(hold, renewed).await
    }

    async fn release(&self, hold: &Self::Hold) -> Result<(), LeaseError> {
        self.change(hold, released).await.map(drop)
    }
}

// These pure functions read and change the content of a Lease object.
//
// Invariants: each write raises the renewal time, so that other owners notice it. The number of
// transitions never falls, so that tokens rise. It begins at the resource version, and each transition takes a new
// version. So it never exceeds the version, and a new object begins above all transitions of a deleted one.

/// Begins a term of this owner.
fn acquired(
    mut object: Object,
    options: &LeaseOptions,
    wall: WallTime,
) -> Result<Object, LeaseError> {
    let version = version(&object)?;
    let spec = object.spec.get_or_insert_default();
    let now = after(spec, wall);
    let is_takeover = spec.holder_identity.as_deref() != Some(options.owner());
    spec.lease_transitions = Some(match spec.lease_transitions {
        // Among terms with the highest number of transitions, the version alone orders the tokens.
        None | Some(0) => i32::try_from(version).unwrap_or(i32::MAX),
        Some(transitions) => transitions.saturating_add(is_takeover.into()),
    });
    spec.holder_identity = Some(options.owner().to_owned());
    spec.lease_duration_seconds = Some(seconds(options.ttl()));
    spec.acquire_time = Some(now.clone());
    spec.renew_time = Some(now);
    Ok(object)
}

fn renewed(mut object: Object, wall: WallTime) -> Object {
    let spec = object.spec.get_or_insert_default();
    spec.renew_time = Some(after(spec, wall));
    object
}

/// Removes the holder. The transitions stay, so that later tokens are higher.
fn released(object: Object, wall: WallTime) -> Object {
    let mut object = renewed(object, wall);
    object.spec.get_or_insert_default().holder_identity = Some(String::new());
    object
}

/// Whether both objects are of the same term.
fn is_same_term(known: &Object, found: &Object) -> bool {
    let [known, found] = [known, found].map(|object| object.spec.clone().unwrap_or_default());
    known.holder_identity == found.holder_identity && known.acquire_time == found.acquire_time
}

fn token(object: &Object) -> Result<LeaseToken, LeaseError> {
    let transitions = object.spec.as_ref().and_then(|spec| spec.lease_transitions);
    let transitions = transitions.unwrap_or(0).unsigned_abs().into();
    Ok(LeaseToken::of_numbers(&[transitions, version(object)?]))
}

fn version(object: &Object) -> Result<u64, LeaseError> {
    let version = object.metadata.resource_version.as_deref().unwrap_or_default();
    version.parse().map_err(|_| LeaseError::refused("the resource version is not a number"))
}

/// The present time, but later than the times in the object: the clocks of machines differ.
fn after(spec: &LeaseSpec, wall: WallTime) -> MicroTime {
    let times = spec.renew_time.iter().chain(&spec.acquire_time);
    let last = times.map(|time| time.0.as_microsecond()).max();
    let now = i64::try_from(wall.as_micros()).unwrap_or(i64::MAX);
    let now = last.map_or(now, |last| now.max(last.saturating_add(1)));
    MicroTime(Timestamp::from_microsecond(now).unwrap_or(Timestamp::MAX))
}

/// Whole seconds, rounded up: other owners must not wait for less than the ttl.
fn seconds(ttl: Duration) -> i32 {
    i32::try_from(ttl.as_nanos().div_ceil(1_000_000_000)).unwrap_or(i32::MAX)
}

/// The time between two reads of a lease that looks abandoned.
const LOOK_EVERY: Duration = Duration::from_secs(1);

/// The observations that this process has made of another holder's lease. That holder may have the same owner.
///
/// Invariant: that lease has expired only when this process has seen it unchanged for its whole duration. The
/// times in the object come from another machine's clock, so they only decide whether an acquire waits for that.
struct RecordSighting {
    spec: LeaseSpec,
    /// The end of the lease, unless the object changes.
    expires: Moment,
    /// The start of the last read.
    asked: Moment,
    /// Whether nothing shows that the holder has renewed the lease within its duration. If it has the name of this
    /// owner, the times in the object don't count, since this process may have replaced it just now.
    looks_abandoned: bool,
}

impl RecordSighting {
    /// The sighting after a read that began at `asked`. `None` if the object names no holder.
    fn after(
        last: Option<Self>,
        object: &Object,
        options: &LeaseOptions,
        asked: Moment,
        clock: &dyn Clock,
    ) -> Option<Self> {
        let spec = object.spec.clone()?;
        let holder = spec.holder_identity.as_deref()?;
        if holder.is_empty() {
            return None;
        }
        let seconds = spec.lease_duration_seconds.map(|it| it.max(1).unsigned_abs().into());
        let duration = seconds.map_or(options.ttl(), Duration::from_secs);
        let now = clock.now();
        let has_just_changed = match last {
            Some(last) if last.spec == spec => return Some(Self { asked, ..last }),
            Some(last) => now < last.asked + duration,
            None => false,
        };
        let looks_abandoned = !has_just_changed
            && (holder == options.owner() || !is_recent(&spec, duration, clock.wall()));
        // It may have been renewed just now.
        Some(Self { spec, expires: now + duration, asked, looks_abandoned })
    }

    /// The time until the lease has certainly expired.
    fn left(&self, now: Moment) -> Duration {
        self.expires.saturating_since(now)
    }

    /// The time until an acquire reads the object again. `None` if it answers that the lease is held.
    fn next_look(&self, now: Moment) -> Option<Duration> {
        self.looks_abandoned.then(|| self.left(now).min(LOOK_EVERY))
    }
}

/// Whether the time of the last renewal is within `duration` of this machine's time. One that is far ahead says
/// nothing about the holder.
fn is_recent(spec: &LeaseSpec, duration: Duration, wall: WallTime) -> bool {
    spec.renew_time.as_ref().is_some_and(|time| {
        let distance = i128::from(time.0.as_microsecond()).abs_diff(wall.as_micros().into());
        distance < duration.as_micros()
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    const TTL: Duration = Duration::from_millis(1_500);

    fn wall(seconds: u64) -> WallTime {
        WallTime::from_micros(seconds * 1_000_000)
    }

    fn options(owner: &str) -> LeaseOptions {
        let options = LeaseOptions::builder("n", owner).ttl(TTL);
        options.build().unwrap()
    }

    /// An object at the API server, held by this owner.
    fn held(owner: &str, wall: WallTime) -> Object {
        acquired(created("7"), &options(owner), wall).unwrap()
    }

    fn created(version: &str) -> Object {
        let mut object = Object::default();
        object.metadata.resource_version = Some(version.to_owned());
        object
    }

    fn spec(object: &Object) -> &LeaseSpec {
        object.spec.as_ref().unwrap()
    }

    #[test]
    fn times_are_written_with_six_digits_whatever_the_instant() {
        for micros in [0, 1, 1_700_000_000_000_000, 1_700_000_000_123_000, 1_700_000_000_100_001] {
            let object = held("a", WallTime::from_micros(micros));
            let time = spec(&object).renew_time.clone().unwrap();
            let text = serde_json::to_string(&time).unwrap();
            let digits = text.trim_end_matches("Z\"").rsplit_once('.').unwrap().1;
            assert_eq!(digits.len(), 6, "{text}");
        }
    }

    #[test]
    fn a_length_is_rounded_up_to_whole_seconds_and_is_one_at_least() {
        for (millis, expected) in [(1, 1), (1_000, 1), (1_001, 2), (1_500, 2), (9_000, 9)] {
            assert_eq!(seconds(Duration::from_millis(millis)), expected, "{millis}");
        }
    }

    #[test]
    fn what_is_written_is_later_than_what_stood_there_also_by_a_slow_clock() {
        let first = held("a", wall(1_000));
        assert_eq!(spec(&first).lease_transitions, Some(7));
        let renewed = renewed(first.clone(), wall(10));
        assert!(spec(&renewed).renew_time > spec(&first).renew_time);
        let taken = acquired(renewed.clone(), &options("b"), wall(10)).unwrap();
        assert!(spec(&taken).acquire_time > spec(&renewed).renew_time);
        assert_eq!(spec(&taken).lease_transitions, Some(8));
        let free = released(taken, wall(10));
        assert_eq!(spec(&free).lease_transitions, Some(8));
        assert_eq!(spec(&free).holder_identity.as_deref(), Some(""));
    }

    #[test]
    fn tokens_rise_also_if_versions_exceed_the_highest_number_of_transitions() {
        let first = |version| token(&acquired(created(version), &options("a"), wall(1)).unwrap());
        let tokens = ["9", "2147483647", "2147483648", "9000000000"].map(|it| first(it).unwrap());
        assert!(tokens.is_sorted_by(|earlier, later| earlier < later), "{tokens:?}");
    }

    #[test]
    fn a_later_term_of_the_same_owner_is_another_one() {
        let first = held("a", wall(5));
        assert!(is_same_term(&first, &renewed(first.clone(), wall(6))));
        let again = acquired(first.clone(), &options("a"), wall(5)).unwrap();
        assert!(!is_same_term(&first, &again));
        assert!(!is_same_term(&first, &released(first.clone(), wall(6))));
    }

    #[test]
    fn tokens_are_padded_and_transitions_come_first() {
        let of = |transitions, version: &str| {
            let mut object = held("a", wall(1));
            object.spec.as_mut().unwrap().lease_transitions = Some(transitions);
            object.metadata.resource_version = Some(version.to_owned());
            token(&object)
        };
        assert!(of(1, "9").unwrap() < of(1, "10").unwrap());
        assert!(of(1, "99").unwrap() < of(2, "10").unwrap());
        assert!(of(9, "99").unwrap() < of(10, "1").unwrap());
        assert!(of(1, "abc").is_err() && of(1, "").is_err());
    }
}
