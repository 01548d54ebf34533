//! The release of one lock or entry, as a [state machine](crate::protocol::machine). The steps have the numbers of "Release" in
//! `docs/internals/protocol.md`.
//!
//! ```text
//! Deleting ─▶ (Lingering) ─┬─▶ Ended
//!    ▲── a higher number ──┤
//!                          ├─ the same, beyond the step ─▶ Inspecting ─▶ (FindingEmptied) ─▶ (RecordingStep) ─▶ Ended
//!                          └─ no lock ─▶ CheckingVoters or CheckingPause ─▶ Ended
//! ```
//!
//! Invariant: when a release returns, a quorum has recorded the highest sequence number that it has sent to any node. So its
//! commands that are still under way can't delete a later acquisition.

mod bounds;
mod denial;
mod found;
mod later;

use std::mem::replace;
use std::time::Duration;

pub(crate) use self::bounds::Bounds;
use self::denial::{may_have_had_it, on_voters};
pub(crate) use self::denial::{slow_after, wait_for_release};
use self::found::{Found, deleted_acquired_at};
use self::later::{Later, Verdict};
use super::view::{Effect, HolderView, NeedsNumber};
use crate::protocol::heal::leftover::{
    SuspectedLeftover, Suspicion, Undone, for_all_nodes, may_be_raised,
};
use crate::protocol::machine::{Late, Machine, RoundWait, Route, Work};
use crate::protocol::op::{Hold, Op};
use crate::protocol::quorum::hold_outcome::HoldOutcome;
use crate::protocol::quorum::replies::Replies;
use crate::protocol::quorum::stragglers::Keep;
use crate::protocol::step::{UNKNOWN, is_recorded, newer};
use crate::protocol::stored::minimum::whole_millis;
use crate::protocol::vote::blocker::Blocker;
use crate::protocol::vote::{Vote, majority};
use crate::time::Moment;

/// The most rounds of step 2, if nodes report a higher sequence number each time.
const MAX_ROUNDS: u32 = 3;

#[derive(Clone)]
enum State {
    /// Step 2: the nodes delete the owner's values.
    Deleting,
    /// Step 2 is decided, but the release waits briefly for the last nodes, which may show a higher sequence number.
    /// While a node is being rebuilt, only the caller can end such a value.
    Lingering,
    /// Step 4: finds out whether the values that are left belong to the acquisition of the caller's step.
    Inspecting,
    /// Step 4: asks whether the nodes that lack those values have lost their data.
    FindingEmptied(Box<Later>),
    /// Step 4: a quorum records their sequence number, before the caller learns it.
    RecordingStep {
        step: u64,
        is_held: bool,
    },
    /// Step 5: asks which nodes vote, before it tells the caller that the lock was not held.
    CheckingVoters(HoldOutcome),
    /// Step 5, if no node has anything: asks whether a quorum waits after a loss of data.
    CheckingPause(HoldOutcome),
    /// The caller has gone away during step 2, so no further round follows.
    Abandoned,
    Ended,
}

#[derive(Clone, Debug)]
pub(crate) enum Outcome {
    Released {
        /// When the lock was first taken.
        acquired_at: Option<u64>,
        /// The step of the values that a minority of nodes has kept.
        rest: Option<u64>,
        /// Whether it has deleted a whole lock on a minority only, and another node has entries.
        has_met_shares: bool,
        /// Whether no node had the lock, because the nodes have lost their data.
        was_forgotten: bool,
    },
    /// The release has failed. The replies are those to the last round of step 2.
    Failed { why: HoldOutcome, acquired_at: Option<u64>, replies: Box<Replies> },
    /// The lock may still be held, with this later step.
    Outdated(u64),
    /// Too few nodes have answered a round of step 4.
    Unanswered(Box<Replies>),
}

