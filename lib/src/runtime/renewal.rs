//! Renews a lock or a lease until it is lost, and wakes the guards whose renewals are due.
//!
//! [`Renewal`] is low-level, since the [handles](crate::sync) and [leases](crate::lease) renew themselves. It starts no
//! task: the caller polls the future, and drops it to end the renewals. [`Alarms`] is the one timer of a client's
//! guards.
//!
//! Invariant: a loss is reported when the validity that this process knows ends, also while a renewal is under way; and
//! a validity that has ended is never extended.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::Notify;

use super::Background;
use super::thread::let_go;
use super::thread::watchdog::{GRACE, OVERDUE_AFTER, PERIOD};
use crate::clock::{Clock, Moment};
use crate::protocol::validity::{LossReason, Pace};
use crate::time::micros;

/// Tokio's timers stop while the machine is suspended, and the validity does not. So the clock is
/// read at least this often.
const READ_CLOCK_EVERY: Duration = Duration::from_millis(250);

/// How a renewal ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Renewed {
    /// The lock is valid until this moment.
    Until(Moment),
    /// The lock is not held any more, or is held by another owner.
    Gone,
    /// The renewal failed. The lock may have been renewed.
    Unknown,
}

/// The validity of a lock that is renewed. It can be read while [`Renewal::until_lost`] runs.
#[derive(Debug)]
pub struct Renewal {
    valid_until: Mutex<Moment>,
    /// The next renewal begins no later than this.
    again_by: Mutex<Option<Moment>>,
    due: Mutex<Option<Moment>>,
    interval: Option<Duration>,
    lease: Duration,
    not_after: Option<Moment>,
    longest_retry: Duration,
    grid: Option<Duration>,
}

impl Renewal {
    /// A lock that is valid until this moment. It is renewed when a third of its validity is over.
    #[must_use]
    pub const fn new(valid_until: Moment) -> Self {
        Self {
            valid_until: Mutex::new(valid_until),
            again_by: Mutex::new(None),
            due: Mutex::new(None),
            interval: None,
            lease: Duration::MAX,
            not_after: None,
            longest_retry: Duration::MAX,
            grid: None,
        }
    }

    /// Renews this long after each successful renewal.
    #[must_use]
    pub const fn interval(mut self, interval: Duration) -> Self {
        self.interval = Some(interval);
        self
    }

    /// Tries again at most this long after a renewal that has failed. The pause is never longer than a quarter of the
    /// remaining validity, or than 1.5 s.
    #[must_use]
    pub const fn retry_within(mut self, longest: Duration) -> Self {
        self.longest_retry = longest;
        self
    }

    /// Stops renewing at this moment; then the lock expires.
    #[must_use]
    pub const fn not_after(mut self, not_after: Option<Moment>) -> Self {
        self.not_after = not_after;
        self
    }

    /// Renews as often as this lease needs it, also if the validity is longer.
    pub(crate) const fn for_lease(mut self, lease: Duration) -> Self {
        self.lease = lease;
        self
    }

    /// Moves each renewal forward to a multiple of this time, unless that is more than a tenth of its interval.
    pub(crate) const fn on_grid(mut self, grid: Duration) -> Self {
        self.grid = Some(grid);
        self
    }

    /// Begins the next renewal by this moment, whether the present one succeeds or fails. A renewal that takes longer
    /// is not given up. `None` removes the limit.
    ///
    /// To follow [`Redlock::renew_within`](crate::Redlock::renew_within), call this before
    /// [`until_lost`](Self::until_lost), and in each renewal.
    pub fn again_by(&self, latest: Option<Moment>) {
        *self.again_by.lock() = latest;
    }

    /// The end of the validity.
    #[must_use]
    pub fn valid_until(&self) -> Moment {
        *self.valid_until.lock()
    }

    /// The time of the turn that [`Self::until_lost`] waits for or takes. `None` before that has begun.
    pub(crate) fn due(&self) -> Option<Moment> {
        *self.due.lock()
    }

