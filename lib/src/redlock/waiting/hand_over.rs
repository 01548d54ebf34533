//! After a release in this process, the lock goes to the next waiter of the process, or to other processes.
//!
//! - `pass_on_locally`: between calls of [`with_lock`](crate::Redlock::with_lock), the next call gets the lock
//!   without any request to the nodes.
//! - `before_release`: otherwise, the lock is released on the nodes. The next attempt is sent right behind the
//!   release, on the same connections, so the next waiter has the lock within one round trip.
//!
//! Invariant: other processes learn of each release, unless an attempt of this process is sent right behind it and
//! acquires the lock.

use std::sync::Arc;

use super::queue::{WaitQueue, Waiter};
use crate::core::command::Command;
use crate::core::token::FencingToken;
use crate::redlock::Grant;
use crate::redlock::request::Acquired;
use crate::redlock::round::Round;

/// To be called after a release was sent.
pub(in crate::redlock) type AfterRelease = Box<dyn FnOnce() + Send>;

impl WaitQueue {
    /// Prepares for this `release` with the number `up_to`, which is about to be sent. Returns whether the nodes must
    /// publish it, and a function to call once it was sent.
    pub(in crate::redlock) fn before_release(
        self: Arc<Self>,
        up_to: u64,
        release: Command,
    ) -> (bool, AfterRelease) {
        let now = self.clock.now();
        let mut state = self.state.lock();
        let mut at = state.record_release(now);
        let first = state.first_waiter();
        // With tickets, the next waiter may be one of another process, so each release is published.
        let ticket = first.as_ref().and_then(|(_, waiter)| waiter.ticket.clone());
        let keeps = ticket.is_none() && state.fairness.may_keep(now);
        if keeps {
            state.fairness.kept(now, true);
        } else if ticket.is_none() {
            at = now + state.fairness.end_period();
            state.paused_until = at;
        }
        let Some((position, Waiter { request, .. })) = first else {
            self.releases.lock().record_own(up_to);
            return (true, Box::new(|| ()));
        };
        let sends = state.trying.is_none() && at <= now;
        if sends {
            state.trying = Some(position);
            state.try_at = None;
        }
        let is_published = !(keeps && sends);
        if is_published {
            self.releases.lock().record_own(up_to);
        } else {
            state.unpublished = Some(release);
        }
        drop(state);
        let after_release = move || {
            // Nodes that did not have the lock accept only higher tokens now.
            let above = Some(FencingToken::new(up_to));
            let round = || Box::new(Round::send(&request, above, ticket.as_ref()));
            let round = sends.then(round);
            let mut state = self.state.lock();
            match round {
                Some(round) => state.sent = Some((position, round)),
                None => state.try_at = Some(at),
            }
            drop(state);
            self.changed.notify_one();
        };
        (is_published, Box::new(after_release))
    }

    /// Passes a held lock on to the next section of this process, without a request to the nodes. Returns
    /// whether a section has it now.
    pub(in crate::redlock) fn pass_on_locally(&self, grant: &Grant) -> bool {
        let now = self.clock.now();
        let mut state = self.state.lock();
        let Some((position, Waiter { request, joined, .. })) = state.first_waiter() else {
            return false;
        };
        let asked = joined.max(state.last_release);
        let may_keep = state.trying.is_none() && state.fairness.may_keep(now);
        let next = || grant.passed_on(&request, asked);
        let Some(grant) = (request.is_section && may_keep).then(next).flatten() else {
            return false;
        };
        state.fairness.kept(now, false);
        let displaced = state.give(position, Acquired::passed_on(&request, grant), now);
        drop(state);
        drop(displaced);
        true
    }
}
