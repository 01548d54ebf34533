//! A request to acquire one key, from its first attempt to its grant or its error.
//!
//! Invariant: a request knows the last attempt that failed, also if another waiter of this process made it. So its
//! error is up to date.

mod parts;

use std::iter::repeat;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::timeout;

use self::parts::{History, Reservation, RoundNumbers, Waiting};
use super::AttemptContext;
use crate::client::group::Group;
use crate::client::group::broadcast::Broadcast;
use crate::client::group::concurrency::{PendingSlot, Rank, Slot};
use crate::client::heal::Healer;
use crate::client::spec::{AcquireState, Minimum, Role, Spec};
use crate::clock::Moment;
use crate::entropy::roll;
use crate::error::Error;
use crate::names::Resource;
use crate::observer::{Event, Trace};
use crate::protocol::acquire::MAX_ROUNDS;
use crate::protocol::acquire::view::Goal;
use crate::protocol::op::{Op, Turn};
use crate::protocol::quorum::replies::Replies;
use crate::protocol::quorum::vote_count::{Failure, VoteCount};
use crate::protocol::shared::PermitNumbers;
use crate::protocol::stored::minimum::whole_millis;
use crate::protocol::vote::{Fault, FaultKind, Report, Vote};
use crate::protocol::wait::progress::{FailedAttempt, Progress};
use crate::protocol::wait::schedule::{Schedule, collision_back_off};

/// How often a request without retries tries again after it has collided with other attempts. Readers and permits
/// try more often, since many of them must succeed at once. So do jobs with a minimum hold, or all machines could
/// skip one.
const MAX_COLLISIONS: u32 = 4;
const MAX_SHARED_COLLISIONS: u32 = 16;
/// An upgrade has a priority below this, so it goes before all waiters. They wait for its read lock.
const UPGRADE_PRIORITIES: u64 = 1_000_000;
/// Each attempt may wait this long for its slot, or as long as its rounds could take. So a short burst refuses nobody,
/// and callers that repeat a refused request at once can't keep the process busy.
const SHORTEST_WAIT: Duration = Duration::from_secs(1);

/// The name that the caller gave, and its key on the nodes.
pub(crate) type Names = (Resource, Resource);

/// The first fields describe the request, and are never replaced. The last four are the parts that own what changes.
pub(crate) struct Request {
    pub(crate) context: Arc<AttemptContext>,
    /// The name that the caller gave.
    pub(crate) name: Resource,
    pub(crate) goal: Goal,
    pub(crate) spec: Box<Spec>,
    pub(crate) state: AcquireState,
    pub(crate) began: Moment,
    /// Traces the commands to the nodes, also those that the queue's task sends.
    pub(crate) trace: Option<Arc<dyn Trace>>,

    pub(crate) history: History,
    pub(crate) waiting: Waiting,
    pub(crate) reservation: Reservation,
    pub(super) numbers: RoundNumbers,
}

impl Request {
    pub(crate) fn new(
        context: &Arc<AttemptContext>,
        (name, key): Names,
        spec: Box<Spec>,
        state: AcquireState,
    ) -> Arc<Self> {
        let (group, now) = (&context.group, context.group.now());
        Arc::new(Self {
            context: Arc::clone(context),
            name,
            began: now,
            goal: Goal {
                key,
                owner: spec.owner_id(&group.env),
                id: spec.renews().unwrap_or_else(|| group.env.entropy.bits()),
                want: spec.want,
                share: spec.want.access().map(PermitNumbers::any).map(Arc::new),
                min_hold: if let Minimum::OnNodes(time) = spec.minimum {
                    whole_millis(time)
                } else {
                    Duration::ZERO
                },
                min_validity: spec.min_validity,
                adoption: spec.adoption(),
                is_writer: spec.is_writer,
                renews: spec.renews().is_some(),
                shares_owner: spec.owner.is_some(),
                has_retries: spec.wait.most_retries() > 0,
                fifo: spec.fifo,
            },
            trace: group.env.follow(),
            history: History::new(Progress {
                schedule: Schedule::new(spec.wait.plan(now), now),
                last_failure: FailedAttempt {
                    since: now,
                    ..FailedAttempt::behind_others(None, Moment::default())
                },
                patience: group.env.settings.patience,
                blocks_others: spec.holds_something(),
            }),
            waiting: Waiting::default(),
            reservation: Reservation::default(),
            numbers: RoundNumbers::default(),
            spec,
            state,
        })
    }

