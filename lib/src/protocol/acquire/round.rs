//! One round of an attempt: how long it waits for the nodes, and where it must be undone.
//!
//! The examples have the nodes N1, N2 and N3, and the owners A, B and C. Suppose that N1 grants A's round, N2 refuses
//! it, and N3 times out. The round has failed, and A sends the undo to both N1 and N3. N3 may only be stopped, and
//! execute the acquire when it continues. Without the undo, it would then refuse all other owners for a whole lease.

use std::convert::identity;
use std::time::Duration;

use super::Granted;
use super::view::{AttemptView, Effect, Goal, LastRound, Summary};
use crate::protocol::heal::leftover::Undone;
use crate::protocol::machine::{RoundWait, Route};
use crate::protocol::quorum::replies::Replies;
use crate::protocol::quorum::stragglers::Keep;
use crate::protocol::quorum::vote_count::{Failure, VoteCount, Won};
use crate::protocol::stored::entry::RoundId;
use crate::protocol::token::{FencingToken, TokenClock};
use crate::protocol::vote::Vote;
use crate::time::Moment;

/// After a refusal, a round with a ticket waits this long for the remaining nodes. So do others that need them, or for
/// as long as the round has taken if that is longer.
const STRAGGLER_TIMEOUT: Duration = Duration::from_millis(10);

/// A round that was sent.
#[derive(Clone, Debug)]
pub(super) struct Round {
    pub(super) id: RoundId,
    pub(super) token: FencingToken,
    /// When it was proposed, as an event index.
    pub(super) proposed: u64,
    pub(super) started: Moment,
    /// No reply counts after this time.
    pub(super) end: Moment,
    pub(super) route: Route,
    pub(super) keep: Keep,
    pub(super) has_ticket: bool,
    /// Whether it [adopts](crate::protocol::quorum::adoption) the values of other requests of the owner.
    pub(super) adopts: bool,
    pub(super) phase: Phase,
    /// The time until a quorum had replied, or the node timeout was over. `None` if it was decided sooner.
    pub(super) took: Option<Duration>,
    /// Whether it was undone while it waited for stragglers.
    pub(super) is_undone: bool,
}

#[derive(Clone, Copy, Debug)]
pub(super) enum Phase {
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
pub(super) enum Undoing {
    /// It can't win, or must not.
    Lost,
    /// The next round has asked for its permits, and has replaced its value.
    Replaced,
    /// It is the last one of an attempt that has failed at this time.
    Failed(Moment),
    /// Its caller has gone away at this time.
    Cancelled(Moment),
}

impl Round {
    /// Step 3: the reply of this `node` was just added to the `votes`.
    pub(super) fn reply(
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
    pub(super) fn time_out(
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
    /// must copy its lock to N3 to renew it. If each rival kept N3 until N2 timed out, B would lose the lock. So A undoes
    /// its round after the short time of `keep`, and then only listens.
    ///
    /// After that undo, the round must not win. Suppose that N1 only has a dead client's key, and N2 is just slow:
    ///
    /// 1. N3 grants A's round. N2 grants it, too, but the reply is delayed.
    /// 2. A undoes the round on N2 and N3.
    /// 3. C acquires the lock on N2 and N3.
    /// 4. N2's reply arrives. A has now counted two grants, and would hold the lock beside C.
    ///
    /// So [`Self::conclude`] turns a win into `AskAgain`. That next round keeps its nodes until the timeout, or A could never win with N2.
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
    /// - Any request waits beside a node that has failed. If N3 is dead, the refusal of N1 decides the round, but only N2
    ///   shows the holder. Without that reply, a waiter would keep trying for as long as the lock is held.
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

    pub(super) const fn result(&self) -> Option<Result<Won, Failure>> {
        if let Phase::Decided(result) = self.phase { Some(result) } else { None }
    }

    pub(super) const fn has_won(&self) -> bool {
        matches!(self.phase, Phase::Decided(Ok(_)))
    }

    /// Whether it has lost, and a node has had a cutoff for it. Such a node names the round's own token as the floor.
    pub(super) fn was_cut_off(&self, replies: &Replies) -> bool {
        let is_cut_off = |vote: &Vote| *vote == Vote::Unfenced { floor: Some(self.token) };
        !self.has_won() && replies.votes().flatten().any(is_cut_off)
    }

    /// Tells the client what the replies show of the nodes' health.
    pub(super) fn report_health(&self, replies: &Replies, effects: &mut Vec<Effect>) {
        let mut votes = replies.votes().flatten();
        if !self.has_won() {
            let guarded = votes.clone().filter(|vote| matches!(vote, Vote::Guarded { .. }));
            effects.extend(guarded.cloned().map(Effect::NoteGuard));
        }
        if votes.any(|vote| matches!(vote, Vote::Newer { .. })) {
            // Beside this round's values, a leftover may have looked like a held lock to the client that searches for it.
            effects.push(Effect::FindLeftover);
        }
        if replies.needs_check() {
            effects.push(Effect::CheckNodes);
        }
    }

    /// Step 5: the undo on all nodes that have taken the lock, or may still take it. `None` if the round has won, since its
    /// winner undoes it.
    ///
    /// A round that [is undone](Self::wait_for_stragglers) already needs this, too. If a node has answered the acquire with
    /// `NOSCRIPT`, the session sends the acquire again, and the node may execute it after the first undo.
    pub(super) fn undo(
        &self,
        client: &impl AttemptView,
        votes: &VoteCount,
        why: Undoing,
    ) -> Option<Effect> {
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
    /// A client whose clock has gained 300 ms in a long rest corrects that with its first reply. Its sequence numbers never
    /// fall, so they hardly rise for these 300 ms.
    pub(super) fn token_if_repeated(
        &self,
        client: &impl AttemptView,
        now: Moment,
    ) -> Option<FencingToken> {
        let mut clock = client.token_clock();
        let next = TokenClock::token(clock.number(now), Some(clock.floor()));
        (next == self.token).then_some(next)
    }

    /// The lock that its `votes` grant, with this token.
    pub(super) fn granted(&self, votes: &VoteCount, token: FencingToken) -> Granted {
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
    pub(super) const fn summary(&self, granted: u64) -> Summary {
        Summary {
            result: self.result(),
            started: self.started,
            took: self.took,
            first: self.route.first,
            granted,
        }
    }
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
