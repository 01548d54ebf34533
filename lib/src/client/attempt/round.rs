//! One round of an attempt to acquire a lock: one command to each node.
//!
//! [`Round::send`] proposes a token and sends the commands. [`Round::count_votes`] waits for the result. Dropping the
//! round undoes it, unless it has won. `rounds.rs` decides whether another round follows.
//!
//! The examples have the nodes N1, N2 and N3, and the owners A, B and C. Suppose that N1 grants A's round, N2 refuses
//! it, and N3 times out. The round has failed, and A sends the undo to both N1 and N3. N3 may only be stopped, and
//! execute the acquire when it continues. Without the undo, it would then refuse all other owners for a whole lease.
//!
//! Invariant: a round that does not acquire the lock sends an undo to every node that has taken it, or may still take it.
//! That includes a round that is dropped while it is under way. A round that was undone acquires no lock. No undo
//! reverses an adoption or a downgrade.

use std::convert::identity;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use tokio::time::timeout;

use super::first_quorum::NodeSet;
use super::request::Request;
use super::ticket::Ticket;
use super::undo::Undo;
use crate::client::group::broadcast::Broadcast;
use crate::client::group::gate::{DetachedPass, Pass};
use crate::clock::Moment;
use crate::node::{LONGEST_DELAY, Purpose};
use crate::observer::{AttemptOutcome, Event};
use crate::protocol::heal::leftover::{SuspectedLeftover, Suspicion};
use crate::protocol::members::settings::TOKEN_LEAD;
use crate::protocol::op::{AcquireMode, Op};
use crate::protocol::quorum::adoption::Adoption;
use crate::protocol::quorum::replies::{Confirmed, Replies};
use crate::protocol::quorum::stragglers::Keep;
use crate::protocol::quorum::vote_count::{Failure, Terms, VoteCount, Won};
use crate::protocol::shared::PermitNumbers;
use crate::protocol::stored::entry::Call;
use crate::protocol::token::{FencingToken, TokenClock};
use crate::protocol::vote::Vote;

/// After a refusal, a round with a ticket waits this long for the remaining nodes. So does a try-lock, or for as long as
/// the round has taken if that is longer.
const STRAGGLER_TIMEOUT: Duration = Duration::from_millis(10);

/// Numbers the process's joins, proposals of tokens and releases in their order.
pub(crate) fn next_event_index() -> u64 {
    static LAST: AtomicU64 = AtomicU64::new(0);
    LAST.fetch_add(1, Ordering::SeqCst) + 1
}

/// Why a round is sent. Its token is higher than `above`.
pub(crate) enum Kind {
    /// It begins an attempt. A request's first attempt for a whole lock uses plain commands, unless it has a ticket,
    /// adopts or renews.
    First { above: Option<FencingToken> },
    /// The same for a waiter without a ticket, if only waiters of this client want the lock.
    WithoutRival { above: Option<FencingToken> },
    /// The last round has asked for another one. That may have shown that this one `adopts` the owner's values,
    /// and which `permits` these have.
    Again { above: Option<FencingToken>, adopts: bool, permits: Option<Vec<u16>> },
    /// For readers and permits: a quorum has given the last round these permits, but its token was too low.
    SamePermits { above: FencingToken, permits: Vec<u16>, adopts: bool },
}

impl Kind {
    const fn above(&self) -> Option<FencingToken> {
        match *self {
            Self::First { above } | Self::WithoutRival { above } | Self::Again { above, .. } => {
                above
            }
            Self::SamePermits { above, .. } => Some(above),
        }
    }

    const fn adopts(&self) -> bool {
        matches!(self, Self::Again { adopts: true, .. } | Self::SamePermits { adopts: true, .. })
    }

    /// Whether other clients are known to want the lock.
    fn is_contended(&self, request: &Request) -> bool {
        !matches!(self, Self::WithoutRival { .. })
            && (self.above().is_some() || request.has_waited())
    }

    /// The permits to ask for, and whether the token is above the floors of a quorum that has given them.
    fn into_permits(self) -> (Option<Vec<u16>>, bool) {
        match self {
            Self::SamePermits { permits, .. } => (Some(permits), true),
            Self::Again { permits, .. } => (permits, false),
            Self::First { .. } | Self::WithoutRival { .. } => (None, false),
        }
    }
}

