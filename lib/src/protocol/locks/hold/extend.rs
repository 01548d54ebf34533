//! The extension of one lock or entry, as a [state machine](crate::protocol::machine). The steps have the numbers of
//! "Extend" in `docs/internals/protocol.md`.
//!
//! ```text
//!     ┌─ (Inspecting) ◀─┐ a later value
//!     ▼                 │
//! Extending ────────────┴─▶ (Reclaiming) ─▶ (CopyAndRetry) ─┬─▶ Copying
//!     ▲──────────────── a higher number, or a cutoff ───────┴─▶ Ended
//! ```
//!
//! In step 2, the refusal of a guarded node does not count. That node may have lost the lock, and
//! then stored a repetition of its acquire.
//!
//! [`Extend`] is the machine. [`EndedRound`] reads the replies to a round, and [`CopyRetry`] plans further tries.
//!
//! Invariants:
//! - The lock is stored on a node that lacks it only within its validity. So it was never free.
//! - An extension that adds a time succeeds only with all of it.

use std::mem::{replace, take};
use std::sync::Arc;
use std::time::Duration;

use smallvec::SmallVec;

use super::receipt::ReceiptPart;
use super::release::Bounds;
use super::{Effect, HolderView, NeedsNumber};
use crate::protocol::healing::{Confirmation, Missed, may_be_raised};
use crate::protocol::machine::{Late, Machine, RoundWait, Route, Work};
use crate::protocol::op::{ANY_TIME, Hold, NewLease, Op};
use crate::protocol::quorum::{
    Confirmed, Counts, Details, HoldOutcome, Replies, confirmed_for, unless_not_a_lock,
};
use crate::protocol::shared::PermitNumbers;
use crate::protocol::step::{RELEASED, Sighting, UNKNOWN, began_after, newer};
use crate::protocol::stored::rest_of_minimum;
use crate::protocol::validity::Drift;
use crate::protocol::vote::{Vote, majority};
use crate::time::Moment;

/// How often a round that has met a cutoff is repeated. The repetition for a value with a higher sequence number does
/// not count, since safety depends on it.
const MAX_CUTOFFS: u32 = 3;

/// After so many rounds that nodes have refused for a later value, the next ones extend any value of the owner.
const MAX_REFUSALS: u32 = 3;

#[derive(Clone)]
enum State {
    /// Step 1: the nodes lengthen the lease, unless the owner's value is a later one.
    Extending,
    /// Step 2: finds out whether the owner has acquired the lock again after this step.
    Inspecting(u64),
    /// Step 3: a single node that waits stores the lock again, with this lease.
    Reclaiming(Arc<ReceiptPart>, Duration),
    /// Step 4: like step 1, after the free nodes were sent copies. A round that `ends_early` does not wait for silent
    /// nodes, so that the free ones are filled again.
    CopyAndRetry {
        copy_retry: CopyRetry,
        lease: NewLease,
        ends_early: bool,
    },
    /// Step 6: a quorum has confirmed the lock. The other nodes get copies.
    Copying(Confirmation, Confirmed),
    Ended,
}

#[derive(Clone, Debug)]
pub(crate) enum Outcome {
    /// A quorum has confirmed it. The caller must check that the old validity has not ended meanwhile.
    Extended {
        valid_until: Moment,
        step: u64,
    },
    Failed {
        why: HoldOutcome,
        replies: Box<Replies>,
    },
    /// The lock is held, and this much of its lease is left. With the added time, that would exceed the maximum lease.
    TooLong(Duration),
    /// The validity has ended during step 4.
    Expired,
}

