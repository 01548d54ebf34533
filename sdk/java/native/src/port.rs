//! The calls of one Java client, for all of its threads.
//!
//! One thread of Java, the *collector*, waits for events and hands them out. It comes back at once unless the JVM stands
//! still, so its absence shows a JVM that hangs.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicI64, Ordering};
use std::sync::{Arc, Weak, mpsc};
use std::thread;
use std::time::Duration;

use everlock_binding::calls::{Calls, Client};
use parking_lot::{Condvar, Mutex, RwLock};

const VERSION: &str = env!("CARGO_PKG_VERSION");
/// How often the watchdog looks for the collector.
const WATCH_EVERY: Duration = Duration::from_millis(250);
/// A lock is renewed while the JVM stands still for up to so many leases, as in a garbage collection.
const LEASES_OF_SILENCE: u32 = 2;

static PORTS: RwLock<BTreeMap<i64, Arc<Port>>> = RwLock::new(BTreeMap::new());

pub(crate) struct Port {
    number: i64,
    state: Mutex<State>,
    bell: Arc<Bell>,
}

struct State {
    calls: Calls,
    client: Client,
    /// The events for which the collector has had no room.
    uncopied: Option<String>,
}

/// Wakes a helper if one waits, and otherwise the collector.
#[derive(Default)]
struct Bell {
    collector: Mutex<Collector>,
    for_collector: Condvar,
    for_helper: Condvar,
}

#[derive(Default)]
struct Collector {
    has_events: bool,
    is_waiting: bool,
    /// For how long the watchdog has not found it. A process that is stopped as a whole adds nothing to that.
    silence: Duration,
}

impl Bell {
    fn ring(&self) {
        self.collector.lock().has_events = true;
        if !self.for_helper.notify_one() {
            self.for_collector.notify_one();
        }
    }
}

impl Port {
    /// Returns the number of a new port. The error is the message for the user.
    pub(crate) fn open(text: &str) -> Result<i64, String> {
        static LAST: AtomicI64 = AtomicI64::new(0);
        let (version, options) = text.split_once('\n').unwrap_or_default();
        if version != VERSION {
            return Err(format!(
                "the jar everlock has the version {version}, but its native library has {VERSION}: use the same version \
                 of everlock and everlock-native"
            ));
        }
        let no_thread = |error| format!("everlock can't start a thread: {error}");
        let (calls, bell) = (Calls::new().map_err(no_thread)?, Arc::<Bell>::default());
        let (client, rung) = (calls.client(0, options)?, Arc::clone(&bell));
        calls.listen(Some(Box::new(move || rung.ring())));
        let number = LAST.fetch_add(1, Ordering::Relaxed) + 1;
        let state = Mutex::new(State { calls, client, uncopied: None });
        let port = Arc::new(Self { number, state, bell });
        let (watchdog, watched) =
            (thread::Builder::new().name("everlock-watch".to_owned()), Arc::downgrade(&port));
        watchdog.spawn(move || Self::watch(&watched)).map_err(no_thread)?;
        PORTS.write().insert(number, port);
        Ok(number)
    }

    pub(crate) fn find(number: i64) -> Option<Arc<Self>> {
        PORTS.read().get(&number).cloned()
    }

    /// Follows an order, which is an operation, a line break and a body. Returns `None` if the body is invalid.
    ///
    /// | operation | body | what it does |
    /// |---|---|---|
    /// | `cancel` | none | It cancels the call with this number. |
    /// | `answer` | an array of a user, a password and a problem | It answers the question with this number. |
    /// | `endRun` | that of [`Calls::end_run`] | It begins the release of a job's lock. |
    /// | another, with a lock | its time, if it has one | See [`Calls::change`]. |
    /// | another, with the lock 0 | its request | See [`Calls::begin`]. |
    pub(crate) fn follow(&self, number: u32, lock: u32, order: &str) -> Option<()> {
        let (operation, body) = order.split_once('\n')?;
        let State { calls, client, .. } = &mut *self.state.lock();
        match operation {
            "cancel" => calls.cancel(number),
            "answer" => {
                let (user, password, problem): (_, _, Option<String>) =
                    serde_json::from_str(body).ok()?;
                match (calls.take_question(number), problem) {
                    (Some(question), Some(problem)) => question.fail(&problem),
                    (Some(question), None) => question.answer(user, password),
                    (None, _) => {}
                }
            }
            "endRun" => calls.end_run(number, lock, body).ok()?,
            _ if lock == 0 => calls.begin(number, client, operation.to_owned(), body.to_owned()),
            _ => calls.change(number, lock, operation, body.parse().unwrap_or_default()),
        }
        Some(())
    }

    pub(crate) fn remaining(&self, lock: u32) -> Duration {
        self.state.lock().calls.remaining(lock)
    }

    /// Returns whether there are events, or the port has ended.
    pub(crate) fn wait(&self, within: Duration) -> bool {
        let mut collector = self.bell.collector.lock();
        collector.is_waiting = true;
        // The collector may just have handed out the result for which a helper waits.
        self.bell.for_helper.notify_one();
        self.bell.for_collector.wait_while_for(&mut collector, |it| !it.has_events, within);
        std::mem::take(&mut *collector).has_events
    }

    /// The same for a thread that expects the result of its own call soon, and collects in the collector's place. That
    /// saves the passage between the two. It may return early.
    pub(crate) fn wait_as_helper(&self, within: Duration) -> bool {
        let mut collector = self.bell.collector.lock();
        if !collector.has_events {
            self.bell.for_helper.wait_for(&mut collector, within);
        }
        std::mem::take(&mut collector.has_events)
    }

    /// Returns the length of the events, and copies them if they fit.
    pub(crate) fn collect(&self, buffer: &mut [u8]) -> usize {
        let mut state = self.state.lock();
        let events = state.uncopied.take().unwrap_or_else(|| state.calls.collect());
        let length = events.len();
        match buffer.get_mut(..length) {
            Some(room) => room.copy_from_slice(events.as_bytes()),
            None => state.uncopied = Some(events),
        }
        length
    }

    pub(crate) fn close(&self) {
        PORTS.write().remove(&self.number);
        let mut state = self.state.lock();
        state.calls.disown_all();
        state.calls.finish(true, mpsc::channel().0);
        self.bell.ring();
    }

    /// Ends all waits for locks, and blocks until the nodes have the releases of all ports.
    #[cfg(unix)]
    pub(crate) fn finish_all() {
        const EXIT_WITHIN: Duration = Duration::from_secs(6);
        let (sender, finished) = mpsc::channel();
        for port in PORTS.read().values() {
            port.state.lock().calls.finish(true, sender.clone());
        }
        drop(sender);
        let _ = finished.recv_timeout(EXIT_WITHIN);
    }

    /// Leaves the locks of a JVM that hangs to their leases. They are not released, since their work may still go on.
    fn watch(port: &Weak<Self>) {
        loop {
            thread::sleep(WATCH_EVERY);
            let Some(port) = port.upgrade() else { return };
            let mut collector = port.bell.collector.lock();
            if !collector.is_waiting {
                let silence = collector.silence;
                collector.silence += WATCH_EVERY;
                drop(collector);
                if !silence.is_zero() {
                    port.state.lock().calls.disown_leases_up_to(silence / LEASES_OF_SILENCE);
                }
            }
        }
    }
}