/// A round that was sent. When it is dropped, it is undone unless it has acquired the lock.
pub(crate) struct Round {
    /// When it was proposed, as an event index.
    pub(crate) proposed: u64,
    pub(crate) ticket: Option<Arc<Ticket>>,
    pub(crate) votes: VoteCount,
    pub(crate) started: Moment,
    /// The time until a quorum had replied, or the node timeout was over. `None` if it was decided sooner.
    pub(crate) took: Option<Duration>,
    /// The attempt's pass, while a quorum's votes are missing. If the round is dropped then, it goes with the undo.
    pub(super) pass: Option<Pass>,
    token: FencingToken,
    /// Undoes the round if the caller does not take the lock.
    pub(crate) undo: Arc<Undo>,
    outcome: AttemptOutcome,
    broadcast: Broadcast,
    /// The nodes that were asked at once; `None` if all were.
    first: Option<NodeSet>,
    /// Whether it [adopts](crate::protocol::quorum::adoption) the values of other requests of the owner.
    pub(crate) adopts: bool,
    pub(crate) is_undone: bool,
    /// Whether the next round has asked for its permits, and has replaced its value.
    pub(crate) is_replaced: bool,
}

impl Round {
    /// For readers and permits: the round for the permits that a quorum has given this one, whose token was too low.
    /// `None` if there are none. The request has sent `earlier` such rounds for these permits.
    pub(crate) fn with_higher_token(&self, earlier: usize) -> Option<Kind> {
        // After an undo, others may have held the permits.
        let floor = self.votes.floor_of_takers().filter(|_| !self.is_undone)?;
        // Others may have seen the same floor. A wider spread would push all tokens ahead of the clocks.
        let spread = self.undo.request.group().entropy.bits() % (32 << (3 * earlier));
        let above = FencingToken::new(floor.as_u64() + spread);
        let permits = self.votes.replies().agreed_permits()?.numbers.clone();
        Some(Kind::SamePermits { above, permits, adopts: self.adopts })
    }

    /// This round's token, if the next round would propose it again. The nodes that have seen it would refuse that.
    ///
    /// A client whose clock has gained 300 ms in a long rest corrects that with its first reply. Its sequence numbers never
    /// fall, so they hardly rise for these 300 ms.
    pub(super) fn token_if_repeated(&self) -> Option<FencingToken> {
        let group = self.undo.request.group();
        let mut clock = *group.tokens.lock();
        let next = TokenClock::token(clock.number(group.clock.now()), Some(clock.floor()));
        (next == self.token).then_some(next)
    }