#[derive(Clone)]
pub(crate) struct Extend {
    state: State,
    drift: Drift,
    /// The lease that the caller wants, and the one for the next round.
    wanted: NewLease,
    lease: NewLease,
    /// No round has a lower sequence number.
    floor: u64,
    /// The rounds so far, and the sequence number and the start of the last one.
    rounds: u64,
    number: u64,
    started: Moment,
    /// Late replies to that round, until its outcome is known.
    unread: SmallVec<(usize, Vote, Details), 2>,
    /// The caller's step, until an inspection has shown that later values belong to its acquisition.
    step: Option<u64>,
    /// The repetitions of step 2.
    refusals: u32,
    /// Whether step 4 may run. It runs once, before step 5, and again only if step 2 has interrupted it.
    may_copy_and_retry: bool,
    /// The repetitions of step 5.
    cutoffs: u32,
    has_caught_up: bool,
    /// The lease that step 3 stores if the added time would exceed the maximum. The lock is then stored again without
    /// that time.
    unextended: Option<Duration>,
    effects: Vec<Effect>,
}

impl Extend {
    /// `floor` is the highest sequence number that the lock is known to have.
    pub(crate) fn new(step: Option<u64>, lease: NewLease, floor: u64, drift: Drift) -> Self {
        Self {
            state: State::Extending,
            drift,
            wanted: lease,
            lease,
            floor,
            rounds: 0,
            number: 0,
            started: Moment::default(),
            unread: SmallVec::new(),
            step: step.filter(|step| *step != UNKNOWN),
            refusals: 0,
            may_copy_and_retry: true,
            cutoffs: 0,
            has_caught_up: false,
            unextended: None,
            effects: Vec::new(),
        }
    }

    /// Step 1: the highest `acquired_at` of the values to extend. A round that arrives late must not pin the owner's
    /// next value, since no undo would delete that.
    fn began_by(&self) -> u64 {
        self.step.unwrap_or(if self.refusals < MAX_REFUSALS { self.number } else { ANY_TIME })
    }

    /// Step 2, if the round has failed, and a node has refused it for a later value.
    fn after_refusal(&mut self, round: &EndedRound) -> Option<State> {
        let is_open = round.outcome != HoldOutcome::Done && self.refusals < MAX_REFUSALS;
        let number = newer(&round.replies).filter(|_| is_open)?;
        self.refusals += 1;
        self.floor = round.highest_number().max(number);
        self.lease = round.repeated(self.lease);
        Some(self.step.take().map_or(State::Extending, State::Inspecting))
    }

    fn after_inspection(
        &mut self,
        client: &impl HolderView,
        step: u64,
        replies: Replies,
    ) -> Option<Outcome> {
        let seen = Sighting::of(&replies, client.hold().owner, step);
        let failed = replies.votes().filter(|vote| matches!(vote, Some(Vote::Failed(_))));
        let why = if failed.count() >= majority(client.nodes()) {
            HoldOutcome::Unavailable
        } else if seen.is_replaced() == Some(true) {
            HoldOutcome::NotHeld
        } else {
            self.floor = self.floor.max(seen.highest);
            return self.go_to(State::Extending);
        };
        Some(Outcome::Failed { why, replies: replies.into() })
    }

    /// Step 3, if the round has found that the node waits.
    fn reclaim(
        &mut self,
        client: &impl HolderView,
        round: &EndedRound,
        now: Moment,
    ) -> Option<State> {
        let waits = |vote| matches!(vote, Some(&Vote::Guarded { remaining: Some(_), .. }));
        if !round.replies.votes().all(waits) || has_expired(client, now) {
            return None;
        }
        let (acquisition, most) = client.reclaimable()?;
        let left = client.valid_until()?.saturating_since(now).min(most);
        let time = self.lease.apply_to(left, most).unwrap_or_else(|| *self.unextended.insert(left));
        (self.wanted, self.lease) = (NewLease::AtLeast(time), NewLease::AtLeast(time));
        Some(State::Reclaiming(acquisition, time))
    }