    /// Calls `renew` until the lock is lost, and returns the reason.
    ///
    /// `renew` requests the full lease from now. It is called again if the outcome is unknown, so a
    /// renewal must not add to the remaining lease, as
    /// [`Redlock::extend_by`](crate::Redlock::extend_by) does: the lock could outlive its holder by
    /// more than a lease.
    ///
    /// Guards and leases are renewed by this function already. Use it for locks that are held
    /// through another API. If the future is dropped, no more renewals are sent.
    pub async fn until_lost<F>(&self, clock: &dyn Clock, renew: impl Fn() -> F) -> LossReason
    where
        F: Future<Output = Renewed>,
    {
        let mut time =
            self.next_turn(clock.now(), Renewed::Until(self.valid_until()), Duration::ZERO);
        loop {
            *self.due.lock() = Some(time);
            sleep_until(clock, time).await;
            match self.take_turn(clock, async { renew().await }).await {
                Ok(next) => time = next,
                Err(reason) => return reason,
            }
        }
    }

    /// Starts again with a validity that was confirmed elsewhere, by a request of this `age`. Returns the time of the
    /// next turn.
    pub(crate) fn restart(&self, valid_until: Moment, age: Duration, now: Moment) -> Moment {
        *self.valid_until.lock() = valid_until;
        self.next_turn(now, Renewed::Until(valid_until), age)
    }

    pub(crate) fn turn(&self, now: Moment) -> RenewalAction {
        let valid_until = self.valid_until();
        match (now < valid_until, self.is_over(now)) {
            (true, false) => RenewalAction::Renew,
            (true, true) => RenewalAction::Rest(Ok(valid_until)),
            (false, false) => RenewalAction::Rest(Err(LossReason::Expired)),
            (false, true) => RenewalAction::Rest(Err(LossReason::HeldTooLong)),
        }
    }

    /// Takes one turn of a guard or a lease: it polls `renew` if a renewal is due. Returns the time of the next turn,
    /// unless the lock is lost.
    pub(crate) async fn take_turn(
        &self,
        clock: &dyn Clock,
        renew: impl Future<Output = Renewed>,
    ) -> Result<Moment, LossReason> {
        let began = clock.now();
        if let RenewalAction::Rest(next) = self.turn(began) {
            return next;
        }
        let (renewed, now) = (self.renew(clock, renew).await, clock.now());
        if renewed == Renewed::Gone {
            return Err(LossReason::Gone);
        }
        Ok(self.next_turn(now, renewed, now.saturating_since(began)))
    }

    /// Whether the renewals have stopped at this moment.
    fn is_over(&self, moment: Moment) -> bool {
        self.not_after.is_some_and(|last| moment >= last)
    }

    /// The time of the next renewal, or the end of the validity if none follows before it.
    fn next_turn(&self, now: Moment, renewed: Renewed, took: Duration) -> Moment {
        let (due, valid_until) = (self.next(now, renewed, took), self.valid_until());
        if self.is_over(due) { valid_until } else { due.min(valid_until) }
    }

    /// Waits for one renewal, until the validity ends at most. A later success is ignored.
    pub(crate) async fn renew(
        &self,
        clock: &dyn Clock,
        renewal: impl Future<Output = Renewed>,
    ) -> Renewed {
        let renewed = tokio::select! {
            biased;
            () = sleep_until(clock, self.valid_until()) => Renewed::Unknown,
            renewed = renewal => renewed,
        };
        if let Renewed::Until(until) = renewed {
            let mut valid_until = self.valid_until.lock();
            // Read under the lock: a validity that a caller has seen end is not extended.
            if clock.now() >= *valid_until {
                return Renewed::Unknown;
            }
            // Responses may arrive out of order.
            *valid_until = until.max(*valid_until);
        }
        renewed
    }

    /// The time of the next renewal.
    fn next(&self, now: Moment, renewed: Renewed, took: Duration) -> Moment {
        let left = self.valid_until().saturating_since(now);
        let within =
            self.again_by.lock().map(|latest| latest.saturating_since(now).saturating_add(took));
        let pace = Pace { lease: self.lease, left, took, within };
        let interval = match (renewed, self.interval) {
            (Renewed::Until(_), None) => pace.after_success(),
            // If the next renewal fails, there must be time for another one.
            (Renewed::Until(_), Some(interval)) => pace.pause(interval.min(left / 2)),
            _ => pace.after_failure().min(pace.pause(self.longest_retry)),
        };
        let due = now + interval;
        match self.grid.filter(|grid| *grid * 10 <= interval) {
            Some(grid) => due - Duration::from_micros(micros(due.since_origin()) % micros(grid)),
            None => due,
        }
    }
}

