//! The retries of a request: another [attempt](Request::attempt) after the delay and a random part of the jitter, as
//! `protocol/wait/schedule.rs` plans them.
//!
//! The first attempt is made in the caller's future, unless other requests or processes are known to wait for the
//! lock. If it fails, the request joins the lock's queue, which makes the attempts from then on (see
//! `waiting.rs`). With FIFO, it joins the queue only once a quorum of nodes has accepted its ticket.
//! Each attempt needs a pass of the client's gate (`gate.rs`).

use std::sync::Arc;

use tokio::time::sleep;

use crate::error::Error;
use crate::redlock::attempt::ticket::Ticket;
use crate::redlock::attempt::{Acquired, First};
use crate::redlock::request::Request;
use crate::redlock::waiting::wait;

impl Request {
    /// Makes attempts until one acquires the lock, or the retry plan is over.
    pub(super) async fn retry(self: &Arc<Self>) -> Result<Acquired, Error> {
        let (inner, spec, waiting) = (&self.inner, &self.spec, &self.inner.waiting);
        if !inner.knows_time() {
            Box::pin(self.await_time()).await?;
        }
        let (left_to_others, mut gives_way) = waiting.before_request(self);
        if spec.wait.most_retries() > 0 && !left_to_others.is_zero() {
            self.report_waiting();
            sleep(left_to_others.min(inner.remaining(self.end()))).await;
        }
        // A request with a given owner id may hold the lock already, so it must ask the nodes first.
        let may_join = spec.owner.is_none() && !spec.fifo && spec.wait.most_retries() > 0;
        let must_join = || may_join && waiting.has_waiters(&self.key);
        let (mut must_try, mut ticket, mut collisions) =
            (!(must_join() || may_join && gives_way), None, 0);
        gives_way &= !may_join;
        loop {
            if must_try {
                if let Some(look_ups) = inner.due_look_ups(None) {
                    look_ups.await;
                }
                let turn = inner.pace.turn(spec.want.access()).await;
                let mut pass = match self.enter() {
                    Ok(pass) => pass,
                    Err(place) => match Box::pin(self.await_pass(place)).await {
                        None => return Err(self.give_up()),
                        Some(_) if must_join() => {
                            must_try = false;
                            continue;
                        }
                        Some(pass) => pass,
                    },
                };
                if std::mem::take(&mut gives_way) && Box::pin(self.holds_nothing(&mut pass)).await {
                    must_try = false;
                    continue;
                }
                if spec.fifo && ticket.is_none() {
                    ticket = Some(Ticket::new(self));
                }
                let (started, first) = (inner.clock.now(), First::New(ticket.as_ref()));
                // A request that waits does not need the memory of an attempt.
                let acquired = Box::pin(self.attempt(first, pass, || false)).await;
                if let Some(turn) = turn {
                    inner.pace.end(turn, inner.clock.now().saturating_since(started));
                }
                waiting.tried(self, acquired.as_ref());
                if let Some(acquired) = acquired {
                    return Ok(acquired);
                }
                if let Some(back_off) = self.back_off_after_collision(collisions, started) {
                    collisions += 1;
                    sleep(back_off).await;
                    continue;
                }
                // This time has the delay and the jitter.
                let Some(next) = self.next_attempt() else { return Err(self.give_up()) };
                if ticket.as_ref().is_some_and(|ticket| ticket.accepted().is_none()) {
                    if self.full_queue().is_some() {
                        return Err(self.give_up());
                    }
                    // Meanwhile, the refused ticket must not delay others.
                    ticket = None;
                    self.report_waiting();
                    sleep(inner.remaining(next)).await;
                    continue;
                }
            }
            // The queue tries at that time, and sooner if the lock is released.
            self.report_waiting();
            if let Some(result) = wait(self, ticket.as_ref()).await {
                return result;
            }
            must_try = spec.fifo || !waiting.has_waiters(&self.key);
        }
    }
}