    /// Step 4: copies a valid lock to free nodes if too few of the nodes that have it answer. Returns the lease for
    /// another round, unless that can't succeed.
    ///
    /// Only the holder knows that the lock was held without a gap. The nodes don't show whether it has expired.
    fn fill(&mut self, client: &impl HolderView, round: &EndedRound) -> Option<NewLease> {
        let end = (round.outcome == HoldOutcome::Unavailable).then(|| client.valid_until())??;
        let lacking = to_fill(&round.replies)?;
        // Without a grant, the permits come from the nodes.
        let is_by_name = !client.has_grant() && client.hold().share.is_some();
        if is_by_name && !round.replies.rules_out_other_permits() {
            return None;
        }
        let (lock, _) = round.lock(client.hold(), end)?;
        // The owner may have released the lock by this step, and given up the extension.
        let step = client.step().filter(|step| *step > RELEASED);
        let number = step.unwrap_or(lock.number).min(lock.number);
        let copy = |node| Effect::Copy { lock: lock.clone(), node, number };
        self.effects.extend(lacking.into_iter().map(copy));
        round.extensions().map(|(remaining, _)| remaining).max().map(NewLease::AtLeast)
    }

    /// Step 5: the lease for another round, after a cutoff, a value with a higher sequence number, or a time that was
    /// added to a shorter lease.
    fn catch_up(&mut self, round: &EndedRound) -> Option<NewLease> {
        if round.was_cut_off() {
            self.cutoffs += 1;
            round.after_cutoff(self.lease).filter(|_| self.cutoffs <= MAX_CUTOFFS)
        } else {
            let lease = round.if_behind(self.lease, self.drift).filter(|_| !self.has_caught_up)?;
            self.has_caught_up = true;
            Some(lease)
        }
    }

    /// Chooses between steps 2 to 5 after a round in the `last` state. `None` if none is needed, or none can help.
    fn next_state(
        &mut self,
        client: &impl HolderView,
        last: State,
        round: &EndedRound,
        now: Moment,
    ) -> Option<State> {
        // If some nodes have refused the added time, don't try again: another round would only ask for the shorter
        // lease of the nodes that have added it.
        if round.outcome == HoldOutcome::Unavailable && too_long(&round.replies).is_some() {
            return None;
        }
        if let Some(next) = self.after_refusal(round) {
            self.may_copy_and_retry |= matches!(last, State::CopyAndRetry { .. });
            return Some(next);
        }
        let is_extending = matches!(last, State::Extending);
        if let State::CopyAndRetry { copy_retry, lease, ends_early: true } = last
            && round.outcome == HoldOutcome::Unavailable
            && !has_expired(client, now)
        {
            let lease = self.fill(client, round).unwrap_or(lease);
            return Some(State::CopyAndRetry { copy_retry, lease, ends_early: false });
        }
        if round.was_cut_off()
            && let Some(median) = round.replies.median_time()
        {
            self.effects.push(Effect::PassCutoffs { median, started: self.started });
        }
        if is_extending && let Some(reclaiming) = self.reclaim(client, round, now) {
            return Some(reclaiming);
        }
        let filled = if self.may_copy_and_retry { self.fill(client, round) } else { None };
        self.may_copy_and_retry = false;
        let next = if let Some(lease) = filled {
            let copy_retry = CopyRetry::after(&round.replies, now, client.node_timeout());
            State::CopyAndRetry { copy_retry, lease, ends_early: false }
        } else {
            self.lease = self.catch_up(round)?;
            State::Extending
        };
        self.floor = round.highest_number();
        Some(next)
    }

    fn end(&mut self, client: &impl HolderView, round: EndedRound, now: Moment) -> Outcome {
        let is_replaced = |step| round.began_after(step) >= majority(client.nodes());
        let why = if client.step().is_some_and(is_replaced) {
            HoldOutcome::NotHeld
        } else {
            round.outcome
        };
        let unextended = match why {
            HoldOutcome::Done => self.unextended,
            HoldOutcome::Unavailable => {
                too_long(&round.replies).filter(|_| is_held_by_quorum(&round.replies))
            }
            _ => None,
        };
        if let Some(remaining) = unextended {
            return Outcome::TooLong(remaining);
        }
        if why != HoldOutcome::Done {
            self.effects.extend(may_be_raised(round.replies.votes()).then_some(Effect::FindRaised));
            if why == HoldOutcome::Unavailable {
                self.effects.extend(Missed::by_rivals(&round.replies).map(Effect::PassOnReleases));
            }
            return Outcome::Failed { why, replies: round.replies.into() };
        }
        let mut time = confirmed_for(round.replies.counted(), client.nodes()).unwrap_or_default();
        if let (NewLease::AtLeast(lease), false) = (self.wanted, client.hold().min_hold.is_zero()) {
            // The key lasts for the whole minimum hold. But the validity is cut to the lease, so that an outage ends it
            // as soon as it would without a minimum.
            time = time.min(lease);
        }
        let valid_until = self.drift.valid_until(self.started, time);
        if valid_until > now && !has_expired(client, now) {
            self.effects.push(Effect::ValidUntil(valid_until));
            self.begin_copying(client, &round, valid_until, now);
        }
        Outcome::Extended { valid_until, step: self.number }
    }