    /// Sends a round to all nodes. Its lease counts from `started`.
    pub(crate) fn send(
        request: &Arc<Request>,
        kind: Kind,
        ticket: Option<&Arc<Ticket>>,
        started: Moment,
    ) -> Self {
        let (group, above, is_contended) =
            (request.group(), kind.above(), kind.is_contended(request));
        let turn = ticket.map(|ticket| ticket.propose(above));
        let proposed = next_event_index();
        let adopts =
            kind.adopts() || request.spec.adoption() == Adoption::AtOnce || request.is_downgrade();
        request.begin_round();
        let take = request.take(turn, kind.into_permits(), adopts);
        let (number, token) = request.propose(take.as_ref(), above, started);
        let share = take.as_ref().map(|take| Arc::new(PermitNumbers::any(take.access)));
        let lease = request.state.lease_at(request.spec.lease, started, group.settings.drift);
        let nodes = group.nodes.len();
        let votes = VoteCount::new(Terms {
            nodes,
            lease,
            started,
            token,
            drift: group.settings.drift,
            max_lease: TOKEN_LEAD,
            new_ticket: turn.is_some_and(|turn| !turn.accepted),
        });
        let not_after = (started + group.settings.node_timeout).min(votes.valid_until());
        let round_id = Call::of_client(number, request.id);
        let is_first = turn.is_none() && request.attempts() == 0 && request.spec.renews().is_none();
        let (lock, owner) = (request.key.clone(), request.owner.clone());
        let op = if let Some(take) = take.map(Arc::new) {
            Op::AcquireShare { lock, owner, take, lease, round_id, token, turn }
        } else {
            let mode = match (adopts, is_first) {
                (true, _) => AcquireMode::Adopt,
                (false, true) if !request.spec.is_writer => AcquireMode::Plain,
                (false, _) => AcquireMode::Script,
            };
            Op::Acquire {
                lock,
                owner,
                lease,
                min_hold: request.min_hold(),
                round_id,
                token,
                mode,
                turn,
            }
        };
        // If the lock is contended, all nodes must have it soon. A release cancels a deferred acquire, and N3 then gets
        // neither. If the caller has chosen the owner id, N3 may need that release for the value of another request.
        let may_defer = is_first
            && !is_contended
            && request.spec.owner.is_none()
            && not_after >= started + LONGEST_DELAY * 2;
        let undo = Undo::new(request, round_id, started, share);
        let late = Arc::clone(&undo);
        let broadcast = Broadcast::with_late_details(not_after, move |node, vote, details| {
            if let Some(confirmed) = late.won.get() {
                late.after_win(node, confirmed.judge(vote, details));
            }
        });
        let purpose = if request.tries_once() { Purpose::Holder } else { Purpose::Vote };
        let sent = Self {
            proposed,
            ticket: ticket.cloned(),
            took: None,
            pass: None,
            started,
            token,
            undo,
            outcome: AttemptOutcome::Cancelled,
            broadcast: broadcast.traced(request.trace.as_ref()).with_purpose(purpose),
            first: may_defer.then(|| request.proposer.first_quorum.get(started)).flatten(),
            votes,
            adopts,
            is_undone: false,
            is_replaced: false,
        };
        // Nodes that are asked earlier respond earlier, so each attempt begins with another one. But if the lock is
        // contended, all clients must begin with the same node.
        let begin = if may_defer { usize::try_from(number).unwrap_or_default() } else { 0 };
        let (first, latest) = (sent.first.as_deref(), sent.votes.valid_until());
        sent.broadcast.send_deferring(&group.nodes, &op, begin % nodes, first, latest);
        sent
    }

