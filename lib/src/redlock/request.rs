//! An acquire request: its parameters, its retry plan and its attempts.
//!
//! Invariant: a request knows the last attempt that failed, also if another waiter of this process made it. So its
//! error is up to date.

mod sharing;

use std::iter::repeat;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::Notify;

use super::cleanup::RETRY_FOR;
use super::round::{Round, Undo};
use super::shared_validity::Validity;
use super::ticket::length_if_full;
use super::{Grant, Inner, LockRef, quorum};
use crate::clock::Moment;
use crate::config::AcquireOptions;
use crate::core::command::Command;
use crate::core::names::{OwnerId, Resource};
use crate::core::progress::{FailedAttempt, Progress};
use crate::core::schedule::{Plan, Schedule};
use crate::core::share::{Access, Part};
use crate::core::token_range::TokenRange;
use crate::core::vote_count::{Failure, Won};
use crate::core::wait_queue::Demand;
use crate::entropy::roll;
use crate::error::Error;
use crate::observer::{Event, Trace};

/// The most rounds of one attempt.
pub(super) const MAX_ROUNDS: u32 = 4;

pub(super) struct Request {
    pub(super) inner: Arc<Inner>,
    /// The name that the caller gave.
    pub(super) name: Resource,
    /// Its key on the nodes.
    pub(super) key: Resource,
    pub(super) owner: OwnerId,
    pub(super) options: AcquireOptions,
    /// A random number.
    pub(super) id: u64,
    /// Whether the lock is for a section of `with_lock`, which can pass it on without the nodes.
    pub(super) is_section: bool,
    /// Traces the commands to the nodes, also those that the queue's task sends.
    pub(super) trace: Option<Arc<dyn Trace>>,
    pub(super) progress: Mutex<Progress>,
    /// Notified when the request may have the lock, or has left the queue.
    pub(super) changed: Notify,
    /// Its place among the waiters, unless it has a ticket.
    priority: OnceLock<u64>,
    /// Set once an attempt has shown that later readers or permits could starve the request.
    pub(super) limit_for_others: OnceLock<u16>,
    /// Whether a node has reported that permits of format 2 may be held.
    counts_old_permits: AtomicBool,
    /// Whether nodes have given a round different slots.
    had_other_slots: AtomicBool,
}

impl Request {
    pub(super) fn new(
        inner: &Arc<Inner>,
        (name, key): (Resource, Resource),
        options: AcquireOptions,
        is_section: bool,
    ) -> Arc<Self> {
        let now = inner.clock.now();
        let plan = Plan {
            retries: options.most_retries(),
            delay: options.delay,
            jitter: options.jitter,
            deadline: options.wait.map(|wait| now + wait),
        };
        Arc::new(Self {
            inner: Arc::clone(inner),
            name,
            key,
            owner: inner.owner_id(&options),
            id: inner.entropy.bits(),
            // Sections share one owner id, and each ends when its work does.
            is_section: is_section
                && options.owner.is_none()
                && !options.fifo
                && options.min_hold.is_zero(),
            trace: inner.follow(),
            progress: Mutex::new(Progress {
                schedule: Schedule::new(plan, now),
                last_failure: FailedAttempt {
                    since: now,
                    ..FailedAttempt::behind_others(None, Moment::default())
                },
                patience: inner.settings.patience,
            }),
            changed: Notify::new(),
            priority: OnceLock::new(),
            limit_for_others: OnceLock::new(),
            counts_old_permits: AtomicBool::new(false),
            had_other_slots: AtomicBool::new(false),
            options,
        })
    }

    /// Reports that the caller waits. Only the first call of an acquire has an effect.
    pub(super) fn report_waiting(&self) {
        if !self.options.has_waited.swap(true, Ordering::Relaxed) {
            self.inner.event(&Event::Waiting);
        }
    }

