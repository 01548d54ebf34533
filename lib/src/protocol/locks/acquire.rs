//! One attempt to acquire a lock, as a [state machine](crate::protocol::machine). This is the Redlock algorithm.
//!
//! # A plain acquire
//!
//! Suppose that a client asks three nodes for a lock with a lease of 10 s.
//!
//! 1. It notes the time.
//! 2. It proposes a fencing token, and sends each node the command to store the lock, unless the node has it already.
//!    This is one *round* ([`Proposal::into_round`]).
//! 3. It counts the votes, until a majority of the nodes has granted the lock, or no longer can ([`Round::reply`]). A
//!    node grants the lock only if the token is higher than those that it has seen before.
//! 4. Two nodes have granted the lock after 2 ms. The validity is then 10 s, less these 2 ms and a margin for clock
//!    drift. If enough is left, the attempt has won ([`Acquire::after_win`]).
//! 5. Otherwise, the client undoes the round on each node that may have stored the lock ([`Round::undo`]).
//!
//! Any two majorities share a node, and that node keeps the first lock for its whole lease. So no other owner can win
//! within the validity. If the attempt has failed, `protocol/waiting/retry.rs` decides when the request makes the next
//! one.
//!
//! # Beyond the plain case
//!
//! Another round follows at once in the same attempt if:
//!
//! - the first round, which uses `SET` and no script, has found the key, but not who holds it;
//! - the token was too low, or with FIFO, the [ticket](TicketState);
//! - the owner has the lock already, so that the next round must [adopt](crate::protocol::quorum::Adoption) it;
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
//! [`Acquire`] is the machine. It reads its client through [`AttemptView`], and gets an [`Input`] for each round. A
//! [`Proposal`] becomes a [`Round`], and a round that a quorum has granted becomes a [`Winner`].
//!
//! Invariants:
//! - A round that does not acquire the lock is undone on every node that has taken it, or may still take it. That
//!   includes a round whose caller goes away.
//! - A round that was undone acquires no lock.
//! - No undo reverses an adoption or a downgrade. So no round adopts a value after its caller has left.

#[cfg(any(test, feature = "test-util"))]
pub(crate) mod scripted;
#[cfg(test)]
mod stories;

use std::collections::VecDeque;
use std::convert::identity;
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::mem::{replace, take};
use std::sync::Arc;
use std::time::Duration;

use crate::names::{OwnerId, Resource};
use crate::protocol::healing::{Confirmation, Missed, Undone, may_be_copied};
use crate::protocol::machine::{ClockUpdate, Late, Machine, RoundWait, Route, Work};
use crate::protocol::members::settings::TOKEN_LEAD;
use crate::protocol::op::{AcquireMode, Hold, Op, Turn};
use crate::protocol::quorum::{
    self, Adoption, Confirmed, Details, Failure, Keep, Replies, Terms, VoteCount, Wanted, Won,
};
use crate::protocol::shared::{Access, PermitNumbers, Take};
use crate::protocol::step::UNKNOWN;
use crate::protocol::stored::RoundId;
use crate::protocol::token::{FencingToken, TokenClock};
use crate::protocol::validity::Drift;
use crate::protocol::vote::{Blocker, Vote, majority};
use crate::protocol::want::Want;
use crate::time::{Moment, micros};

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
    /// The owner has the lock already, and the request has [deferred](Adoption::Deferred) its adoption. It holds
    /// nothing.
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
    /// Earlier rounds that have got the permits which the present one asks for. They are undone only at the end, so
    /// that nobody else gets these permits in between.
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

    /// The caller takes the lock that the attempt has won. Only now is it copied to the nodes that lack it, since no
    /// undo would delete a copy.
    pub(crate) fn take(&mut self) {
        if let State::Won(winner) = &mut self.state {
            winner.take(&mut self.effects);
        }
    }

    /// The caller does not take the lock, so the round is undone. A release would also end the lock of other requests
    /// with the same owner id.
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
        let must_adopt = !round.adopts && quorum::needs_adoption(replies) == Some(true);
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

    /// For readers and permits: the round for the permits that a quorum has given the `lost` one, whose token was too
    /// low.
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

// The following types say what the machine reads of its client, and what it has the client do. `client/attempt.rs` is
// that client.

/// What a request asks the nodes for. It is the same in all of its attempts.
#[derive(Clone, Debug)]
#[allow(clippy::struct_excessive_bools, reason = "they are independent")]
pub(crate) struct Goal {
    /// The lock's key on the nodes.
    pub(crate) key: Resource,
    pub(crate) owner: OwnerId,
    /// A random number, by which the nodes recognise the rounds of one request.
    pub(crate) id: u64,
    pub(crate) want: Want,
    /// The owner's entry with any permits, unless it wants the whole lock.
    pub(crate) share: Option<Arc<PermitNumbers>>,
    /// The minimum hold that the nodes keep.
    pub(crate) min_hold: Duration,
    /// An attempt only succeeds if more than this validity is left at its end.
    pub(crate) min_validity: Duration,
    pub(crate) adoption: Adoption,
    /// Whether the name may have readers or permits, which plain commands would not find.
    pub(crate) is_writer: bool,
    /// Whether it replaces the lock of an earlier request with the same id.
    pub(crate) renews: bool,
    /// Whether the caller has chosen the owner id, so that other requests may have it, too.
    pub(crate) shares_owner: bool,
    pub(crate) has_retries: bool,
    pub(crate) fifo: bool,
}