/// What to do at a *turn*, which is a time at which a renewal may be due.
pub(crate) enum RenewalAction {
    Renew,
    /// No renewal follows any more: the time at which the validity ends, or the loss.
    Rest(Result<Moment, LossReason>),
}

pub(crate) async fn sleep_until(clock: &dyn Clock, moment: Moment) {
    loop {
        let left = moment.saturating_since(clock.now());
        if left.is_zero() {
            return;
        }
        tokio::time::sleep(left.min(READ_CLOCK_EVERY)).await;
    }
}

/// Something that an alarm wakes when its time has come. It must not block.
pub(crate) trait Sleeper: Send + Sync {
    fn wake(self: Arc<Self>);

    /// Called by the watchdog. Signals the loss of the sleeper's lock if that has expired by this time. Otherwise
    /// returns when it will expire, which is never before its alarm.
    fn expire(self: Arc<Self>, by: Moment) -> Option<Moment>;
}

/// Names an alarm that was set: its time, and a number.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Alarm(Moment, u64);

/// One timer for the renewals of all guards of a client. So a guard needs no task until it is renewed.
///
/// Invariant: an alarm rings at its time by the client's clock, and within [`READ_CLOCK_EVERY`] after a suspension of
/// the machine that has passed that time. If the client's thread is blocked, the watchdog notices that.
pub(crate) struct Alarms {
    clock: Arc<dyn Clock>,
    background: Arc<Background>,
    state: Mutex<AlarmTable>,
    /// Tells the task that an alarm is due before it would look again.
    is_sooner: Arc<Notify>,
}

impl Alarms {
    pub(crate) fn new(clock: &Arc<dyn Clock>, background: &Arc<Background>) -> Arc<Self> {
        let (clock, background) = (Arc::clone(clock), Arc::clone(background));
        Arc::new(Self { clock, background, state: Mutex::default(), is_sooner: Arc::default() })
    }

    /// Removes an alarm. Each alarm must be cancelled, even after it has rung.
    pub(crate) fn cancel(&self, alarm: Alarm) {
        let mut state = self.state.lock();
        let sleeper = state.rung.remove(&alarm).or_else(|| state.set.remove(&alarm));
        drop(state);
        drop(sleeper);
    }

    /// Takes the sleepers whose time has come, and returns when to look again. If there is no such time, the task must
    /// end.
    ///
    /// The task stays as long as alarms are being set, because each short-lived guard would otherwise have to spawn it
    /// again.
    fn take_due(&self, now: Moment) -> (Vec<Arc<dyn Sleeper>>, Option<Moment>) {
        let state = &mut *self.state.lock();
        let mut due = Vec::new();
        for (alarm, sleeper) in state.set.extract_if(..=Alarm(now, u64::MAX), |_, _| true) {
            state.rung.insert(alarm, Arc::clone(&sleeper));
            due.push(sleeper);
        }
        let next = state.set.first_key_value().map(|(Alarm(time, _), _)| *time);
        let is_in_use =
            std::mem::replace(&mut state.seen_number, state.last_number) != state.last_number;
        let next = next.or_else(|| is_in_use.then(|| now + READ_CLOCK_EVERY));
        state.has_task = next.is_some();
        (due, next)
    }

    /// The sleepers with an alarm up to this time. `None` if there is no alarm at all, and the watch must end.
    fn up_to(&self, time: Moment) -> Option<Vec<(Moment, Arc<dyn Sleeper>)>> {
        let mut state = self.state.lock();
        state.has_watch = !(state.set.is_empty() && state.rung.is_empty());
        let found = state.rung.iter().chain(state.set.range(..=Alarm(time, u64::MAX)));
        let found = found.map(|(Alarm(time, _), sleeper)| (*time, Arc::clone(sleeper)));
        state.has_watch.then(|| found.collect())
    }