    /// Makes one attempt, which begins with this `round`. Returns `None` if it failed.
    pub(super) async fn run_attempt(self: &Arc<Self>, mut round: Round) -> Option<Acquired> {
        self.progress.lock().schedule.begin(self.inner.clock.now());
        if let Some(counter) = &self.options.counter {
            counter.raise(self.attempts());
        }
        let mut rounds = 1;
        // Rounds whose slots the present one asks for. If they were undone, others could hold these in between.
        let mut kept: Vec<Round> = Vec::new();
        let reason = loop {
            let result = round.decide().await;
            let has_ended = |round: &Round| round.votes.valid_until() <= self.inner.clock.now();
            let reason = match result {
                Ok(won) if self.is_too_short(won) || kept.first().is_some_and(has_ended) => {
                    self.give_back(&round);
                    Failure::Late
                }
                Ok(won) => return Some(self.acquired(won, &round)),
                Err(reason) => reason,
            };
            let ticket = round.ticket.clone();
            if let Some(ticket) = &ticket {
                ticket.record(&round.votes);
            }
            self.learn(round.votes.replies(), reason);
            if let Failure::AskAgain { floor } = reason
                && rounds < MAX_ROUNDS
            {
                rounds += 1;
                if let Some(next) = round.with_higher_token(kept.len()) {
                    kept.push(std::mem::replace(&mut round, next));
                    continue;
                }
                // This undoes the last rounds before the next one.
                kept.clear();
                drop(round);
                round = Round::send(self, floor, ticket.as_ref());
                continue;
            }
            let is_refused = ticket.is_some_and(|ticket| ticket.accepted().is_none());
            break match reason {
                // Other clients try at the same time: all tokens were too low, or no quorum accepted the ticket.
                Failure::AskAgain { .. } => Failure::Contended { free_in: None, split: true },
                Failure::Contended { .. } if is_refused => {
                    Failure::Contended { free_in: None, split: true }
                }
                reason => reason,
            };
        };
        self.record_failure(reason, &round);
        None
    }

    fn is_too_short(&self, won: Won) -> bool {
        let least = self.options.min_validity;
        !least.is_zero() && self.inner.remaining(won.valid_until) <= least
    }

    /// Undoes a round that was won. Nodes don't publish that, since it would wake this request itself.
    fn give_back(&self, round: &Round) {
        let (resource, owner) = (round.undo.key.clone(), self.owner.clone());
        let undo = Command::Undo { resource, owner, call: round.undo.call, publish: false };
        let retry_for = RETRY_FOR + self.options.lease_time();
        for node in 0..self.inner.nodes.len() {
            self.inner.cleanup.send(node, undo.clone(), retry_for, self.trace.as_ref());
        }
    }

    fn record_failure(&self, reason: Failure, round: &Round) {
        let (at, roll) = (self.inner.clock.now(), roll(&*self.inner.entropy));
        let progress = &mut *self.progress.lock();
        // The time of the attempt uses up no retries.
        progress.schedule.after(reason, at, roll);
        let last = &mut progress.last_failure;
        let is_away = reason == Failure::Unavailable && last.reason == reason;
        let since = if is_away { last.since } else { at };
        let votes = Some(Arc::new(round.votes.clone()));
        *last = FailedAttempt { reason, votes, at, since, proposed: round.proposed, roll };
    }

    fn acquired(&self, won: Won, round: &Round) -> Acquired {
        let lease = self.options.lease_time();
        let undo = Arc::clone(&round.undo);
        let (replies, slots) = (round.votes.replies(), round.votes.replies().agreed_slots());
        let entry = slots.map(|slots| self.key.with_part(Part::Entry((**slots).clone())));
        let grant = Grant {
            resource: self.name.clone(),
            key: entry.unwrap_or_else(|| self.key.clone()),
            owner: self.owner.clone(),
            token: won.token,
            validity: Validity::new(won.valid_until, undo.call.number()),
            attempts: self.attempts(),
            clock: Arc::clone(&self.inner.clock),
            permit: slots.and_then(|slots| slots.numbers.first().copied().map(u32::from)),
            parts: Arc::default(),
            tokens: Arc::default(),
            next_tokens: self.is_section.then_some(TokenRange { proposed: round.proposed, lease }),
        };
        let min_validity = self.options.min_validity;
        Acquired {
            grant,
            min_validity,
            has_format_3: replies.has_format_3(),
            has_old_permits: self.counts_old_permits.load(Ordering::Relaxed),
            source: Some(Source::Round(undo)),
        }
    }