    pub(crate) fn group(&self) -> &Group {
        &self.context.group
    }

    pub(crate) fn healer(&self) -> &Arc<Healer> {
        &self.context.healer
    }

    /// Reports that the caller waits. Only the first call of an acquire has an effect.
    pub(crate) fn report_waiting(&self) {
        if self.waiting.begin(&self.state) {
            self.group().env.event(&Event::Waiting);
        }
    }

    pub(crate) fn has_waited(&self) -> bool {
        self.waiting.has_begun(&self.state)
    }

    /// The number of attempts to report: at most 1 + the caller's retries.
    pub(crate) fn attempts(&self) -> u32 {
        self.history.attempts().min(self.spec.wait.most_reported_attempts())
    }

    /// Whether the lock is for a section of `with_lock`, which can pass it on without the nodes.
    pub(crate) fn is_section(&self) -> bool {
        self.spec.role == Role::Section
    }

    /// Waits until the client knows the nodes' time. Each try that no node answers counts as an attempt.
    pub(crate) async fn await_time(&self) -> Result<(), Error> {
        while let Err(Error::Unavailable { report, .. }) = self.group().learn_time().await {
            self.count_attempt(self.group().now());
            self.record_failure(Failure::Unavailable, None, 0);
            let Some(next) = self.history.next_attempt() else {
                return Err(Error::Unavailable { attempts: self.attempts(), report });
            };
            self.report_waiting();
            tokio::time::sleep(self.group().remaining(next)).await;
        }
        Ok(())
    }

    pub(super) fn count_attempt(&self, now: Moment) {
        self.history.begin_attempt(now);
        if let Some(counter) = &self.state.counter {
            counter.raise(self.attempts());
        }
    }

    /// Records an attempt that has failed. Its last round has got these `votes`, and was `proposed` at this event index.
    pub(super) fn record_failure(
        &self,
        reason: Failure,
        votes: Option<Arc<VoteCount>>,
        proposed: u64,
    ) {
        let (at, roll) = (self.group().now(), roll(&*self.group().env.entropy));
        let holder = votes.as_ref().and_then(|votes| votes.replies().holder());
        let failure = FailedAttempt { reason, votes, holder, at, since: at, proposed, roll };
        self.history.record_failure(failure, self.reservation.limit().is_some());
    }

    /// The length of the queue, if the last attempt has found it full.
    pub(crate) fn full_queue(&self) -> Option<u32> {
        let votes = self.history.last_votes()?;
        length_if_full(&votes, self.group().quorum())
    }

    /// Ends a request that has failed, with the error of its last attempt. Its place in the queue may stay from now on.
    pub(crate) fn give_up(&self) -> Error {
        let (attempts, group) = (self.attempts(), self.group());
        let last = if self.history.has_missed_slot() {
            group.concurrency.attempts.outage()
        } else {
            Some(self.history.last_failure())
        };
        let Some(FailedAttempt { reason, votes, holder, at, .. }) = last else {
            let vote = Vote::Failed(Fault::unsent(FaultKind::Backlog, ""));
            let report = group.report(repeat(Some(&vote)));
            return Error::Unavailable { attempts, report };
        };
        let replies = votes.iter().flat_map(|votes| votes.replies().counted());
        let report = group.report(replies.chain(repeat(None)));
        let may_have_converted = self.history.may_have_converted();
        if let Some(length) = self.full_queue() {
            return Error::QueueFull { attempts, length, report };
        }
        match reason {
            Failure::Contended { .. } if may_have_converted => {
                Error::Unavailable { attempts, report }
            }
            _ if self.history.is_revoked() => Error::Revoked { report },
            Failure::Contended { free_in, .. } => {
                if let Some(place) = &self.state.place {
                    place.time_out();
                    // A request for several locks tries each once, and then waits.
                    let goes_on = self.goal.tries_once() && !self.spec.wait.is_single_try();
                    self.reservation.set_handed_over(place.continues() || goes_on);
                }
                let age = group.now().saturating_since(at);
                let retry_after = free_in.map(|left| left.saturating_sub(age));
                Error::Contended { attempts, retry_after, report: Report { holder, ..report } }
            }
            Failure::NotALock if self.spec.want.is_conversion() => Error::NotHeld { report },
            Failure::NotALock => Error::NotALock { attempts, report },
            Failure::AskAgain { .. } | Failure::Unavailable | Failure::Late => {
                Error::Unavailable { attempts, report }
            }
        }
    }
}