    /// Begins step 6, and plans copies for the nodes that have replied without the lock so far.
    fn begin_copying(
        &mut self,
        client: &impl HolderView,
        round: &EndedRound,
        valid_until: Moment,
        now: Moment,
    ) {
        let Some((lock, confirmed)) = round.lock(client.hold(), valid_until) else { return };
        self.state = State::Copying(lock, confirmed);
        for (node, vote) in round.replies.votes_by_permits().enumerate() {
            if let Some(vote) = vote {
                self.copy_if_lacking(client, (node, vote, round.replies.permits_of(node)), || now);
            }
        }
        for (node, vote, details) in &take(&mut self.unread) {
            self.late_reply(
                client,
                Late { round: self.rounds, node: *node, vote, details },
                || now,
            );
        }
    }

    fn copy_if_lacking(
        &mut self,
        client: &impl HolderView,
        (node, vote, permits): (usize, &Vote, Option<&PermitNumbers>),
        now: impl FnOnce() -> Moment,
    ) {
        let State::Copying(lock, confirmed) = &self.state else { return };
        match vote {
            Vote::Extended { .. } if !confirmed.has_strays(permits) => return,
            Vote::Guarded { remaining: None, .. } => self.effects.push(Effect::CheckNodes),
            Vote::Guarded { .. } => self.effects.push(Effect::NoteGuard(vote.clone())),
            _ => {}
        }
        self.effects.push(Effect::CopyLater { lock: lock.clone(), node, vote: vote.clone() });
        let may_take_it = matches!(
            vote,
            Vote::Absent | Vote::Held { .. } | Vote::Extended { .. } | Vote::Unfenced { .. }
        );
        // If the reply was slow, the lock may have been released since. The copy is then left to the healer, which
        // inspects the lock first.
        if may_take_it && now() <= self.started + client.node_timeout() / 2 {
            self.effects.push(Effect::Copy { lock: lock.clone(), node, number: self.number });
        }
    }

    fn go_to(&mut self, state: State) -> Option<Outcome> {
        self.state = state;
        None
    }
}

impl<C: HolderView> Machine<C> for Extend {
    type Count = Replies;
    type Needs = NeedsNumber;
    type Input = u64;
    type Effect = Effect;
    type Outcome = Outcome;

    /// An inspection has no sequence number.
    fn needs(&self, _: &C) -> Option<NeedsNumber> {
        (!matches!(self.state, State::Inspecting(_))).then_some(NeedsNumber)
    }