#[derive(Clone)]
#[allow(clippy::struct_excessive_bools, reason = "they are independent")]
pub(crate) struct Release {
    state: State,
    bounds: Bounds,
    /// The time and the token clock when it began.
    started: Moment,
    present: u64,
    /// The nodes' time when the release began, from which a minimum hold is computed. `present` may be ahead of it,
    /// because the token clock is set back only if it is more than a second ahead.
    pub(crate) nodes_time: u64,
    /// Whether nodes publish the release. They don't if a waiter of this process is next.
    pub(crate) publish: bool,
    /// Whether the client has a queue for the lock, which must also learn that nobody has subscribed.
    pub(crate) has_queue: bool,
    /// The rounds of step 2 so far, and the sequence number, the start and the replies of the last one.
    rounds: u32,
    up_to: u64,
    sent: Moment,
    deletion: Replies,
    /// Whether that round waits for all nodes.
    needs_all: bool,
    /// The number of missing replies to these rounds.
    unanswered: usize,
    /// Whether one of them was missing after the node timeout.
    is_overdue: bool,
    found: Found,
    /// The earliest `acquired_at` in the replies to the rounds, and the last one in any reply.
    first_acquired_at: Option<u64>,
    last_acquired_at: Option<u64>,
    /// For an upgrade: the sequence number up to which its read lock was released.
    reader_up_to: u64,
    effects: Vec<Effect>,
}

impl Release {
    /// Step 1: the `bounds` have the sequence number of the first round.
    pub(crate) fn new(nodes: usize, bounds: Bounds, now: Moment, present: u64) -> Self {
        Self {
            state: State::Deleting,
            bounds,
            started: now,
            present,
            nodes_time: present,
            publish: bounds.first != UNKNOWN,
            has_queue: false,
            rounds: 0,
            up_to: bounds.first,
            sent: now,
            deletion: Replies::new(0, now),
            needs_all: false,
            unanswered: 0,
            is_overdue: false,
            found: Found::nothing(nodes),
            first_acquired_at: None,
            last_acquired_at: None,
            reader_up_to: 0,
            effects: Vec::new(),
        }
    }

    /// The operation of step 2 with this sequence number.
    pub(crate) fn command(&self, mut hold: Hold<'_>, has_grant: bool, up_to: u64) -> Op {
        if !hold.min_hold.is_zero() {
            // The nodes take the sequence number for the present time when they compute the rest of the minimum.
            let ahead = Duration::from_millis(up_to.saturating_sub(self.nodes_time) / 1_000);
            let age = if has_grant { 0 } else { self.nodes_time.saturating_sub(up_to) };
            let minimum = (hold.min_hold + ahead).saturating_sub(Duration::from_micros(age));
            hold.min_hold = whole_millis(minimum);
        }
        hold.release(up_to, self.publish, true)
    }

    fn op(&self, client: &impl HolderView, up_to: u64) -> Op {
        self.command(client.hold(), client.has_grant(), up_to)
    }

    /// Step 2: counts a reply. Returns whether the round is decided.
    fn count(
        &mut self,
        client: &impl HolderView,
        replies: &Replies,
        node: usize,
        now: Moment,
    ) -> bool {
        let Some(reply) = replies.of(node) else { return false };
        self.unanswered -= 1;
        if let Some(count) = reply.subscribers.filter(|count| *count > 0 || self.has_queue) {
            self.effects.push(Effect::NoteSubscribers { node, count });
        }
        let is_slow = || now > self.sent + slow_after(client.node_timeout());
        match reply.vote {
            Vote::Released { since: acquired_at } => {
                self.note_deleted(client, node, acquired_at, self.up_to);
            }
            ref vote if may_have_had_it(vote, self.present) && is_slow() => {
                self.found.note_slow(node);
            }
            Vote::Failed(_) => self.repeat_on(client, node, self.up_to),
            Vote::Newer { number } if self.bounds.next(self.up_to, Some(number)).is_some() => {
                return true;
            }
            _ => {}
        }
        let may_be_missing = if self.needs_all { 0 } else { client.nodes() / 2 };
        replies.pending() <= may_be_missing && self.found.outcome(replies).is_some()
    }

