//! One attempt to acquire a lock, as a [state machine](super::machine). This is the Redlock algorithm.
//!
//! # A plain acquire
//!
//! Suppose that a client asks three nodes for a lock with a lease of 10 s.
//!
//! 1. It notes the time.
//! 2. It proposes a fencing token, and sends each node the command to store the lock, unless the node has it already. This
//!    is one *round* ([`Proposal::into_round`]).
//! 3. It counts the votes, until a majority of the nodes has granted the lock, or no longer can ([`Round::reply`]). A node
//!    grants the lock only if the token is higher than those that it has seen before.
//! 4. Two nodes have granted the lock after 2 ms. The validity is then 10 s, less these 2 ms and a margin for clock drift.
//!    If enough is left, the attempt has won ([`Acquire::after_win`]).
//! 5. Otherwise, the client undoes the round on each node that may have stored the lock ([`Round::undo`]).
//!
//! Any two majorities share a node, and that node keeps the first lock for its whole lease. So no other owner can win within
//! the validity. If the attempt has failed, `wait/schedule.rs` decides when the request makes the next one.
//!
//! # Beyond the plain case
//!
//! Another round follows at once in the same attempt if:
//!
//! - the first round, which uses `SET` and no script, has found the key, but not who holds it;
//! - the token was too low, or with FIFO, the [ticket](TicketState);
//! - the owner has the lock already, so that the next round must [adopt](adoption) it;
//! - the round has asked only the nodes of the last quorum at once, and one of them has not granted the lock.
//!
//! Readers and the holders of permits ask for an entry of the lock instead of all of it, in the same rounds.
//!
//! ```text
//! Proposing ─▶ Voting ─┬─▶ Won
//!     ▲                ▼
//!     └──── (ReadingTombstones) ─▶ Ended
//! ```
//!
//! Invariants:
//! - A round that does not acquire the lock is undone on every node that has taken it, or may still take it. That includes
//!   a round whose caller goes away.
//! - A round that was undone acquires no lock.
//! - No undo reverses an adoption or a downgrade. So no round adopts a value after its caller has left.

pub(crate) mod input;
pub(crate) mod proposal;
mod round;
pub(crate) mod ticket;
pub(crate) mod view;
mod winner;

#[cfg(any(test, feature = "test-util"))]
pub(crate) mod scripted;
#[cfg(test)]
mod stories;

use std::collections::VecDeque;
use std::mem::{replace, take};
use std::sync::Arc;

use self::input::{Input, Needs};
use self::proposal::Proposal;
use self::round::{Round, Undoing};
use self::ticket::TicketState;
use self::view::{AttemptView, Effect, Summary};
use self::winner::Winner;
use super::heal::missed::Missed;
use super::machine::{ClockUpdate, Late, Machine, RoundWait, Work};
use super::quorum::adoption;
use super::quorum::adoption::{Adoption, Wanted};
use super::quorum::replies::Details;
use super::quorum::stragglers::Keep;
use super::quorum::vote_count::{Failure, VoteCount, Won};
use super::shared::PermitNumbers;
use super::stored::entry::RoundId;
use super::token::FencingToken;
use super::vote::Vote;
use crate::time::Moment;

/// The most rounds of one attempt, besides those that [don't count](Acquire::next_proposal).
pub(crate) const MAX_ROUNDS: u32 = 4;

#[derive(Clone, Debug)]
enum State {
    Proposing(Proposal),
    Voting(Round),
    /// The next round would adopt values of the owner. Nodes that have missed their release must get that first.
    ReadingTombstones(Box<Lost>),
    /// A quorum has granted the lock in time.
    Won(Winner),
    Ended,
}

/// A round that has not acquired the lock.
#[derive(Clone, Debug)]
struct Lost {
    round: Round,
    votes: VoteCount,
    reason: Failure,
    /// Whether a higher ticket has kept a quorum from accepting that of the round.
    has_low_ticket: bool,
    must_adopt: bool,
}

/// What a request knows when it begins an attempt.
#[derive(Clone, Debug)]
pub(crate) struct Start {
    /// The first token must be higher than this one.
    pub(crate) above: Option<FencingToken>,
    /// Whether the request has made no attempt yet. It then begins with plain commands, if it can.
    pub(crate) is_fresh: bool,
    /// Whether other clients are known to want the lock.
    pub(crate) is_contended: bool,
    /// How long the first round keeps its values while it waits for slow nodes.
    pub(crate) keep: Keep,
    pub(crate) ticket: Option<TicketState>,
}

