//! The audit log: one line of JSON for each event of a lock. `docs/reference/metrics.md` has its format.
//!
//! [`AuditLog`] hands each [`Entry`] to a [`LogFile`], whose thread writes it to the [`Target`]. [`Holders`] remembers
//! to whom this proxy has granted locks.
//!
//! Invariant: a line has no owner id and no API key, and is one line whatever the names and notes contain.

use std::collections::HashSet;
use std::fs::{File, OpenOptions};
use std::hash::{BuildHasher as _, RandomState};
use std::io::{self, ErrorKind, Write};
use std::os::unix::fs::{FileExt as _, FileTypeExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::thread;
use std::time::Duration;

use everlock::clock::{Clock as _, SystemClock};
use parking_lot::{Condvar, Mutex, MutexGuard};
use rustix::fs::OFlags;
use rustix::io::Errno;
use serde::Serialize;

use crate::{printable, timestamp};

#[derive(Clone, Copy, Default, Serialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Event {
    #[default]
    Acquired,
    Refused,
    Released,
    RenewalRefused,
    ReleaseRefused,
    /// Only `everlock lock` knows that, since it ends its command.
    Lost,
    Revoked,
    ForceReleased,
}

/// One line, without its time.
#[derive(Default, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Entry<'a> {
    pub(crate) event: Event,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) identity: Option<&'a str>,
    pub(crate) key: &'a str,
    #[serde(skip_serializing_if = "<[_]>::is_empty")]
    pub(crate) also: &'a [String],
    /// The note of the owner that the event concerns.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) note: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) token: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) held_for: Option<u64>,
    /// The code of the error.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) reason: Option<&'a str>,
    /// The note of the owner that was in the way.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) holder: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) message: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) exit_code: Option<i32>,
}

/// Dropping it waits a moment for the last lines.
pub(crate) struct AuditLog {
    file: LogFile,
    pub(crate) holders: Holders,
}

impl AuditLog {
    /// `-` is standard output. `warn` gets the problems of later writes, on any thread.
    pub(crate) fn open(path: &Path, warn: fn(&str)) -> Result<Self, String> {
        let file = LogFile::open(path, warn).map_err(|error| {
            let remedy = match error.kind() {
                ErrorKind::ReadOnlyFilesystem => "Write to standard output with --audit-log -",
                _ => "Name a file in a folder that this user may write to",
            };
            format!("--audit-log: {} can't be written: {error}. {remedy}", path.display())
        })?;
        Ok(Self { file, holders: Holders::default() })
    }

    /// Never waits for the file.
    pub(crate) fn write(&self, entry: &Entry<'_>) {
        #[derive(Serialize)]
        struct Line<'a> {
            time: String,
            #[serde(flatten)]
            entry: &'a Entry<'a>,
        }
        let time = now();
        let line = serde_json::to_string(&Line { time, entry });
        self.file.append(&printable::line(&line.expect("these types can be written as JSON")));
    }

    /// Waits a moment for the last lines of the program.
    pub(crate) fn flush(&self) {
        self.file.flush();
    }
}

impl Drop for AuditLog {
    fn drop(&mut self) {
        self.flush();
    }
}

/// The present time, as a line has it.
fn now() -> String {
    let time = Duration::from_micros(SystemClock.wall().as_micros());
    format!("{:.3}", timestamp::at(time))
}

/// So many bytes may wait for the file. Further lines are lost.
const MOST_WAITING: usize = 16 << 20;
/// Lines are collected for this long after a write, since waking the thread costs more than a line.
const COLLECT_FOR: Duration = Duration::from_millis(20);
/// The longest time by which the file delays the end of the program.
const FLUSH_WITHIN: Duration = Duration::from_secs(1);
/// A write that takes this long causes a warning.
const BLOCKED_AFTER: Duration = Duration::from_secs(3);

/// Appends lines to a [`Target`] on a thread of its own, so that a full or slow disk delays no lock. Its threads end
/// with the process.
///
/// Invariant: no line is lost or held up without a warning. A second thread warns while the first one is blocked.
struct LogFile(Arc<Shared>);

