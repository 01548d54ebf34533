//! The release of one lock or entry, as a [state machine](crate::protocol::machine). The steps have the numbers of
//! "Release" in `docs/internals/protocol.md`.
//!
//! ```text
//! Deleting ─▶ (Lingering) ─┬─▶ Ended
//!    ▲── a higher number ──┤
//!                          ├─ the same, beyond the step ─▶ Inspecting ─▶ (FindingEmptied) ─▶ (RecordingStep) ─▶ Ended
//!                          └─ no lock ─▶ CheckingVoters or CheckingPause ─▶ Ended
//! ```
//!
//! [`Release`] is the machine, and [`Bounds`] has its sequence numbers. The rules for denials decide whether it may
//! answer that the lock was not held. [`Found`] collects what the nodes had, and [`Later`] judges values beyond the
//! step.
//!
//! Invariant: when a release returns, a quorum has recorded the highest sequence number that it has sent to any node.
//! So its commands that are still under way can't delete a later acquisition.

use std::mem::replace;
use std::time::Duration;

use smallvec::SmallVec;

use super::{Effect, HolderView, NeedsNumber};
use crate::names::OwnerId;
use crate::protocol::healing::{
    FIRST_BACK_OFF, SuspectedLeftover, Suspicion, Undone, for_all_nodes, is_later, is_own,
    may_be_raised,
};
use crate::protocol::machine::{Late, Machine, RoundWait, Route, Work};
use crate::protocol::op::{Hold, Op};
use crate::protocol::quorum::{Counts, HoldOutcome, Keep, Replies, unless_not_a_lock};
use crate::protocol::step::{Sighting, UNKNOWN, is_recorded, newer};
use crate::protocol::stored::whole_millis;
use crate::protocol::vote::{Blocker, FaultKind, Vote, majority};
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

/// The sequence number of a step may be this many microseconds ahead of the clock. A higher one is used only if a node
/// has it, since callers could make it up.
const MOST_AHEAD: u64 = 100_000;

/// The sequence numbers of one release.
///
/// They decide up to which number the release deletes its owner's values.
///
/// Invariant: a release never goes beyond the step or the grant that it names. A release that names only the owner id
/// goes only as far as its own clock and the sequence numbers that nodes have shown it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Bounds {
    /// The sequence number of its first round.
    pub(crate) first: u64,
    /// The sequence number for a release in the background, which has only one round because nobody reads its replies.
    pub(crate) at_once: u64,
    /// The highest sequence number of a later round.
    last: u64,
}

impl Bounds {
    /// For a release by the owner id alone, when the token clock reads `present`.
    pub(crate) const fn by_owner(present: u64) -> Self {
        Self { first: present, at_once: present, last: u64::MAX }
    }

    /// For a release that names a step.
    pub(crate) fn of_step(step: u64, present: u64) -> Self {
        let first = step.min(present.saturating_add(MOST_AHEAD));
        Self { first, at_once: first, last: step }
    }

    /// For a grant with this sequence number whose validity has ended. The owner may have acquired the lock again
    /// since.
    pub(crate) const fn of_expired_grant(number: u64) -> Self {
        Self { first: number, at_once: number, last: number }
    }

    /// For a valid grant with this sequence number. Another process may have extended the lock by its name, so a later
    /// round may go up to `present`. The first round uses the exact number, because nodes need not record that one.
    pub(crate) fn of_grant(number: u64, present: u64) -> Self {
        let last = number.max(present);
        Self { first: number, at_once: last, last }
    }

    /// The sequence number of the round after one with `up_to`, if a node has kept a `newer` value.
    pub(crate) fn next(self, up_to: u64, newer: Option<u64>) -> Option<u64> {
        let newer = newer.filter(|newer| *newer > up_to && *newer <= self.last)?;
        Some(newer.max(self.at_once))
    }
}

// Denials: these rules decide whether a release may answer that the lock was not held.
//
// Such a *denial* tells the caller that its work may have run without the lock. So a holder that releases within its
// validity should not get one. The rules here choose the answer and some delays. None of them prevents a second holder.
//
// In all examples, A holds the lock on N1 and N2, but not on N3. N1 deletes the value, and both N2 and N3 reply that
// they don't have it. That looks like a lock that had expired on a quorum. But N2 may lack the value because
//
// - the release was slow, and the next holder has deleted the value first: see `may_have_had_it`;
// - N2 has lost its data: see `on_voters`.

/// The clocks of two clients differ by less than this many microseconds.
const MOST_APART: u64 = 1_000_000;

