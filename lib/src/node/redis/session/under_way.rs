//! The writes of a session that are not answered yet.
//!
//! A server answers in order, so only the oldest write is polled. Each write must therefore be one message to the
//! connection, which its first poll passes on.

use std::collections::VecDeque;
use std::future::{poll_fn, ready};
use std::task::{Context, Poll, Waker, ready};

use futures_util::future::{BoxFuture, FutureExt};

use super::wake_filter::WakeFilter;

pub(super) struct UnderWay<T> {
    writes: VecDeque<BoxFuture<'static, T>>,
    /// Its source is the oldest write.
    oldest: WakeFilter,
}

impl<T: Send + 'static> UnderWay<T> {
    pub(super) fn new() -> Self {
        Self { writes: VecDeque::new(), oldest: WakeFilter::new() }
    }

    pub(super) fn len(&self) -> usize {
        self.writes.len()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.writes.is_empty()
    }

    /// Passes a write to the connection now, and not only when the earlier ones have been answered.
    pub(super) fn begin(&mut self, mut write: BoxFuture<'static, T>) {
        let mut sending = tokio::task::unconstrained(&mut write);
        let polled = if self.writes.is_empty() {
            self.oldest.poll_now(|context| sending.poll_unpin(context))
        } else {
            sending.poll_unpin(&mut Context::from_waker(Waker::noop()))
        };
        if let Poll::Ready(answered) = polled {
            write = ready(answered).boxed();
        }
        self.writes.push_back(write);
    }

    /// The answers to the oldest write, or `None` if there is no write. Dropping the future loses nothing.
    pub(super) fn next(&mut self) -> impl Future<Output = Option<T>> {
        poll_fn(|context| {
            let Some(oldest) = self.writes.front_mut() else { return Poll::Ready(None) };
            let answered = ready!(self.oldest.poll(context, |it| oldest.poll_unpin(it)));
            self.writes.pop_front();
            Poll::Ready(Some(answered))
        })
    }
}

#[cfg(test)]
mod tests {
    use tokio::sync::oneshot;

    use super::*;

    #[test]
    fn writes_begin_at_once_and_end_in_their_order() {
        let (mut writes, (answer, answered)) = (UnderWay::new(), oneshot::channel());
        let (begin, mut has_begun) = oneshot::channel();
        writes.begin(async { answered.await.unwrap() }.boxed());
        writes.begin(async { begin.send(()).map_or("lost", |()| "second") }.boxed());
        assert_eq!(has_begun.try_recv(), Ok(()));
        assert_eq!(writes.next().now_or_never(), None);
        answer.send("first").unwrap();
        for expected in [Some("first"), Some("second"), None] {
            assert_eq!(writes.next().now_or_never(), Some(expected));
        }
    }
}