impl Goal {
    pub(crate) const fn is_downgrade(&self) -> bool {
        matches!(self.want, Want::Downgrade { .. })
    }

    /// Whether the request must resolve collisions itself, since it has no retries.
    pub(crate) const fn tries_once(&self) -> bool {
        !self.has_retries && !self.fifo
    }

    pub(crate) fn hold(&self) -> Hold<'_> {
        Hold {
            lock: &self.key,
            owner: &self.owner,
            share: self.share.as_ref(),
            min_hold: self.min_hold,
        }
    }

    /// The highest permit that later requests may get while this one waits. `None` if the `replies` that have refused
    /// it show that later requests can't starve it.
    fn limit_for_others(&self, replies: &Replies) -> Option<u16> {
        replies.votes().flatten().find_map(|vote| {
            let Vote::Held { since: Some(acquired_at), .. } = vote else { return None };
            let blocker = Blocker::of(*acquired_at);
            let of_entry = |it: Access| it.limit_for_others(blocker == Blocker::HigherPermit);
            self.want.access().map_or((blocker == Blocker::Shares).then_some(0), of_entry)
        })
    }
}

/// What the machine reads of the client that runs it. No method changes anything, except that `random` advances its
/// generator.
pub(crate) trait AttemptView {
    fn goal(&self) -> &Goal;

    fn nodes(&self) -> usize;

    fn node_timeout(&self) -> Duration;

    fn drift(&self) -> Drift;

    /// The lease of a round that begins `now`.
    fn lease_at(&self, now: Moment) -> Duration;

    /// A copy of the token clock.
    fn token_clock(&self) -> TokenClock;

    /// 64 random bits.
    fn random(&self) -> u64;

    /// The nodes of the client's last quorum, a bit each. `None` if all must be asked at once.
    fn first_nodes(&self, now: Moment) -> Option<u64>;

    /// Whether the caller still waits.
    fn is_wanted(&self) -> bool;
}

#[derive(Clone, Debug)]
pub(crate) enum Effect {
    /// Sends an undo to these nodes, until they have executed it.
    Undo { op: Op, nodes: Vec<(usize, Undone)>, last: Option<LastRound> },
    /// Keeps trying to copy the lock to a node that has given this vote.
    CopyLater { lock: Confirmation, node: usize, vote: Vote },
    /// A node has answered that it does not vote.
    NoteGuard(Vote),
    /// Compares the nodes' markers soon.
    CheckNodes,
    /// Looks for a value of the owner that is left over, and deletes it.
    FindLeftover,
    /// A round has ended without the lock. One that has won has its summary in the outcome.
    RoundEnded(Summary),
    /// The attempt has failed. Its last round was `proposed` at this event index, and a quorum `took` this long to
    /// reply.
    Fail { reason: Failure, votes: Arc<VoteCount>, proposed: u64, took: Option<Duration> },
    /// The request's ticket is now this one. When the request ends, the client must remove it from the nodes' queues.
    NoteTicket(Turn),
    /// Later readers or permits could starve the request, unless it limits them to this permit.
    Reserve(u16),
    /// A round of a downgrade is about to be sent. No undo restores the writer, so the caller must not get a refusal.
    MayConvert,
    /// All nodes have refused that round.
    NotConverted,
}

/// How a round has ended.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Summary {
    /// `None` if its caller has gone away.
    pub(crate) result: Option<Result<Won, Failure>>,
    pub(crate) started: Moment,
    /// The time until a quorum had replied, or the node timeout was over. `None` if it was decided sooner.
    pub(crate) took: Option<Duration>,
    /// The nodes that were asked at once, a bit each; `None` if all were.
    pub(crate) first: Option<u64>,
    /// The nodes of its quorum, if it has won.
    pub(crate) granted: u64,
}

/// The last round of an attempt, which may still be in the nodes' queues.
#[derive(Clone, Copy, Debug)]
pub(crate) struct LastRound {
    pub(crate) started: Moment,
    /// How long it has waited for a quorum's replies.
    pub(crate) waited: Duration,
    pub(crate) is_cancelled: bool,
    /// The number of nodes that have answered it, and need no undo.
    pub(crate) settled: usize,
}

/// Which parts of an [`Input`] the next round needs. The client draws them in this order.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Needs {
    pub(crate) ticket_number: bool,
    pub(crate) freed_permit: bool,
    pub(crate) priority: bool,
    pub(crate) token: TokenRule,
}

/// The values that the client has drawn for one round. Those that the round does not need are `None`.
///
/// The attempts of a client share its token clock, and may run on several threads. So the machine only says what it
/// [needs](Needs), and the client draws that while it has locked the clock.
///
/// Invariant: a round's sequence number is never below its token, and no two rounds of a request have the same one.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Input {
    /// A sequence number from which the round makes a new ticket.
    pub(crate) ticket_number: Option<u64>,
    /// The place of the round in the order of the process's joins, proposals and releases.
    pub(crate) event_index: u64,
    /// A permit that the client has just released, and that no other request has been told of.
    pub(crate) freed_permit: Option<u16>,
    /// The place among the waiters, for a request without a ticket. Lower numbers go first.
    pub(crate) priority: Option<u64>,
    /// The round's sequence number.
    pub(crate) number: u64,
    pub(crate) token: FencingToken,
}

