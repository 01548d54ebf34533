//! The replies of the nodes to one command.
//!
//! Invariant: grants and extensions count together only if the clocks of their nodes agree, and if no
//! reply knows that one of their servers was replaced. For readers and permits, they must also have the same permits.

mod late;
mod permits;

use std::sync::Arc;
use std::time::Duration;

use smallvec::SmallVec;

pub(crate) use self::late::Confirmed;
use self::permits::CountedPermits;
use crate::protocol::clocks::{Agreement, Span};
use crate::protocol::members::generation::Generations;
use crate::protocol::shared::PermitNumbers;
use crate::protocol::stored::stale::LONGEST_ROUND;
use crate::protocol::vote::{Fault, FaultKind, Reply, Vote, majority};
use crate::time::{Moment, WallTime, median_of};

/// Replaces the vote of a node whose clock disagrees with the others, or whose server was replaced.
static DOUBTED: Vote = Vote::Guarded { remaining: None, taken: true };

/// The parts of a node's answer that [`Reply`] has no fields for.
#[derive(Clone, Debug, Default)]
pub(crate) struct Details {
    /// The generations in the node's marker.
    pub(crate) generations: Option<Arc<Generations>>,
    /// The permits of the owner's entry, after an acquire or an extension.
    pub(crate) permits: Option<Arc<PermitNumbers>>,
    /// The sequence number of the value that an extension or an inspection has found. For a ping, it is the floor base.
    /// For an acquire with a new ticket, it is the node's highest ticket, if that is higher.
    pub(crate) number: Option<u64>,
    /// The note of the holder that has refused an acquire. No decision depends on it.
    pub(crate) note: Option<Arc<str>>,
}

/// The replies to one command so far, by node.
#[derive(Clone, Debug)]
pub struct Replies {
    sent: Moment,
    /// Each reply, and how far the node's clock has shifted from its baseline.
    all: Vec<Option<(Reply, Span)>>,
    pending: usize,
    /// The generations of the replies that have them, with their nodes.
    generations: SmallVec<(usize, Arc<Generations>), 3>,
    /// The permits of the replies that have them, with their nodes.
    permits: Vec<(usize, Arc<PermitNumbers>)>,
    /// The permits of entries that another request of the owner has stored, with their nodes. No vote counts for these.
    earlier_permits: Vec<(usize, Arc<PermitNumbers>)>,
    /// The sequence numbers of the values that the replies show, with their nodes.
    numbers: Vec<(usize, u64)>,
    /// The notes of the holders that the replies show, with their nodes.
    notes: Vec<(usize, Arc<str>)>,
    wanted: CountedPermits,
    /// The permits that the votes count for.
    agreed: Option<Arc<PermitNumbers>>,
}

impl Replies {
    /// No replies yet from this number of nodes. The command was sent at `sent` or later.
    pub fn new(nodes: usize, sent: Moment) -> Self {
        let all = std::iter::repeat_with(|| None).take(nodes).collect();
        let (generations, permits, numbers) = (SmallVec::new(), Vec::new(), Vec::new());
        Self {
            sent,
            all,
            pending: nodes,
            generations,
            permits,
            earlier_permits: Vec::new(),
            numbers,
            notes: Vec::new(),
            wanted: CountedPermits::Most,
            agreed: None,
        }
    }

    /// Adds a node's reply, which was received at `now`. Only the first reply of each node counts.
    pub fn record(&mut self, node: usize, reply: Reply, now: Moment) {
        self.record_with(node, reply, Details::default(), now);
    }

