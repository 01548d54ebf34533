//! The time and the records of one run.

use std::collections::BTreeMap;
use std::fmt::Arguments;
use std::time::Duration;

use everlock_testkit::history::Event;
use parking_lot::Mutex;
use tokio::time::Instant;

use crate::plan::Fault;
use crate::time::{micros, sleep_until};

#[derive(Debug)]
pub(crate) struct Notes {
    pub(crate) origin: Instant,
    pub(crate) events: Mutex<Vec<Event>>,
    /// The number of faults of each kind that had an effect.
    pub(crate) faults: Mutex<BTreeMap<&'static str, u64>>,
    /// The stalls that have begun, as faults that begin just before. Their times count from the origin.
    pub(crate) stalls: Mutex<Vec<Fault>>,
    /// Lines for people, each with its time.
    pub(crate) lines: Mutex<Vec<(u64, String)>>,
    /// Whether the lines include the commands to the nodes.
    pub(crate) is_traced: bool,
}

impl Notes {
    pub(crate) fn new(is_traced: bool) -> Self {
        let (events, faults, stalls, lines) = Default::default();
        Self { origin: Instant::now(), events, faults, stalls, lines, is_traced }
    }

    /// The true time in microseconds.
    pub(crate) fn now(&self) -> u64 {
        micros(self.origin.elapsed())
    }

    /// Waits until a time, which may become later meanwhile.
    pub(crate) async fn wait_until(&self, time: impl Fn() -> u64) {
        while time() > self.now() {
            sleep_until(self.origin + Duration::from_micros(time())).await;
        }
    }

    pub(crate) fn record(&self, event: Event) {
        self.events.lock().push(event);
    }

    pub(crate) fn count(&self, fault: &'static str) {
        *self.faults.lock().entry(fault).or_default() += 1;
    }

    pub(crate) fn say(&self, line: Arguments<'_>) {
        self.lines.lock().push((self.now(), line.to_string()));
    }

    pub(crate) fn trace(&self, line: Arguments<'_>) {
        if self.is_traced {
            self.say(line);
        }
    }
}