/// Says how the client must choose the sequence number and the token of a round.
#[derive(Clone, Copy, Debug)]
pub(crate) struct TokenRule {
    want: Want,
    /// The token must be higher than this one.
    above: Option<FencingToken>,
    /// Whether it is the first round of its request.
    is_fresh: bool,
    /// See [`Take::is_above_floors`].
    is_above_floors: bool,
}

impl TokenRule {
    /// Draws the sequence number and the token. The quorum that orders the tokens of a lock then orders its numbers,
    /// too.
    ///
    /// `last` is the sequence number of the request's last round that was ahead of the clock, and this updates it.
    #[inline]
    pub(crate) fn draw(
        self,
        clock: &mut TokenClock,
        last: &mut u64,
        now: Moment,
    ) -> (u64, FencingToken) {
        let (is_whole, is_conversion) =
            (matches!(self.want, Want::Whole), self.want.is_conversion());
        let present = clock.number(now);
        let above = self.above.max((*last >= present).then(|| FencingToken::new(*last)));
        let numbers_above = |floor| {
            let token = if is_whole {
                TokenClock::token(present, floor)
            } else {
                Take::token(present, floor, self.is_above_floors)
            };
            (present.max(token.as_u64()), token)
        };
        let (mut number, mut token) = numbers_above(above);
        // If the clock follows this number, the next plain request of this client needs no second round, and a guard
        // can release what its conversion has left.
        if number == present + 1 || is_whole && self.is_fresh || is_conversion {
            clock.pass(now, number);
        }
        let is_raised = token <= clock.floor() && !is_conversion;
        if is_raised {
            (number, token) = numbers_above(Some(clock.floor()));
            if !is_whole {
                // Readers and permits of one name ask at the same time, and need different tokens.
                clock.propose_above(token);
            }
        }
        if (above.is_some() || is_raised) && number > present {
            *last = number;
        }
        (number, token)
    }
}

/// A node that is not among the first ones defers an acquire for at most this time.
const LONGEST_DELAY: Duration = Duration::from_millis(10);

/// What a round asks for beyond the request's goal.
///
/// It makes the round's command: its token, its permits, and the way in which it goes to the nodes.
#[derive(Clone, Debug, Default)]
#[allow(clippy::struct_excessive_bools, reason = "they are independent")]
struct Proposal {
    /// Its token must be higher than this one.
    above: Option<FencingToken>,
    /// Whether it is the first round of its request.
    is_fresh: bool,
    /// Whether other clients are known to want the lock.
    is_contended: bool,
    /// Whether the last round has shown that it must [adopt](crate::protocol::quorum::Adoption) the owner's values.
    adopts: bool,
    /// The permits that the owner has on other nodes.
    permits: Option<Vec<u16>>,
    /// Whether a quorum has given these permits to the last round, and `above` is the floor of that quorum.
    is_above_floors: bool,
}

impl Proposal {
    /// What the client must draw for this round.
    #[inline]
    fn needs(&self, goal: &Goal, ticket: Option<&TicketState>) -> Needs {
        let Self { above, is_fresh, is_above_floors, .. } = *self;
        let is_entry = goal.share.is_some();
        Needs {
            ticket_number: ticket.is_some_and(|ticket| !ticket.turn.accepted),
            freed_permit: is_entry && is_fresh && !goal.is_downgrade(),
            priority: is_entry && ticket.is_none(),
            token: TokenRule { want: goal.want, above, is_fresh, is_above_floors },
        }
    }

    /// Steps 1 and 2: makes the round, whose lease counts from `now`. With FIFO, `turn` is its ticket.
    #[inline]
    fn into_round(
        mut self,
        client: &impl AttemptView,
        input: &Input,
        turn: Option<Turn>,
        keep: Keep,
        now: Moment,
    ) -> (Round, Op, VoteCount) {
        let (goal, nodes) = (client.goal(), client.nodes());
        let Input { number, token, event_index: proposed, .. } = *input;
        self.adopts |= goal.adoption == Adoption::AtOnce || goal.is_downgrade();
        let take = goal.want.access().map(|access| self.take(client, input, access, turn));
        let (lease, drift) = (client.lease_at(now), client.drift());
        let new_ticket = turn.is_some_and(|turn| !turn.accepted);
        let votes = VoteCount::new(Terms {
            nodes,
            lease,
            started: now,
            token,
            drift,
            max_lease: TOKEN_LEAD,
            new_ticket,
        });

        let (lock, owner, round_id) =
            (goal.key.clone(), goal.owner.clone(), RoundId::of_client(number, goal.id));
        let is_first = self.is_fresh && turn.is_none() && !goal.renews;
        let op = if let Some(take) = take.map(Arc::new) {
            Op::AcquireShare { lock, owner, take, lease, round_id, token, turn }
        } else {
            let mode = match (self.adopts, is_first && !goal.is_writer) {
                (true, _) => AcquireMode::Adopt,
                (false, true) => AcquireMode::Plain,
                (false, false) => AcquireMode::Script,
            };
            Op::Acquire { lock, owner, lease, min_hold: goal.min_hold, round_id, token, mode, turn }
        };

        let mut route = Route {
            latest: Some(votes.valid_until()),
            wants_holder: goal.tries_once(),
            ..Route::default()
        };
        let end = route.end(now, client.node_timeout());
        // If the lock is contended, all nodes must have it soon. A release cancels a deferred acquire, and that
        // node then gets neither. If the caller has chosen the owner id, the node may need that release for the value of
        // another request.
        if is_first && !self.is_contended && !goal.shares_owner && end >= now + LONGEST_DELAY * 2 {
            route.first = client.first_nodes(now).filter(|_| nodes <= 64);
            // Nodes that are asked earlier respond earlier, so each attempt begins with another one. But if the lock is
            // contended, all clients must begin with the same node.
            route.begin = usize::try_from(number).unwrap_or_default() % nodes;
        }
        let round = Round {
            id: round_id,
            token,
            proposed,
            started: now,
            end,
            route,
            keep,
            has_ticket: turn.is_some(),
            adopts: self.adopts,
            phase: Phase::Counting,
            took: None,
            is_undone: false,
        };
        (round, op, votes)
    }

