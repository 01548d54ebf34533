//! The process of a proxy or an application: its clock, and its stalls.
//!
//! All tasks share one runtime, so those of one proxy can't be stopped. Instead, a stall sets its clock to the end
//! of the stall at once. Its messages leave at that time, and none reaches it earlier. To all others, it did the
//! same work after the stall.

use std::sync::atomic::{AtomicI64, AtomicU64, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use everlock::clock::{Clock, Moment, WallTime};
use everlock::internal::Entropy;
use everlock_testkit::Dice;
use everlock_testkit::history::{Event, Stopped};
use parking_lot::Mutex;
use tokio::sync::Notify;

use crate::notes::Notes;
use crate::plan::{Fault, Harm, Message, Place, Stall};
use crate::time::micros;

/// The wall time at the beginning, in microseconds.
const EPOCH: u64 = 1_800_000_000_000_000;

/// Its monotonic clock shows this time at the beginning.
const UPTIME: Duration = Duration::from_hours(1);

/// An HTTP request.
#[derive(Debug)]
pub(crate) struct Request {
    pub(crate) path: &'static str,
    /// Closes its connection.
    pub(crate) closed: Notify,
}

#[derive(Debug)]
pub(crate) struct Process {
    pub(crate) number: usize,
    pub(crate) notes: Arc<Notes>,
    pub(crate) place: Place,
    /// The error of its wall clock, in microseconds.
    pub(crate) ahead: AtomicI64,
    /// The time of its last random number, and the source of the numbers at that time.
    dice: Mutex<(u64, Dice)>,
    stalled_until: AtomicU64,
    /// It learns of no disconnect before this time.
    pub(crate) deaf_until: AtomicU64,
    /// The stalls that wait for a message, each with its milliseconds.
    pub(crate) stalls: Mutex<Vec<(Stall, u64)>>,
    /// The requests that it has begun to serve, in that order.
    requests: Mutex<Vec<Weak<Request>>>,
}

impl Process {
    pub(crate) fn new(number: usize, place: Place, notes: &Arc<Notes>) -> Arc<Self> {
        let dice = Mutex::new((0, Dice::stream(0, number as u64)));
        let (stalled_until, deaf_until, stalls) = Default::default();
        Arc::new(Self {
            number,
            notes: Arc::clone(notes),
            place,
            ahead: place.ahead.into(),
            dice,
            stalled_until,
            deaf_until,
            stalls,
            requests: Mutex::default(),
        })
    }

    /// The true time at which it runs next.
    pub(crate) fn time(&self) -> u64 {
        self.notes.now().max(self.stalled_until.load(Ordering::Relaxed))
    }

    /// Notes that it serves this request, until that is dropped.
    pub(crate) fn serves(&self, request: &Arc<Request>) {
        let mut requests = self.requests.lock();
        if requests.len() == requests.capacity() {
            requests.retain(|it| it.strong_count() > 0);
        }
        requests.push(Arc::downgrade(request));
    }

    /// Returns the time at which a write to a node leaves. A stall may follow it.
    ///
    /// A session sends the commands of all requests together. So the stall hits the latest request with its path.
    pub(crate) fn sends(&self, message: Message) -> u64 {
        let latest = |path| {
            self.requests.lock().iter().rev().filter_map(Weak::upgrade).find(|it| it.path == path)
        };
        let leaves = self.time();
        let is_it =
            |it: &Stall| it.after == message && it.during.is_none_or(|path| latest(path).is_some());
        if let Some(stall) = self.stall_if(is_it) {
            self.notes.count("stall after a command");
            if let Some(request) = stall.during.filter(|_| stall.closes).and_then(latest) {
                request.closed.notify_one();
            }
        }
        leaves
    }

    /// The same for the response to a request.
    pub(crate) fn responds(&self, request: &Request) -> u64 {
        let (leaves, point) = (self.time(), (Message::Response, Some(request.path)));
        if let Some(stall) = self.stall_if(|it| (it.after, it.during) == point) {
            self.notes.count("stall after a response");
            if stall.closes {
                request.closed.notify_one();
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
        let at = (from / 1_000).saturating_sub(1);
        self.notes.stalls.lock().push(Fault { at, length, harm: Harm::Stall { proxy, stall } });
        self.notes.say(format_args!("proxy {proxy} stalls for {length} ms"));
        Some(stall)
    }

    /// The true time at which its clock shows this moment.
    pub(crate) fn true_time(&self, moment: Moment) -> u64 {
        let shown = micros(moment.since_origin().saturating_sub(UPTIME));
        shown * 1_000_000 / (1_000_000 + self.place.fast).unsigned_abs()
    }

    fn elapsed(&self) -> u64 {
        let time = self.time();
        time.saturating_add_signed(time.cast_signed() * self.place.fast / 1_000_000)
    }
}

impl Clock for Process {
    fn now(&self) -> Moment {
        Moment::from_origin(UPTIME + Duration::from_micros(self.elapsed()))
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
