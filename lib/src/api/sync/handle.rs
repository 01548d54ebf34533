//! The common part of all handles, also the blocking ones: their settings, and how they acquire and release.

use std::sync::Arc;
use std::time::Duration;

use crate::client::guard::{Guard, Held, Renewer};
use crate::client::spec::{Locks, Minimum, Spec, Wait, schedule};
use crate::config::Caller;
use crate::error::Error;
use crate::names::Resource;
use crate::protocol::job::{RunOutcome, Schedule};
use crate::protocol::want::Want;

#[derive(Clone, derive_more::Debug)]
#[debug("{name:?}")]
pub(crate) struct Handle {
    renewer: Arc<Renewer>,
    /// Each request reports an invalid name, as it does for invalid settings.
    name: Result<Resource, Error>,
    /// The names of the locks that are acquired together with it.
    also: Vec<Result<Resource, Error>>,
    /// Whether it is the handle of a lock with readers, whose whole lock is the write lock.
    has_readers: bool,
    pub(crate) settings: Settings,
}

/// What the setters of a handle have stored. Each request checks it.
#[derive(Clone)]
pub(crate) struct Settings {
    pub(crate) lease: Option<Duration>,
    pub(crate) max_wait: Duration,
    pub(crate) min_hold: Duration,
    pub(crate) job: Option<Schedule>,
    pub(crate) max_hold: Option<Duration>,
    pub(crate) time_limit: Option<Duration>,
    pub(crate) fifo: bool,
    pub(crate) note: Option<Arc<str>>,
}

impl Handle {
    pub(crate) fn new<R>(renewer: &Arc<Renewer>, name: R) -> Self
    where
        R: TryInto<Resource, Error: Into<Error>>,
    {
        Self {
            renewer: Arc::clone(renewer),
            name: name.try_into().map_err(Into::into),
            also: Vec::new(),
            has_readers: false,
            settings: Settings {
                lease: None,
                max_wait: Duration::MAX,
                min_hold: Duration::ZERO,
                job: None,
                max_hold: None,
                time_limit: None,
                fifo: false,
                note: None,
            },
        }
    }

    /// The handle of a lock with readers and writers.
    pub(crate) fn with_readers(self) -> Self {
        Self { has_readers: true, ..self }
    }

    /// The handle of a scheduled job.
    pub(crate) const fn with_period(mut self, period: Duration) -> Self {
        self.settings.job = Some(Schedule { period, retries: 0 });
        self
    }

    pub(crate) fn add_name<R>(&mut self, name: R)
    where
        R: TryInto<Resource, Error: Into<Error>>,
    {
        self.also.push(name.try_into().map_err(Into::into));
    }

    pub(crate) fn lock(&self, want: Want) -> impl Future<Output = Result<Guard, Error>> {
        self.lock_within(want, self.settings.max_wait)
    }

    pub(crate) async fn try_lock(&self, want: Want) -> Result<Option<Guard>, Error> {
        match self.lock_within(want, Duration::ZERO).await {
            Err(Error::Contended { .. } | Error::QueueFull { .. }) => Ok(None),
            result => result.map(Some),
        }
    }

    pub(crate) async fn run<T>(
        &self,
        want: Want,
        work: impl AsyncFnOnce(Held) -> T,
    ) -> Result<T, Error> {
        let running =
            self.renewer.run_section(self.locks()?, self.spec(want, self.settings.max_wait)?, work);
        let outcome = running.await?;
        unless_lost(outcome.value, &ending(outcome.valid_to_the_end, outcome.release))
    }

    async fn lock_within(&self, want: Want, max_wait: Duration) -> Result<Guard, Error> {
        let locking = Guard::acquire(&self.renewer, self.locks()?, self.spec(want, max_wait)?);
        locking.await
    }

    /// The names of one request. Fails if any of them is invalid.
    fn locks(&self) -> Result<Locks, Error> {
        if self.also.is_empty() {
            return self.name.clone().map(Locks::One);
        }
        let names = std::iter::once(&self.name).chain(&self.also).cloned();
        names.collect::<Result<_, _>>().map(Locks::Several)
    }

    /// Describes one request. It has no owner id, or requests would not exclude each other.
    fn spec(&self, want: Want, max_wait: Duration) -> Result<Box<Spec>, Error> {
        let settings = &self.settings;
        let spec = Spec {
            is_writer: self.has_readers && want == Want::Whole,
            note: settings.note.clone(),
            minimum: Minimum::of(settings.min_hold),
            job: settings.job.map(|job| schedule(job.period, job.retries)).transpose()?,
            max_hold: settings.max_hold,
            time_limit: settings.time_limit,
            wait: Wait::up_to(max_wait),
            fifo: settings.fifo,
            caller: Caller::Handle,
            ..Spec::new(want).with_lease(settings.lease)
        };
        spec.checked(self.renewer.group.max_lease())
    }
}

/// Releases a lock. Each sign that it was not held until now is [`Error::Lost`].
pub(crate) async fn release(guard: Guard) -> Result<(), Error> {
    let was_valid = guard.is_valid();
    ending(was_valid, guard.release().await)
}

/// The outcome of a run whose work has this result.
pub(crate) const fn outcome_of<T, E>(result: &Result<T, E>) -> RunOutcome {
    if result.is_ok() { RunOutcome::Succeeded } else { RunOutcome::Failed { exit_code: None } }
}

fn ending(was_valid: bool, released: Result<(), Error>) -> Result<(), Error> {
    match released {
        _ if !was_valid => Err(Error::Lost),
        Err(error) if error.shows_loss() => Err(Error::Lost),
        released => released,
    }
}