    /// The entry that a reader or a request for permits asks for.
    fn take(
        &mut self,
        client: &impl AttemptView,
        input: &Input,
        access: Access,
        turn: Option<Turn>,
    ) -> Take {
        let goal = client.goal();
        let is_downgrade = goal.is_downgrade();
        // Requests of the same owner should get the same permits. After a collision, others are better.
        let random = if is_downgrade || self.is_fresh {
            BuildHasherDefault::<DefaultHasher>::default().hash_one(&goal.owner)
        } else {
            client.random()
        };
        let start = input.freed_permit.filter(|permit| access.range().contains(permit));
        Take {
            access,
            start: start.unwrap_or_else(|| access.permit(random)),
            taken: self.permits.take(),
            is_above_floors: self.is_above_floors,
            priority: turn.map(|turn| turn.ticket.as_u64()).or(input.priority).unwrap_or_default(),
            is_downgrade,
            adopts: self.adopts,
            follows: match goal.want {
                Want::Downgrade { follows } => follows,
                // An upgrade ends nothing, so it needs no step.
                Want::Upgrade { follows, .. } => follows.filter(|step| *step != UNKNOWN),
                _ => None,
            },
        }
    }
}

/// After a refusal, a round with a ticket waits this long for the remaining nodes. So do others that need them, or for
/// as long as the round has taken if that is longer.
const STRAGGLER_TIMEOUT: Duration = Duration::from_millis(10);

/// A round that was sent.
///
/// It decides how long it waits for the nodes, and where it must be undone.
///
/// The examples have the nodes N1, N2 and N3, and the owners A, B and C. Suppose that N1 grants A's round, N2 refuses
/// it, and N3 times out. The round has failed, and A sends the undo to both N1 and N3. N3 may only be stopped, and
/// execute the acquire when it continues. Without the undo, it would then refuse all other owners for a whole lease.
#[derive(Clone, Debug)]
struct Round {
    id: RoundId,
    token: FencingToken,
    /// When it was proposed, as an event index.
    proposed: u64,
    started: Moment,
    /// No reply counts after this time.
    end: Moment,
    route: Route,
    keep: Keep,
    has_ticket: bool,
    /// Whether it [adopts](crate::protocol::quorum::Adoption) the values of other requests of the owner.
    adopts: bool,
    phase: Phase,
    /// The time until a quorum had replied, or the node timeout was over. `None` if it was decided sooner.
    took: Option<Duration>,
    /// Whether it was undone while it waited for stragglers.
    is_undone: bool,
}

impl Round {
    /// Step 3: the reply of this `node` was just added to the `votes`.
    fn reply(
        &mut self,
        client: &impl AttemptView,
        votes: &mut VoteCount,
        node: usize,
        now: Moment,
        effects: &mut Vec<Effect>,
    ) -> RoundWait {
        let goal = client.goal();
        if matches!(self.phase, Phase::Outvoted | Phase::Refused) {
            return match self.phase {
                _ if !self.needs_more_refusals(goal, votes) => self.decide(Err(votes.contention())),
                Phase::Outvoted => self.wait_for_refusals(goal, votes, now),
                _ => RoundWait::On,
            };
        }
        let may_show_holder = goal.share.is_none() && goal.tries_once();
        let needs_all_nodes = self.route.first.is_some()
            && !first_nodes_suffice(votes.replies(), node, &self.route, may_show_holder);
        match result_so_far(votes, needs_all_nodes, now) {
            Some(result) => self.conclude(client, votes, result, now),
            None if matches!(self.phase, Phase::Counting) && votes.has_quorum_of_voters() => {
                self.wait_for_stragglers(client, votes, now, effects)
            }
            None => RoundWait::On,
        }
    }

