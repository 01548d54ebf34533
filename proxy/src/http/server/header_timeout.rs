//! Closes a connection if the header of an HTTP/1.1 request takes too long, counted from its first byte.
//!
//! hyper's own timeout begins after the last response, so it would also close connections that are only idle.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use everlock::clock::{Clock as _, SystemClock};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::time::{Sleep, sleep};

use super::ActiveRequests;
use super::listeners::Transport;

/// The first bytes of an HTTP/2 connection. It also sends frames that begin no request.
const HTTP2_PREFACE: &[u8] = b"PRI ";

pub(super) struct HeaderTimeout {
    stream: Transport,
    /// `None` if there is no limit.
    timeout: Option<Duration>,
    active: ActiveRequests,
    /// The number of requests before the header that is arriving, and its deadline.
    header: Option<(u64, Pin<Box<Sleep>>)>,
}

impl HeaderTimeout {
    pub(super) fn new(
        stream: Transport,
        timeout: Option<Duration>,
        active: &ActiveRequests,
    ) -> Self {
        Self { stream, timeout, active: active.clone(), header: None }
    }

    /// Starts the deadline at the first bytes of a header, and ends it when the header has become a request.
    fn observe(&mut self, read: &[u8], timeout: Duration) {
        let mut state = self.active.0.lock();
        self.header.take_if(|(before, _)| *before != state.total);
        // Some clients send a line break after the body.
        if self.header.is_some() || state.requests > 0 || read.trim_ascii().is_empty() {
            return;
        }
        if state.is_http2 || (state.total == 0 && read.starts_with(HTTP2_PREFACE)) {
            self.timeout = None;
        } else {
            state.idle_since = SystemClock.now();
            self.header = Some((state.total, Box::pin(sleep(timeout))));
        }
    }
}

impl AsyncRead for HeaderTimeout {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let before = buffer.filled().len();
        let polled = Pin::new(&mut self.stream).poll_read(context, buffer);
        if let Some(timeout) = self.timeout {
            self.observe(&buffer.filled()[before..], timeout);
        }
        // Bytes that have arrived are read first, for example after the process was suspended.
        if polled.is_pending()
            && let Some((_, deadline)) = &mut self.header
            && deadline.as_mut().poll(context).is_ready()
        {
            return Poll::Ready(Err(io::ErrorKind::TimedOut.into()));
        }
        polled
    }
}

impl AsyncWrite for HeaderTimeout {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(context, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write_vectored(context, slices)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(context)
    }
}