/// The value of work that ran under a lock. If only the release has failed, the work is done, and must not be repeated.
pub(crate) fn unless_lost<T>(value: T, released: &Result<(), Error>) -> Result<T, Error> {
    if matches!(released, Err(Error::Lost)) { Err(Error::Lost) } else { Ok(value) }
}

/// The setters of a type with the field `handle`. `also` adds the one that only a mutex has.
macro_rules! setters {
    () => {
        /// How long the lock outlives a holder that dies. The guard renews it after a third of this time.
        ///
        /// From 10 ms to the cluster's maximum lease. The default is 30 s on one primary, 60 s under Sentinel, and 10 s
        /// on several servers, in memory and with `init=test`. It is never above the maximum lease, and grows beyond the
        /// recovery wait only if the URL has `pause`. Readers, writers and permits with a minimum hold have 10 s.
        pub const fn lease(mut self, lease: std::time::Duration) -> Self {
            self.handle.settings.lease = Some(lease);
            self
        }

        /// How long a request or an upgrade waits before it fails with [`Error::Contended`](crate::Error::Contended).
        /// With zero, it makes one attempt. By default there is no limit.
        pub const fn max_wait(mut self, max_wait: std::time::Duration) -> Self {
            self.handle.settings.max_wait = max_wait;
            self
        }

        /// The lock ends after this time, unless its holder [moves the limit](crate::Held::set_time_limit). So work that
        /// hangs loses its lock, with the reason [`HeldTooLong`](crate::LossReason::HeldTooLong). By default there is no
        /// limit.
        ///
        /// The time counts from the request that wins the lock, and may be longer than the maximum lease. The lock of a
        /// process that dies ends with its lease, if that is sooner. The limit must be at least
        /// 10 ms and [`min_hold`](Self::min_hold), and can't be combined with
        /// [`max_hold`](Self::max_hold).
        pub const fn time_limit(mut self, time_limit: std::time::Duration) -> Self {
            self.handle.settings.time_limit = Some(time_limit);
            self
        }

        /// How long a guard renews the lock. Then its last lease runs out, and it is lost. With the default lease,
        /// that takes 10 s at most. By default there is no limit.
        /// For an exact end that the work can move, use [`time_limit`](Self::time_limit).
        pub const fn max_hold(mut self, max_hold: std::time::Duration) -> Self {
            self.handle.settings.max_hold = Some(max_hold);
            self
        }

        /// The shortest time for which the lock stays held, even after a release: see
        /// [`AcquireOptions::min_hold`](crate::AcquireOptions::min_hold). With a method that tries once, a short job
        /// that several machines start at about the same time runs once.
        pub const fn min_hold(mut self, min_hold: std::time::Duration) -> Self {
            self.handle.settings.min_hold = min_hold;
            self
        }

        /// Whether the waiters of all processes are served first in, first out: see
        /// [`AcquireOptions::fifo`](crate::AcquireOptions::fifo). By default, processes take turns.
        pub const fn fifo(mut self, fifo: bool) -> Self {
            self.handle.settings.fifo = fifo;
            self
        }

        /// A text that [`Redlock::status`](crate::Redlock::status) shows to others while the lock is held, such as the
        /// host and the purpose. At most 91 bytes. By default it [names this process](crate::RedlockBuilder::process_note).
        pub fn note(mut self, note: impl Into<String>) -> Self {
            let note = Some(note.into()).filter(|note| !note.is_empty());
            self.handle.settings.note = note.map(Into::into);
            self
        }
    };
    (also) => {
        $crate::api::sync::handle::setters!();

        /// Adds another lock. Requests then acquire all locks or none, and the loss of one is the loss of all.
        /// [`tokens`](crate::Grant::tokens) has the fencing token of each.
        ///
        /// The order of the names does not matter. A handle takes up to 100,
        /// and only one with [`fifo`](Self::fifo).
        pub fn also<R>(mut self, name: R) -> Self
        where
            R: TryInto<$crate::names::Resource, Error: Into<$crate::error::Error>>,
        {
            self.handle.add_name(name);
            self
        }
    };
}
pub(crate) use setters;

/// The setters of a job with the field `handle`.
macro_rules! job_setters {
    () => {
        /// Lets other machines repeat a run that has failed, or whose machine has died, up to this many times in a period.
        /// From 0, the default, to 10. Use it only for work that is safe to repeat.
        ///
        /// A start that finds a run going then waits for its outcome, until 40 % of the period have passed since the first run
        /// began. A machine never repeats its own run.
        pub const fn retries(mut self, retries: u32) -> Self {
            if let Some(job) = &mut self.handle.settings.job {
                job.retries = retries;
            }
            self
        }

        /// After how long the run of a machine that has died counts as abandoned: see [`Mutex::lease`](crate::Mutex::lease).
        pub const fn lease(mut self, lease: std::time::Duration) -> Self {
            self.handle.settings.lease = Some(lease);
            self
        }

        /// How long the lock of a run is renewed: see [`Mutex::max_hold`](crate::Mutex::max_hold).
        pub const fn max_hold(mut self, max_hold: std::time::Duration) -> Self {
            self.handle.settings.max_hold = Some(max_hold);
            self
        }

        /// The name of the holder in the lock and in the last run: see [`Mutex::note`](crate::Mutex::note).
        pub fn note(mut self, note: impl Into<String>) -> Self {
            let note = Some(note.into()).filter(|note| !note.is_empty());
            self.handle.settings.note = note.map(Into::into);
            self
        }
    };
}
pub(crate) use job_setters;