    /// A node has deleted the lock, which was first taken there at `acquired_at`.
    fn note_deleted(
        &mut self,
        client: &impl HolderView,
        node: usize,
        acquired_at: Option<u64>,
        up_to: u64,
    ) {
        self.found.note_deleted(node);
        // A node that had an earlier value of the owner has left no tombstone, although a copy may be under way to it.
        if acquired_at
            .is_some_and(|new| self.last_acquired_at.replace(new).is_some_and(|last| last != new))
        {
            self.effects.push(Effect::StoreTombstone(self.op(client, up_to)));
        }
        // This can't wait for the outcome, because the request may be dropped before that. If the caller has named a
        // step, one node's deletion is enough to show that the upgrade was granted.
        if client.hold().share.is_some()
            && (client.step().is_some() || self.found.deletions() >= majority(client.nodes()))
        {
            self.release_reader(client, up_to);
        }
    }

    /// Releases the read lock that preceded an upgrade. Nodes that have missed the upgrade still have it.
    fn release_reader(&mut self, client: &impl HolderView, up_to: u64) {
        if client.hold().share.is_some_and(|it| it.is_exclusive()) && self.reader_up_to < up_to {
            self.reader_up_to = up_to;
            self.effects.push(Effect::ReleaseReader(up_to));
        }
    }

    /// Chooses between steps 3, 4 and 5, and the end.
    fn after_deletion(&mut self, client: &impl HolderView, replies: Replies) -> Option<Outcome> {
        self.first_acquired_at =
            deleted_acquired_at(&replies).flatten().chain(self.first_acquired_at).min();
        let newer = newer(&replies);
        self.deletion = replies;
        if let Some(number) = self.bounds.next(self.up_to, newer)
            && self.rounds < MAX_ROUNDS
        {
            return self.catch_up(number);
        }
        if let Some(number) = newer {
            let leftover = SuspectedLeftover::of(client.hold());
            self.effects.push(Effect::FindLeftover(leftover, Suspicion::Kept(number)));
        } else if !client.hold().min_hold.is_zero() && may_be_raised(self.deletion.votes()) {
            self.effects.push(Effect::FindRaised);
        }
        if self.unanswered > 0 {
            self.effects.push(Effect::CheckAt(self.started + client.node_timeout()));
        }
        let outcome = self.found.outcome(&self.deletion);
        match (newer, client.step()) {
            (Some(_), Some(_)) => self.go_to(State::Inspecting),
            (Some(_), None) => Some(self.end(client, outcome.unwrap_or(HoldOutcome::Unavailable))),
            // There is no outcome if a late deletion has made an earlier denial uncertain. Step 5 then decides.
            (None, _) => self.check_denial(client, outcome.unwrap_or(HoldOutcome::NotHeld)),
        }
    }

    /// Step 3: all nodes get the higher sequence number. Those that had no key may get a late acquire or copy.
    fn catch_up(&mut self, number: u64) -> Option<Outcome> {
        self.effects.push(Effect::PassNumber(number));
        self.up_to = number;
        self.go_to(State::Deleting)
    }

    /// Step 4: judges the inspection of the values that nodes have kept.
    fn after_inspection(
        &mut self,
        client: &impl HolderView,
        inspection: Replies,
    ) -> Option<Outcome> {
        let (owner, step) = (client.hold().owner, client.step().unwrap_or_default());
        match Later::of([&self.deletion, &inspection], owner, step, self.found.deletions()) {
            None => Some(Outcome::Unanswered(inspection.into())),
            Some(later) if later.needs_pings() => self.go_to(State::FindingEmptied(later.into())),
            Some(later) => self.follow(client, &later.verdict(None)),
        }
    }

    fn follow(&mut self, client: &impl HolderView, verdict: &Verdict) -> Option<Outcome> {
        let has_failed = self.found.counts(&self.deletion).unknown >= majority(client.nodes());
        match *verdict {
            Verdict::Rest { step, is_held } => self.go_to(State::RecordingStep { step, is_held }),
            // The repetitions of the release may have deleted the lock before the inspection.
            Verdict::Ended(HoldOutcome::NotHeld) if has_failed => {
                Some(self.end(client, HoldOutcome::Unavailable))
            }
            Verdict::Ended(outcome) => Some(self.end(client, outcome)),
        }
    }