    /// Like [`Replies::record`], with the details of the reply.
    pub(crate) fn record_with(
        &mut self,
        node: usize,
        mut reply: Reply,
        Details { generations, permits, number, note }: Details,
        now: Moment,
    ) {
        let Some(received @ None) = self.all.get_mut(node) else { return };
        // Timeouts don't run while the machine is suspended.
        if now.saturating_since(self.sent) > LONGEST_ROUND
            && (reply.vote.is_confirmation() || reply.vote.may_be_taken())
        {
            reply = Reply::failed(Fault::maybe_executed(FaultKind::Timeout, ""));
        }
        let shift = reply.shift(self.sent, now);
        let is_earlier = matches!(reply.vote, Vote::Newer { .. });
        *received = Some((reply, shift));
        self.pending -= 1;
        if let Some(number) = number {
            self.numbers.push((node, number));
        }
        if let Some(note) = note {
            self.notes.push((node, note));
        }
        if let Some(generations) = generations {
            self.generations.push((node, generations));
        }
        if !self.generations.is_empty() {
            self.discard_outdated(node);
        }
        if let Some(permits) = permits {
            let list = if is_earlier { &mut self.earlier_permits } else { &mut self.permits };
            list.push((node, permits));
        }
        if !self.permits.is_empty() {
            self.agree();
        }
    }

    /// Compares the generations of a new reply with those of the others.
    fn discard_outdated(&mut self, new: usize) {
        let of = |node| self.generations.iter().find(|(of, _)| *of == node).map(|(_, it)| &**it);
        let own = of(new);
        for (node, received) in self.all.iter_mut().enumerate() {
            let Some((reply, _)) = received.as_mut().filter(|(reply, _)| reply.clock.is_some())
            else {
                continue;
            };
            let is_outdated = if node == new {
                let mut others = self.generations.iter().filter(|(of, _)| *of != new);
                others.any(|(_, it)| it.outdates(own) || own.is_some_and(|own| it.is_twin_of(own)))
            } else {
                own.is_some_and(|own| own.outdates(of(node)))
            };
            if is_outdated && !matches!(reply.vote, Vote::Guarded { .. } | Vote::Failed(_)) {
                reply.vote = Vote::Guarded { remaining: None, taken: reply.vote.may_be_taken() };
                reply.accepted = false;
            }
        }
    }

    /// The reply of one node.
    pub(crate) fn of(&self, node: usize) -> Option<&Reply> {
        self.all.get(node)?.as_ref().map(|(reply, _)| reply)
    }

    /// The sequence number of the value that an extension or an inspection has found on a node.
    pub(crate) fn number_of(&self, node: usize) -> Option<u64> {
        self.numbers.iter().find(|(of, _)| *of == node).map(|(_, number)| *number)
    }

    /// The holder's note: the one that more refusals show than any other. One node alone is not trusted, because it may
    /// have the value of an owner that is gone.
    pub(crate) fn holder(&self) -> Option<Arc<str>> {
        let note = |node| self.notes.iter().find(|(of, _)| *of == node).map(|(_, note)| note);
        let refusals = self.votes().enumerate();
        let shown = refusals
            .filter(|(_, vote)| matches!(vote, Some(Vote::Held { .. } | Vote::Queued { .. })))
            .map(|(node, _)| note(node));
        let count = |note| shown.clone().filter(|it| *it == note).count();
        let most = shown.clone().max_by_key(|note| count(*note))?;
        shown
            .clone()
            .all(|other| other == most || count(other) < count(most))
            .then(|| most.cloned())?
    }

    /// Whether the markers must be compared soon, since a vote did not count.
    pub(crate) fn needs_check(&self) -> bool {
        let is_unguarded = |vote| matches!(vote, Some(&Vote::Guarded { remaining: None, .. }));
        self.votes().any(is_unguarded) || self.has_deviating_clocks()
    }

    /// Adds a timeout for each node that has not replied.
    pub(crate) fn time_out(&mut self) {
        self.pending = 0;
        for received in self.all.iter_mut().filter(|received| received.is_none()) {
            let timeout = Fault::maybe_executed(FaultKind::Timeout, "");
            *received = Some((Reply::failed(timeout), Span::ANY));
        }
    }

