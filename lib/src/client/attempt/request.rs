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
use crate::entropy::roll;
use crate::error::Error;
use crate::names::Resource;
use crate::observer::{Event, Trace};
use crate::protocol::acquire::view::Goal;
use crate::protocol::quorum::vote_count::{Failure, VoteCount};
use crate::protocol::shared::PermitNumbers;
use crate::protocol::stored::minimum::whole_millis;
use crate::protocol::stored::revocation;
use crate::protocol::vote::{Fault, FaultKind, Report, Vote};
use crate::protocol::wait::progress::{FailedAttempt, Progress};
use crate::protocol::wait::schedule::Schedule;

/// The name that the caller gave, and its key on the nodes.
pub(crate) type Names = (Resource, Resource);

pub(crate) struct Request {
    pub(crate) proposer: Arc<Proposer>,
    /// The name that the caller gave.
    pub(crate) name: Resource,
    pub(crate) goal: Goal,
    pub(crate) spec: Box<Spec>,
    pub(crate) state: CallState,
    pub(crate) began: Moment,
    /// The sequence number of its last round, if a node's highest token has put that ahead of the clock.
    pub(super) last_number: AtomicU64,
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
    pub(super) conversions: AtomicU32,
}

impl Request {
    pub(crate) fn new(
        proposer: &Arc<Proposer>,
        (name, key): Names,
        spec: Box<Spec>,
        state: CallState,
    ) -> Arc<Self> {
        let (group, now) = (&proposer.group, proposer.group.now());
        Arc::new(Self {
            proposer: Arc::clone(proposer),
            name,
            began: now,
            goal: Goal {
                key,
                owner: spec.owner_id(group),
                id: spec.renews().unwrap_or_else(|| group.entropy.bits()),
                want: spec.want,
                share: spec.want.access().map(PermitNumbers::any).map(Arc::new),
                min_hold: if let Minimum::OnNodes(time) = spec.minimum {
                    whole_millis(time)
                } else {
                    Duration::ZERO
                },
                min_validity: spec.min_validity,
                adoption: spec.adoption(),
                is_writer: spec.is_writer,
                renews: spec.renews().is_some(),
                shares_owner: spec.owner.is_some(),
                has_retries: spec.wait.most_retries() > 0,
                fifo: spec.fifo,
            },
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

    /// Waits until the client knows the nodes' time. Each try that no node answers counts as an attempt.
    pub(crate) async fn await_time(&self) -> Result<(), Error> {
        while let Err(Error::Unavailable { report, .. }) = self.group().learn_time().await {
            self.count_attempt(self.group().now());
            self.record_failure(Failure::Unavailable, None, 0);
            let Some(next) = self.next_attempt() else {
                return Err(Error::Unavailable { attempts: self.attempts(), report });
            };
            self.report_waiting();
            tokio::time::sleep(self.group().remaining(next)).await;
        }
        Ok(())
    }

    pub(super) fn count_attempt(&self, now: Moment) {
        self.progress.lock().schedule.begin(now);
        if let Some(counter) = &self.state.counter {
            counter.raise(self.attempts());
        }
    }

    /// Records an attempt that has failed, with the `votes` of its last round and the event index of that.
    pub(super) fn record_failure(
        &self,
        reason: Failure,
        votes: Option<Arc<VoteCount>>,
        proposed: u64,
    ) {
        let (at, roll) = (self.group().now(), roll(&*self.group().entropy));
        let is_revoked = matches!(reason, Failure::Contended { .. })
            && votes.as_ref().is_some_and(|it| revocation::is_refused(it.replies().votes()));
        self.is_revoked.store(is_revoked, Ordering::Relaxed);
        let holder = votes.as_ref().and_then(|votes| votes.replies().holder());
        let progress = &mut *self.progress.lock();
        // The time of the attempt uses up no retries.
        progress.schedule.after(reason, at, roll);
        progress.blocks_others |= self.limit_for_others.get().is_some();
        let last = &mut progress.last_failure;
        let is_away = reason == Failure::Unavailable && last.reason == reason;
        let since = if is_away { last.since } else { at };
        *last = FailedAttempt { reason, votes, holder, at, since, proposed, roll };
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
        let Some(FailedAttempt { reason, votes, holder, at, .. }) = last else {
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
                    let goes_on = self.goal.tries_once() && !self.spec.wait.is_single_try();
                    self.leaves_reservation.store(place.continues() || goes_on, Ordering::Relaxed);
                }
                let age = group.clock.now().saturating_since(at);
                let retry_after = free_in.map(|left| left.saturating_sub(age));
                Error::Contended { attempts, retry_after, report: Report { holder, ..report } }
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
