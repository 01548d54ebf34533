//! Keeps the library's warnings until Python passes them to `logging`.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex};

use everlock::clock::{Clock as _, Moment, SystemClock};
use pyo3::prelude::*;

use crate::bell::Channel;
use crate::locked;

/// A process that logs nothing for a while keeps only its latest warnings.
const CAPACITY: usize = 256;
/// No call has this number.
const WARNING: u64 = 0;

/// A warning and its time. Unlike a tuple, it is made without a garbage collection, which could give up the GIL.
#[pyclass(frozen)]
pub(crate) struct Line {
    #[pyo3(get)]
    text: String,
    written: Moment,
}

#[pymethods]
impl Line {
    /// The seconds since it was written.
    pub(crate) fn age(&self) -> f64 {
        SystemClock.now().saturating_since(self.written).as_secs_f64()
    }
}

#[derive(Default)]
pub(crate) struct Log {
    pub(crate) lines: Mutex<VecDeque<Line>>,
    pub(crate) listeners: Mutex<Vec<Arc<Channel>>>,
}

impl Log {
    pub(crate) fn write(&self, text: String) {
        let mut lines = locked(&self.lines);
        if lines.len() == CAPACITY {
            lines.pop_front();
        }
        lines.push_back(Line { text, written: SystemClock.now() });
        drop(lines);
        locked(&self.listeners).iter().for_each(|channel| channel.ring(WARNING));
    }
}