    /// Wakes the sleeper at this `time`.
    pub(crate) fn set(
        self: &Arc<Self>,
        now: Moment,
        time: Moment,
        sleeper: Arc<dyn Sleeper>,
    ) -> Alarm {
        let mut state = self.state.lock();
        state.last_number += 1;
        let alarm = Alarm(time, state.last_number);
        state.set.insert(alarm, sleeper);
        let is_sooner = time < now + READ_CLOCK_EVERY && state.set.keys().next() == Some(&alarm);
        let has_task = std::mem::replace(&mut state.has_task, true);
        let has_watch = std::mem::replace(&mut state.has_watch, true);
        drop(state);
        if !has_task {
            let alarms = Arc::downgrade(self);
            self.background.spawn(move || ring_alarms(Weak::clone(&alarms)));
        } else if is_sooner {
            self.is_sooner.notify_one();
        }
        if !has_watch {
            let alarms = Arc::downgrade(self);
            self.background.watch(move |now| {
                let alarms = alarms.upgrade()?;
                let next = alarms.check(now);
                let_go(alarms);
                next
            });
        }
        alarm
    }

    /// The watchdog's check: reports losses, and moves the client's tasks if a renewal is overdue.
    fn check(&self, now: Moment) -> Option<Moment> {
        let next = now + PERIOD;
        let sleepers = self.up_to(next)?;
        if let Some(tasks) = self.background.movable()
            && sleepers.iter().any(|(time, _)| *time + OVERDUE_AFTER <= now)
        {
            tasks.move_to_free_worker();
        }
        let ends = sleepers.into_iter().filter_map(|(_, sleeper)| sleeper.expire(now - GRACE));
        Some(ends.min().unwrap_or(next) + GRACE)
    }
}

#[derive(Default)]
struct AlarmTable {
    set: BTreeMap<Alarm, Arc<dyn Sleeper>>,
    /// The alarms that have rung, while their renewals are under way.
    rung: BTreeMap<Alarm, Arc<dyn Sleeper>>,
    last_number: u64,
    /// The value of `last_number` when the task has last looked for alarms.
    seen_number: u64,
    has_task: bool,
    has_watch: bool,
}

