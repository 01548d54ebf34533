//! The process of a proxy: its clock, and its stalls.
//!
//! All tasks share one runtime, so those of one proxy can't be stopped. Instead, a stall sets its clock to the end
//! of the stall at once. Its messages leave at that time, and none reaches it earlier. To all others, it did the
//! same work after the stall.

use std::sync::Arc;
use std::sync::atomic::{AtomicI64, AtomicU64, Ordering};
use std::time::Duration;

use everlock::clock::{Clock, Moment, WallTime};
use everlock::entropy::Entropy;
use everlock_testkit::Dice;
use everlock_testkit::history::{Event, Stopped};
use parking_lot::Mutex;
use tokio::sync::Notify;

use crate::notes::Notes;
use crate::plan::{Fault, Harm, Message, START, Skew, Stall};

/// The wall time at the beginning, in microseconds.
const EPOCH: u64 = 1_800_000_000_000_000;

tokio::task_local! {
    /// The path of the request that this task serves, and the signal that closes its connection.
    pub(crate) static REQUEST: (&'static str, Arc<Notify>);
}

#[derive(Debug)]
pub(crate) struct Process {
    pub(crate) number: usize,
    pub(crate) notes: Arc<Notes>,
    skew: Skew,
    /// The error of its wall clock, in microseconds.
    pub(crate) ahead: AtomicI64,
    /// The time of its last random number, and the source of the numbers at that time.
    dice: Mutex<(u64, Dice)>,
    stalled_until: AtomicU64,
    /// It learns of no disconnect before this time.
    pub(crate) deaf_until: AtomicU64,
    /// The stalls that wait for a message, each with its milliseconds.
    pub(crate) stalls: Mutex<Vec<(Stall, u64)>>,
}

impl Process {
    pub(crate) fn new(number: usize, skew: Skew, notes: &Arc<Notes>) -> Arc<Self> {
        let dice = Mutex::new((0, Dice::stream(0, number as u64)));
        let (stalled_until, deaf_until, stalls) = Default::default();
        Arc::new(Self {
            number,
            notes: Arc::clone(notes),
            skew,
            ahead: skew.ahead.into(),
            dice,
            stalled_until,
            deaf_until,
            stalls,
        })
    }

    /// The true time at which it runs next.
    pub(crate) fn time(&self) -> u64 {
        self.notes.now().max(self.stalled_until.load(Ordering::Relaxed))
    }

    /// Returns the time at which a message leaves. A stall may follow it.
    pub(crate) fn sends(&self, message: Message) -> u64 {
        let (leaves, path) = (self.time(), REQUEST.try_with(|(path, _)| *path).ok());
        if let Some(stall) = self.stall_if(|stall| (stall.after, stall.during) == (message, path)) {
            self.notes.count(match message {
                Message::Response => "stall after a response",
                _ => "stall after a command",
            });
            if stall.closes {
                let _ = REQUEST.try_with(|(_, closed)| closed.notify_one());
            }
        }
        leaves
    }

    /// Begins the first such stall that waits, unless the process stalls already.
    pub(crate) fn stall_if(&self, is_it: impl Fn(&Stall) -> bool) -> Option<Stall> {
        let (from, mut stalls, proxy) = (self.time(), self.stalls.lock(), self.number);
        let index = stalls.iter().position(|(stall, _)| is_it(stall));
        let (stall, length) = stalls.remove(index.filter(|_| from == self.notes.now())?);
        let until = from + length * 1_000;
        self.stalled_until.store(until, Ordering::Relaxed);
        self.notes.record(Event::Pause { of: Stopped::Proxy(proxy), from, until });
        let at = (from / 1_000).saturating_sub(START + 1);
        self.notes.stalls.lock().push(Fault { at, length, harm: Harm::Stall { proxy, stall } });
        self.notes.say(format_args!("proxy {proxy} stalls for {length} ms"));
        Some(stall)
    }

    fn elapsed(&self) -> u64 {
        let time = self.time();
        time.saturating_add_signed(time.cast_signed() * self.skew.fast / 1_000_000)
    }
}

impl Clock for Process {
    fn now(&self) -> Moment {
        Moment::from_origin(Duration::from_hours(1) + Duration::from_micros(self.elapsed()))
    }

    fn wall(&self) -> WallTime {
        WallTime::from_micros(
            (EPOCH + self.elapsed()).saturating_add_signed(self.ahead.load(Ordering::Relaxed)),
        )
    }
}

/// The numbers depend on the time, so that they stay the same when earlier requests are removed from a plan.
impl Entropy for Process {
    fn bits(&self) -> u64 {
        let (time, mut dice) = (self.time(), self.dice.lock());
        if dice.0 != time {
            *dice = (time, Dice::stream(time, self.number as u64));
        }
        dice.1.bits()
    }
}
