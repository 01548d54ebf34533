//! One attempt of a request: its rounds, and the lock that it has acquired.

pub(crate) mod round;
pub(crate) mod tentative;
pub(crate) mod ticket;

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use self::round::{Round, Undo};
use super::gate::Pass;
use super::grant::shared_validity::Validity;
use super::request::{MAX_ROUNDS, Request};
use super::{Grant, Inner, LockRef};
use crate::core::quorum::adoption::{self, Adoption};
use crate::core::quorum::stragglers::Keep;
use crate::core::quorum::vote_count::{Failure, Won};
use crate::core::stored::revocation;
use crate::core::token::FencingToken;
use crate::core::waiting::progress::FailedAttempt;
use crate::core::waiting::token_range::TokenRange;
use crate::entropy::roll;
use crate::error::Error;

impl Request {
    /// Makes one attempt, which begins with this `round`. Returns `None` if it failed.
    ///
    /// It adopts no value once its caller `has_left`: no undo reverses that, and the owner may be releasing the lock.
    pub(super) async fn run_attempt(
        self: &Arc<Self>,
        mut round: Round,
        mut pass: Pass,
        mut has_left: impl FnMut() -> bool,
    ) -> Option<Acquired> {
        let mut keep = {
            let mut progress = self.progress.lock();
            progress.schedule.begin(self.inner.clock.now());
            Keep::first(progress.last_failure.votes.as_deref())
        };
        if let Some(counter) = &self.options.counter {
            counter.raise(self.attempts());
        }
        let mut rounds = 1;
        // Rounds whose slots the present one asks for. If they were undone, others could hold these in between.
        let mut kept: Vec<Round> = Vec::new();
        let reason = loop {
            let result = round.decide(keep).await;
            pass.took = round.took.or(pass.took);
            let has_ended = |round: &Round| round.votes.valid_until() <= self.inner.clock.now();
            let reason = match result {
                Ok(won) if self.is_too_short(won) || kept.first().is_some_and(has_ended) => {
                    // If nodes published that, it would wake this request itself.
                    round.undo.send_all(false);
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
            let must_adopt =
                !round.adopts && adoption::is_needed(round.votes.replies()) == Some(true);
            if must_adopt {
                Box::pin(self.inner.pass_on_own_release(round.undo.hold(), round.votes.replies()))
                    .await;
            }
            if must_adopt && self.options.adoption == Adoption::Deferred {
                return Some(self.adoptable(&round));
            }
            // A round that was undone too soon does not count, nor one that must adopt. Each happens once at most.
            let is_repeated = round.is_undone && (must_adopt || round.votes.is_taken_by_quorum());
            if let Failure::AskAgain { floor } = reason
                && (rounds < MAX_ROUNDS || is_repeated || must_adopt)
            {
                let adopts = round.adopts || must_adopt;
                if adopts && has_left() {
                    return None;
                }
                rounds += u32::from(!(is_repeated || must_adopt));
                keep = if is_repeated { Keep::UntilTimeout } else { keep.next(&round.votes) };
                if let Some(next) = round.with_higher_token(kept.len()) {
                    round.is_replaced = true;
                    kept.push(std::mem::replace(&mut round, next));
                    continue;
                }
                // This undoes the last rounds before the next one.
                kept.clear();
                drop(round);
                round = Round::send_again(self, floor, ticket.as_ref(), adopts);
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
        self.record_failure(reason, Some(&round));
        if reason == Failure::Unavailable && self.options.conversion.is_none() {
            let failure = self.progress.lock().last_failure.clone();
            pass.end_in_outage(failure);
        }
        None
    }

    /// Waits until the client knows the nodes' time. Each try that no node answers counts as an attempt.
    pub(super) async fn await_time(&self) -> Result<(), Error> {
        while let Err(Error::Unavailable { report, .. }) = self.inner.learn_time().await {
            self.progress.lock().schedule.begin(self.inner.clock.now());
            if let Some(counter) = &self.options.counter {
                counter.raise(self.attempts());
            }
            self.record_failure(Failure::Unavailable, None);
            let Some(next) = self.next_attempt() else {
                return Err(Error::Unavailable { attempts: self.attempts(), report });
            };
            self.report_waiting();
            tokio::time::sleep(self.inner.remaining(next)).await;
        }
        Ok(())
    }

    fn is_too_short(&self, won: Won) -> bool {
        let least = self.options.min_validity;
        !least.is_zero() && self.inner.remaining(won.valid_until) <= least
    }

    fn record_failure(&self, reason: Failure, round: Option<&Round>) {
        let (at, roll) = (self.inner.clock.now(), roll(&*self.inner.entropy));
        let is_revoked = matches!(reason, Failure::Contended { .. })
            && round.is_some_and(|it| revocation::is_refused(it.votes.replies().votes()));
        self.is_revoked.store(is_revoked, Ordering::Relaxed);
        let progress = &mut *self.progress.lock();
        // The time of the attempt uses up no retries.
        progress.schedule.after(reason, at, roll);
        let last = &mut progress.last_failure;
        let is_away = reason == Failure::Unavailable && last.reason == reason;
        let since = if is_away { last.since } else { at };
        let votes = round.map(|it| Arc::new(it.votes.clone()));
        let proposed = round.map_or(0, |it| it.proposed);
        *last = FailedAttempt { reason, votes, at, since, proposed, roll };
    }

    /// The result of a request that could adopt its owner's lock by this round. It holds nothing.
    fn adoptable(&self, round: &Round) -> Acquired {
        let won = Won { token: FencingToken::ZERO, valid_until: round.votes.valid_until() };
        let mut lock = self.acquired(won, round);
        lock.source = Some(Source::Adoptable);
        lock
    }

    fn acquired(&self, won: Won, round: &Round) -> Acquired {
        let lease = self.options.lease_time();
        let undo = Arc::clone(&round.undo);
        let (replies, slots) = (round.votes.replies(), round.votes.replies().agreed_slots());
        let grant = Grant {
            resource: self.name.clone(),
            key: self.key.clone(),
            share: slots.cloned(),
            min_hold: self.min_hold(),
            owner: self.owner.clone(),
            token: won.token,
            number: undo.call.number(),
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
}

/// An acquired lock that the caller has not taken yet. If it is dropped, it is undone, or released if a section passed it
/// on.
pub(crate) struct Acquired {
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
    /// Nowhere yet: the request has [deferred](Adoption::Deferred) its adoption.
    Adoptable,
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

    /// The grant that [`Self::take`] returns.
    pub(super) const fn grant(&self) -> &Grant {
        &self.grant
    }

    /// The id of the request that acquired the lock on the nodes.
    pub(super) fn request(&self) -> Option<u64> {
        let Some(Source::Round(undo)) = &self.source else { return None };
        Some(undo.call.request())
    }

    /// Whether another request must adopt the lock before it can be taken.
    pub(super) const fn is_adoptable(&self) -> bool {
        matches!(self.source, Some(Source::Adoptable))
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
            Some(Source::Round(round)) => round.send_all(true),
            Some(Source::Section(inner)) => {
                inner.release_in_background(&LockRef::from(&self.grant));
            }
            Some(Source::Adoptable) | None => {}
        }
    }
}