/// A reply to a release is slow after this time. That is when the next holder may begin to delete values.
pub(crate) fn slow_after(node_timeout: Duration) -> Duration {
    FIRST_BACK_OFF.max(node_timeout / 60)
}

/// Whether a node with this slow reply may have had the lock when its release was sent, and the next holder has deleted
/// it. That is ruled out if the node has a lock from well before the `present` sequence number.
///
/// 1. A's release frees N1. Its command to N2 is delayed.
/// 2. B acquires the lock on N1 and N3, deletes A's value on N2 as stale, and copies its own lock there.
/// 3. A's release reaches N2, which is free or shows B.
///
/// So once any node has deleted the lock, a slow N2 counts as if it had, too. But if N2's holder is more than a second
/// older than the release, that holder did not follow the release, and N2 counts against A.
fn may_have_had_it(vote: &Vote, present: u64) -> bool {
    match vote.blocker() {
        Some(Blocker::Holder(acquired_at)) => acquired_at.saturating_add(MOST_APART) > present,
        Some(_) => true,
        None => *vote == Vote::Absent,
    }
}

/// How long a client waits before it deletes a lock whose release by another client is under way. That release would
/// otherwise answer that the lock was not held.
pub(crate) fn wait_for_release(node_timeout: Duration) -> Duration {
    node_timeout / 5
}

/// What is known of the lock's deletion on one node.
#[derive(Clone, Copy)]
pub(crate) struct Deletion {
    /// The node has deleted the lock by now.
    is_done: bool,
    /// Its reply does not show whether it had the lock, such as a late one that has found a later value.
    is_open: bool,
}

/// Judges a release again whose `replies` say that the lock is not held. This time it leaves out the nodes that don't
/// vote, as the `pings` after the release show. `None` if the outcome is not known yet.
///
/// N2 has restarted empty. Its reply to the release does not show that, so the client pings all nodes. N2 does not
/// vote, and so counts as unknown instead of absent. With N1's deletion, A may have had a quorum, and the release
/// succeeds.
fn on_voters(
    (replies, up_to): (&Replies, u64),
    found: impl Iterator<Item = Deletion>,
    pings: &Replies,
) -> Option<HoldOutcome> {
    let (mut counts, mut is_any_unclear) = (Counts::default(), false);
    // N2 may answer the release while it is empty, and finish its rebuild before the ping. It then votes, and its reply
    // would deny a valid release. A rebuild sets the floor base to the highest sequence number of the peers. So a floor
    // base of at least `up_to`, the number of the release, shows that the rebuild may have ended after the release.
    let is_rebuilt = |node| {
        up_to != UNKNOWN && pings.number_of(node).is_some_and(|floor_base| floor_base >= up_to)
    };
    let voting = pings.voting().enumerate().map(|(node, votes)| votes && !is_rebuilt(node));
    for (((vote, Deletion { is_done, is_open }), ping), votes) in
        replies.votes().zip(found).zip(pings.votes()).zip(voting)
    {
        let has_failed = |vote| matches!(vote, Some(&Vote::Failed(_)));
        // A rebuild may have stored a placeholder in place of A's value. So the node counts as unknown, although it
        // votes.
        let is_hidden = vote.and_then(Vote::blocker) == Some(Blocker::Placeholder);
        let is_unclear =
            is_open || is_hidden || has_failed(vote) || vote.is_none() && has_failed(ping);
        // A ping is a write, which a full server refuses. A failure of the connection shows nothing.
        let has_refused =
            matches!(ping, Some(Vote::Failed(fault)) if !is_of_connection(fault.kind));
        is_any_unclear |= is_unclear;
        *if is_done {
            &mut counts.done
        } else if ping.is_none() && !is_unclear {
            &mut counts.pending
        } else if is_unclear || !votes && !has_refused {
            &mut counts.unknown
        } else {
            &mut counts.absent
        } += 1;
    }
    match counts.release()? {
        // A quorum is unknown. If these nodes have answered and only don't vote, none has the lock any more. The caller
        // then gains nothing from `Unavailable` and a retry.
        HoldOutcome::Unavailable if !is_any_unclear && counts.pending > 0 => None,
        HoldOutcome::Unavailable if !is_any_unclear && counts.done > 0 => Some(HoldOutcome::Done),
        HoldOutcome::Unavailable if !is_any_unclear => Some(HoldOutcome::NotHeld),
        outcome => Some(outcome),
    }
}

const fn is_of_connection(kind: FaultKind) -> bool {
    matches!(
        kind,
        FaultKind::Timeout | FaultKind::Refused | FaultKind::Unreachable | FaultKind::Disconnected
    )
}