    /// The time that it has given the nodes is over.
    fn time_out(
        &mut self,
        client: &impl AttemptView,
        votes: &mut VoteCount,
        now: Moment,
        effects: &mut Vec<Effect>,
    ) -> RoundWait {
        match self.phase {
            Phase::Keeping if now < self.end => self.undo_and_listen(client, votes, effects),
            Phase::Outvoted | Phase::Refused => {
                if client.goal().is_downgrade() {
                    votes.replies_mut().time_out();
                }
                self.decide(Err(votes.contention()))
            }
            _ => {
                let result = votes.time_out(now);
                self.conclude(client, votes, result, now)
            }
        }
    }

    /// Waits for a minority of nodes that decides the result. If they are late, the round is undone meanwhile.
    ///
    /// B holds the lock on N1 and N2, and N2 hangs. A's round is refused by N1 and takes N3, so N2 decides it. But B
    /// must copy its lock to N3 to renew it. If each rival kept N3 until N2 timed out, B would lose the lock. So A
    /// undoes its round after the short time of `keep`, and then only listens.
    ///
    /// After that undo, the round must not win. Suppose that N1 only has a dead client's key, and N2 is just slow:
    ///
    /// 1. N3 grants A's round. N2 grants it, too, but the reply is delayed.
    /// 2. A undoes the round on N2 and N3.
    /// 3. C acquires the lock on N2 and N3.
    /// 4. N2's reply arrives. A has now counted two grants, and would hold the lock beside C.
    ///
    /// So [`Self::conclude`] turns a win into `AskAgain`. That next round keeps its nodes until the timeout, or A could
    /// never win with N2.
    fn wait_for_stragglers(
        &mut self,
        client: &impl AttemptView,
        votes: &VoteCount,
        now: Moment,
        effects: &mut Vec<Effect>,
    ) -> RoundWait {
        let took = *self.took.insert(now.saturating_since(self.started));
        match self.keep.time(took) {
            // Even a timeout of zero would last until the timer's next millisecond.
            Some(Duration::ZERO) => self.undo_and_listen(client, votes, effects),
            Some(time) if now + time < self.end => {
                self.phase = Phase::Keeping;
                RoundWait::Until(now + time)
            }
            _ => {
                self.phase = Phase::Listening;
                RoundWait::Until(self.end)
            }
        }
    }

    fn undo_and_listen(
        &mut self,
        client: &impl AttemptView,
        votes: &VoteCount,
        effects: &mut Vec<Effect>,
    ) -> RoundWait {
        effects.extend(self.undo(client, votes, Undoing::Lost));
        (self.phase, self.is_undone) = (Phase::Listening, true);
        RoundWait::Until(self.end)
    }

    /// Turns the `result` of the count into that of the round.
    fn conclude(
        &mut self,
        client: &impl AttemptView,
        votes: &mut VoteCount,
        result: Result<Won, Failure>,
        now: Moment,
    ) -> RoundWait {
        let took = now.saturating_since(self.started);
        if matches!(self.phase, Phase::Counting) {
            let is_complete =
                result.is_ok() || took >= client.node_timeout() || votes.has_quorum_of_voters();
            self.took = is_complete.then_some(took);
        }
        match result {
            Ok(_) if self.is_undone => {
                self.decide(Err(Failure::AskAgain { floor: Some(self.token) }))
            }
            // The lease was too short to wait for the nodes. They may work well for other requests.
            Err(Failure::Unavailable) if now >= votes.valid_until() => {
                self.decide(Err(Failure::Late))
            }
            Err(Failure::Contended { .. }) if self.needs_more_refusals(client.goal(), votes) => {
                self.wait_for_refusals(client.goal(), votes, now)
            }
            result => self.decide(result),
        }
    }

    /// Decides how long a refused round waits for missing replies. That time is short once a quorum has answered. Until
    /// then, a long wait can't harm a holder, since the holder needs one of the missing nodes, too.
    fn wait_for_refusals(&mut self, goal: &Goal, votes: &VoteCount, now: Moment) -> RoundWait {
        if votes.has_silent_node() && !votes.has_quorum_of_voters() {
            self.phase = Phase::Outvoted;
            return RoundWait::Until(self.end);
        }
        self.phase = Phase::Refused;
        let took = now.saturating_since(self.started);
        let time = if self.has_ticket { STRAGGLER_TIMEOUT } else { STRAGGLER_TIMEOUT.max(took) };
        RoundWait::Until(if goal.is_downgrade() { self.end } else { now + time })
    }

    /// Whether a round that was refused waits for missing replies. They can't make it win.
    ///
    /// - A downgrade waits for all nodes. If N1 and N2 refuse it, N3 may still convert the lock, and no undo reverses
    ///   that. Without N3's reply, the caller must not be told that nothing has changed.
    /// - A try-lock waits briefly, to tell a holder from a collision. If N1 has a value of B and N2 one of C, only N3
    ///   shows whether B or C has a quorum. If neither has, the lock may be free in a moment.
    /// - Any request waits beside a node that has failed. If N3 is dead, the refusal of N1 decides the round, but only
    ///   N2 shows the holder. Without that reply, a waiter would keep trying for as long as the lock is held.
    /// - A request with a ticket waits briefly, since it must wait anyway. A node that refuses in time needs no undo.
    fn needs_more_refusals(&self, goal: &Goal, votes: &VoteCount) -> bool {
        let may_be_collision = || {
            (goal.tries_once() || votes.has_silent_node()) && votes.is_refused_by_quorum().is_none()
        };
        votes.replies().pending() > 0
            && (goal.is_downgrade() || self.has_ticket || may_be_collision())
    }