/// How a request gets its slots of the client's [concurrency limits](crate::client::group::concurrency).
impl Request {
    /// The slot for an attempt, or else a place in the queue for one.
    pub(crate) fn slot_or_queue(&self) -> Result<Slot, PendingSlot> {
        let (limit, spec) = (&self.group().concurrency.attempts, &self.spec);
        if self.goal.is_downgrade() {
            // If a downgrade were refused, its holder would lose the lock.
            return Ok(limit.force_slot());
        }
        let is_urgent = spec.holds_something()
            || spec.fifo
                && self
                    .state
                    .place
                    .as_ref()
                    .is_some_and(|it| it.turn().is_some() && self.attempts() == 0);
        let rank = if is_urgent { Rank::Urgent } else { Rank::Ordinary };
        limit.slot_or_queue(rank, spec.fifo.then_some(&self.goal.key))
    }

    /// Waits for the slot of an attempt. `None` if the request must [give up](Self::give_up).
    pub(crate) async fn await_slot(&self, place: PendingSlot) -> Option<Slot> {
        let group = self.group();
        let shortest = SHORTEST_WAIT.max(group.env.settings.node_timeout * MAX_ROUNDS);
        let slot = timeout(group.remaining(self.history.end()).max(shortest), place.slot()).await;
        let slot = slot.ok().flatten();
        self.history.record_wait_for_slot(slot.is_some());
        slot
    }

    /// Waits for a slot to renew the ticket or the reservation. `None` if the request is woken first, or its time is over.
    pub(crate) async fn slot_for_renewal(&self) -> Option<Slot> {
        let place =
            match self.group().concurrency.waiter_renewals.slot_or_queue(Rank::Ordinary, None) {
                Ok(slot) => return Some(slot),
                Err(place) => place,
            };
        // The box keeps the future of each waiter small.
        Box::pin(async {
            tokio::select! {
                biased;
                slot = timeout(self.group().remaining(self.history.end()), place.slot()) => slot.ok().flatten(),
                () = self.waiting.woken() => {
                    self.waiting.wake();
                    None
                }
            }
        })
        .await
    }

    /// Sends the renewal of a ticket or a reservation to all nodes. Its slot ends with the replies of a quorum.
    pub(crate) fn send_renewal(&self, op: &Op, slot: Slot) {
        let group = self.group();
        let sent = group.now();
        let slot = slot.detach(sent, group.quorum());
        let broadcast =
            Broadcast::with_late(sent + group.env.settings.node_timeout, move |_, reply| {
                slot.count(&reply.vote);
            });
        broadcast.traced(self.trace.as_ref()).send(&group.nodes, op);
    }
}

/// How a request deals with others for the same lock.
impl Request {
    /// The request's place among the waiters: lower numbers go first.
    pub(crate) fn priority(&self, turn: Option<Turn>) -> u64 {
        let first = || {
            if self.spec.want.is_conversion() {
                self.goal.id % UPGRADE_PRIORITIES
            } else {
                self.group().number()
            }
        };
        let kept = || match self.state.place.as_ref().filter(|_| !self.spec.fifo) {
            Some(place) => place.priority_or(first(), self.goal.id),
            None => first(),
        };
        turn.map_or_else(|| self.waiting.priority_or(kept), |turn| turn.ticket.as_u64())
    }