#[derive(Clone, Debug)]
pub(crate) enum Outcome {
    /// The caller must either [take](Acquire::take) the lock, or [give it back](Acquire::give_back).
    Won(Granted, Summary),
    /// The owner has the lock already, and the request has [deferred](Adoption::Deferred) its adoption. It holds nothing.
    Adoptable(Granted),
    /// [`Effect::Fail`] has the reason. A node may have missed a release, which the caller should pass on.
    Failed(Option<Missed>),
    /// The caller has left.
    Abandoned,
}

/// What a quorum has granted.
#[derive(Clone, Debug)]
pub(crate) struct Granted {
    pub(crate) round_id: RoundId,
    pub(crate) token: FencingToken,
    pub(crate) valid_until: Moment,
    pub(crate) permits: Option<Arc<PermitNumbers>>,
    /// When its round was proposed, as an event index.
    pub(crate) proposed: u64,
    /// Whether all nodes have granted it, so that [`Acquire::take`] has nothing to do.
    pub(crate) is_everywhere: bool,
}

#[derive(Clone, Debug)]
pub(crate) struct Acquire {
    state: State,
    ticket: Option<TicketState>,
    /// How long the next round keeps its values while it waits for slow nodes.
    keep: Keep,
    /// The rounds that count towards [`MAX_ROUNDS`].
    rounds: u32,
    /// Earlier rounds that have got the permits which the present one asks for. They are undone only at the end, so that
    /// nobody else gets these permits in between.
    kept: Vec<Lost>,
    wanted: Wanted,
    /// Replies that arrive after a round has won, and before `end_round`.
    unread: VecDeque<(usize, Vote, Details)>,
    effects: Vec<Effect>,
}

impl Acquire {
    #[inline]
    pub(crate) fn new(Start { above, is_fresh, is_contended, keep, ticket }: Start) -> Self {
        Self {
            state: State::Proposing(Proposal {
                above,
                is_fresh,
                is_contended,
                ..Proposal::default()
            }),
            ticket,
            keep,
            rounds: 1,
            kept: Vec::new(),
            wanted: Wanted::Any,
            unread: VecDeque::new(),
            effects: Vec::new(),
        }
    }

    /// The caller takes the lock that the attempt has won. Only now is it copied to the nodes that lack it, since no undo
    /// would delete a copy.
    pub(crate) fn take(&mut self) {
        if let State::Won(winner) = &mut self.state {
            winner.take(&mut self.effects);
        }
    }

    /// The caller does not take the lock, so the round is undone. A release would also end the lock of other requests with
    /// the same owner id.
    pub(crate) fn give_back(&mut self, client: &impl AttemptView, now: Moment) {
        if let State::Won(winner) = &self.state {
            self.effects.push(winner.undo(client, true, now));
        }
    }

    /// Step 4, for a round that a quorum has granted.
    #[inline]
    fn after_win(
        &mut self,
        client: &impl AttemptView,
        round: Round,
        votes: VoteCount,
        won: Won,
        now: Moment,
    ) -> Option<Outcome> {
        let granted = round.granted(&votes, won.token);
        let mut winner = Winner::new(client, &round, &granted, votes.replies(), &mut self.effects);
        let summary = round.summary(winner.nodes());
        // Permits that were kept count only if they have been taken without a gap.
        let is_unbroken = self.kept.first().is_none_or(|first| first.votes.valid_until() > now);
        let is_in_time = is_unbroken && won.valid_until > now + client.goal().min_validity;
        if !is_in_time {
            // If nodes published this undo, it would wake the request itself.
            self.effects.extend([Effect::RoundEnded(summary), winner.undo(client, false, now)]);
            return self.after_loss(client, round, votes, Failure::Late, now);
        }
        self.undo_kept(client);
        while let Some((node, vote, details)) = self.unread.pop_front() {
            winner.late_reply(client, (node, &vote, &details), &mut self.effects);
        }
        self.state = State::Won(winner);
        let is_everywhere = summary.granted.count_ones() as usize == client.nodes();
        Some(Outcome::Won(Granted { is_everywhere, ..granted }, summary))
    }

    /// Learns from a round that has not acquired the lock.
    fn after_loss(
        &mut self,
        client: &impl AttemptView,
        round: Round,
        votes: VoteCount,
        reason: Failure,
        now: Moment,
    ) -> Option<Outcome> {
        let (goal, replies) = (client.goal(), votes.replies());
        let mut has_low_ticket = false;
        if let Some(ticket) = &mut self.ticket {
            has_low_ticket = ticket.record(client, &votes);
            self.effects.push(Effect::NoteTicket(ticket.turn));
        }
        if goal.is_downgrade() && !replies.votes().any(|it| it.is_none_or(Vote::may_be_taken)) {
            self.effects.push(Effect::NotConverted);
        }
        if matches!(reason, Failure::Contended { .. }) {
            self.effects.extend(goal.limit_for_others(replies).map(Effect::Reserve));
        }
        let must_adopt = !round.adopts && adoption::is_needed(replies) == Some(true);
        let lost = Lost { round, votes, reason, has_low_ticket, must_adopt };
        if must_adopt {
            self.state = State::ReadingTombstones(lost.into());
            return None;
        }
        self.undo_and_continue(client, lost, now)
    }