/// The task that rings the alarms. It ends soon after the last one, and does not keep the client alive while it sleeps.
async fn ring_alarms(weak: Weak<Alarms>) {
    while let Some(alarms) = weak.upgrade() {
        let (due, next) = alarms.take_due(alarms.clock.now());
        due.into_iter().for_each(Sleeper::wake);
        let Some(next) = next else { return };
        let (time, is_sooner) =
            (next.saturating_since(alarms.clock.now()), Arc::clone(&alarms.is_sooner));
        drop(alarms);
        let _ = tokio::time::timeout(time.min(READ_CLOCK_EVERY), is_sooner.notified()).await;
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicU64, Ordering};

    use super::*;
    use crate::clock::WallTime;

    /// Tokio's time, which a test can pause, and suspended time.
    #[derive(Debug)]
    struct TestClock {
        started: tokio::time::Instant,
        suspended: AtomicU64,
    }

    impl TestClock {
        fn start() -> Self {
            Self { started: tokio::time::Instant::now(), suspended: AtomicU64::new(0) }
        }

        fn suspend(&self, millis: u64) {
            self.suspended.fetch_add(millis, Ordering::Relaxed);
        }

        fn millis(&self) -> u128 {
            self.now().since_origin().as_millis()
        }
    }

    impl Clock for TestClock {
        fn now(&self) -> Moment {
            at(self.suspended.load(Ordering::Relaxed)) + self.started.elapsed()
        }

        fn wall(&self) -> WallTime {
            WallTime::default()
        }
    }

    fn at(millis: u64) -> Moment {
        Moment::from_origin(Duration::from_millis(millis))
    }

    /// Runs until the loss. `renew` is given the number of each renewal and its time.
    async fn run(
        clock: &TestClock,
        renewal: &Renewal,
        renew: impl Fn(usize, u64) -> Renewed,
    ) -> (LossReason, Vec<u64>) {
        let times = Mutex::new(Vec::new());
        let reason = renewal.until_lost(clock, || async {
            let now = u64::try_from(clock.millis()).unwrap();
            let mut times = times.lock();
            times.push(now);
            renew(times.len(), now)
        });
        let reason = reason.await;
        (reason, times.into_inner())
    }

    #[tokio::test(start_paused = true)]
    async fn a_lock_is_renewed_when_a_third_of_its_validity_is_over() {
        let (clock, renewal) = (TestClock::start(), Renewal::new(at(9_000)));
        let (reason, times) = run(&clock, &renewal, |number, now| match number {
            1 | 2 => Renewed::Until(at(now + 9_000)),
            _ => Renewed::Gone,
        })
        .await;
        assert_eq!(reason, LossReason::Gone);
        for (time, expected) in times.iter().zip([3_000, 6_000, 9_000]) {
            assert!(time.abs_diff(expected) < 10, "{times:?}");
        }
        assert_eq!(times.len(), 3);
    }

    #[tokio::test(start_paused = true)]
    async fn the_interval_counts_from_the_request_and_a_failure_is_repeated_soon() {
        let (clock, renewal) = (TestClock::start(), Renewal::new(at(90_000)));
        let (_, times) = run(&clock, &renewal, |number, now| {
            clock.suspend(4_000);
            [Renewed::Until(at(now + 90_000)), Renewed::Unknown, Renewed::Gone][number - 1]
        })
        .await;
        let tenths: Vec<_> = times.iter().map(|millis| (millis + 50) / 100).collect();
        assert_eq!(tenths, [300, 600, 655]);
    }

    #[tokio::test(start_paused = true)]
    async fn a_failed_renewal_is_repeated_until_the_validity_ends() {
        let (clock, renewal) = (TestClock::start(), Renewal::new(at(9_000)));
        let (reason, times) = run(&clock, &renewal, |_, _| Renewed::Unknown).await;
        assert_eq!(reason, LossReason::Expired);
        assert!((9_000..9_010).contains(&clock.millis()));
        assert!((3..60).contains(&times.len()), "{times:?}");
    }

    #[tokio::test(start_paused = true)]
    async fn a_loss_is_reported_in_time_while_a_renewal_hangs() {
        let (clock, renewal) = (TestClock::start(), Renewal::new(at(9_000)));
        let reason = renewal.until_lost(&clock, std::future::pending).await;
        assert_eq!(reason, LossReason::Expired);
        assert!((9_000..9_010).contains(&clock.millis()));
    }

    #[tokio::test(start_paused = true)]
    async fn a_validity_that_ended_during_a_suspension_is_not_extended() {
        let (clock, renewal) = (TestClock::start(), Renewal::new(at(9_000)));
        let (reason, times) = run(&clock, &renewal, |_, _| {
            clock.suspend(6_100);
            Renewed::Until(at(90_000))
        })
        .await;
        assert_eq!((reason, times.len()), (LossReason::Expired, 1));
        assert_eq!(renewal.valid_until(), at(9_000));
        clock.suspend(90_000);
        let (reason, times) = run(&clock, &renewal, |_, _| Renewed::Until(at(900_000))).await;
        assert_eq!((reason, times.len()), (LossReason::Expired, 0));
    }

    #[tokio::test(start_paused = true)]
    async fn renewals_follow_the_interval_and_stop_in_time() {
        let clock = TestClock::start();
        let renewal = Renewal::new(at(9_000)).interval(Duration::from_secs(1));
        let renewal = renewal.not_after(Some(at(4_500)));
        let extend = |_, now| Renewed::Until(at(now + 9_000));
        let (reason, times) = run(&clock, &renewal, extend).await;
        assert_eq!((reason, times.len()), (LossReason::HeldTooLong, 4));
        assert!((13_000..13_100).contains(&clock.millis()));
    }

    #[tokio::test(start_paused = true)]
    async fn a_limit_brings_renewals_forward_and_retries_even_more() {
        let (clock, renewal) = (TestClock::start(), Renewal::new(at(30_000)));
        renewal.again_by(Some(at(1_000)));
        let (_, times) = run(&clock, &renewal, |number, now| {
            renewal.again_by((number < 3).then_some(at(now + 1_000)));
            match number {
                1 | 3 => Renewed::Until(at(now + 30_000)),
                2 => Renewed::Unknown,
                _ => Renewed::Gone,
            }
        })
        .await;
        let tenths: Vec<_> = times.iter().map(|millis| (millis + 50) / 100).collect();
        assert_eq!(tenths, [10, 20, 25, 125]);
    }

    #[tokio::test(start_paused = true)]
    async fn tiny_leases_are_not_renewed_in_a_busy_loop() {
        let (clock, renewal) = (TestClock::start(), Renewal::new(at(1)));
        let (reason, times) = run(&clock, &renewal, |_, _| Renewed::Unknown).await;
        assert_eq!((reason, times.len()), (LossReason::Expired, 0));
    }
}
