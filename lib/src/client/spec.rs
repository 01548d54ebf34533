//! The description of an acquire request, which is all that the code below the public methods knows of its caller.
//!
//! A handle builds a [`Spec`] directly. For the low-level methods, `spec/options.rs` makes one of their options.
//!
//! Invariant: the values of a `Spec` that reaches a request are within their bounds.

mod options;
mod wait;

use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use parking_lot::Mutex;

pub(crate) use self::wait::Wait;
use crate::clock::Moment;
use crate::config::{
    AttemptCounter, Caller, DEFAULT_LEASE, MAX_MIN_HOLD, MAX_PERMITS, MIN_LEASE, QueuePlace,
};
use crate::environment::Environment;
use crate::error::ConfigError;
use crate::protocol::hold::time_limit::{Leases, TimeLimit};
use crate::protocol::names::{OwnerId, Resource};
use crate::protocol::quorum::adoption::Adoption;
use crate::protocol::validity::Drift;
use crate::protocol::want::Want;

/// What a request asks for, and how it waits.
#[derive(Clone)]
pub(crate) struct Spec {
    pub(crate) want: Want,
    /// Whether the caller has asked for the whole lock as a writer, so that the name may have readers or permits. Its rounds
    /// use the script, which also finds [unconverted](crate::protocol::stored::unconverted) ones.
    pub(crate) is_writer: bool,
    /// The owner id that the caller has chosen. Without one, each request gets a new one.
    pub(crate) owner: Option<OwnerId>,
    /// The note of a new owner id.
    pub(crate) note: Option<Arc<str>>,
    pub(crate) lease: Duration,
    /// Whether the caller has chosen no lease, so that a guard may raise it.
    pub(crate) has_default_lease: bool,
    /// An attempt only succeeds if more than this validity is left at its end.
    pub(crate) min_validity: Duration,
    pub(crate) minimum: Minimum,
    /// How long a guard renews the lock.
    pub(crate) max_hold: Option<Duration>,
    /// The time after which the lock of a guard ends. It is checked when the request becomes that of a guard.
    pub(crate) time_limit: Option<Duration>,
    pub(crate) cut: Option<Arc<LeaseCut>>,
    pub(crate) wait: Wait,
    /// Whether it waits with a ticket, in the strict order of all processes.
    pub(crate) fifo: bool,
    /// The waiter's place from an earlier request, or for a later one.
    pub(crate) place: Option<QueuePlace>,
    pub(crate) caller: Caller,
    pub(crate) role: Role,
    /// Counts the attempts for the caller and the observer.
    pub(crate) counter: Option<AttemptCounter>,
    /// Whether the caller has waited for any of its locks, if its other requests or the observer must know that.
    pub(crate) has_waited: Option<Arc<AtomicBool>>,
}

/// For the conversion of a lock that has a time limit. It may wait, so each of its rounds asks for a shorter lease.
pub(crate) struct LeaseCut {
    pub(crate) limit: Arc<Mutex<TimeLimit>>,
    /// The validity that the holder had when it asked.
    pub(crate) valid_until: Moment,
}

/// The locks that a request is for, by their names.
pub(crate) enum Locks<N = Resource> {
    One(N),
    /// All of them or none. The caller may have named any number, and some of them twice.
    Several(Vec<N>),
}

/// The minimum hold of a lock, and who sees to it. Its time is never zero.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Minimum {
    None,
    /// The nodes keep the lock for this time, also after its release.
    OnNodes(Duration),
    /// The nodes don't know of it. The first lease of a guard covers it, and a lock without a guard ignores it.
    ByLease(Duration),
}

/// How a request is related to others of its client.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Role {
    Alone,
    /// It is for a section of `with_lock`, which can pass the lock on without the nodes.
    Section,
    /// It is for one of several keys that its caller needs together.
    Part {
        /// Whether the caller has another of them already.
        holds_other: bool,
        /// When it adopts the values of other requests of its owner.
        adoption: Adoption,
        /// The id of an earlier request whose lock this one replaces, unless another request has adopted it.
        renews: Option<u64>,
    },
}

impl Spec {
    /// A request with the default plan of retries and a new owner id. `want` and `lease` must have been checked.
    pub(crate) fn new(want: Want, lease: Duration) -> Self {
        Self {
            want,
            is_writer: false,
            owner: None,
            note: None,
            lease,
            has_default_lease: false,
            min_validity: Duration::ZERO,
            minimum: Minimum::None,
            max_hold: None,
            time_limit: None,
            cut: None,
            wait: Wait::DEFAULT,
            fifo: false,
            place: None,
            caller: Caller::Application,
            role: Role::Alone,
            counter: None,
            has_waited: None,
        }
    }