#[derive(Clone, Copy, Default)]
struct OnNode {
    has_deleted: bool,
    /// Its reply was so slow that it [may have had the lock](may_have_had_it).
    was_slow: bool,
    /// The sequence number of a value that the node has kept, as a late reply has shown. It is `u64::MAX` if the node
    /// has entries instead of the whole lock, because no round deletes those.
    kept: u64,
}

/// What the rounds of a release and their late replies have found on each node.
#[derive(Clone)]
struct Found(SmallVec<OnNode, 5>);

impl Found {
    fn nothing(nodes: usize) -> Self {
        Self(std::iter::repeat_n(OnNode::default(), nodes).collect())
    }

    fn note_deleted(&mut self, node: usize) {
        self.0[node].has_deleted = true;
    }

    fn note_slow(&mut self, node: usize) {
        self.0[node].was_slow = true;
    }

    fn note_kept(&mut self, node: usize, number: u64) {
        self.0[node].kept = self.0[node].kept.max(number);
    }

    /// Whether each node has deleted the lock so far. Once any node has, the slow nodes count as if they had, too.
    fn freed(&self) -> impl Iterator<Item = bool> {
        let has_any = self.0.iter().any(|node| node.has_deleted);
        self.0.iter().map(move |node| node.has_deleted || has_any && node.was_slow)
    }

    fn deletions(&self) -> usize {
        self.freed().filter(|is_freed| *is_freed).count()
    }

    /// Counts the replies to a round. A node that has deleted the lock in an earlier round counts as if it had done so
    /// now.
    fn counts(&self, replies: &Replies) -> Counts {
        const RELEASED: Vote = Vote::Released { since: None };
        Counts::of(replies.votes().zip(self.freed()).map(|(vote, is_freed)| match vote {
            Some(Vote::Absent | Vote::Held { .. }) if is_freed => Some(&RELEASED),
            vote => vote,
        }))
    }

    fn outcome(&self, replies: &Replies) -> Option<HoldOutcome> {
        unless_not_a_lock(self.counts(replies).release()?, replies)
    }

    /// For each node, whether it has deleted the lock, and whether the `replies` to the round `up_to` leave that open.
    fn for_denial(&self, replies: &Replies, up_to: u64) -> impl Iterator<Item = Deletion> {
        // If the reply to a deletion was lost, the next holder may have deleted the lock on the slow nodes.
        let is_reply_lost = replies.votes().flatten().any(Vote::is_cut_short);
        let is_open = move |node: &OnNode| node.kept > up_to || is_reply_lost && node.was_slow;
        self.freed()
            .zip(&self.0)
            .map(move |(is_done, node)| Deletion { is_done, is_open: is_open(node) })
    }
}

/// When each of the deleted values was first taken.
fn deleted_acquired_at(replies: &Replies) -> impl Iterator<Item = Option<u64>> {
    replies.votes().filter_map(|vote| match vote {
        Some(Vote::Released { since: acquired_at }) => Some(*acquired_at),
        _ => None,
    })
}

/// What an inspection after the release has shown.
///
/// It judges a release that names a step, if nodes have kept values with higher sequence numbers.
///
/// Only the caller knows whether it has acquired the lock again. So the release never goes on by itself.
#[derive(Clone)]
struct Later {
    step: u64,
    seen: Sighting,
    /// The number of nodes that have deleted the lock.
    deleted: usize,
    /// The number of nodes whose later value the next holder has deleted since.
    gone: usize,
    /// Whether each node has answered without the acquisition of the step.
    lacking: Vec<bool>,
}

impl Later {
    /// Whether the inspection needs no further replies. A quorum is not always enough: the other nodes may have
    /// finished jobs, which don't show the later value.
    fn is_shown(inspection: &Replies, owner: &OwnerId, step: u64) -> bool {
        let seen = Sighting::of(inspection, owner, step);
        seen.shows_enough() && (seen.highest > step || seen.later > 0)
    }

    /// `None` if too few nodes have answered the inspection.
    fn of(
        [deletion, inspection]: [&Replies; 2],
        owner: &OwnerId,
        step: u64,
        deleted: usize,
    ) -> Option<Self> {
        let seen = Some(Sighting::of(inspection, owner, step)).filter(|it| !it.is_unclear())?;
        let lacks = |vote: &Vote| !is_own(vote, owner) && !matches!(vote, Vote::Failed(_));
        let is_gone = |(before, now): &(Option<&Vote>, Option<&Vote>)| {
            matches!(before, Some(Vote::Newer { .. })) && now.is_some_and(lacks)
        };
        let gone = deletion.votes().zip(inspection.votes()).filter(is_gone).count();
        let lacks_step = |vote: &Vote| lacks(vote) || is_later(vote, owner, step);
        let lacking = inspection.votes().map(|vote| vote.is_some_and(lacks_step)).collect();
        Some(Self { step, seen, deleted, gone, lacking })
    }

