//! An acquire request: its parameters, its retry plan and its error.
//!
//! Invariant: a request knows the last attempt that failed, also if another waiter of this process made it. So its
//! error is up to date.

mod giving_way;
mod passes;
mod sharing;

use std::iter::repeat;
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::Notify;

use super::Proposer;
use crate::client::group::Group;
use crate::client::heal::Healer;
use crate::client::spec::{CallState, Minimum, Role, Spec};
use crate::clock::Moment;
use crate::error::Error;
use crate::names::{OwnerId, Resource};
use crate::observer::{Event, Trace};
use crate::protocol::quorum::vote_count::{Failure, VoteCount};
use crate::protocol::stored::minimum::whole_millis;
use crate::protocol::vote::{Fault, FaultKind, Vote};
use crate::protocol::wait::progress::{FailedAttempt, Progress};
use crate::protocol::wait::schedule::Schedule;

/// The most rounds of one attempt, besides one that was undone too soon.
pub(crate) const MAX_ROUNDS: u32 = 4;

/// The name that the caller gave, and its key on the nodes.
pub(crate) type Names = (Resource, Resource);

pub(crate) struct Request {
    pub(crate) proposer: Arc<Proposer>,
    /// The name that the caller gave.
    pub(crate) name: Resource,
    /// Its key on the nodes.
    pub(crate) key: Resource,
    pub(crate) owner: OwnerId,
    pub(crate) spec: Spec,
    pub(crate) state: CallState,
    pub(crate) began: Moment,
    /// A random number.
    pub(crate) id: u64,
    /// The sequence number of its last round, if a node's highest token has put that ahead of the clock.
    pub(crate) last_number: AtomicU64,
    /// Traces the commands to the nodes, also those that the queue's task sends.
    pub(crate) trace: Option<Arc<dyn Trace>>,
    pub(crate) progress: Mutex<Progress>,
    /// Whether the nodes have refused its last own attempt, since the owner holds the lock and is revoked.
    pub(crate) is_revoked: AtomicBool,
    /// Whether an attempt has got no turn on the nodes in time.
    pub(crate) has_missed_turn: AtomicBool,
    /// Whether it has only read the lock in place of its first attempt.
    has_looked: AtomicBool,
    /// Whether it has waited, unless its `state` records that.
    has_waited: AtomicBool,
    /// Whether it has ended, and leaves its reservation to the next request of its waiter.
    pub(crate) leaves_reservation: AtomicBool,
    /// Notified when the request may have the lock, or has left the queue.
    pub(crate) changed: Notify,
    /// Its place among the waiters, unless it has a ticket.
    priority: OnceLock<u64>,
    /// Set once an attempt has shown that later readers or permits could starve the request.
    pub(crate) limit_for_others: OnceLock<u16>,
    /// The rounds of its downgrade that a node may have executed. No undo restores the writer there, so the caller must
    /// not get a refusal.
    conversions: AtomicU32,
}

impl Request {
    pub(crate) fn new(
        proposer: &Arc<Proposer>,
        (name, key): Names,
        spec: Spec,
        state: CallState,
    ) -> Arc<Self> {
        let (group, now) = (&proposer.group, proposer.group.now());
        Arc::new(Self {
            proposer: Arc::clone(proposer),
            name,
            key,
            began: now,
            owner: spec.owner_id(group),
            id: spec.renews().unwrap_or_else(|| group.entropy.bits()),
            last_number: AtomicU64::new(0),
            trace: group.follow(),
            progress: Mutex::new(Progress {
                schedule: Schedule::new(spec.wait.plan(now), now),
                last_failure: FailedAttempt {
                    since: now,
                    ..FailedAttempt::behind_others(None, Moment::default())
                },
                patience: group.settings.patience,
                blocks_others: spec.holds_something(),
            }),
            is_revoked: AtomicBool::new(false),
            has_missed_turn: AtomicBool::new(false),
            has_looked: AtomicBool::new(false),
            has_waited: AtomicBool::new(false),
            leaves_reservation: AtomicBool::new(false),
            changed: Notify::new(),
            priority: OnceLock::new(),
            limit_for_others: OnceLock::new(),
            conversions: AtomicU32::new(0),
            spec,
            state,
        })
    }

    pub(crate) fn group(&self) -> &Group {
        &self.proposer.group
    }

    pub(crate) fn healer(&self) -> &Arc<Healer> {
        &self.proposer.healer
    }

