//! The two pipes between everlock and its warden.
//!
//! Invariant: no call blocks, since the other process may be stopped. When a process ends, the other one sees
//! the link close: the command inherits none of the pipes.

use std::fs::File;
use std::io::{self, Read as _, Write as _};
use std::marker::PhantomData;
use std::os::fd::{AsRawFd as _, OwnedFd, RawFd};
use std::process::Command;

use rustix::fs::{OFlags, fcntl_setfl};
use rustix::io::{FdFlags, fcntl_setfd};
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::net::unix::pipe::Receiver;

/// The directory in which a process can open its inherited file descriptors.
const DESCRIPTORS: &str = if cfg!(target_os = "linux") { "/proc/self/fd" } else { "/dev/fd" };

/// One end of the link. It sends lines of JSON of type `Out`, and receives those of type `In`.
pub(super) struct Link<In, Out> {
    reader: File,
    /// A second handle of the pipe of `reader`, only for waiting. It would not read what has arrived since the
    /// runtime last polled.
    waiter: Receiver,
    writer: File,
    unread: Vec<u8>,
    is_closed: bool,
    types: PhantomData<(In, Out)>,
}

impl<In: DeserializeOwned, Out: Serialize> Link<In, Out> {
    /// Creates a link, and adds two arguments for [`Link::inherited`] to the command. Also returns the other
    /// end, which must be dropped when the command has started.
    pub(super) fn to(command: &mut Command) -> io::Result<(Self, [OwnedFd; 2])> {
        let ((reader, their_writer), (their_reader, writer)) = (io::pipe()?, io::pipe()?);
        let theirs: [OwnedFd; 2] = [their_reader.into(), their_writer.into()];
        for pipe in &theirs {
            fcntl_setfd(pipe, FdFlags::empty())?;
            command.arg(pipe.as_raw_fd().to_string());
        }
        Ok((Self::new(OwnedFd::from(reader).into(), OwnedFd::from(writer).into())?, theirs))
    }

    /// The other end of [`Link::to`].
    pub(super) fn inherited(reader: RawFd, writer: RawFd) -> io::Result<Self> {
        // Only unsafe code can own an inherited descriptor, so it is opened again and then closed.
        let open = |pipe: RawFd, writes: bool| {
            let path = format!("{DESCRIPTORS}/{pipe}");
            let file = File::options().read(!writes).write(writes).open(&path);
            let file = file.map_err(|error| io::Error::other(format!("{path}: {error}")))?;
            nix::unistd::close(pipe)?;
            io::Result::Ok(file)
        };
        Self::new(open(reader, false)?, open(writer, true)?)
    }

    fn new(reader: File, writer: File) -> io::Result<Self> {
        fcntl_setfl(&reader, OFlags::NONBLOCK)?;
        fcntl_setfl(&writer, OFlags::NONBLOCK)?;
        let waiter = Receiver::from_file(reader.try_clone()?)?;
        Ok(Self {
            reader,
            waiter,
            writer,
            unread: Vec::new(),
            is_closed: false,
            types: PhantomData,
        })
    }

    /// Sends a message. It is lost if the other process has ended, or has not read thousands of earlier ones.
    pub(super) fn send(&self, message: &Out) {
        let mut line = serde_json::to_vec(message).expect("messages consist of numbers");
        line.push(b'\n');
        // A pipe takes such a short line whole or not at all.
        let _ = (&self.writer).write(&line);
    }

    /// The next message, if one has arrived.
    pub(super) fn receive(&mut self) -> Option<In> {
        let read = self.reader.read_to_end(&mut self.unread);
        self.is_closed = !read.is_err_and(|error| error.kind() == io::ErrorKind::WouldBlock);
        let end = self.unread.iter().position(|byte| *byte == b'\n')?;
        serde_json::from_slice(self.unread.drain(..=end).as_slice()).ok()
    }

    /// Whether [`Link::receive`] has seen that the other process has ended.
    pub(super) const fn is_closed(&self) -> bool {
        self.is_closed
    }

    /// Waits until [`Link::receive`] may have news. It must have returned `None` before.
    pub(super) async fn changed(&self) {
        if self.is_closed || self.waiter.readable().await.is_err() {
            return std::future::pending().await;
        }
        // This error makes the next call wait for more data.
        let _ = self.waiter.try_io(|| io::Result::<()>::Err(io::ErrorKind::WouldBlock.into()));
    }
}
