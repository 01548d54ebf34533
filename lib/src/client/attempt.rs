//! One attempt to acquire a lock: the Redlock algorithm.

mod acquired;
pub(crate) mod first_quorum;
pub(crate) mod freed_permits;
pub(crate) mod pace;
pub(crate) mod request;
pub(crate) mod round;
mod rounds;
pub(crate) mod ticket;
mod undo;

use std::sync::Arc;
use std::sync::atomic::Ordering;

pub(crate) use self::acquired::Acquired;
use self::first_quorum::FirstQuorum;
use self::freed_permits::FreedPermits;
use self::pace::Pace;
use self::request::Request;
use self::round::{Kind, Round};
use self::rounds::{Next, Rounds};
use self::ticket::Ticket;
use super::group::Group;
use super::group::gate::Pass;
use super::heal::Healer;
use crate::entropy::roll;
use crate::error::Error;
use crate::protocol::heal::missed::Missed;
use crate::protocol::quorum::vote_count::{Failure, Won};
use crate::protocol::stored::revocation;
use crate::protocol::wait::progress::FailedAttempt;

/// Makes the attempts on one group of nodes, and keeps what one attempt learns for the next.
pub(crate) struct Proposer {
    pub(crate) group: Arc<Group>,
    pub(crate) healer: Arc<Healer>,
    first_quorum: FirstQuorum,
    pub(crate) freed_permits: Arc<FreedPermits>,
    pub(crate) pace: Pace,
}

impl Proposer {
    pub(crate) fn new(healer: Arc<Healer>) -> Arc<Self> {
        Arc::new(Self {
            group: Arc::clone(&healer.group),
            healer,
            first_quorum: FirstQuorum::default(),
            freed_permits: Arc::default(),
            pace: Pace::default(),
        })
    }
}

/// The first round of an attempt.
pub(crate) enum First<'a> {
    /// It is still to be sent, with the request's ticket if it has one.
    New(Option<&'a Arc<Ticket>>),
    /// The lock's queue has sent it already, such as in one write with the last holder's release.
    Sent(Box<Round>),
}

impl Request {
    /// Makes one attempt. Returns `None` if it failed. `acquire/retry.rs` then tries again, after a delay with jitter.
    pub(crate) async fn attempt(
        self: &Arc<Self>,
        first: First<'_>,
        mut pass: Pass,
        mut has_left: impl FnMut() -> bool,
    ) -> Option<Acquired> {
        let (clock, drift) = (&self.group().clock, self.group().settings.drift);
        // 1. Read the clock, and 2. ask the nodes for the lock.
        let ask = |kind, ticket: Option<&Arc<Ticket>>| Round::send(self, kind, ticket, clock.now());
        let mut round = match first {
            First::New(ticket) => ask(Kind::First { above: None }, ticket),
            First::Sent(round) => *round,
        };
        let mut rounds = Rounds::begin(self);
        loop {
            // 3. Count the votes, until a majority of the nodes has granted the lock, or can't.
            round.pass = Some(pass);
            let majority = round.count_votes(rounds.keep).await;
            pass = round.pass.take()?;
            pass.took = round.took.or(pass.took);

            // 4. The validity is the lease, less the time since step 1 and a margin for clock drift.
            let valid_until = drift.valid_until(round.started, round.votes.lease());
            let now = clock.now();
            self.proposer.pace.rest_if_slow(
                &self.proposer.group,
                self.spec.want.access(),
                round.started,
                now,
            );
            let is_in_time = valid_until > now + self.spec.min_validity;
            let reason = match majority {
                Ok(Won { token, .. }) if is_in_time && rounds.are_unbroken(now) => {
                    return Some(self.acquired(Won { token, valid_until }, &round));
                }
                Ok(_) => round.came_too_late(),
                Err(reason) => reason,
            };

            // 5. Undo the round on each node that may have taken the lock. So does a return, or a dropped future.
            let ticket = round.ticket.clone();
            match rounds.after(self, &round, reason, &mut has_left).await {
                Next::Fail(reason) => {
                    self.fail(reason, &mut round, pass);
                    let missed = self.missed_release(reason, &round);
                    round.undo();
                    if let Some(missed) = missed {
                        Box::pin(self.healer().pass_on_releases(&self.key, &missed)).await;
                    }
                    return None;
                }
                Next::Again(kind) => {
                    round.undo();
                    round = ask(kind, ticket.as_ref());
                }
                Next::SamePermits(kind) => {
                    rounds.keep_permits_of(round);
                    round = ask(kind, ticket.as_ref());
                }
                Next::Adoptable => return Some(self.adoptable(&round)),
                Next::Abandon => return None,
            }
        }
    }

    /// Where to look for a release that a node has missed, if that may be why this `round` has failed.
    fn missed_release(&self, reason: Failure, round: &Round) -> Option<Missed> {
        let missed = Missed::beside_failure(round.votes.replies())?;
        let is_refused = matches!(reason, Failure::Contended { .. });
        (is_refused && self.healer().searches.begin(&self.key, self.group().clock.now()))
            .then_some(missed)
    }

    /// Waits until the client knows the nodes' time. Each try that no node answers counts as an attempt.
    pub(crate) async fn await_time(&self) -> Result<(), Error> {
        while let Err(Error::Unavailable { report, .. }) = self.group().learn_time().await {
            self.count_attempt();
            self.record_failure(Failure::Unavailable, None);
            let Some(next) = self.next_attempt() else {
                return Err(Error::Unavailable { attempts: self.attempts(), report });
            };
            self.report_waiting();
            tokio::time::sleep(self.group().remaining(next)).await;
        }
        Ok(())
    }

    fn count_attempt(&self) {
        self.progress.lock().schedule.begin(self.group().clock.now());
        if let Some(counter) = &self.state.counter {
            counter.raise(self.attempts());
        }
    }

    /// Ends an attempt whose last `round` has failed.
    fn fail(&self, reason: Failure, round: &mut Round, mut pass: Pass) {
        self.record_failure(reason, Some(round));
        if reason == Failure::Unavailable && !self.spec.want.is_conversion() {
            let failure = self.progress.lock().last_failure.clone();
            pass.record_outage(failure, self.group().settings.patience);
            // After a timeout, the round may still be in the nodes' queues.
            round.pass = (round.took >= Some(self.group().settings.node_timeout)).then_some(pass);
        }
    }

    fn record_failure(&self, reason: Failure, round: Option<&Round>) {
        let (at, roll) = (self.group().clock.now(), roll(&*self.group().entropy));
        let is_revoked = matches!(reason, Failure::Contended { .. })
            && round.is_some_and(|it| revocation::is_refused(it.votes.replies().votes()));
        self.is_revoked.store(is_revoked, Ordering::Relaxed);
        let progress = &mut *self.progress.lock();
        // The time of the attempt uses up no retries.
        progress.schedule.after(reason, at, roll);
        progress.blocks_others |= self.limit_for_others.get().is_some();
        let last = &mut progress.last_failure;
        let is_away = reason == Failure::Unavailable && last.reason == reason;
        let since = if is_away { last.since } else { at };
        let votes = round.map(|it| Arc::new(it.votes.clone()));
        let proposed = round.map_or(0, |it| it.proposed);
        *last = FailedAttempt { reason, votes, at, since, proposed, roll };
    }
}