    /// The minimum hold that the nodes keep.
    pub(crate) fn min_hold(&self) -> Duration {
        match self.spec.minimum {
            Minimum::OnNodes(time) => whole_millis(time),
            Minimum::None | Minimum::ByLease(_) => Duration::ZERO,
        }
    }

    /// Reports that the caller waits. Only the first call of an acquire has an effect.
    pub(crate) fn report_waiting(&self) {
        if !self.waited().swap(true, Ordering::Relaxed) {
            self.group().event(&Event::Waiting);
        }
    }

    pub(crate) fn has_waited(&self) -> bool {
        self.waited().load(Ordering::Relaxed)
    }

    fn waited(&self) -> &AtomicBool {
        self.state.has_waited.as_deref().unwrap_or(&self.has_waited)
    }

    /// The number of attempts to report: at most 1 + the caller's retries.
    pub(crate) fn attempts(&self) -> u32 {
        let made = self.progress.lock().schedule.attempts();
        let most = self.spec.wait.most_reported_attempts();
        made.max(self.has_looked.load(Ordering::Relaxed).into()).min(most)
    }

    /// When the last attempt is due.
    pub(crate) fn end(&self) -> Moment {
        self.progress.lock().schedule.end()
    }

    /// When to try again. `None` if the request must give up.
    pub(crate) fn next_attempt(&self) -> Option<Moment> {
        self.progress.lock().next_attempt().filter(|_| !self.is_revoked.load(Ordering::Relaxed))
    }

    /// Whether the lock is for a section of `with_lock`, which can pass it on without the nodes.
    pub(crate) fn is_section(&self) -> bool {
        self.spec.role == Role::Section
    }

    /// The length of the queue, if the last attempt has found it full.
    pub(crate) fn full_queue(&self) -> Option<u32> {
        let votes = self.progress.lock().last_failure.votes.clone()?;
        length_if_full(&votes, self.group().quorum())
    }

    /// Ends a request that has failed, with the error of its last attempt. Its place in the queue may stay from now on.
    pub(crate) fn give_up(&self) -> Error {
        let (attempts, group) = (self.attempts(), self.group());
        let last = if self.has_missed_turn.load(Ordering::Relaxed) {
            group.gates.attempts.outage()
        } else {
            Some(self.progress.lock().last_failure.clone())
        };
        let Some(FailedAttempt { reason, votes, at, .. }) = last else {
            let vote = Vote::Failed(Fault::unsent(FaultKind::Backlog, ""));
            let report = group.report(repeat(Some(&vote)));
            return Error::Unavailable { attempts, report };
        };
        let replies = votes.iter().flat_map(|votes| votes.replies().counted());
        let report = group.report(replies.chain(repeat(None)));
        let may_have_converted = self.conversions.load(Ordering::Relaxed) > 0;
        if let Some(length) = self.full_queue() {
            return Error::QueueFull { attempts, length, report };
        }
        match reason {
            Failure::Contended { .. } if may_have_converted => {
                Error::Unavailable { attempts, report }
            }
            _ if self.is_revoked.load(Ordering::Relaxed) => Error::Revoked { report },
            Failure::Contended { free_in, .. } => {
                if let Some(place) = &self.state.place {
                    place.time_out();
                    // A request for several locks tries each once, and then waits.
                    let goes_on = self.tries_once() && !self.spec.wait.is_single_try();
                    self.leaves_reservation.store(place.continues() || goes_on, Ordering::Relaxed);
                }
                let age = group.clock.now().saturating_since(at);
                let retry_after = free_in.map(|left| left.saturating_sub(age));
                Error::Contended { attempts, retry_after, report }
            }
            Failure::NotALock if self.spec.want.is_conversion() => Error::NotHeld { report },
            Failure::NotALock => Error::NotALock { attempts, report },
            Failure::AskAgain { .. } | Failure::Unavailable | Failure::Late => {
                Error::Unavailable { attempts, report }
            }
        }
    }
}

/// The length of the queue, if it is full on so many nodes that no quorum can accept another ticket.
fn length_if_full(count: &VoteCount, quorum: usize) -> Option<u32> {
    let votes = count.replies().votes();
    let full = votes.clone().filter_map(|vote| match vote {
        Some(Vote::QueueFull { length }) => Some(*length),
        _ => None,
    });
    (votes.count() - full.clone().count() < quorum).then(|| full.max())?
}