    /// The number of attempts to report: at most 1 + the caller's retries.
    pub(super) fn attempts(&self) -> u32 {
        let made = self.progress.lock().schedule.attempts();
        let retries = self.options.reported_retries.unwrap_or(u32::MAX);
        made.min(retries.saturating_add(1))
    }

    /// When the last attempt is due.
    pub(super) fn end(&self) -> Moment {
        self.progress.lock().schedule.end()
    }

    /// When to try again. `None` if the request must give up.
    pub(super) fn next_attempt(&self) -> Option<Moment> {
        self.progress.lock().next_attempt()
    }

    /// How much of the lock the request needs.
    pub(super) fn demand(&self) -> Demand {
        match self.options.access {
            None | Some(Access::Upgrade) => Demand::Exclusive,
            Some(Access::Read | Access::UpgradableRead) => Demand::Shared,
            Some(Access::Permits { count, total }) => {
                Demand::Permits { count: count.into(), total: total.into() }
            }
        }
    }

    /// The error for a request that failed, from the last attempt.
    pub(super) fn error(&self) -> Error {
        let (attempts, inner) = (self.attempts(), &self.inner);
        let FailedAttempt { reason, votes, at, .. } = self.progress.lock().last_failure.clone();
        let replies = votes.iter().flat_map(|votes| votes.replies().counted());
        let report = quorum::report(&inner.nodes, replies.chain(repeat(None)));
        if let Some(length) = votes.and_then(|votes| length_if_full(&votes, inner.quorum())) {
            return Error::QueueFull { attempts, length, report };
        }
        match reason {
            Failure::Contended { free_in, .. } => {
                let age = inner.clock.now().saturating_since(at);
                let retry_after = free_in.map(|left| left.saturating_sub(age));
                Error::Contended { attempts, retry_after, report }
            }
            Failure::NotALock if self.options.conversion.is_some() => Error::NotHeld { report },
            Failure::NotALock => Error::NotALock { attempts, report },
            Failure::AskAgain { .. } | Failure::Unavailable | Failure::Late => {
                Error::Unavailable { attempts, report }
            }
        }
    }
}

/// An acquired lock that the caller has not taken yet. If it is dropped, it is undone, or released if a section passed it
/// on.
pub(super) struct Acquired {
    grant: Grant,
    min_validity: Duration,
    /// Whether any node that answered has format 3.
    pub(super) has_format_3: bool,
    /// Whether permits of format 2 may be held beside this entry.
    pub(super) has_old_permits: bool,
    /// `None` once the lock was taken.
    source: Option<Source>,
}

/// Where an acquired lock came from.
enum Source {
    Round(Arc<Undo>),
    /// Another section of this client.
    Section(Arc<Inner>),
}

impl Acquired {
    /// A lock that another section has passed on.
    pub(super) fn passed_on(request: &Request, grant: Grant) -> Self {
        let source = Some(Source::Section(Arc::clone(&request.inner)));
        Self {
            grant,
            min_validity: request.options.min_validity,
            has_format_3: false,
            has_old_permits: false,
            source,
        }
    }

    /// Takes the lock, which the caller must release.
    pub(super) fn take(mut self) -> Grant {
        if let Some(Source::Round(round)) = self.source.take() {
            round.taken(&self.grant);
        }
        self.grant.clone()
    }

    /// Whether the lock still has the validity that the request needs.
    pub(super) fn is_valid(&self) -> bool {
        self.grant.remaining() > self.min_validity
    }
}

impl Drop for Acquired {
    fn drop(&mut self) {
        match self.source.take() {
            Some(Source::Round(round)) => round.send_all(),
            Some(Source::Section(inner)) => {
                inner.release_in_background(LockRef::from(&self.grant));
            }
            None => {}
        }
    }
}