    /// Step 5: a node without the lock may have just lost its data, and the reply to a release does not show that.
    fn check_denial(&mut self, client: &impl HolderView, outcome: HoldOutcome) -> Option<Outcome> {
        if matches!(outcome, HoldOutcome::NotHeld | HoldOutcome::HeldByAnother) {
            let counts = self.found.counts(&self.deletion);
            if counts.done + counts.unknown + counts.pending > 0 {
                return self.go_to(State::CheckingVoters(outcome));
            }
            if !self.deletion.votes().any(|vote| vote == Some(&Vote::NotALock)) {
                return self.go_to(State::CheckingPause(outcome));
            }
        }
        Some(self.end(client, outcome))
    }

    fn on_voters(&self, pings: &Replies) -> Option<HoldOutcome> {
        on_voters(
            (&self.deletion, self.up_to),
            self.found.for_denial(&self.deletion, self.up_to),
            pings,
        )
    }

    /// Step 6: repeats the release in the background on a node that has failed.
    fn repeat_on(&mut self, client: &impl HolderView, node: usize, up_to: u64) {
        self.effects.push(Effect::Repeat { node, op: self.op(client, up_to) });
    }

    fn go_to(&mut self, state: State) -> Option<Outcome> {
        self.state = state;
        None
    }

    fn end(&mut self, client: &impl HolderView, why: HoldOutcome) -> Outcome {
        if why == HoldOutcome::Done {
            return self.succeed(client, None);
        }
        Outcome::Failed {
            why,
            acquired_at: self.first_acquired_at,
            replies: self.deletion.clone().into(),
        }
    }

    fn succeed(&mut self, client: &impl HolderView, rest: Option<u64>) -> Outcome {
        self.release_reader(client, self.up_to);
        let has_met_shares = client.hold().share.is_none()
            && deleted_acquired_at(&self.deletion).count() < majority(client.nodes())
            && self.deletion.votes().flatten().any(|it| it.blocker() == Some(Blocker::Shares));
        let was_forgotten = rest.is_none() && self.found.deletions() == 0;
        Outcome::Released {
            acquired_at: self.first_acquired_at,
            rest,
            has_met_shares,
            was_forgotten,
        }
    }
}

impl<C: HolderView> Machine<C> for Release {
    type Count = Replies;
    type Needs = NeedsNumber;
    type Input = u64;
    type Effect = Effect;
    type Outcome = Outcome;

    /// Its sequence numbers come from its bounds and from the nodes' replies.
    fn needs(&self, _: &C) -> Option<NeedsNumber> {
        None
    }

    fn begin_round(&mut self, client: &C, _: Option<u64>, now: Moment) -> (Work, Replies) {
        let request = match self.state {
            State::Deleting => {
                self.rounds += 1;
                self.unanswered += client.nodes();
                self.sent = now;
                self.needs_all = client.step().is_some() && client.knows_of_rebuild();
                if client.is_connecting() {
                    // The process may end as soon as a quorum has replied, and the release would end with it.
                    self.effects.push(Effect::StoreTombstone(self.op(client, self.up_to)));
                }
                Work::Change {
                    op: self.op(client, self.up_to),
                    round: self.up_to,
                    route: Route::default(),
                }
            }
            State::Inspecting => Work::Question(client.hold().inspect()),
            State::RecordingStep { step: number, .. } => {
                Work::Question(Op::RecordStep { lock: client.hold().lock.clone(), number })
            }
            State::CheckingPause(_) => Work::Read,
            // A node answers the release before the ping.
            _ => Work::Question(Op::Ping),
        };
        (request, Replies::new(client.nodes(), now))
    }

    fn reply(&mut self, client: &C, replies: &mut Replies, node: usize, now: Moment) -> RoundWait {
        let is_decided = match self.state {
            State::Deleting => self.count(client, replies, node, now),
            State::Lingering => {
                self.count(client, replies, node, now);
                false
            }
            State::Inspecting => {
                Later::is_shown(replies, client.hold().owner, client.step().unwrap_or_default())
            }
            State::RecordingStep { .. } => is_recorded(replies),
            State::CheckingVoters(_) => self.on_voters(replies).is_some(),
            _ => false,
        };
        let is_complete = replies.pending() == 0;
        let may_linger = matches!(self.state, State::Deleting) && client.step().is_some();
        if is_decided && may_linger && !is_complete && newer(replies).is_none() {
            self.state = State::Lingering;
            let time = Keep::Briefly.time(now.saturating_since(self.sent));
            return RoundWait::Until(now + time.unwrap_or_default());
        }
        RoundWait::unless(is_decided || is_complete)
    }