    /// Step 5: undoes a round, and begins the next one if that can help.
    fn undo_and_continue(
        &mut self,
        client: &impl AttemptView,
        lost: Lost,
        now: Moment,
    ) -> Option<Outcome> {
        let outcome = if lost.must_adopt && client.goal().adoption == Adoption::Deferred {
            Some(Outcome::Adoptable(lost.round.granted(&lost.votes, FencingToken::ZERO)))
        } else {
            let Some(proposal) = self.next_proposal(client, &lost) else {
                return Some(self.fail(client, lost, now));
            };
            if proposal.adopts && !client.is_wanted() {
                Some(Outcome::Abandoned)
            } else if let Some(same) = self.for_same_permits(client, &lost) {
                self.state = State::Proposing(same);
                self.kept.push(lost);
                return None;
            } else {
                let above = proposal.above.max(lost.round.token_if_repeated(client, now));
                self.state = State::Proposing(Proposal { above, ..proposal });
                None
            }
        };
        self.undo_kept(client);
        self.effects.extend(lost.round.undo(client, &lost.votes, Undoing::Lost));
        outcome
    }

    /// The round that follows one that is `lost`. `None` if the attempt has failed.
    fn next_proposal(&mut self, client: &impl AttemptView, lost: &Lost) -> Option<Proposal> {
        let Lost { round, votes, reason, has_low_ticket, must_adopt } = lost;
        let wants_others =
            self.wanted.follow(votes.replies(), matches!(reason, Failure::Contended { .. }));
        // A round that was undone too soon does not count, nor one that must adopt. Each happens once at most. Nor does
        // one that changes which permits are wanted.
        let is_repeated = round.is_undone && (*must_adopt || votes.is_taken_by_quorum());
        let counts = !is_repeated && !must_adopt && !wants_others;
        let has_rounds = self.rounds < MAX_ROUNDS;
        let above = match *reason {
            Failure::AskAgain { floor } if has_rounds || !counts => floor,
            Failure::Contended { .. } if wants_others => None,
            Failure::Contended { .. }
                if *has_low_ticket && has_rounds && client.goal().has_retries =>
            {
                None
            }
            _ => return None,
        };
        self.rounds += u32::from(counts);
        self.keep = if is_repeated { Keep::UntilTimeout } else { self.keep.next(votes) };
        let (adopts, permits) = (round.adopts || *must_adopt, self.wanted.permits());
        Some(Proposal { above, adopts, permits, ..Proposal::default() })
    }

    /// For readers and permits: the round for the permits that a quorum has given the `lost` one, whose token was too low.
    fn for_same_permits(&self, client: &impl AttemptView, lost: &Lost) -> Option<Proposal> {
        // After an undo, others may have held the permits.
        let floor = lost.votes.floor_of_takers().filter(|_| !lost.round.is_undone)?;
        // Others may have seen the same floor. A wider spread would push all tokens ahead of the clocks.
        let spread = client.random() % (32 << (3 * self.kept.len()));
        Some(Proposal {
            above: Some(FencingToken::new(floor.as_u64() + spread)),
            adopts: lost.round.adopts,
            permits: Some(lost.votes.replies().agreed_permits()?.numbers.clone()),
            is_above_floors: true,
            ..Proposal::default()
        })
    }

    /// Ends the attempt after its last round.
    fn fail(&mut self, client: &impl AttemptView, lost: Lost, now: Moment) -> Outcome {
        let Lost { round, votes, reason, .. } = lost;
        let is_refused = self.ticket.as_ref().is_some_and(|ticket| !ticket.turn.accepted);
        // Other clients try at the same time: all tokens were too low, or no quorum accepted the ticket.
        let collision = Failure::Contended { free_in: None, split: true };
        let reason = match reason {
            Failure::AskAgain { .. } => collision,
            Failure::Contended { .. } if is_refused => collision,
            reason => reason,
        };
        let is_contended = matches!(reason, Failure::Contended { .. });
        let missed = Missed::beside_failure(votes.replies()).filter(|_| is_contended);
        let undo = round.undo(client, &votes, Undoing::Failed(now));
        let (votes, proposed, took) = (Arc::new(votes), round.proposed, round.took);
        self.effects.push(Effect::Fail { reason, votes, proposed, took });
        self.effects.extend(undo);
        self.undo_kept(client);
        Outcome::Failed(missed)
    }

    fn undo_kept(&mut self, client: &impl AttemptView) {
        for Lost { round, votes, .. } in take(&mut self.kept) {
            self.effects.extend(round.undo(client, &votes, Undoing::Replaced));
        }
    }
}