    const fn decide(&mut self, result: Result<Won, Failure>) -> RoundWait {
        self.phase = Phase::Decided(result);
        RoundWait::Over
    }

    const fn result(&self) -> Option<Result<Won, Failure>> {
        if let Phase::Decided(result) = self.phase { Some(result) } else { None }
    }

    const fn has_won(&self) -> bool {
        matches!(self.phase, Phase::Decided(Ok(_)))
    }

    /// Whether it has lost, and a node has had a cutoff for it. Such a node names the round's own token as the floor.
    fn was_cut_off(&self, replies: &Replies) -> bool {
        let is_cut_off = |vote: &Vote| *vote == Vote::Unfenced { floor: Some(self.token) };
        !self.has_won() && replies.votes().flatten().any(is_cut_off)
    }

    /// Tells the client what the replies show of the nodes' health.
    fn report_health(&self, replies: &Replies, effects: &mut Vec<Effect>) {
        let mut votes = replies.votes().flatten();
        if !self.has_won() {
            let guarded = votes.clone().filter(|vote| matches!(vote, Vote::Guarded { .. }));
            effects.extend(guarded.cloned().map(Effect::NoteGuard));
        }
        if votes.any(|vote| matches!(vote, Vote::Newer { .. })) {
            // Beside this round's values, a leftover may have looked like a held lock to the client that searches for
            // it.
            effects.push(Effect::FindLeftover);
        }
        if replies.needs_check() {
            effects.push(Effect::CheckNodes);
        }
    }

    /// Step 5: the undo on all nodes that have taken the lock, or may still take it. `None` if the round has won, since
    /// its winner undoes it.
    ///
    /// A round that [is undone](Self::wait_for_stragglers) already needs this, too. If a node has answered the acquire
    /// with `NOSCRIPT`, the session sends the acquire again, and the node may execute it after the first undo.
    fn undo(&self, client: &impl AttemptView, votes: &VoteCount, why: Undoing) -> Option<Effect> {
        let (goal, replies) = (client.goal(), votes.replies());
        let is_cancelled = matches!(why, Undoing::Cancelled(_));
        if self.has_won() && !is_cancelled {
            return None;
        }
        // Other clients may have seen the lock held, and must be woken. But if the request tries again, this
        // would wake itself. With a ticket, the nodes wake the next waiter when the request leaves the queue.
        let publish = (is_cancelled || !goal.has_retries) && !self.has_ticket;
        // A rebuild may have replaced the value, another request of the owner may have pinned it, and a downgrade
        // leaves none.
        let is_expected = |node| match replies.of(node).map(|reply| &reply.vote) {
            Some(Vote::Guarded { .. }) => true,
            Some(Vote::Granted) if goal.shares_owner && !matches!(why, Undoing::Replaced) => true,
            _ => goal.is_downgrade(),
        };
        let undone =
            |node| (node, Undone { is_expected: is_expected(node), given_up: Some(self.started) });
        let last = match why {
            Undoing::Lost | Undoing::Replaced => None,
            Undoing::Failed(now) | Undoing::Cancelled(now) => {
                let is_settled =
                    |vote: &&Vote| !vote.may_be_taken() && !matches!(vote, Vote::Failed(_));
                Some(LastRound {
                    started: self.started,
                    waited: self.took.unwrap_or(now.saturating_since(self.started)),
                    is_cancelled,
                    settled: replies.votes().flatten().filter(is_settled).count(),
                })
            }
        };
        Some(Effect::Undo {
            op: goal.hold().undo(self.id, publish),
            nodes: votes.to_undo().map(undone).collect(),
            last,
        })
    }

    /// Its token, if the next round would propose it again. The nodes that have seen it would refuse that.
    ///
    /// A client whose clock has gained 300 ms in a long rest corrects that with its first reply. Its sequence numbers
    /// never fall, so they hardly rise for these 300 ms.
    fn token_if_repeated(&self, client: &impl AttemptView, now: Moment) -> Option<FencingToken> {
        let mut clock = client.token_clock();
        let next = TokenClock::token(clock.number(now), Some(clock.floor()));
        (next == self.token).then_some(next)
    }

    /// The lock that its `votes` grant, with this token.
    fn granted(&self, votes: &VoteCount, token: FencingToken) -> Granted {
        let (valid_until, permits) =
            (votes.valid_until(), votes.replies().agreed_permits().cloned());
        Granted {
            round_id: self.id,
            token,
            valid_until,
            permits,
            proposed: self.proposed,
            is_everywhere: false,
        }
    }

    /// How it has ended. `granted` has the nodes of its quorum, a bit each.
    const fn summary(&self, granted: u64) -> Summary {
        Summary {
            result: self.result(),
            started: self.started,
            took: self.took,
            first: self.route.first,
            granted,
        }
    }
}