    fn begin_round(&mut self, client: &C, present: Option<u64>, now: Moment) -> (Work, Replies) {
        let (hold, nodes) = (client.hold(), client.nodes());
        let Some(present) = present else {
            return (Work::Question(hold.inspect()), Replies::new(nodes, now));
        };
        // The clock of this client may be behind that of the step.
        let step = self.step.map_or(0, |step| Bounds::of_step(step, present).first);
        let number = present.max(step).max(self.floor);
        // The extension is a step of its own, so that a release with the last one is outdated.
        let number = number + u64::from(client.step() == Some(number));
        (self.rounds, self.number, self.started) = (self.rounds + 1, number, now);
        self.unread.clear();
        let op = match &self.state {
            State::Reclaiming(acquisition, lease) => {
                // The token does not raise the sequence number: a caller may have made it up.
                let acquired_at = acquisition.token.as_u64();
                Op::Reclaim {
                    lock: hold.lock.clone(),
                    owner: hold.owner.clone(),
                    permits: acquisition.permits.clone(),
                    number,
                    acquired_at,
                    lease: rest_of_minimum(hold.min_hold, acquired_at, number).max(*lease),
                }
            }
            State::CopyAndRetry { lease, .. } => hold.extend(number, self.began_by(), *lease),
            _ => hold.extend(number, self.began_by(), self.lease),
        };
        let granted = hold.share.filter(|_| client.has_grant()).map(|permits| &**permits);
        (
            Work::Change { op, round: self.rounds, route: Route::default() },
            Replies::of_extension(nodes, now, granted),
        )
    }

    fn reply(&mut self, client: &C, replies: &mut Replies, _: usize, now: Moment) -> RoundWait {
        match &mut self.state {
            State::Inspecting(step) => RoundWait::unless(
                Sighting::of(replies, client.hold().owner, *step).is_replaced().is_some(),
            ),
            _ if replies.pending() > client.nodes() / 2 => RoundWait::On,
            _ if verdict(replies).is_some() || newer(replies).is_some() => RoundWait::Over,
            State::CopyAndRetry { copy_retry, ends_early: early @ false, .. }
                if copy_retry.is_due(replies, now) =>
            {
                *early = true;
                RoundWait::Until(copy_retry.next_try(now))
            }
            _ => RoundWait::On,
        }
    }

    fn time_out(&mut self, _: &C, replies: &mut Replies, _: Moment) -> Option<Moment> {
        replies.time_out();
        None
    }

    fn end_round(&mut self, client: &C, replies: Replies, now: Moment) -> Option<Outcome> {
        let last = replace(&mut self.state, State::Ended);
        if let State::Inspecting(step) = last {
            return self.after_inspection(client, step, replies);
        }
        let guarded = replies.votes().flatten().filter(|it| matches!(it, Vote::Guarded { .. }));
        self.effects.extend(guarded.cloned().map(Effect::NoteGuard));
        self.effects.extend(replies.needs_check().then_some(Effect::CheckNodes));
        let outcome = verdict(&replies).unwrap_or(HoldOutcome::Unavailable);
        let has_ended_early = outcome == HoldOutcome::Unavailable
            && matches!(last, State::CopyAndRetry { ends_early: true, .. });
        let round = EndedRound { number: self.number, outcome, replies };
        match self.next_state(client, last, &round, now) {
            Some(next) => self.go_to(next),
            None if has_ended_early => Some(Outcome::Expired),
            None => Some(self.end(client, round, now)),
        }
    }

    fn late_reply(&mut self, client: &C, late: Late<'_>, now: impl FnOnce() -> Moment) {
        let Late { round, node, vote, details } = late;
        match &self.state {
            _ if round != self.rounds => {}
            State::Copying(_, confirmed) => {
                let reply = (node, confirmed.judge(vote, details), details.permits.as_deref());
                self.copy_if_lacking(client, reply, now);
            }
            _ => self.unread.push((node, vote.clone(), details.clone())),
        }
    }

    fn abandon(&mut self, _: &C, _: &Replies, _: Moment) {
        self.state = State::Ended;
    }

    fn effects(&mut self) -> &mut Vec<Effect> {
        &mut self.effects
    }
}

fn has_expired(client: &impl HolderView, now: Moment) -> bool {
    client.valid_until().is_some_and(|end| end <= now)
}

// The following items say what the replies to one round of an extension show.

/// The outcome, once missing replies can't change it.
fn verdict(replies: &Replies) -> Option<HoldOutcome> {
    let outcome = Counts::of(replies.counted()).extend()?;
    // The missing replies may show which permits are stray.
    let is_open = replies.pending() > 0
        && replies.has_other_permits()
        && !(outcome == HoldOutcome::Done && replies.rules_out_other_permits());
    // The missing replies may also show that the lock is still held, although a node has refused to add the time.
    let may_be_held =
        replies.pending() > 0 && too_long(replies).is_some() && !is_held_by_quorum(replies);
    unless_not_a_lock(outcome, replies).filter(|_| !is_open && !may_be_held)
}