impl<C: AttemptView> Machine<C> for Acquire {
    type Count = VoteCount;
    type Needs = Needs;
    type Input = Input;
    type Effect = Effect;
    type Outcome = Outcome;

    #[inline]
    fn needs(&self, client: &C) -> Option<Needs> {
        let State::Proposing(proposal) = &self.state else { return None };
        Some(proposal.needs(client.goal(), self.ticket.as_ref()))
    }

    #[inline]
    fn begin_round(&mut self, client: &C, input: Option<Input>, now: Moment) -> (Work, VoteCount) {
        let (proposal, input) = match (&mut self.state, input) {
            (State::ReadingTombstones(lost), _) => return (Work::Read, lost.votes.clone()),
            (State::Proposing(proposal), Some(input)) => (take(proposal), input),
            _ => unreachable!(
                "a round begins only after `end_round` has asked for it, and with its input"
            ),
        };
        let turn = self
            .ticket
            .as_mut()
            .map(|ticket| ticket.propose(input.ticket_number, proposal.above, now));
        self.effects.extend(turn.map(Effect::NoteTicket));
        if client.goal().is_downgrade() {
            self.effects.push(Effect::MayConvert);
        }
        let (round, op, votes) = proposal.into_round(client, &input, turn, self.keep, now);
        let work = Work::Change { op, round: round.id.number(), route: round.route };
        self.state = State::Voting(round);
        (work, votes)
    }

    fn reply(&mut self, client: &C, votes: &mut VoteCount, node: usize, now: Moment) -> RoundWait {
        let State::Voting(round) = &mut self.state else { return RoundWait::Over };
        round.reply(client, votes, node, now, &mut self.effects)
    }

    fn time_out(&mut self, client: &C, votes: &mut VoteCount, now: Moment) -> Option<Moment> {
        let State::Voting(round) = &mut self.state else { return None };
        let RoundWait::Until(later) = round.time_out(client, votes, now, &mut self.effects) else {
            return None;
        };
        Some(later)
    }

    #[inline]
    fn clock_update(&self, client: &C, votes: &VoteCount, now: Moment) -> Option<ClockUpdate> {
        let State::Voting(round) = &self.state else { return None };
        let median = votes.replies().median_time();
        // The token clock bounds the ticket that follows one that was too low.
        let draws_number = self
            .ticket
            .as_ref()
            .is_some_and(|ticket| ticket.higher_ticket(client.nodes(), votes).is_some());
        (median.is_some() || draws_number).then(|| ClockUpdate {
            median,
            took: now.saturating_since(round.started),
            was_cut_off: round.was_cut_off(votes.replies()),
            draws_number,
        })
    }

    #[inline]
    fn end_round(&mut self, client: &C, votes: VoteCount, now: Moment) -> Option<Outcome> {
        match replace(&mut self.state, State::Ended) {
            State::Voting(round) => {
                round.report_health(votes.replies(), &mut self.effects);
                match round.result().unwrap_or(Err(Failure::Unavailable)) {
                    Ok(won) => self.after_win(client, round, votes, won, now),
                    Err(reason) => {
                        self.effects.push(Effect::RoundEnded(round.summary(0)));
                        self.after_loss(client, round, votes, reason, now)
                    }
                }
            }
            State::ReadingTombstones(lost) => self.undo_and_continue(client, *lost, now),
            State::Proposing(_) | State::Won(_) | State::Ended => Some(Outcome::Abandoned),
        }
    }

    /// The late replies to a round that was undone don't matter.
    fn late_reply(&mut self, client: &C, late: Late<'_>, _: impl FnOnce() -> Moment) {
        let Late { round: number, node, vote, details } = late;
        match &mut self.state {
            State::Won(winner) if winner.number() == number => {
                winner.late_reply(client, (node, vote, details), &mut self.effects);
            }
            State::Voting(round) if round.id.number() == number && round.has_won() => {
                self.unread.push_back((node, vote.clone(), details.clone()));
            }
            _ => {}
        }
    }

    fn abandon(&mut self, client: &C, votes: &VoteCount, now: Moment) {
        self.undo_kept(client);
        match replace(&mut self.state, State::Ended) {
            State::Voting(round) => {
                self.effects.push(Effect::RoundEnded(Summary { result: None, ..round.summary(0) }));
                self.effects.extend(round.undo(client, votes, Undoing::Cancelled(now)));
            }
            State::ReadingTombstones(lost) => {
                self.effects.extend(lost.round.undo(client, &lost.votes, Undoing::Lost));
            }
            State::Proposing(_) | State::Won(_) | State::Ended => {}
        }
    }

    fn effects(&mut self) -> &mut Vec<Effect> {
        &mut self.effects
    }
}