#[derive(Clone, Copy, Debug)]
enum Phase {
    /// Fewer than a quorum of the nodes that vote have replied.
    Counting,
    /// A minority of slow nodes decides the result. The round keeps its values for a short time, and is then undone.
    Keeping,
    /// It waits for these slow nodes until its `end`.
    Listening,
    /// It was refused while other nodes have failed, and waits until a quorum has answered.
    Outvoted,
    /// It was refused, but a missing reply still matters.
    Refused,
    Decided(Result<Won, Failure>),
}

/// Why a round is undone.
#[derive(Clone, Copy)]
enum Undoing {
    /// It can't win, or must not.
    Lost,
    /// The next round has asked for its permits, and has replaced its value.
    Replaced,
    /// It is the last one of an attempt that has failed at this time.
    Failed(Moment),
    /// Its caller has gone away at this time.
    Cancelled(Moment),
}

/// Whether the nodes that were asked first can still decide the round, now that `node` has replied.
///
/// A client may ask N1 and N2, its last quorum, and defer the command to N3 by some milliseconds. If N1 then fails or
/// refuses, the round needs N3. A new round to all nodes is faster than waiting for the deferred command. So this rule
/// only saves time.
///
/// A try-lock for a whole lock `may_show_holder`: if both N1 and N2 report another owner, it needs no new round.
fn first_nodes_suffice(
    replies: &Replies,
    node: usize,
    route: &Route,
    may_show_holder: bool,
) -> bool {
    let mut held = replies.votes().flatten().map(|vote| matches!(vote, Vote::Held { .. }));
    if may_show_holder && held.clone().any(identity) {
        return held.all(identity);
    }
    match replies.of(node).map(|it| &it.vote) {
        // The node has given permits, which the next round can keep with a higher token.
        Some(Vote::Unfenced { .. }) => replies.agreed_permits().is_some(),
        // The first nodes need no help from another node that is down.
        Some(Vote::Failed(_)) => route.defers(node),
        vote => vote == Some(&Vote::Granted),
    }
}

/// The result of a round, or `None` if it needs more replies. This adds three rules to the count of the majority:
///
/// 1. Readers must not refuse each other. Reader A proposes the token 100, but reader B reaches N1 and N2 first, with
///    102. Both nodes give A a permit, and reply that its token is too low. So A asks for the same permit again, with a
///    token above 102. While missing replies may still complete such a quorum, the failure of the count is held back.
/// 2. An undecided round that `needs_all_nodes` is given up for a new one: see [`first_nodes_suffice`].
/// 3. A round with a new ticket fails only once it is known whether a quorum has accepted the ticket. Otherwise the
///    waiter would take a higher ticket, and lose its place in the queue.
fn result_so_far(
    votes: &mut VoteCount,
    needs_all_nodes: bool,
    now: Moment,
) -> Option<Result<Won, Failure>> {
    let too_low = votes.floor_of_takers().map(|floor| Failure::AskAgain { floor: Some(floor) });
    let counted =
        votes.result(now).filter(|it| it.is_ok() || too_low.is_none() && !votes.may_get_takers());
    let ask_all = needs_all_nodes.then_some(Failure::AskAgain { floor: None });
    counted.or(too_low.or(ask_all).map(Err)).filter(|_| votes.knows_whether_accepted())
}

/// A round that a quorum has granted. It lasts until all nodes have replied, and the caller has taken the lock or not.
///
/// Invariant: no copy is planned before the caller has taken the lock, since no undo would delete it.
#[derive(Clone, Debug)]
struct Winner {
    id: RoundId,
    started: Moment,
    lock: Confirmation,
    confirmed: Confirmed,
    /// The nodes that lack the lock, with their votes. `None` once the caller has taken it.
    lacking: Option<Vec<(usize, Vote)>>,
}

impl Winner {
    /// Plans the undos and the copies for the nodes that have replied so far, and have not granted the lock.
    fn new(
        client: &impl AttemptView,
        round: &Round,
        granted: &Granted,
        replies: &Replies,
        effects: &mut Vec<Effect>,
    ) -> Self {
        let (confirmed, number) = (Confirmed::by(replies), round.id.number());
        let lock = Confirmation {
            share: granted.permits.clone(),
            acquired_at: number,
            number,
            valid_until: granted.valid_until,
            nodes: confirmed.nodes,
            has_all_permits: confirmed.has_all_permits,
            token: granted.permits.is_none().then_some(granted.token),
        };
        let mut winner = Self {
            id: round.id,
            started: round.started,
            lock,
            confirmed,
            lacking: Some(Vec::new()),
        };
        for (node, vote) in replies.votes_by_permits().enumerate() {
            if let Some(vote) = vote {
                winner.handle_vote(client, node, vote, effects);
            }
        }
        winner
    }

    /// The sequence number of its round.
    const fn number(&self) -> u64 {
        self.id.number()
    }

    /// The nodes of its quorum, a bit each.
    const fn nodes(&self) -> u64 {
        self.confirmed.nodes
    }

    fn late_reply(
        &mut self,
        client: &impl AttemptView,
        (node, vote, details): (usize, &Vote, &Details),
        effects: &mut Vec<Effect>,
    ) {
        self.handle_vote(client, node, self.confirmed.judge(vote, details), effects);
    }

