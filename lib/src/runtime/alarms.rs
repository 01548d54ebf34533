//! One timer for the renewals of all guards of a client. So a guard needs no task until it is renewed.
//!
//! Invariant: an alarm rings at its time by the client's clock, and within [`READ_CLOCK_EVERY`] after a suspension of the
//! machine that has passed that time. If the client's thread is blocked, the watchdog notices that.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};

use parking_lot::Mutex;
use tokio::sync::Notify;

use super::Background;
use super::callbacks::let_go;
use super::renewal::READ_CLOCK_EVERY;
use super::watchdog::{GRACE, OVERDUE_AFTER, PERIOD};
use crate::clock::{Clock, Moment};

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

pub(crate) struct Alarms {
    clock: Arc<dyn Clock>,
    background: Arc<Background>,
    state: Mutex<State>,
    /// Tells the task that an alarm is due before it would look again.
    is_sooner: Arc<Notify>,
}

#[derive(Default)]
struct State {
    set: BTreeMap<Alarm, Arc<dyn Sleeper>>,
    /// The alarms that have rung, while their renewals are under way.
    rung: BTreeMap<Alarm, Arc<dyn Sleeper>>,
    last_number: u64,
    /// The value of `last_number` when the task has last looked for alarms.
    seen_number: u64,
    has_task: bool,
    has_watch: bool,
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
            self.background.spawn(move || run(Weak::clone(&alarms)));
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

/// The task that rings the alarms. It ends soon after the last one, and does not keep the client alive while it sleeps.
async fn run(weak: Weak<Alarms>) {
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