    /// Whether it is for a lock that has no readers or permits.
    pub(super) fn is_plain(&self) -> bool {
        self.want == Want::Whole && !self.is_writer
    }

    /// The same for a section of `with_lock`, if sections can pass such a lock on. They share one owner id, and each
    /// ends when its work does. A time limit needs a request of its own, since a lock that is passed on keeps its lease.
    pub(super) fn for_section(mut self) -> Self {
        let is_plain = self.is_plain() && self.minimum == Minimum::None;
        if is_plain && self.owner.is_none() && !self.fifo && self.time_limit.is_none() {
            self.role = Role::Section;
        }
        self
    }

    /// The lease of a round that begins `now`.
    pub(super) fn lease_at(&self, now: Moment, drift: Drift) -> Duration {
        let Some(cut) = &self.cut else { return self.lease };
        let leases = Leases { full: self.lease, shortest: MIN_LEASE, drift };
        cut.limit.lock().lease(leases, cut.valid_until, now).max(MIN_LEASE)
    }

    /// The same with one attempt.
    pub(super) fn once(&self) -> Self {
        Self { wait: self.wait.without_retries(), ..self.clone() }
    }

    /// The same with any number of retries within this time.
    pub(super) fn within(&self, time: Duration) -> Self {
        Self { wait: self.wait.only_within(time), ..self.clone() }
    }

    /// The owner id of the caller, or a new one.
    pub(super) fn owner_id(&self, environment: &Environment) -> OwnerId {
        self.owner.clone().unwrap_or_else(|| environment.new_owner_id(self.note.as_deref()))
    }

    /// Whether the caller holds something that others may wait for: another of its keys, or the lock that it converts.
    pub(super) const fn holds_something(&self) -> bool {
        self.want.is_conversion() || matches!(self.role, Role::Part { holds_other: true, .. })
    }

    /// When it adopts the values of other requests of its owner.
    pub(super) const fn adoption(&self) -> Adoption {
        if let Role::Part { adoption, .. } = self.role { adoption } else { Adoption::IfNeeded }
    }

    /// The id of the request whose lock this one replaces.
    pub(super) const fn renews(&self) -> Option<u64> {
        if let Role::Part { renews, .. } = self.role { renews } else { None }
    }
}

impl Locks {
    /// The names as the caller has given them.
    pub(super) fn names(&self) -> &[Resource] {
        match self {
            Self::One(name) => std::slice::from_ref(name),
            Self::Several(names) => names,
        }
    }
}

impl Minimum {
    /// Checks the minimum hold that a caller has asked for. The nodes don't know of it yet.
    pub(crate) fn checked(time: Duration) -> Result<Self, ConfigError> {
        ConfigError::check("min_hold", time, Duration::ZERO..=MAX_MIN_HOLD)?;
        Ok(if time.is_zero() { Self::None } else { Self::ByLease(time) })
    }

    /// The same time, kept by the nodes.
    pub(super) const fn on_nodes(self) -> Self {
        if let Self::ByLease(time) = self { Self::OnNodes(time) } else { self }
    }

    /// Its time; zero if there is none.
    pub(super) const fn time(self) -> Duration {
        match self {
            Self::None => Duration::ZERO,
            Self::OnNodes(time) | Self::ByLease(time) => time,
        }
    }
}

/// Checks a lease for a client with this maximum, which also limits the default.
pub(crate) fn checked_lease(
    lease: Option<Duration>,
    max_lease: Duration,
) -> Result<Duration, ConfigError> {
    let lease = lease.unwrap_or(DEFAULT_LEASE.min(max_lease));
    ConfigError::check_lease("lease", lease, MIN_LEASE..=max_lease)?;
    Ok(lease)
}

/// Checks the numbers of a request for permits.
pub(crate) fn checked_want(want: Want) -> Result<Want, ConfigError> {
    if let Want::Permits { count, total } = want {
        check_total(total)?;
        check_count(count, total)?;
    }
    Ok(want)
}

fn check_total(total: u32) -> Result<(), ConfigError> {
    ConfigError::check_number("permits", total, 1..=MAX_PERMITS)
}

fn check_count(count: u32, total: u32) -> Result<(), ConfigError> {
    if (1..=total).contains(&count) {
        return Ok(());
    }
    let bounds = format!("1 to {total}, the number of permits");
    Err(ConfigError::out_of_bounds("take", &count, bounds))
}
