//! Writes lines to a file, a named pipe or standard output. Each write may block.
//!
//! Invariant: a line never continues half a line, as a full disk leaves it.

use std::fs::{File, OpenOptions};
use std::io::{self, ErrorKind, Write};
use std::os::unix::fs::{FileExt as _, FileTypeExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};

use rustix::fs::OFlags;
use rustix::io::Errno;

const STANDARD_OUTPUT: &str = "-";

pub(super) struct Target {
    path: PathBuf,
    /// A named pipe stays open, since its reader takes a close for the end. A file is opened for each write, so that it
    /// may be rotated.
    pipe: Option<File>,
    /// Whether the last write of this process has ended within a line.
    is_torn: bool,
}

impl Target {
    /// Fails unless the path can be opened, or only lacks room on its disk or a reader. It never waits for a reader.
    pub(super) fn open(path: &Path) -> io::Result<Self> {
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
    pub(super) fn write(&mut self, rest: &mut &[u8]) -> io::Result<()> {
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
