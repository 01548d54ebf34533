//! Appends lines to a [`Target`] on a thread of its own, so that a full or slow disk delays no lock.
//!
//! Invariant: no line is lost or held up without a warning. A second thread warns while the first one is blocked.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::thread;
use std::time::Duration;

use parking_lot::{Condvar, Mutex, MutexGuard};

use super::target::Target;

/// So many bytes may wait for the file. Further lines are lost.
const MOST_WAITING: usize = 16 << 20;
/// Lines are collected for this long after a write, since waking the thread costs more than a line.
const COLLECT_FOR: Duration = Duration::from_millis(20);
/// The longest time by which the file delays the end of the program.
const FLUSH_WITHIN: Duration = Duration::from_secs(1);
/// A write that takes this long causes a warning.
const BLOCKED_AFTER: Duration = Duration::from_secs(3);

/// Its threads end with the process.
pub(super) struct LogFile(Arc<Shared>);

struct Shared {
    path: PathBuf,
    warn: fn(&str),
    queue: Mutex<Queue>,
    has_lines: Condvar,
    has_begun: Condvar,
    is_written: Condvar,
}

#[derive(Default)]
struct Queue {
    text: String,
    /// The lines that had no room.
    dropped: usize,
    /// The number of the write that is under way.
    writing: Option<u64>,
    /// Whether a flush has waited in vain.
    is_given_up: bool,
}

impl LogFile {
    pub(super) fn open(path: &Path, warn: fn(&str)) -> io::Result<Self> {
        let target = Target::open(path)?;
        let shared = Arc::new(Shared {
            path: path.to_owned(),
            warn,
            queue: Mutex::default(),
            has_lines: Condvar::new(),
            has_begun: Condvar::new(),
            is_written: Condvar::new(),
        });
        let (writer, watcher) = (Arc::clone(&shared), Arc::clone(&shared));
        thread::Builder::new().name("audit-log".into()).spawn(move || writer.write(target))?;
        thread::Builder::new().name("audit-watch".into()).spawn(move || watcher.watch())?;
        Ok(Self(shared))
    }

    pub(super) fn append(&self, line: &str) {
        let mut queue = self.0.queue.lock();
        if queue.text.len() + line.len() < MOST_WAITING {
            queue.text.extend([line, "\n"]);
        } else {
            queue.dropped += 1;
        }
        self.0.has_lines.notify_one();
    }

    /// Waits for the last lines of the program, and warns once if they don't arrive.
    pub(super) fn flush(&self) {
        let is_open = |queue: &mut Queue| {
            !queue.is_given_up && (queue.writing.is_some() || !queue.text.is_empty())
        };
        let mut queue = self.0.queue.lock();
        self.0.is_written.wait_while_for(&mut queue, is_open, FLUSH_WITHIN);
        if is_open(&mut queue) {
            queue.is_given_up = true;
            drop(queue);
            self.0.warn("takes no lines, so the last ones are lost. Check its disk, or the reader of its pipe");
        }
    }
}

impl Shared {
    fn warn(&self, problem: &str) {
        (self.warn)(&format!("the audit log {} {problem}", self.path.display()));
    }

    fn write(&self, mut target: Target) {
        // The lines that the file lacks and has not been told of.
        let mut lost = 0;
        for number in 0..=u64::MAX {
            let mut queue = self.queue.lock();
            self.has_lines.wait_while(&mut queue, |queue| queue.text.is_empty());
            let (text, dropped) =
                (std::mem::take(&mut queue.text), std::mem::take(&mut queue.dropped));
            queue.writing = Some(number);
            drop(queue);
            self.has_begun.notify_one();
            let gap = notice_of(lost);
            let all = if gap.is_empty() { text } else { gap.clone() + &text };
            let mut rest = all.as_bytes();
            let written = target.write(&mut rest);
            let done = all.len() - rest.len();
            if let (0, Err(error)) = (lost, &written) {
                self.warn(&format!(
                    "can't be written: {error}. Locks work as before, but their lines are lost"
                ));
            } else if lost == 0 && dropped > 0 {
                self.warn("is too slow, so lines are lost");
            }
            let unwritten = all.bytes().skip(done.max(gap.len())).filter(|byte| *byte == b'\n');
            lost = if done < gap.len() { lost } else { 0 } + dropped + unwritten.count();
            self.queue.lock().writing = None;
            self.is_written.notify_all();
            thread::sleep(COLLECT_FOR);
        }
    }

    /// Warns once of each write that is blocked.
    fn watch(&self) -> ! {
        let problem = format!(
            "takes no lines. Locks work as before, but only {} MiB of lines can wait. Check its disk, or the reader of \
             its pipe",
            MOST_WAITING >> 20
        );
        let mut queue = self.queue.lock();
        loop {
            self.has_begun.wait_while(&mut queue, |queue| queue.writing.is_none());
            let watched = queue.writing;
            let goes_on = |queue: &mut Queue| queue.writing == watched;
            self.is_written.wait_while_for(&mut queue, goes_on, BLOCKED_AFTER);
            if goes_on(&mut queue) {
                MutexGuard::unlocked(&mut queue, || self.warn(&problem));
                self.is_written.wait_while(&mut queue, goes_on);
            }
        }
    }
}

/// The line that stands for those that are lost; empty if there are none.
fn notice_of(lost: usize) -> String {
    if lost == 0 {
        return String::new();
    }
    let time = super::now();
    format!("{{\"time\":\"{time}\",\"event\":\"lines_lost\",\"count\":{lost}}}\n")
}
