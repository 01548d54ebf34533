//! Keeps the library's warnings until Python passes them to `logging`.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex};

use crate::bell::Channel;
use crate::locked;

/// An idle process keeps only its latest warnings.
const CAPACITY: usize = 256;
/// No call has this number.
const WARNING: u64 = 0;

#[derive(Default)]
pub(crate) struct Log {
    pub(crate) lines: Mutex<VecDeque<String>>,
    pub(crate) listeners: Mutex<Vec<Arc<Channel>>>,
}

impl Log {
    pub(crate) fn write(&self, line: String) {
        let mut lines = locked(&self.lines);
        if lines.len() == CAPACITY {
            lines.pop_front();
        }
        lines.push_back(line);
        drop(lines);
        locked(&self.listeners).iter().for_each(|channel| channel.ring(WARNING));
    }
}