    /// Counts replies until they decide the result, or `stops` is true for them. Returns `None` in the second case.
    async fn count(&mut self, stops: fn(&VoteCount) -> bool) -> Option<Result<Won, Failure>> {
        let (clock, first) = (&*self.undo.request.group().clock, self.first.as_deref());
        let may_show_holder = self.undo.share.is_none() && self.undo.request.tries_once();
        let verdict = |votes: &mut VoteCount, node: usize, now| {
            let needs_all_nodes = first.is_some_and(|first| {
                !first_nodes_suffice(votes.replies(), node, first, may_show_holder)
            });
            let result = result_so_far(votes, needs_all_nodes, now);
            (result.is_some() || stops(votes)).then_some(result)
        };
        let decided = self.broadcast.decide(clock, &mut self.votes, verdict).await;
        decided.unwrap_or_else(|| Some(self.votes.time_out(clock.now())))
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
    /// So a win becomes `AskAgain`. That next round keeps its nodes until the timeout, or A could never win with N2.
    async fn await_stragglers(&mut self, keep: Keep) -> Option<Result<Won, Failure>> {
        let took = self.undo.request.group().clock.now().saturating_since(self.started);
        let Some(time) = keep.time(took) else { return self.count(|_| false).await };
        // Even a timeout of zero lasts until the timer's next millisecond.
        if !time.is_zero()
            && let Ok(decided) = timeout(time, self.count(|_| false)).await
        {
            return decided;
        }
        self.send_undo(false, None);
        self.is_undone = true;
        let again = Failure::AskAgain { floor: Some(self.token) };
        self.count(|_| false).await.map(|result| result.and(Err(again)))
    }

    /// Waits until the replies decide the result, or the time for replies is over.
    pub(crate) async fn count_votes(&mut self, keep: Keep) -> Result<Won, Failure> {
        let mut decided = self.count(VoteCount::has_quorum_of_voters).await;
        let group = self.undo.request.group();
        let took = group.clock.now().saturating_since(self.started);
        let is_complete = matches!(decided, None | Some(Ok(_)))
            || took >= group.settings.node_timeout
            || self.votes.has_quorum_of_voters();
        self.took = is_complete.then_some(took);
        if decided.is_none() {
            decided = Box::pin(self.await_stragglers(keep)).await;
        }
        let mut result = decided.unwrap_or(Err(Failure::Unavailable));
        let clock = &*self.undo.request.group().clock;
        let now = clock.now();
        if result == Err(Failure::Unavailable) && now >= self.votes.valid_until() {
            // The lease was too short to wait for the nodes. They may work well for other requests.
            result = Err(Failure::Late);
        }
        if matches!(result, Err(Failure::Contended { .. })) {
            self.await_rest_of_refusal(now).await;
        }
        self.end(result);
        result
    }

    /// After the round was refused, waits for the missing replies that still matter. They don't change the result.
    ///
    /// - A downgrade waits for all nodes. If N1 and N2 refuse it, N3 may still convert the lock, and no undo reverses
    ///   that. Without N3's reply, the caller must not be told that nothing has changed.
    /// - A try-lock waits briefly, to tell a holder from a collision. If N1 has a value of B and N2 one of C, only N3
    ///   shows whether B or C has a quorum. If neither has, the lock may be free in a moment.
    /// - A request with a ticket waits briefly, since it must wait anyway. A node that refuses in time needs no undo.
    async fn await_rest_of_refusal(&mut self, now: Moment) {
        let clock = &*self.undo.request.group().clock;
        let (has_ticket, tries_once) = (self.ticket.is_some(), self.undo.request.tries_once());
        let is_open = |votes: &VoteCount| {
            votes.replies().pending() > 0
                && (has_ticket || tries_once && votes.is_refused_by_quorum().is_none())
        };
        if self.undo.request.is_downgrade() {
            let all = |replies: &Replies| (replies.pending() == 0).then_some(());
            Box::pin(self.broadcast.outcome(clock, self.votes.replies_mut(), all)).await;
        } else if is_open(&self.votes) {
            let took = if has_ticket { Duration::ZERO } else { now.saturating_since(self.started) };
            self.broadcast.shorten(now + STRAGGLER_TIMEOUT.max(took));
            let all = |votes: &mut VoteCount, _, _| (!is_open(votes)).then_some(());
            self.broadcast.decide(clock, &mut self.votes, all).await;
        }
    }

    /// Records the result, and undoes the round on nodes that took the lock without granting it.
    fn end(&mut self, result: Result<Won, Failure>) {
        let (group, replies) = (self.undo.request.group(), self.votes.replies());
        if let Some(median) = replies.median_time() {
            group.align(self.started, median);
        }
        // A node that has a cutoff for the round names its own token as the floor.
        let cut_off = Vote::Unfenced { floor: Some(self.token) };
        if result.is_err()
            && replies.votes().any(|vote| vote == Some(&cut_off))
            && let Some(median) = replies.median_time()
        {
            group.pass_cutoffs(median, self.started);
        }
        if result.is_err() {
            replies.votes().flatten().for_each(|vote| group.maintenance.note(vote));
        }
        if replies.votes().flatten().any(|vote| matches!(vote, Vote::Newer { .. })) {
            // Beside this round's values, a leftover may have looked like a held lock to the client that searches for it.
            self.undo
                .request
                .healer()
                .delete_leftover(SuspectedLeftover::of(self.undo.hold()), Suspicion::Unexplained);
        }
        if replies.needs_check() {
            group.maintenance_due.notify_one();
        }
        self.outcome = match result {
            Ok(_) => AttemptOutcome::Won,
            Err(Failure::Contended { .. }) => AttemptOutcome::Contended,
            Err(Failure::NotALock) => AttemptOutcome::NotALock,
            Err(Failure::Unavailable) => AttemptOutcome::Unavailable,
            Err(Failure::Late) => AttemptOutcome::Late,
            Err(Failure::AskAgain { .. }) => AttemptOutcome::AskedAgain,
        };
        if result.is_ok() {
            // This must be set before the receiver closes, since later responses check it.
            let _ = self.undo.won.set(Confirmed::by(replies));
            for (node, vote) in replies.votes_by_permits().enumerate() {
                if let Some(vote) = vote {
                    self.undo.after_win(node, vote);
                }
            }
        }
        let granted = |vote| vote == Some(&Vote::Granted);
        let quorum = result.is_ok().then(|| replies.counted().map(granted));
        self.undo.request.proposer.first_quorum.record(
            self.first.as_ref(),
            quorum,
            group.clock.now(),
        );
    }

    /// Gives back a lock that a quorum has granted with too little validity.
    pub(crate) fn came_too_late(&self) -> Failure {
        // If nodes published that, it would wake this request itself.
        self.undo.send_all(false);
        Failure::Late
    }

    /// Ends a round that has failed. Dropping it does the same.
    pub(crate) fn undo(self) {
        drop(self);
    }

    /// Keeps the attempt's pass until a quorum of nodes has nothing left to do for this round.
    fn detach(&self, mut pass: Pass, age: Duration) -> Arc<DetachedPass> {
        pass.cancel(self.took.unwrap_or(age), self.outcome == AttemptOutcome::Cancelled);
        let pass = pass.detach(self.started, self.undo.request.group().quorum());
        for vote in self.votes.replies().votes().flatten().filter(|vote| !vote.may_be_taken()) {
            pass.count(vote);
        }
        Arc::new(pass)
    }

    /// Undoes the round on all nodes that have taken the lock, or may still take it.
    fn send_undo(&self, is_cancelled: bool, pass: Option<&Arc<DetachedPass>>) {
        // Other clients may have seen the lock held, and must be woken. But if the request tries again, this
        // would wake itself. With a ticket, the nodes wake the next waiter when the request leaves the queue.
        let ends = is_cancelled || self.undo.request.spec.wait.most_retries() == 0;
        let publish = ends && self.ticket.is_none();
        for node in self.votes.to_undo() {
            // A rebuild may have replaced the value, another request of the owner may have pinned it, and a downgrade
            // leaves none.
            let request = &self.undo.request;
            let is_expected = match self.votes.replies().of(node).map(|reply| &reply.vote) {
                Some(Vote::Guarded { .. }) => true,
                Some(Vote::Granted) if request.spec.owner.is_some() && !self.is_replaced => true,
                _ => request.is_downgrade(),
            };
            self.undo.give_up(node, is_expected, publish, pass.cloned());
        }
    }
}

/// Whether the nodes that were asked `first` can still decide the round, now that `node` has replied.
///
/// A client may ask N1 and N2, its last quorum, and defer the command to N3 by some milliseconds. If N1 then fails or
/// refuses, the round needs N3. A new round to all nodes is faster than waiting for the deferred command. So this rule
/// only saves time.
///
/// A try-lock for a whole lock `may_show_holder`: if both N1 and N2 report another owner, it needs no new round.
fn first_nodes_suffice(
    replies: &Replies,
    node: usize,
    first: &[bool],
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
        Some(Vote::Failed(_)) => !first[node],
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
        votes.result(now).filter(|it| it.is_ok() || too_low.is_none() && !votes.awaits_takers());
    let ask_all = needs_all_nodes.then_some(Failure::AskAgain { floor: None });
    counted.or(too_low.or(ask_all).map(Err)).filter(|_| votes.knows_whether_accepted())
}

impl Drop for Round {
    fn drop(&mut self) {
        let (group, outcome) = (self.undo.request.group(), self.outcome);
        if outcome == AttemptOutcome::Won && group.observer.is_none() {
            return;
        }
        let took = group.clock.now().saturating_since(self.started);
        group.event(&Event::Attempted { outcome, took });
        // The undo of `await_stragglers` is not enough. If a node has answered the acquire with `NOSCRIPT`, the session
        // sends the acquire again, and the node may execute it after that undo.
        if outcome != AttemptOutcome::Won {
            let pass = self.pass.take().map(|pass| self.detach(pass, took));
            self.send_undo(outcome == AttemptOutcome::Cancelled, pass.as_ref());
        }
    }
}
