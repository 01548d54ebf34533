//! One link, with its own delay and its own faults.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use crate::notes::Notes;

#[derive(Debug)]
pub(crate) struct Wire {
    /// In microseconds.
    delay: u64,
    /// No message arrives before this time.
    held_until: AtomicU64,
    /// The end of its latest cut.
    cut_until: AtomicU64,
    notes: Arc<Notes>,
}

impl Wire {
    pub(crate) fn new(millis: u64, notes: &Arc<Notes>) -> Arc<Self> {
        let (held_until, cut_until) = Default::default();
        Arc::new(Self { delay: millis * 1_000, held_until, cut_until, notes: Arc::clone(notes) })
    }

    pub(crate) fn hold(&self, until: u64) {
        self.held_until.fetch_max(until, Ordering::Relaxed);
    }

    pub(crate) fn cut(&self, until: u64) {
        self.cut_until.fetch_max(until, Ordering::Relaxed);
    }

    pub(crate) fn is_cut(&self) -> bool {
        self.was_cut_since(self.notes.now())
    }

    fn was_cut_since(&self, time: u64) -> bool {
        self.cut_until.load(Ordering::Relaxed) > time
    }

    /// Waits for the arrival of a message that leaves at this time. Returns `false` if it is lost.
    pub(crate) async fn carries(&self, leaves: u64) -> bool {
        let due = leaves + self.delay;
        self.notes.wait_until(|| due).await;
        if self.held_until.load(Ordering::Relaxed) > self.notes.now() {
            self.notes.count("message delayed");
            self.notes.wait_until(|| self.held_until.load(Ordering::Relaxed)).await;
        }
        let is_lost = self.was_cut_since(leaves);
        if is_lost {
            self.notes.count("message lost");
        }
        !is_lost
    }
}
