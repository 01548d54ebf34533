//! Appends lines to a file on a thread of its own, so that a full or slow disk delays no lock.
//!
//! Each write opens the file anew and has only whole lines. So the file may be rotated, and several processes may share it.

use std::fs::{File, OpenOptions};
use std::io::{self, ErrorKind, Write as _};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::{Condvar, Mutex};

/// So many bytes may wait for the file. Further lines are lost.
const MOST_WAITING: usize = 16 << 20;
/// Lines are collected for this long after a write, since waking the thread costs more than a line.
const COLLECT_FOR: Duration = Duration::from_millis(20);
/// The longest time by which the file delays the end of the program.
const FLUSH_WITHIN: Duration = Duration::from_secs(1);
const STANDARD_OUTPUT: &str = "-";

/// Its thread ends with the process.
pub(super) struct LogFile(Arc<Shared>);

#[derive(Default)]
struct Shared {
    queue: Mutex<Queue>,
    has_lines: Condvar,
    is_written: Condvar,
}

#[derive(Default)]
struct Queue {
    text: String,
    /// The lines that had no room.
    dropped: usize,
    is_writing: bool,
}

impl LogFile {
    /// Fails for a wrong path, but not for a full disk.
    pub(super) fn open(path: &Path, warn: fn(&str)) -> io::Result<Self> {
        use ErrorKind::{IsADirectory, NotADirectory, NotFound, PermissionDenied};
        // A pipe without a reader must not delay the start.
        let at_once = rustix::fs::OFlags::NONBLOCK.bits().cast_signed();
        if path != STANDARD_OUTPUT
            && let Err(error) = open(path, at_once)
            && matches!(error.kind(), NotFound | NotADirectory | IsADirectory | PermissionDenied)
        {
            return Err(error);
        }
        let (shared, path) = (Arc::<Shared>::default(), path.to_owned());
        let own = Arc::clone(&shared);
        std::thread::Builder::new().name("audit-log".into()).spawn(move || own.run(&path, warn))?;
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

    pub(super) fn flush(&self) {
        let is_open = |queue: &mut Queue| queue.is_writing || !queue.text.is_empty();
        self.0.is_written.wait_while_for(&mut self.0.queue.lock(), is_open, FLUSH_WITHIN);
    }
}

impl Shared {
    fn run(&self, path: &Path, warn: fn(&str)) -> ! {
        // The lines that the file lacks and has not been told of, and whether it ends within a line.
        let (mut lost, mut is_torn) = (0, false);
        loop {
            let mut queue = self.queue.lock();
            self.has_lines.wait_while(&mut queue, |queue| queue.text.is_empty());
            let Queue { text, dropped, .. } =
                std::mem::replace(&mut *queue, Queue { is_writing: true, ..Queue::default() });
            drop(queue);
            let gap = [if is_torn { "\n" } else { "" }, &notice_of(lost)].concat();
            let all = if gap.is_empty() { text } else { gap.clone() + &text };
            let mut rest = all.as_bytes();
            let written = write(path, &mut rest);
            let done = all.len() - rest.len();
            if let Some(last) = all.as_bytes()[..done].last() {
                is_torn = *last != b'\n';
            }
            if let (0, Err(error)) = (lost, &written) {
                warn(&format!(
                    "the audit log {} can't be written: {error}. Locks work as before, but their lines are lost",
                    path.display()
                ));
            } else if lost == 0 && dropped > 0 {
                warn(&format!("the audit log {} is too slow, so lines are lost", path.display()));
            }
            let unwritten = all.bytes().skip(done.max(gap.len())).filter(|byte| *byte == b'\n');
            lost = if done < gap.len() { lost } else { 0 } + dropped + unwritten.count();
            self.queue.lock().is_writing = false;
            self.is_written.notify_all();
            std::thread::sleep(COLLECT_FOR);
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

/// Names may be personal data, so other users can't read a new file.
fn open(path: &Path, flags: i32) -> io::Result<File> {
    OpenOptions::new().append(true).create(true).mode(0o640).custom_flags(flags).open(path)
}

/// After an error, `rest` has what was not written.
fn write(path: &Path, rest: &mut &[u8]) -> io::Result<()> {
    let mut file: Box<dyn io::Write> =
        if path == STANDARD_OUTPUT { Box::new(io::stdout()) } else { Box::new(open(path, 0)?) };
    while !rest.is_empty() {
        match file.write(rest) {
            Ok(0) => return Err(ErrorKind::WriteZero.into()),
            Ok(count) => *rest = &rest[count..],
            Err(error) if error.kind() == ErrorKind::Interrupted => {}
            Err(error) => return Err(error),
        }
    }
    file.flush()
}
