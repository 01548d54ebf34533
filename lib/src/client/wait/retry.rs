//! The retries of a request: another [`Attempt`] after the delay and a random part of the jitter, as
//! `protocol/wait/schedule.rs` plans them.
//!
//! The first attempt is made in the caller's future, unless other requests or processes are known to wait for the
//! lock. If it fails, the request joins the lock's queue, which makes the attempts from then on (see
//! `client/wait.rs`). With FIFO, it joins the queue only once a quorum of nodes has accepted its ticket.
//! Each attempt needs a slot of the client's concurrency limit (`client/group/concurrency.rs`).

use std::sync::Arc;

use tokio::time::sleep;

use super::outage_retry::obstacle;
use super::reservation::EarlierReservation;
use super::{Waiters, wait};
use crate::client::attempt::request::{Names, Request};
use crate::client::attempt::ticket::Ticket;
use crate::client::attempt::{Acquired, Attempt, AttemptResult};
use crate::client::spec::{AcquireState, Spec};
use crate::error::Error;

impl Waiters {
    /// Acquires one key, or an entry of it. It follows the retry plan, and goes on if that ends without a decision.
    pub(crate) fn acquire(
        self: &Arc<Self>,
        names: Names,
        spec: Box<Spec>,
        state: AcquireState,
    ) -> impl Future<Output = Result<Acquired, Error>> {
        let request = Request::new(&self.context, names, spec, state);
        self.rests.lock().note_request(request.began);
        async move {
            self.group().require_thread()?;
            let _reservation = EarlierReservation::of(&request);
            let retrying = match self.retry(&request).await {
                Err(error) if obstacle(&request, &error).is_some() => {
                    Box::pin(self.retry_through_outage(&request, error))
                }
                decided => return decided,
            };
            retrying.await
        }
    }

    /// Makes attempts until one acquires the lock, or the retry plan is over.
    pub(super) async fn retry(self: &Arc<Self>, request: &Arc<Request>) -> Result<Acquired, Error> {
        let (group, spec, throttle) = (self.group(), &request.spec, &self.context.throttle);
        if !group.knows_time() {
            Box::pin(request.await_time()).await?;
        }
        let (left_to_others, mut must_yield) = self.before_request(request);
        if spec.wait.most_retries() > 0 && !left_to_others.is_zero() {
            request.report_waiting();
            sleep(left_to_others.min(group.remaining(request.history.end()))).await;
        }
        // A request with a given owner id may hold the lock already, so it must ask the nodes first.
        let may_join = spec.owner.is_none() && !spec.fifo && spec.wait.most_retries() > 0;
        let must_join = || may_join && self.has_waiters(&request.goal.key);
        let (mut must_try, mut ticket, mut collisions) =
            (!(must_join() || may_join && must_yield), None, 0);
        must_yield &= !may_join;
        loop {
            if must_try {
                if let Some(look_ups) = group.due_look_ups(None) {
                    look_ups.await;
                }
                let reserved = throttle.reserve(spec.want.access()).await;
                let mut slot = match request.slot_or_queue() {
                    Ok(slot) => slot,
                    Err(pending) => match Box::pin(request.await_slot(pending)).await {
                        None => return Err(request.give_up()),
                        Some(_) if must_join() => {
                            must_try = false;
                            continue;
                        }
                        Some(slot) => slot,
                    },
                };
                if std::mem::take(&mut must_yield)
                    && Box::pin(request.holds_nothing(&mut slot)).await
                {
                    must_try = false;
                    continue;
                }
                if spec.fifo && ticket.is_none() {
                    ticket = Some(Ticket::new(request));
                }
                let started = group.now();
                // The box and the block keep the attempt and its result out of the future, which may then wait for a
                // long time.
                {
                    let ended =
                        Box::pin(Attempt::make(request, ticket.as_ref(), slot, started)).await;
                    if let Some(reserved) = reserved {
                        throttle.release(reserved, group.now().saturating_since(started));
                    }
                    self.tried(request, &ended);
                    if let AttemptResult::Acquired(acquired) = ended {
                        return Ok(acquired);
                    }
                }
                if let Some(back_off) = request.back_off_after_collision(collisions, started) {
                    collisions += 1;
                    sleep(back_off).await;
                    continue;
                }
                // The time of the next attempt includes the delay and the jitter.
                let Some(next) = request.history.next_attempt() else {
                    return Err(request.give_up());
                };
                if ticket.as_ref().is_some_and(|ticket| ticket.accepted().is_none()) {
                    if request.full_queue().is_some() {
                        return Err(request.give_up());
                    }
                    // Meanwhile, the refused ticket must not delay others.
                    ticket = None;
                    request.report_waiting();
                    sleep(group.remaining(next)).await;
                    continue;
                }
            }
            // The queue tries at that time, and sooner if the lock is released.
            request.report_waiting();
            if let Some(result) = Box::pin(wait(self, request, ticket.as_ref())).await {
                return result;
            }
            must_try = spec.fifo || !self.has_waiters(&request.goal.key);
        }
    }
}
