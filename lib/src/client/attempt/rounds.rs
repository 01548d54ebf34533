//! What follows a round that has not acquired the lock: another round of the same attempt, or its end.
//!
//! An attempt has more rounds if plain commands are not enough, if the token or the ticket was too low, or if the owner
//! has the lock already.

use std::sync::Arc;

use super::request::{MAX_ROUNDS, Request};
use super::round::{Kind, Round};
use crate::clock::Moment;
use crate::protocol::quorum::adoption;
use crate::protocol::quorum::adoption::{Adoption, Wanted};
use crate::protocol::quorum::stragglers::Keep;
use crate::protocol::quorum::vote_count::Failure;

/// The rounds of one attempt so far.
pub(super) struct Rounds {
    count: u32,
    /// How long the next one keeps its values while it waits for slow nodes.
    pub(super) keep: Keep,
    /// Rounds whose permits the present one asks for. If they were undone, others could hold these in between.
    kept: Vec<Round>,
    wanted: Wanted,
}

pub(super) enum Next {
    /// Another round, after this one is undone.
    Again(Kind),
    /// Another round for the permits of this one, which is [kept](Rounds::keep_permits_of).
    SamePermits(Kind),
    /// The owner has the lock already, and the request has [deferred](Adoption::Deferred) its adoption.
    Adoptable,
    /// The caller has left.
    Abandon,
    Fail(Failure),
}

impl Rounds {
    /// Counts an attempt of the request, whose first round was sent.
    pub(super) fn begin(request: &Request) -> Self {
        request.count_attempt();
        let keep = Keep::first(request.progress.lock().last_failure.votes.as_deref());
        Self { count: 1, keep, kept: Vec::new(), wanted: Wanted::Any }
    }

    /// Whether the permits of the present round have been taken without a gap.
    pub(super) fn are_unbroken(&self, now: Moment) -> bool {
        self.kept.first().is_none_or(|first| first.votes.valid_until() > now)
    }

    pub(super) fn keep_permits_of(&mut self, mut round: Round) {
        round.is_replaced = true;
        self.kept.push(round);
    }

    /// Chooses what follows this `round`. No round adopts a value once the caller `has_left`: no undo reverses that, and
    /// the owner may be releasing the lock.
    pub(super) async fn after(
        &mut self,
        request: &Arc<Request>,
        round: &Round,
        reason: Failure,
        has_left: impl FnOnce() -> bool,
    ) -> Next {
        let replies = round.votes.replies();
        let has_low_ticket =
            round.ticket.as_ref().is_some_and(|ticket| ticket.record(&round.votes));
        request.learn(replies, reason);
        let must_adopt = !round.adopts && adoption::is_needed(replies) == Some(true);
        if must_adopt {
            Box::pin(request.healer().pass_on_own_release(round.undo.hold(), replies)).await;
            if request.spec.adoption() == Adoption::Deferred {
                return Next::Adoptable;
            }
        }
        let wants_others = self.wanted.follow(replies, matches!(reason, Failure::Contended { .. }));
        // A round that was undone too soon does not count, nor one that must adopt. Each happens once at most. Nor does
        // one that changes which permits are wanted.
        let is_repeated = round.is_undone && (must_adopt || round.votes.is_taken_by_quorum());
        let counts = !is_repeated && !must_adopt && !wants_others;
        let floor = match reason {
            Failure::AskAgain { floor } if self.count < MAX_ROUNDS || !counts => floor,
            Failure::Contended { .. } if wants_others => None,
            Failure::Contended { .. }
                if has_low_ticket
                    && self.count < MAX_ROUNDS
                    && request.spec.wait.most_retries() > 0 =>
            {
                None
            }
            reason => return Next::Fail(of_attempt(round, reason)),
        };
        let adopts = round.adopts || must_adopt;
        if adopts && has_left() {
            return Next::Abandon;
        }
        self.count += u32::from(counts);
        self.keep = if is_repeated { Keep::UntilTimeout } else { self.keep.next(&round.votes) };
        if let Some(kind) = round.with_higher_token(self.kept.len()) {
            return Next::SamePermits(kind);
        }
        // This undoes the earlier rounds.
        self.kept.clear();
        let (above, permits) = (floor.max(round.token_if_repeated()), self.wanted.permits());
        Next::Again(Kind::Again { above, adopts, permits })
    }
}

/// Why an attempt has failed, by its last round.
fn of_attempt(round: &Round, reason: Failure) -> Failure {
    let is_refused = round.ticket.as_ref().is_some_and(|ticket| ticket.accepted().is_none());
    // Other clients try at the same time: all tokens were too low, or no quorum accepted the ticket.
    let collision = Failure::Contended { free_in: None, split: true };
    match reason {
        Failure::AskAgain { .. } => collision,
        Failure::Contended { .. } if is_refused => collision,
        reason => reason,
    }
}