    /// The number of nodes that have not replied.
    pub fn pending(&self) -> usize {
        self.pending
    }

    /// The replies, by node.
    pub fn iter(&self) -> impl Iterator<Item = Option<&Reply>> + Clone {
        let all = self.all.iter();
        all.map(|received| received.as_ref().map(|(reply, _)| reply))
    }

    /// The votes, by node.
    pub fn votes(&self) -> impl Iterator<Item = Option<&Vote>> + Clone {
        self.iter().map(|reply| reply.map(|reply| &reply.vote))
    }

    /// The votes as they count, by node. A grant or an extension of a node whose clock disagrees with the
    /// others is replaced by [`Vote::Guarded`].
    pub fn counted(&self) -> impl Iterator<Item = Option<&Vote>> + Clone {
        let agreed = self.confirmed();
        self.by_permits().map(move |received| {
            let (vote, shift) = received?;
            let counts = !vote.is_confirmation() || agreed.includes(shift);
            Some(if counts { vote } else { &DOUBTED })
        })
    }

    /// The largest group of agreeing clocks among the nodes that granted or extended the lock.
    pub(crate) fn confirmed(&self) -> Agreement {
        let confirmations = self.by_permits().flatten().filter(|(vote, _)| vote.is_confirmation());
        Agreement::of_votes(confirmations.map(|(_, shift)| shift))
    }

    fn agreeing(&self, counts: impl Fn(&Reply) -> bool + Copy) -> Agreement {
        let counted = self.all.iter().flatten();
        let counted = counted.filter(move |(reply, _)| counts(reply));
        Agreement::of_votes(counted.map(|(_, shift)| *shift))
    }

    /// The time until the lock is free on a quorum of nodes, by the remaining leases of its holders.
    pub fn free_in(&self) -> Option<Duration> {
        let free = self.votes().filter_map(|vote| match vote? {
            Vote::Held { remaining, .. } => *remaining,
            Vote::Granted => Some(Duration::ZERO),
            _ => None,
        });
        let mut free: Vec<_> = free.collect();
        free.sort_unstable();
        let last = free.get(majority(self.all.len()) - 1).or(free.last());
        last.copied().filter(|left| !left.is_zero())
    }

    /// Whether any node's clock disagrees with the others, or a grant or an extension does not count because
    /// the node has no baseline.
    pub(crate) fn has_deviating_clocks(&self) -> bool {
        let clocks = self.all.iter().flatten();
        let clocks = clocks.filter(|(reply, _)| reply.clock.is_some());
        let expected =
            clocks.filter(|(reply, shift)| reply.vote.is_confirmation() || !shift.is_unknown());
        self.agreeing(|reply| reply.clock.is_some()).count < expected.count()
    }

    /// Whether each node has answered a ping as one that votes, with a clock that agrees with the others.
    pub(crate) fn voting(&self) -> impl Iterator<Item = bool> {
        let agreed = self.agreeing(|reply| reply.vote == Vote::Pong);
        let has_quorum = agreed.count >= majority(self.all.len());
        let votes = move |(reply, shift): &(Reply, Span)| {
            reply.vote == Vote::Pong && (agreed.includes(*shift) || !has_quorum)
        };
        self.all.iter().map(move |received| received.as_ref().is_some_and(votes))
    }

    /// The median of the nodes' clocks, each corrected by its baseline. `None` unless a quorum of nodes has
    /// replied whose clocks agree.
    pub(crate) fn median_time(&self) -> Option<WallTime> {
        let agreed = self.agreeing(|reply| reply.clock.is_some());
        if agreed.count < majority(self.all.len()) {
            return None;
        }
        let agreeing = self.all.iter().flatten();
        let agreeing = agreeing.filter(|(_, shift)| agreed.includes(*shift));
        let times = agreeing.filter_map(|(reply, _)| Some(reply.clock?.common_time()));
        median_of(&mut times.collect::<SmallVec<_, 7>>())
    }
}
