//! Polls a source of events only after it has woken its task.
//!
//! A session waits for many sources at once, and is woken twice for each write. Most of them, such as its ticks, have
//! nothing to report then, and polling them all would cost more than sending the write.
//!
//! Invariant: only the filter polls its source. Another poll would replace the waker that the source has.

use std::future::poll_fn;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, Wake, Waker};

use parking_lot::Mutex;

pub(super) struct WakeFilter {
    relay: Arc<Relay>,
    /// The `relay` as the waker that the source gets.
    waker: Waker,
    /// A copy of the relay's waker, which can be compared without a lock.
    task: Waker,
}

/// Notes that the source has woken its task, and passes that on.
struct Relay {
    is_due: AtomicBool,
    task: Mutex<Waker>,
}

impl Wake for Relay {
    fn wake(self: Arc<Self>) {
        self.wake_by_ref();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        self.is_due.store(true, Ordering::Release);
        self.task.lock().wake_by_ref();
    }
}

impl WakeFilter {
    pub(super) fn new() -> Self {
        let task = Waker::noop().clone();
        let relay = Arc::new(Relay { is_due: true.into(), task: Mutex::new(task.clone()) });
        Self { waker: Arc::clone(&relay).into(), relay, task }
    }

    /// The next event of the `source`. Dropping the future loses nothing.
    pub(super) fn next<T>(
        &mut self,
        mut source: impl FnMut(&mut Context<'_>) -> Poll<T>,
    ) -> impl Future<Output = T> {
        poll_fn(move |context| self.poll(context, &mut source))
    }

    /// Polls the `source`, unless it was pending and has not woken the task since.
    pub(super) fn poll<T>(
        &mut self,
        context: &Context<'_>,
        source: impl FnOnce(&mut Context<'_>) -> Poll<T>,
    ) -> Poll<T> {
        if !self.task.will_wake(context.waker()) {
            self.follow(context.waker());
        }
        if self.relay.is_due.load(Ordering::Acquire) {
            self.poll_now(source)
        } else {
            Poll::Pending
        }
    }

    /// Polls the `source` in any case, as a new one needs it.
    pub(super) fn poll_now<T>(&self, source: impl FnOnce(&mut Context<'_>) -> Poll<T>) -> Poll<T> {
        // Unlike a store, the swap also shows this thread the event of a wake that it clears.
        self.relay.is_due.swap(false, Ordering::Acquire);
        let polled = source(&mut Context::from_waker(&self.waker));
        if polled.is_ready() {
            // A source that is ready keeps no waker for its next event.
            self.relay.is_due.store(true, Ordering::Release);
        }
        polled
    }

    #[cold]
    fn follow(&mut self, task: &Waker) {
        self.task.clone_from(task);
        self.relay.task.lock().clone_from(task);
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt as _;
    use tokio::sync::mpsc;

    use super::*;

    #[test]
    fn a_source_is_polled_only_at_first_after_a_wake_and_after_an_event() {
        let (mut filter, mut polls) = (WakeFilter::new(), 0);
        let (sender, mut events) = mpsc::unbounded_channel();
        let mut next = || {
            let source = |context: &mut Context<'_>| {
                polls += 1;
                events.poll_recv(context)
            };
            (filter.next(source).now_or_never().flatten(), polls)
        };
        assert_eq!([next(), next()], [(None, 1), (None, 1)]);
        sender.send('a').unwrap();
        sender.send('b').unwrap();
        let expected = [(Some('a'), 2), (Some('b'), 3), (None, 4), (None, 4)];
        assert_eq!([next(), next(), next(), next()], expected);
    }

    #[tokio::test]
    async fn a_source_wakes_the_task_that_has_waited_last() {
        let (mut filter, (sender, mut events)) = (WakeFilter::new(), mpsc::unbounded_channel());
        assert_eq!(filter.next(|context| events.poll_recv(context)).now_or_never(), None);
        let moved = tokio::spawn(async move { filter.next(|it| events.poll_recv(it)).await });
        tokio::task::yield_now().await;
        sender.send('a').unwrap();
        assert_eq!(moved.await.unwrap(), Some('a'));
    }
}