/// The longest lease of the nodes that have refused to add the time.
fn too_long(replies: &Replies) -> Option<Duration> {
    let remaining = |vote| match vote {
        Some(&Vote::TooLong { remaining }) => Some(remaining),
        _ => None,
    };
    replies.votes().filter_map(remaining).max()
}

/// Whether a quorum has the owner's lock, extended or not.
fn is_held_by_quorum(replies: &Replies) -> bool {
    let has_it = |vote: &&Vote| matches!(vote, Vote::Extended { .. } | Vote::TooLong { .. });
    replies.counted().flatten().filter(has_it).count() >= majority(replies.votes().count())
}

/// A round that has ended.
struct EndedRound {
    number: u64,
    outcome: HoldOutcome,
    replies: Replies,
}

impl EndedRound {
    /// The remaining lease and the `acquired_at` of each extension that counts. If none counts, it returns those of the
    /// nodes that have extended an entry with other permits.
    fn extensions(&self) -> impl Iterator<Item = (Duration, Option<u64>)> {
        let has_none = Counts::of(self.replies.counted()).done == 0;
        let votes = self.replies.votes().zip(self.replies.counted());
        votes.filter_map(move |(vote, counted)| match (vote?, counted?) {
            (Vote::Extended { remaining, since: acquired_at }, Vote::Extended { .. }) => {
                Some((*remaining, *acquired_at))
            }
            (Vote::Extended { remaining, since: acquired_at }, Vote::Unfenced { .. })
                if has_none =>
            {
                Some((*remaining, *acquired_at))
            }
            _ => None,
        })
    }

    /// Whether it has failed, and a node has had a [cutoff](crate::protocol::stored) for it.
    fn was_cut_off(&self) -> bool {
        let cut_off = Vote::Guarded { remaining: Some(Duration::ZERO), taken: false };
        self.outcome == HoldOutcome::Unavailable
            && self.replies.votes().any(|vote| vote == Some(&cut_off))
    }

    /// The lease for another round, if this one was cut off.
    fn after_cutoff(&self, asked: NewLease) -> Option<NewLease> {
        let longest = self.was_cut_off().then(|| self.extensions().map(|(left, _)| left).max())?;
        Some(longest.map_or(asked, NewLease::AtLeast))
    }

    /// The highest sequence number of the round and of the values that it has extended.
    fn highest_number(&self) -> u64 {
        let votes = self.replies.votes().enumerate();
        let extended = votes.filter(|(_, vote)| matches!(vote, Some(Vote::Extended { .. })));
        extended.filter_map(|(node, _)| self.replies.number_of(node)).fold(self.number, u64::max)
    }

    /// Returns the lease for another round, if this one has succeeded with a lower sequence number than the lock has.
    /// Such a round may have counted a value of an earlier acquisition, whose release is still under way.
    ///
    /// Another round is also needed if a node of the quorum has added the time to a shorter lease than the lock had.
    fn if_behind(&self, asked: NewLease, drift: Drift) -> Option<NewLease> {
        let is_cut = || matches!(asked, NewLease::LongerBy(_)) && self.has_lagging_node(drift);
        let is_behind =
            self.outcome == HoldOutcome::Done && (self.highest_number() > self.number || is_cut());
        is_behind.then(|| self.repeated(asked))
    }

    /// Whether a quorum has confirmed less than the longest lease, and the drift of the clocks does not explain that.
    fn has_lagging_node(&self, drift: Drift) -> bool {
        let confirmed = confirmed_for(self.replies.counted(), self.replies.votes().count());
        let confirmed = confirmed.unwrap_or_default();
        self.extensions().any(|(left, _)| left > confirmed + drift.of(left))
    }