    /// A node that has granted the lock keeps it. Another one that may have taken it gets an undo: if the token was too
    /// low there, another client may have released the lock since. It gets a copy later.
    fn handle_vote(
        &mut self,
        client: &impl AttemptView,
        node: usize,
        vote: &Vote,
        effects: &mut Vec<Effect>,
    ) {
        // `Absent` means that the lock was released before the deferred command was sent.
        if matches!(vote, Vote::Granted | Vote::Absent) {
            return;
        }
        if let Vote::Guarded { remaining, .. } = vote {
            effects.push(Effect::NoteGuard(vote.clone()));
            effects.extend(remaining.is_none().then_some(Effect::CheckNodes));
        }
        if vote.may_be_taken() {
            // The round is not given up, so the copies that rebuilds have made of it stay.
            let undone = Undone { is_expected: !matches!(vote, Vote::Failed(_)), given_up: None };
            let op = client.goal().hold().undo(self.id, false);
            effects.push(Effect::Undo { op, nodes: vec![(node, undone)], last: None });
        }
        match &mut self.lacking {
            Some(lacking) => lacking.push((node, vote.clone())),
            None => effects.push(Effect::CopyLater {
                lock: self.lock.clone(),
                node,
                vote: vote.clone(),
            }),
        }
    }

    fn take(&mut self, effects: &mut Vec<Effect>) {
        for (node, vote) in self.lacking.take().unwrap_or_default() {
            effects.push(Effect::CopyLater { lock: self.lock.clone(), node, vote });
        }
    }

    /// The undo on all nodes, for a lock that the caller has not taken.
    fn undo(&self, client: &impl AttemptView, publish: bool, now: Moment) -> Effect {
        let undone =
            Undone { is_expected: may_be_copied(self.started, now), given_up: Some(self.started) };
        let nodes = (0..client.nodes()).map(|node| (node, undone)).collect();
        Effect::Undo { op: client.goal().hold().undo(self.id, publish), nodes, last: None }
    }
}

/// A ticket is at most this far ahead of the token clock, in microseconds.
const MOST_AHEAD: u64 = 1_000_000;

/// Waiters that have seen the same highest ticket choose among this many above it.
const SPREAD: u64 = 64;

/// Chooses a request's ticket for the lock's queue on the nodes, with FIFO.
///
/// A ticket is proposed with a round of an attempt. Once a quorum of nodes has accepted it, the request keeps it until
/// it has the lock or gives up. Before that, each round proposes a higher one.
#[derive(Clone, Copy, Debug)]
pub(crate) struct TicketState {
    /// When the request first asked for it.
    pub(crate) asked: Moment,
    /// The last ticket that was proposed. Its id differs from those of earlier tickets of the request, so their late
    /// commands do not affect this one.
    pub(crate) turn: Turn,
}

impl TicketState {
    /// The ticket for the next round: the accepted one, or one that is higher than the last. A node's floor for tokens
    /// also applies to tickets.
    ///
    /// Suppose that the nodes are 20 ms away, and near waiters take a ticket every 5 ms. A reading of the token clock
    /// is then always too low when it arrives. So a ticket is ahead of that clock by as long as its earlier rounds have
    /// taken. `present` is the reading, which the client draws only until a ticket is accepted.
    fn propose(&mut self, present: Option<u64>, floor: Option<FencingToken>, now: Moment) -> Turn {
        if let Some(present) = present {
            let took = micros(now.saturating_since(self.asked)).min(MOST_AHEAD);
            let ahead = FencingToken::new(present.saturating_add(took));
            self.turn.ticket =
                self.turn.ticket.next().max(ahead).max(floor.unwrap_or_default().next());
        }
        self.turn
    }

    /// The highest ticket on the nodes, if they report one and no quorum has accepted this ticket.
    fn higher_ticket(&self, nodes: usize, votes: &VoteCount) -> Option<u64> {
        if self.turn.accepted || votes.accepted() >= majority(nodes) {
            return None;
        }
        (0..nodes).filter_map(|node| votes.replies().number_of(node)).max()
    }

    /// Records whether a quorum accepted the ticket with this round. Returns whether a higher ticket has prevented
    /// that. In that case, the client must just have drawn a number of its token clock.
    fn record(&mut self, client: &impl AttemptView, votes: &VoteCount) -> bool {
        self.turn.accepted |= votes.accepted() >= majority(client.nodes());
        let Some(highest) = self.higher_ticket(client.nodes(), votes) else { return false };
        let most = client.token_clock().last_number() + MOST_AHEAD;
        let above = FencingToken::new(highest.min(most) + client.random() % SPREAD);
        self.turn.ticket = self.turn.ticket.max(above);
        true
    }
}

/// The number of requests with earlier tickets, as a quorum of nodes reports it.
pub(crate) fn requests_ahead(count: &VoteCount) -> u32 {
    let votes = count.replies().votes();
    let quorum = majority(votes.clone().count());
    let ahead = votes.flatten().map(|vote| match vote {
        Vote::Queued { position, .. } => *position,
        _ => 0,
    });
    let mut ahead: Vec<_> = ahead.collect();
    ahead.sort_unstable();
    ahead.get(quorum - 1).copied().unwrap_or(0)
}