    fn time_out(&mut self, _: &C, replies: &mut Replies, _: Moment) -> Option<Moment> {
        if !matches!(self.state, State::Lingering) {
            replies.time_out();
        }
        None
    }

    fn end_round(&mut self, client: &C, replies: Replies, _: Moment) -> Option<Outcome> {
        match replace(&mut self.state, State::Ended) {
            State::Deleting | State::Lingering => self.after_deletion(client, replies),
            State::Inspecting => self.after_inspection(client, replies),
            State::FindingEmptied(later) => self.follow(client, &later.verdict(Some(&replies))),
            State::RecordingStep { step, is_held } if is_recorded(&replies) => Some(if is_held {
                Outcome::Outdated(step)
            } else {
                self.succeed(client, Some(step))
            }),
            State::CheckingVoters(denial) => {
                let outcome = self.on_voters(&replies).filter(|it| *it != HoldOutcome::NotHeld);
                Some(self.end(client, outcome.unwrap_or(denial)))
            }
            State::CheckingPause(denial) => {
                // During the pause, no other owner can get a lock that these nodes have forgotten. So it may have been
                // valid until now.
                let waiting = replies.votes().filter(|it| matches!(it, Some(Vote::Guarded { .. })));
                let is_paused = waiting.count() >= majority(client.nodes());
                Some(self.end(client, if is_paused { HoldOutcome::Done } else { denial }))
            }
            State::RecordingStep { .. } | State::Abandoned | State::Ended => {
                Some(Outcome::Unanswered(replies.into()))
            }
        }
    }

    /// Steps 6 and 7.
    fn late_reply(&mut self, client: &C, late: Late<'_>, _: impl FnOnce() -> Moment) {
        let Late { round: up_to, node, vote, .. } = late;
        self.unanswered -= 1;
        let is_last = matches!(self.state, State::Abandoned) && up_to == self.up_to;
        let highest = if is_last { up_to.max(self.bounds.at_once) } else { up_to };
        let doubt = |leftover| Effect::FindLeftover(leftover, Suspicion::after(vote));
        match *vote {
            Vote::Released { since: acquired_at } => {
                self.note_deleted(client, node, acquired_at, up_to);
                if self.is_overdue {
                    let again = for_all_nodes(&self.op(client, up_to), Undone::default());
                    self.effects.extend(again.map(Effect::SendToAll));
                    self.effects.push(doubt(SuspectedLeftover::of(client.hold())));
                }
            }
            Vote::Failed(_) => self.repeat_on(client, node, highest),
            Vote::Newer { number } if number <= highest => {
                self.effects.push(Effect::Send { node, op: self.op(client, highest) });
            }
            Vote::Newer { number } => {
                self.found.note_kept(node, number);
                self.effects.push(doubt(SuspectedLeftover::of(client.hold())));
            }
            // The owner may have upgraded the lock on that node. The caller would have learned that from this reply,
            // had it come in time.
            _ if vote.blocker() == Some(Blocker::Shares) => {
                self.found.note_kept(node, u64::MAX);
                self.effects.push(doubt(SuspectedLeftover::of(client.hold()).upgrade()));
            }
            _ => {}
        }
    }

    /// Step 6: a node has not replied within the node timeout. A rebuild would copy its value.
    fn overdue(&mut self, client: &C) {
        self.is_overdue = true;
        self.effects.push(Effect::StoreTombstone(self.op(client, self.up_to)));
    }

    fn abandon(&mut self, _: &C, _: &Replies, _: Moment) {
        let is_deleting = matches!(self.state, State::Deleting | State::Lingering);
        self.state = if is_deleting { State::Abandoned } else { State::Ended };
    }

    fn effects(&mut self) -> &mut Vec<Effect> {
        &mut self.effects
    }
}