    /// The lease for a repetition. Nodes that have added time must not add it again.
    fn repeated(&self, asked: NewLease) -> NewLease {
        match (asked, self.extensions().map(|(left, _)| left).max()) {
            (NewLease::LongerBy(_), Some(longest)) => NewLease::AtLeast(longest),
            _ => asked,
        }
    }

    /// The number of nodes on which the round has extended an acquisition that began after this step.
    fn began_after(&self, step: u64) -> usize {
        self.extensions().filter(|(_, acquired_at)| began_after(*acquired_at, step)).count()
    }

    /// Describes the lock, so that it can be copied. `None` if no node has it, or if another Redlock library wrote its
    /// key.
    fn lock(&self, hold: Hold<'_>, valid_until: Moment) -> Option<(Confirmation, Confirmed)> {
        let confirmed = Confirmed::by(&self.replies);
        let lock = Confirmation {
            share: self.replies.agreed_permits().or(hold.share).cloned(),
            acquired_at: self.extensions().filter_map(|(_, acquired_at)| acquired_at).min()?,
            number: self.number,
            valid_until,
            nodes: confirmed.nodes,
            has_all_permits: confirmed.has_all_permits,
            token: None,
        };
        Some((lock, confirmed))
    }
}

/// The back-offs before the further tries. They differ, so that they don't follow the rhythm of the rivals.
const BACK_OFFS_MS: [u64; 6] = [1, 2, 4, 8, 16, 32];

/// The further tries of one extension, after its first round has failed.
///
/// It decides when the extension copies its lock to the free nodes again, instead of waiting once more for nodes that
/// were silent.
///
/// The attempts of rivals take the free nodes for a moment, and a copy that arrives just then is refused.
///
/// Invariant: a round that ends early counts as if the nodes that were silent before had timed out again. It ends early
/// only if the lock may then still be held. The last round waits for those nodes.
#[derive(Clone, Debug)]
pub(crate) struct CopyRetry {
    /// Whether each node has timed out in the first round.
    silent: Vec<bool>,
    /// No round ends early after this time.
    until: Moment,
    tries: usize,
}

impl CopyRetry {
    pub(crate) fn after(first: &Replies, now: Moment, node_timeout: Duration) -> Self {
        let silent = first.votes().map(|vote| vote.is_some_and(Vote::is_timeout)).collect();
        Self { silent, until: now + node_timeout / 4, tries: 0 }
    }

    /// Whether the round ends early: only silent nodes are missing, and with copies the others would be a quorum.
    pub(crate) fn is_due(&self, replies: &Replies, now: Moment) -> bool {
        let (counts, quorum) = (Counts::of(replies.counted()), majority(self.silent.len()));
        let is_open = counts.pending > 0
            && counts.done < quorum
            && counts.done + counts.unknown + counts.pending >= quorum;
        let others_replied =
            replies.votes().zip(&self.silent).all(|(vote, silent)| vote.is_some() || *silent);
        let has_time = self.tries < BACK_OFFS_MS.len() && now < self.until;
        has_time && is_open && others_replied && to_fill(replies).is_some()
    }

    /// Counts a further try, and returns its time. Until then, the silent nodes may still answer.
    fn next_try(&mut self, now: Moment) -> Moment {
        let back_off = BACK_OFFS_MS.get(self.tries).copied().unwrap_or_default();
        self.tries += 1;
        self.until.min(now + Duration::from_millis(back_off))
    }
}

/// The nodes that have replied without the lock; `None` unless they make a quorum with those that have it.
fn to_fill(replies: &Replies) -> Option<Vec<usize>> {
    // A rival's attempt may be undone by now. `Unfenced` stands for an entry with other permits.
    let lacks =
        |vote: &Vote| matches!(vote, Vote::Absent | Vote::Held { .. } | Vote::Unfenced { .. });
    let nodes = replies.counted().enumerate().filter(|(_, vote)| vote.is_some_and(lacks));
    let nodes: Vec<_> = nodes.map(|(node, _)| node).collect();
    let quorum = majority(replies.counted().count());
    (Counts::of(replies.counted()).done + nodes.len() >= quorum).then_some(nodes)
}