    /// Whether the verdict depends on nodes that may have lost their data.
    fn needs_pings(&self) -> bool {
        self.seen.may_be_held(0) == Some(false)
    }

    fn verdict(&self, pings: Option<&Replies>) -> Verdict {
        let Self { step, seen, deleted, gone, .. } = *self;
        let pings = pings.into_iter().flat_map(Replies::votes).zip(&self.lacking);
        let emptied = pings
            .filter(|(ping, lacks)| **lacks && matches!(ping, Some(Vote::Guarded { .. })))
            .count();
        // The response to an earlier release may have been lost, and with it the step of these values.
        let has_rest = seen.highest > step && seen.later == 0;
        if seen.may_be_held(deleted + gone + emptied) == Some(false) && !has_rest {
            if seen.highest > step && seen.is_partly_converted() {
                return Verdict::Rest { step: seen.highest, is_held: true };
            }
            return Verdict::Ended(HoldOutcome::NotHeld);
        }
        if seen.highest > step {
            let is_held = seen.may_be_held(emptied) == Some(true);
            return Verdict::Rest { step: seen.highest, is_held };
        }
        Verdict::Ended(match deleted {
            0 if seen.may_be_hidden(gone + emptied) => HoldOutcome::Unavailable,
            0 => HoldOutcome::NotHeld,
            _ => HoldOutcome::Done,
        })
    }
}

enum Verdict {
    /// Nothing of the acquisition is left.
    Ended(HoldOutcome),
    /// Values of the acquisition are left, and the caller needs this step to release them. `is_held` says whether a
    /// quorum may have them.
    Rest { step: u64, is_held: bool },
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::protocol::quorum::Details;
    use crate::protocol::vote::Reply;
    use crate::time::Moment;

    #[test]
    fn only_a_release_by_owner_follows_any_newer_value() {
        assert_eq!(Bounds::by_owner(10).next(10, Some(50)), Some(50));
        assert_eq!(Bounds::of_step(7, 10).next(7, Some(8)), None);
        assert_eq!(Bounds::of_expired_grant(7).next(7, Some(8)), None);
        assert_eq!(Bounds::of_grant(7, 10).next(7, Some(8)), Some(10));
        assert_eq!(Bounds::of_grant(7, 10).next(7, Some(11)), None);
    }

    #[test]
    fn a_step_far_ahead_is_used_only_as_far_as_a_node_has_it() {
        let bounds = Bounds::of_step(9_000_000, 10);
        assert_eq!(bounds.first, 10 + MOST_AHEAD);
        assert_eq!(bounds.next(bounds.first, Some(2_000_000)), Some(2_000_000));
    }

    /// The outcome if one node has deleted the lock, one is free, and the last one has this vote and this floor base.
    fn outcome(last: Vote, floor_base: u64) -> Option<HoldOutcome> {
        let now = Moment::default();
        let (mut replies, mut pings) = (Replies::new(3, now), Replies::new(3, now));
        for (node, vote) in
            [Vote::Released { since: None }, Vote::Absent, last].into_iter().enumerate()
        {
            replies.record(node, Reply::without_clock(vote), now);
            let details =
                Details { number: (node == 2).then_some(floor_base), ..Details::default() };
            pings.record_with(node, Reply::without_clock(Vote::Pong), details, now);
        }
        let found = [true, false, false].map(|is_done| Deletion { is_done, is_open: false });
        on_voters((&replies, 10), found.into_iter(), &pings)
    }

    #[test]
    fn neither_a_placeholder_nor_a_node_that_was_just_rebuilt_denies_a_release() {
        let placeholder = Vote::blocked_by(Blocker::Placeholder, Duration::ZERO);
        assert_eq!(outcome(Vote::Absent, 9), Some(HoldOutcome::NotHeld));
        assert_eq!(outcome(Vote::Absent, 10), Some(HoldOutcome::Done));
        assert_eq!(outcome(placeholder, 9), Some(HoldOutcome::Done));
    }

    #[test]
    fn only_an_older_holder_shows_that_a_slow_node_lacked_the_lock() {
        let held = |acquired_at| Vote::Held { remaining: None, since: Some(acquired_at) };
        assert!(may_have_had_it(&Vote::Absent, 9_000_000));
        assert!(may_have_had_it(&held(8_500_000), 9_000_000));
        assert!(!may_have_had_it(&held(7_000_000), 9_000_000));
    }
}
