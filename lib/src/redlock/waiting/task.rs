//! The task of one queue, which makes attempts for the first waiter.
//!
//! Invariant: it may be dropped at any await point, and started again in another runtime. Its attempt is undone then.

use std::sync::{Arc, Weak};
use std::time::Duration;

use super::queue::{Position, State, WaitQueue, Waiter};
use super::{CLAIM_TIMEOUT, RENEW_EVERY};
use crate::clock::Moment;
use crate::core::vote_count::Failure;
use crate::node::Node;
use crate::redlock::Inner;
use crate::redlock::request::{Acquired, Request};
use crate::redlock::round::Round;
use crate::redlock::ticket::{Ticket, requests_ahead};

/// A queue without waiters is kept for this long, with its subscriptions, in case a request waits again.
const LINGER: Duration = Duration::from_secs(5);

/// What the task does next.
enum Step {
    Attempt(Position, Arc<Request>, Option<Arc<Ticket>>),
    /// Waits for an attempt that was sent after a release.
    Continue(Position, Box<Round>),
    /// The retry plan of this waiter is over.
    Refuse(Waiter),
    /// A waiter did not take the lock in time.
    Undo(Acquired),
    Sleep(Moment),
    /// The queue has been idle for long enough.
    End,
}

pub(super) fn start(inner: &Arc<Inner>, queue: &Arc<WaitQueue>) {
    let (weak, queue) = (Arc::downgrade(inner), Arc::downgrade(queue));
    let run = move || run(Weak::clone(&weak), Weak::clone(&queue));
    inner.background.spawn(run);
}

async fn run(inner: Weak<Inner>, queue: Weak<WaitQueue>) {
    if let (Some(client), Some(own)) = (inner.upgrade(), queue.upgrade()) {
        own.begin(&client);
    }
    // While the task sleeps, it must not keep the client or the queue alive.
    while let (Some(client), Some(own)) = (inner.upgrade(), queue.upgrade()) {
        let step = own.state.lock().step(own.clock.now());
        match step {
            Step::Attempt(position, request, ticket) => {
                let round = Round::send(&request, None, ticket.as_ref());
                own.attempt(position, round).await;
            }
            Step::Continue(position, round) => own.attempt(position, *round).await,
            Step::Refuse(waiter) => waiter.request.changed.notify_one(),
            Step::Undo(acquired) => drop(acquired),
            Step::Sleep(until) => {
                let (time, changed) = (client.remaining(until), Arc::clone(&own.changed));
                drop((client, own));
                let _ = tokio::time::timeout(time, changed.notified()).await;
            }
            Step::End => {
                let mut queues = client.waiting.queues.lock();
                // A request may have joined since.
                if own.state.lock().is_idle() {
                    queues.remove(&own.key);
                    return;
                }
            }
        }
    }
}

impl WaitQueue {
    /// Subscribes to the lock's releases, and clears an attempt that was dropped with the task's last run.
    fn begin(self: &Arc<Self>, inner: &Inner) {
        let subscribe = |(index, node): (usize, &Arc<dyn Node>)| {
            let queue = Arc::downgrade(self);
            let on_release = move |release| {
                if let Some(queue) = Weak::upgrade(&queue) {
                    queue.on_release(index, release);
                }
            };
            node.subscribe(&self.key, Arc::new(on_release))
        };
        let subscriptions = inner.nodes.iter().enumerate().map(subscribe).collect();
        let mut state = self.state.lock();
        let last = std::mem::replace(&mut state.subscriptions, subscriptions);
        if state.trying.take().is_some() {
            state.try_at = Some(self.clock.now());
        }
        drop(state);
        drop(last);
    }

    /// Waits for the end of an attempt for the first waiter.
    async fn attempt(&self, position: Position, round: Round) {
        let request = Arc::clone(round.request());
        let acquired = request.run_attempt(round).await;
        let now = self.clock.now();
        let mut state = self.state.lock();
        state.trying = None;
        state.fairness.tried(acquired.is_some());
        let unpublished = state.unpublished.take();
        if let Some(acquired) = acquired {
            state.pause = RENEW_EVERY;
            let displaced = state.give(position, acquired, now);
            drop(state);
            drop(displaced);
            return;
        }
        self.releases.lock().count_own();
        let last = request.progress.lock().last_failure.clone();
        state.ahead = last.votes.as_ref().map_or(0, requests_ahead);
        state.pause = (state.pause * 2).min(RENEW_EVERY);
        // A lease that is too short for the distance to the nodes must not hold up the other waiters.
        let steps_back = last.reason == Failure::Late && state.waiters.len() > 1;
        let removed = steps_back.then(|| state.remove(position, now));
        state.last = Some(last);
        state.try_by(if steps_back { Some(now) } else { request.next_attempt() });
        let options = state.waiters.values().map(|waiter| &waiter.request.options);
        let next = options.map(|options| now + options.delay + options.jitter).min();
        state.try_by(next);
        drop(state);
        drop(removed);
        // Its plan may be over, and it may not be the first waiter any more.
        request.changed.notify_one();
        if let Some(release) = unpublished {
            // Waiters of other processes may try now.
            request.inner.driver().send(&request.inner.nodes, &release);
        }
    }
}

impl State {
    fn is_idle(&self) -> bool {
        self.waiters.is_empty() && self.trying.is_none() && self.given.is_none()
    }

    fn step(&mut self, now: Moment) -> Step {
        // `pass_on_locally` does not wake the task. If the next section does not take the lock in time, this undoes it.
        let soon = now + CLAIM_TIMEOUT;
        if let Some((position, round)) = self.sent.take() {
            self.trying = Some(position);
            return Step::Continue(position, round);
        }
        if self.trying.is_some() {
            return Step::Sleep(soon);
        }
        if let Some(given) = self.given.take_if(|given| given.until <= now) {
            self.try_at = Some(now);
            return Step::Undo(given.acquired);
        }
        let Some((position, Waiter { request, ticket, .. })) = self.first_waiter() else {
            let is_over = self.is_idle() && self.idle_since + LINGER <= now;
            return if is_over { Step::End } else { Step::Sleep(soon) };
        };
        if self.try_at.is_none_or(|at| at > now) {
            self.copy_failure_to(&request);
            let Some(planned) = request.next_attempt() else {
                return self.remove(position, now).map_or(Step::Sleep(now), Step::Refuse);
            };
            let last = self.last.as_ref().filter(|_| ticket.is_some());
            let paused = last.map(|last| last.at + self.pause);
            let next = self.try_at.into_iter().chain(paused).fold(planned, Ord::min);
            if next > now {
                return Step::Sleep(next.min(soon));
            }
        }
        self.try_at = None;
        self.trying = Some(position);
        Step::Attempt(position, request, ticket)
    }
}