    /// How long a request without retries waits before it repeats an attempt that may have failed only because of other
    /// attempts. `None` if it must not repeat it. That attempt has `started` then, after so many `earlier` collisions.
    pub(crate) fn back_off_after_collision(
        &self,
        earlier: u32,
        started: Moment,
    ) -> Option<Duration> {
        let persists = self.spec.want.access().is_some() || self.spec.minimum != Minimum::None;
        let most = if persists { MAX_SHARED_COLLISIONS } else { MAX_COLLISIONS };
        let FailedAttempt { reason, votes, at, roll, .. } = self.history.last_failure();
        let votes = votes?;
        // Many requests at once can delay the write that keeps the highest time in a node's marker ahead of its clock.
        // The node then does not vote for a moment.
        let is_behind = |vote| matches!(vote, Some(&Vote::Guarded { remaining: None, .. }));
        let has_collided = match reason {
            Failure::Contended { .. } => votes.is_refused_by_quorum() != Some(true),
            Failure::Unavailable => {
                self.spec.want.access().is_some() && votes.replies().counted().any(is_behind)
            }
            _ => false,
        };
        (has_collided && self.goal.tries_once() && earlier < most)
            .then(|| collision_back_off(earlier, at.saturating_since(started), roll))
    }

    /// Whether it may wait behind other processes without a first attempt, which could take the lock from them. Some requests
    /// need that attempt: with `fifo` it takes the ticket, and otherwise it may find the reservation of an earlier request.
    pub(crate) fn may_yield(&self) -> bool {
        let spec = &self.spec;
        spec.wait.most_retries() > 0
            && self.attempts() == 0
            && !spec.fifo
            && !spec.want.is_plain_reader()
            && !self.history.blocks_others()
            && self.state.place.as_ref().is_none_or(|place| place.turn().is_none())
    }

    /// Whether a quorum shows that the given owner does not hold the lock. A holder that repeats its request must not wait.
    pub(crate) async fn holds_nothing(&self, slot: &mut Slot) -> bool {
        let (group, hold) = (self.group(), self.goal.hold());
        let (sent, mut broadcast) = (group.now(), group.broadcast().traced(self.trace.as_ref()));
        broadcast.send(&group.nodes, &hold.inspect());
        let is_own = |vote: &Vote| matches!(vote, Vote::Holder { owner, .. } if **owner == *self.goal.owner.as_str());
        let is_answer =
            |vote: &&Vote| matches!(vote, Vote::Holder { .. } | Vote::Held { .. } | Vote::Absent);
        let verdict = |replies: &Replies| {
            let mut answers = replies.votes().flatten().filter(is_answer);
            let has_quorum = answers.clone().count() >= group.quorum();
            (has_quorum || replies.pending() == 0).then(|| has_quorum && !answers.any(is_own))
        };
        let mut replies = Replies::new(group.nodes.len(), sent);
        if broadcast.outcome(&*group.env.clock, &mut replies, verdict).await != Some(true) {
            return false;
        }
        let remaining = |vote: &Vote| match vote {
            Vote::Holder { remaining, .. } | Vote::Held { remaining, .. } => *remaining,
            _ => None,
        };
        let (free_in, now) = (replies.votes().flatten().filter_map(remaining).max(), group.now());
        slot.took = Some(now.saturating_since(sent));
        self.history.record_inspection(free_in, now, roll(&*group.env.entropy));
        if let Some(counter) = &self.state.counter {
            counter.raise(1);
        }
        true
    }
}

/// The length of the queue, if it is full on so many nodes that no quorum can accept another ticket.
fn length_if_full(count: &VoteCount, quorum: usize) -> Option<u32> {
    let votes = count.replies().votes();
    let full = votes.clone().filter_map(|vote| match vote {
        Some(Vote::QueueFull { length }) => Some(*length),
        _ => None,
    });
    (votes.count() - full.clone().count() < quorum).then(|| full.max())?
}