impl LogFile {
    fn open(path: &Path, warn: fn(&str)) -> io::Result<Self> {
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

    fn append(&self, line: &str) {
        let mut queue = self.0.queue.lock();
        if queue.text.len() + line.len() < MOST_WAITING {
            queue.text.extend([line, "\n"]);
        } else {
            queue.dropped += 1;
        }
        self.0.has_lines.notify_one();
    }

    /// Waits for the last lines of the program, and warns once if they don't arrive.
    fn flush(&self) {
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

struct Shared {
    path: PathBuf,
    warn: fn(&str),
    queue: Mutex<Queue>,
    has_lines: Condvar,
    has_begun: Condvar,
    is_written: Condvar,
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

/// The line that stands for those that are lost; empty if there are none.
fn notice_of(lost: usize) -> String {
    if lost == 0 {
        return String::new();
    }
    let time = now();
    format!("{{\"time\":\"{time}\",\"event\":\"lines_lost\",\"count\":{lost}}}\n")
}

const STANDARD_OUTPUT: &str = "-";

/// Writes lines to a file, a named pipe or standard output. Each write may block.
///
/// Invariant: a line never continues half a line, as a full disk leaves it.
struct Target {
    path: PathBuf,
    /// A named pipe stays open, since its reader takes a close for the end. A file is opened for each write, so that it
    /// may be rotated.
    pipe: Option<File>,
    /// Whether the last write of this process has ended within a line.
    is_torn: bool,
}

impl Target {
    /// Fails unless the path can be opened, or only lacks room on its disk or a reader. It never waits for a reader.
    fn open(path: &Path) -> io::Result<Self> {
        let mut target = Self { path: path.to_owned(), pipe: None, is_torn: false };
        if path == STANDARD_OUTPUT {
            return Ok(target);
        }
        let is_pipe = path.metadata().is_ok_and(|found| found.file_type().is_fifo());
        match open(path, OFlags::NONBLOCK) {
            Ok(pipe) if is_pipe => {
                rustix::fs::fcntl_setfl(&pipe, OFlags::APPEND)?;
                target.pipe = Some(pipe);
            }
            Ok(_) => {}
            Err(error) => match Errno::from_io_error(&error) {
                Some(Errno::NOSPC | Errno::DQUOT) => {}
                Some(Errno::NXIO) if is_pipe => {}
                _ => return Err(error),
            },
        }
        Ok(target)
    }

    /// Takes whole lines. After an error, `rest` has what was not written.
    fn write(&mut self, rest: &mut &[u8]) -> io::Result<()> {
        if self.path.as_path() == STANDARD_OUTPUT {
            return self.write_lines(io::stdout(), rest);
        }
        let file = self.pipe.take().map_or_else(|| open(&self.path, OFlags::empty()), Ok)?;
        let kind = file.metadata()?.file_type();
        if kind.is_fifo() {
            return self.write_to_pipe(file, rest);
        }
        if kind.is_file() {
            // Without the lock, a write of another process that is under way would look like half a line. Not all file
            // systems have locks.
            let _ = file.lock();
            self.is_torn = ends_within_line(&self.path).unwrap_or(self.is_torn);
        }
        self.write_lines(file, rest)
    }

    /// Writes each line alone, since a pipe mixes long writes of several processes.
    fn write_to_pipe(&mut self, mut pipe: File, rest: &mut &[u8]) -> io::Result<()> {
        for line in rest.split_inclusive(|byte| *byte == b'\n') {
            match pipe.write_all(line) {
                Err(error) if error.kind() == ErrorKind::BrokenPipe => {
                    // This waits for the next reader. The pipe keeps its unread lines, since it stays open meanwhile.
                    pipe = open(&self.path, OFlags::empty())?;
                    pipe.write_all(line)?;
                }
                written => written?,
            }
            *rest = &rest[line.len()..];
        }
        // A file may have replaced the pipe.
        self.pipe = pipe.metadata()?.file_type().is_fifo().then_some(pipe);
        Ok(())
    }

    fn write_lines(&mut self, mut file: impl Write, rest: &mut &[u8]) -> io::Result<()> {
        if self.is_torn {
            file.write_all(b"\n")?;
            self.is_torn = false;
        }
        while !rest.is_empty() {
            match file.write(rest) {
                Ok(0) => return Err(ErrorKind::WriteZero.into()),
                Ok(count) => {
                    self.is_torn = rest[count - 1] != b'\n';
                    *rest = &rest[count..];
                }
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                Err(error) => return Err(error),
            }
        }
        file.flush()
    }
}

/// Names may be personal data, so other users can't read a new file.
fn open(path: &Path, flags: OFlags) -> io::Result<File> {
    let flags = flags.bits().cast_signed();
    OpenOptions::new().append(true).create(true).mode(0o640).custom_flags(flags).open(path)
}

/// Fails if this user may only write to the file.
fn ends_within_line(path: &Path) -> io::Result<bool> {
    let (file, mut last) = (File::open(path)?, *b"\n");
    if let Some(position) = file.metadata()?.len().checked_sub(1) {
        file.read_at(&mut last, position)?;
    }
    Ok(last != *b"\n")
}

/// A holder is remembered until at least this many later ones have not released their locks here.
const REMEMBERED: usize = 50_000;

/// An identity, a key and an owner id.
pub(crate) type Holder<'a> = (&'a str, &'a str, &'a str);

/// Remembers to whom this proxy has granted or extended a lock, until the release.
///
/// Clients also release a lock that they may have got, such as after an aborted wait. Unless the nodes have that lock,
/// they can't tell such a release from the late one of a holder.
///
/// Invariant: memory is bounded, also if no lock is ever released.
#[derive(Default)]
pub(crate) struct Holders {
    hasher: RandomState,
    /// The hashes of the later holders, and those of the earlier ones.
    hashes: Mutex<[HashSet<u64>; 2]>,
}

impl Holders {
    pub(crate) fn add(&self, holder: Holder<'_>) {
        let hash = self.hasher.hash_one(holder);
        let [later, earlier] = &mut *self.hashes.lock();
        if later.len() >= REMEMBERED {
            std::mem::swap(later, earlier);
            later.clear();
        }
        later.insert(hash);
    }

    /// Returns whether the holder was remembered.
    pub(crate) fn remove(&self, holder: Holder<'_>) -> bool {
        let hash = self.hasher.hash_one(holder);
        let [later, earlier] = &mut *self.hashes.lock();
        later.remove(&hash) | earlier.remove(&hash)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_earliest_holders_are_forgotten() {
        let holders = Holders::default();
        for number in 0..=2 * REMEMBERED {
            holders.add(("shop", "job", &number.to_string()));
        }
        let remove = |number: usize| holders.remove(("shop", "job", &number.to_string()));
        assert_eq!([0, REMEMBERED - 1].map(remove), [false; 2]);
        assert_eq!([REMEMBERED, 2 * REMEMBERED].map(remove), [true; 2]);
        assert!(!remove(REMEMBERED));
    }
}
