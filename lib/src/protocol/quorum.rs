//! Counts the answers of all nodes to one operation.
//!
//! - [`Replies`] collects the answers, and decides which of them count together.
//! - [`Confirmed`] judges the answers that arrive after a quorum.
//! - [`VoteCount`] decides whether a round acquires the lock, [`Keep`] how long an undecided round keeps its nodes, and
//!   [`Adoption`] whether it relies on earlier values of its owner.
//! - [`Counts`] gives the [`HoldOutcome`] of an extension or a release.

use std::collections::BTreeMap;
use std::mem::{discriminant, take};
use std::sync::Arc;
use std::time::Duration;

use smallvec::SmallVec;

use crate::protocol::clocks::{Agreement, Span};
use crate::protocol::members::generation::Generations;
use crate::protocol::shared::PermitNumbers;
use crate::protocol::stored::LONGEST_ROUND;
use crate::protocol::token::FencingToken;
use crate::protocol::validity::Drift;
use crate::protocol::vote::{Fault, FaultKind, Reply, Vote, majority};
use crate::time::{Moment, WallTime, median_of};

/// Replaces the vote of a node whose clock disagrees with the others, or whose server was replaced.
static DOUBTED: Vote = Vote::Guarded { remaining: None, taken: true };
/// Replaces the vote of a node that lacks one of the agreed permits, or has a higher total.
static OTHER_PERMITS: Vote = Vote::Unfenced { floor: None };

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
///
/// Invariant: grants and extensions count together only if the clocks of their nodes agree, and if no
/// reply knows that one of their servers was replaced. For readers and permits, they must also have the same permits.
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

/// These methods record the replies, and count their votes.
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
    fn has_deviating_clocks(&self) -> bool {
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

/// These methods decide which permits the replies for a reader or a permit count for.
///
/// Nodes may have given an attempt *stray* permits, which the quorum did not. Copies and rebuilds may mix these with
/// the granted ones.
///
/// An extension by name can't tell which permit was granted. So it fills free nodes with all
/// possible permits, and only if a quorum is free or shows its permits.
///
/// Invariant: once a quorum has shown the owner's entry or none, each granted permit is among the possible ones,
/// and the granted total is not below theirs.
impl Replies {
    /// Like [`Replies::new`], for an extension. `granted` has the permits of its grant, if there is one.
    pub(crate) fn of_extension(
        nodes: usize,
        sent: Moment,
        granted: Option<&PermitNumbers>,
    ) -> Self {
        let wanted =
            if granted.is_some() { CountedPermits::Granted } else { CountedPermits::Possible };
        Self { wanted, agreed: granted.cloned().map(Arc::new), ..Self::new(nodes, sent) }
    }

    /// Chooses the agreed permits after a reply.
    fn agree(&mut self) {
        let all = self.permits.iter().map(|(_, permits)| permits);
        let first = all.clone().next();
        self.agreed = match self.wanted {
            CountedPermits::Granted => return,
            _ if all.clone().all(|permits| Some(permits) == first) => first.cloned(),
            CountedPermits::Most => {
                let quorum = majority(self.all.len());
                // No node has a higher total than the request.
                let total = all.clone().map(|permits| permits.total).max().unwrap_or_default();
                let rank = |permits: &PermitNumbers| {
                    (self.takers_of(permits).count().min(quorum), permits.numbers.len())
                };
                let shown =
                    all.map(|permits| PermitNumbers { total, ..PermitNumbers::clone(permits) });
                shown.max_by_key(rank).map(Arc::new)
            }
            // If no permit is possible, no quorum has all that were shown.
            CountedPermits::Possible => {
                match self.possible_permits().or_else(|| self.shown_permits()) {
                    Some(permits) => Some(Arc::new(permits)),
                    None => first.cloned(),
                }
            }
        };
    }

    /// The permits that a node has shown, if it votes.
    fn shown_by(&self, node: usize) -> Option<&PermitNumbers> {
        self.permits_of(node).filter(|_| self.of(node).is_some_and(|it| is_taken(&it.vote)))
    }

    fn shown_permits(&self) -> Option<PermitNumbers> {
        let mut shown = (0..self.all.len()).filter_map(|node| self.shown_by(node));
        let mut all = shown.next()?.clone();
        shown.for_each(|permits| all.merge(permits));
        Some(all)
    }

    /// The owner's permits on each node that shows them, and `None` for each that has no entry of it. A node that
    /// refuses an extension may have any permits. One whose clock has jumped may have dropped them.
    fn known_permits(&self) -> Vec<Option<&PermitNumbers>> {
        let clocks = self.agreeing(|reply| reply.clock.is_some());
        let of = |node: usize| {
            let (reply, _) = self.all[node].as_ref().filter(|(_, it)| clocks.includes(*it))?;
            let shown = self.shown_by(node);
            (shown.is_some() || reply.vote == Vote::Absent).then_some(shown)
        };
        (0..self.all.len()).filter_map(of).collect()
    }

    /// The permits that were shown, and that a quorum may have, with the lowest such total. `None` if there are none.
    fn possible_permits(&self) -> Option<PermitNumbers> {
        let (mut permits, known, nodes) =
            (self.shown_permits()?, self.known_permits(), self.all.len());
        let is_possible = |has: &dyn Fn(&PermitNumbers) -> bool| {
            nodes - known.iter().filter(|own| !own.is_some_and(has)).count() >= majority(nodes)
        };
        permits
            .numbers
            .retain(|number| is_possible(&|own| own.numbers.binary_search(number).is_ok()));
        let totals = (0..nodes).filter_map(|node| Some(self.shown_by(node)?.total));
        let totals = totals.filter(|total| is_possible(&|own| own.total <= *total));
        permits.total = totals.min().unwrap_or(permits.total);
        (!permits.numbers.is_empty() || permits.is_exclusive()).then_some(permits)
    }

    /// Whether the replies show that the agreed permits include all that were granted, and that some may have been
    /// granted.
    pub(crate) fn rules_out_other_permits(&self) -> bool {
        let Some(agreed) = &self.agreed else { return false };
        let quorum = majority(self.all.len());
        // The usual case needs no allocation.
        let has_agreed = |node: usize| self.shown_by(node) == Some(agreed);
        let confirmed = self.counted().map(|vote| vote.is_some_and(Vote::is_confirmation));
        confirmed.enumerate().filter(|(node, counts)| *counts && has_agreed(*node)).count()
            >= quorum
            || self.known_permits().len() >= quorum
                && self.possible_permits().is_some_and(|possible| agreed.contains(&possible))
    }

    /// The votes of the nodes that vote, and have given the owner at least these permits with no higher total.
    fn takers_of<'a>(&'a self, permits: &'a PermitNumbers) -> impl Iterator<Item = &'a Vote> {
        let nodes = self.permits.iter().filter(|(_, own)| own.covers(permits));
        nodes.filter_map(|(node, _)| Some(&self.of(*node)?.vote)).filter(|vote| is_taken(vote))
    }

    /// The permits that the votes count for.
    pub(crate) const fn agreed_permits(&self) -> Option<&Arc<PermitNumbers>> {
        self.agreed.as_ref()
    }

    /// The permits in a node's reply.
    pub(crate) fn permits_of(&self, node: usize) -> Option<&PermitNumbers> {
        self.permits.iter().find(|(of, _)| *of == node).map(|(_, own)| &**own)
    }

    /// The permits that the owner has on a node: those of this round, or of an earlier request.
    fn permits_of_owner(&self, node: usize) -> Option<&PermitNumbers> {
        let mut all = self.permits.iter().chain(&self.earlier_permits);
        all.find(|(of, _)| *of == node).map(|(_, own)| &**own)
    }

    /// The votes of the nodes that have given the owner the agreed permits, whether or not they accept its token.
    fn takers(&self) -> impl Iterator<Item = &Vote> {
        self.agreed.iter().flat_map(|agreed| self.takers_of(agreed))
    }

    /// Whether any node has given the owner other permits than the agreed ones.
    pub(crate) fn has_other_permits(&self) -> bool {
        self.permits.iter().any(|(_, permits)| Some(permits) != self.agreed.as_ref())
    }

    /// Each vote and the shift of its clock, by node. Votes for other permits are replaced by [`Vote::Unfenced`].
    fn by_permits(&self) -> impl Iterator<Item = Option<(&Vote, Span)>> + Clone {
        self.all.iter().enumerate().map(|(node, received)| {
            let (reply, shift) = received.as_ref()?;
            let has_permits = self.agreed.is_some();
            Some((
                if has_permits { self.for_permits(node, &reply.vote) } else { &reply.vote },
                *shift,
            ))
        })
    }

    /// Not inlined, so that the loops over the replies stay small for plain locks.
    #[inline(never)]
    fn for_permits<'a>(&self, node: usize, vote: &'a Vote) -> &'a Vote {
        for_permits(vote, self.permits_of(node), self.agreed.as_deref())
    }

    /// Like [`Replies::votes`], but a node that has given the owner other permits has not confirmed anything.
    pub(crate) fn votes_by_permits(&self) -> impl Iterator<Item = Option<&Vote>> + Clone {
        self.by_permits().map(|received| received.map(|(vote, _)| vote))
    }
}

/// The permits that a node must have, so that its vote counts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum CountedPermits {
    /// For an acquire: those that most nodes have.
    Most,
    /// For an extension by name: all that a quorum may have.
    Possible,
    /// For an extension of a grant: its own.
    Granted,
}

/// The vote as it counts if the owner must have the `agreed` permits.
fn for_permits<'a>(
    vote: &'a Vote,
    own: Option<&PermitNumbers>,
    agreed: Option<&PermitNumbers>,
) -> &'a Vote {
    let differs = agreed.is_some_and(|agreed| own.is_none_or(|own| !own.covers(agreed)));
    if differs && vote.is_confirmation() { &OTHER_PERMITS } else { vote }
}

const fn is_taken(vote: &Vote) -> bool {
    vote.is_confirmation() || matches!(vote, Vote::Unfenced { .. })
}

/// The permits and generations that the quorum has shown.
///
/// They are the measure for replies that arrive after the quorum has confirmed an acquire or an extension.
///
/// Such replies don't count, but they show which nodes need a copy.
#[derive(Clone, Debug)]
pub(crate) struct Confirmed {
    /// A bit mask of the nodes that belong to the quorum. It covers the first 64 nodes.
    pub(crate) nodes: u64,
    permits: Option<Arc<PermitNumbers>>,
    /// Whether the owner was granted no other permits.
    pub(crate) has_all_permits: bool,
    /// The generations that one node of the quorum knows. One is enough, because a new generation is announced to all
    /// nodes that vote.
    generations: Option<Arc<Generations>>,
}

impl Confirmed {
    pub(crate) fn by(replies: &Replies) -> Self {
        let confirms = |node| replies.of(node).is_some_and(|it| it.vote.is_confirmation());
        let generations = replies.generations.iter().find(|(node, _)| confirms(*node));
        let counted = replies.counted().take(64).enumerate();
        let counted = counted.filter(|(_, vote)| vote.is_some_and(Vote::is_confirmation));
        Self {
            nodes: counted.map(|(node, _)| 1 << node).sum(),
            permits: replies.agreed.clone(),
            has_all_permits: replies.agreed.is_some() && replies.rules_out_other_permits(),
            generations: generations.map(|(_, known)| Arc::clone(known)),
        }
    }

    /// Returns a late vote as it would have counted if it had come in time.
    pub(crate) fn judge<'a>(&self, vote: &'a Vote, details: &Details) -> &'a Vote {
        let outdates = |known: &Arc<Generations>| known.outdates(details.generations.as_deref());
        if vote.is_confirmation() && self.generations.as_ref().is_some_and(outdates) {
            return &DOUBTED;
        }
        for_permits(vote, details.permits.as_deref(), self.permits.as_deref())
    }

    /// Whether a node has shown permits that were not granted.
    pub(crate) fn has_strays(&self, own: Option<&PermitNumbers>) -> bool {
        self.has_all_permits
            && self.permits.as_ref().zip(own).is_some_and(|(all, own)| !all.contains(own))
    }
}

/// The parameters of a round.
#[derive(Clone, Copy, Debug)]
pub struct Terms {
    /// The number of configured nodes.
    pub nodes: usize,
    /// The requested lease.
    pub lease: Duration,
    /// When the round began: before the client connected, or queued or sent a command.
    pub started: Moment,
    /// The proposed token.
    pub token: FencingToken,
    /// The part of the lease that is reserved for clock drift.
    pub drift: Drift,
    /// How far tokens may be ahead. Floors that are further ahead of the nodes' clocks are ignored.
    pub max_lease: Duration,
    /// Whether the round proposes a ticket, which a quorum must accept.
    pub new_ticket: bool,
}

/// An acquired lock.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Won {
    /// The fencing token.
    pub token: FencingToken,
    /// The end of the lock's validity.
    pub valid_until: Moment,
}

/// Why a round, or a whole attempt, failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Failure {
    /// The token or the ticket was too low, plain commands found that the lock's key exists, one of the nodes that
    /// were asked first did not grant the lock, or the round was undone before slow nodes granted it. The next round
    /// follows at once, with the script.
    AskAgain {
        /// The next token must be above this one; `None` if no node requires that.
        floor: Option<FencingToken>,
    },
    /// Another owner holds the lock, or several attempts were made at the same time.
    Contended {
        /// The time until the holder's lease ends at the latest. `None` if it is unknown, or if the vote was
        /// split.
        free_in: Option<Duration>,
        /// Whether the vote was split: no other owner is known to hold the lock on a quorum.
        split: bool,
    },
    /// The key's value is not a lock on too many nodes: the others are fewer than a quorum.
    NotALock,
    /// Fewer than a quorum of nodes replied and may vote.
    Unavailable,
    /// A quorum granted the lock, but too little validity is left.
    Late,
}

/// One round, with the replies so far.
///
/// The round acquires the lock when a quorum of nodes whose clocks agree has granted it, and its validity has not
/// ended.
///
/// Invariant: the result is decided once, and later replies don't change it. After a failure, the caller undoes
/// the round on the nodes of `to_undo`.
#[derive(Clone, Debug)]
pub struct VoteCount {
    terms: Terms,
    replies: Replies,
    /// `None` until the replies decide it.
    result: Option<Result<Won, Failure>>,
}

impl VoteCount {
    /// A round without replies.
    pub fn new(terms: Terms) -> Self {
        Self { terms, replies: Replies::new(terms.nodes, terms.started), result: None }
    }

    /// Adds a node's reply, which was received at `now`. Only the first reply of each node counts. Returns the result
    /// once it is decided.
    pub fn reply(
        &mut self,
        node: usize,
        reply: Reply,
        now: Moment,
    ) -> Option<Result<Won, Failure>> {
        self.replies.record(node, reply, now);
        self.result(now)
    }

    /// The replies, so that the caller can add one. It must call [`VoteCount::result`] after each.
    pub(crate) const fn replies_mut(&mut self) -> &mut Replies {
        &mut self.replies
    }

    /// The result, once the replies decide it.
    pub(crate) fn result(&mut self, now: Moment) -> Option<Result<Won, Failure>> {
        self.result = self.result.or_else(|| self.judge(now));
        self.result
    }

    /// Ends the wait for replies. Nodes that have not replied count as failed, unless the result is decided.
    pub(crate) fn time_out(&mut self, now: Moment) -> Result<Won, Failure> {
        if self.result.is_none() {
            self.replies.time_out();
            self.result = self.judge(now);
        }
        self.result.unwrap_or(Err(Failure::Unavailable))
    }

    /// The end of the lock's validity, if it is acquired. From then on, the attempt can't be won.
    pub fn valid_until(&self) -> Moment {
        let Terms { started, lease, .. } = self.terms;
        self.terms.drift.valid_until(started, lease)
    }

    /// The replies so far.
    pub const fn replies(&self) -> &Replies {
        &self.replies
    }

    /// The nodes that may hold the lock for this round, now or later. That includes nodes without a reply.
    pub(crate) fn to_undo(&self) -> impl Iterator<Item = usize> {
        let votes = self.replies.votes().enumerate();
        votes.filter_map(|(node, vote)| vote.is_none_or(Vote::may_be_taken).then_some(node))
    }

    /// The number of nodes that have accepted the ticket.
    pub fn accepted(&self) -> usize {
        let replies = self.replies.iter().flatten();
        replies.filter(|reply| reply.accepted).count()
    }

    /// Whether further replies can't change whether a quorum has accepted the ticket, or that does not matter.
    pub(crate) fn knows_whether_accepted(&self) -> bool {
        !self.terms.new_ticket
            || matches!(self.result, Some(Ok(_)))
            || self.is_quorum(self.accepted()).is_some()
    }

    fn votes(&self) -> impl Iterator<Item = &Vote> {
        self.replies.votes_by_permits().flatten()
    }

    /// For readers and permits: a quorum has given the round the same permits, but its token is too low. Returns the
    /// highest floor of that quorum. A token above it is higher than all that were granted before.
    pub(crate) fn floor_of_takers(&self) -> Option<FencingToken> {
        let floor = |vote: &Vote| match vote {
            Vote::Unfenced { floor: Some(floor) } => *floor,
            _ => self.terms.token,
        };
        self.replies.takers().find(|vote| **vote != Vote::Granted)?;
        let mut floors: Vec<_> = self.replies.takers().map(floor).collect();
        floors.sort_unstable();
        let reach = self.replies.median_time().map(|time| time.plus(self.terms.max_lease));
        let floor = floors.get(majority(self.terms.nodes) - 1).copied();
        floor.filter(|floor| reach.is_none_or(|reach| floor.as_u64() <= reach.as_micros()))
    }

    /// Whether missing replies may still give [`Self::floor_of_takers`] a quorum.
    pub(crate) fn may_get_takers(&self) -> bool {
        self.replies.takers().any(|vote| *vote != Vote::Granted)
            && self.is_quorum(self.replies.takers().count()).is_none()
    }

    /// Whether a quorum has refused the round for the same holders or waiters. Otherwise, it may have met attempts
    /// that fail, too. `None` if that depends on missing replies.
    pub(crate) fn is_refused_by_quorum(&self) -> Option<bool> {
        let queued = self.votes().filter(|vote| matches!(vote, Vote::Queued { .. })).count();
        self.is_quorum(self.most_nodes_of_another_owner() + queued)
    }

    /// Whether a node has failed, or does not vote.
    pub(crate) fn has_silent_node(&self) -> bool {
        self.votes().any(|vote| matches!(vote, Vote::Failed(_) | Vote::Guarded { .. }))
    }

    /// Whether a quorum of nodes that vote has replied. If that decides nothing, one of them has not granted the lock.
    pub(crate) fn has_quorum_of_voters(&self) -> bool {
        let quorum = majority(self.terms.nodes);
        let votes = |vote: &&Vote| !matches!(vote, Vote::Failed(_) | Vote::Guarded { .. });
        self.terms.nodes - self.replies.pending() >= quorum
            && self.replies.counted().flatten().filter(votes).count() >= quorum
    }

    /// Whether a quorum has granted the lock, or has given the same permits to a token that is too low.
    pub(crate) fn is_taken_by_quorum(&self) -> bool {
        self.replies.confirmed().count >= majority(self.terms.nodes)
            || self.floor_of_takers().is_some()
    }

    /// Whether this many nodes are a quorum. `None` if it depends on missing replies.
    fn is_quorum(&self, count: usize) -> Option<bool> {
        let quorum = majority(self.terms.nodes);
        let is_known = count >= quorum || count + self.replies.pending() < quorum;
        is_known.then_some(count >= quorum)
    }

    fn judge(&self, now: Moment) -> Option<Result<Won, Failure>> {
        // Grants count together only if the nodes' clocks agree.
        if self.replies.pending() >= majority(self.terms.nodes) {
            return None;
        }
        let granted = self.replies.confirmed().count;
        if !self.is_quorum(granted)? {
            needs_adoption(&self.replies)?;
            let failure = self.why_failed(granted, now);
            // The missing replies to a conversion may still show that the owner has no lock.
            let (absent, pending) = (
                self.votes().filter(|vote| **vote == Vote::Absent).count(),
                self.replies.pending(),
            );
            let is_open = failure == Failure::Unavailable
                && absent > 0
                && pending > 0
                && self.terms.nodes - absent - pending < majority(self.terms.nodes);
            return (!is_open).then_some(Err(failure));
        }
        if self.terms.new_ticket && !self.is_quorum(self.accepted())? {
            return Some(Err(Failure::AskAgain { floor: None }));
        }
        let (token, valid_until) = (self.terms.token, self.valid_until());
        let won = (valid_until > now).then_some(Won { token, valid_until });
        Some(won.ok_or(Failure::Late))
    }

    fn why_failed(&self, granted: usize, now: Moment) -> Failure {
        let (quorum, pending) = (majority(self.terms.nodes), self.replies.pending());
        let count = |wanted: fn(&Vote) -> bool| self.votes().filter(|vote| wanted(vote)).count();
        let strays = strays(&self.replies);
        let again =
            count(|vote| matches!(vote, Vote::Unfenced { .. } | Vote::Exists | Vote::Newer { .. }))
                - strays;
        if again > 0 && granted + pending + again >= quorum {
            return Failure::AskAgain { floor: self.highest_floor(now) };
        }
        // A grant that does not count is treated like a missing vote, and so is a stray entry of the owner.
        let silent = count(|vote| matches!(vote, Vote::Failed(_) | Vote::Guarded { .. }))
            + strays
            + count(|vote| *vote == Vote::Granted)
            - granted;
        if self.terms.nodes - silent < quorum {
            return Failure::Unavailable;
        }
        // Only an upgrade or a downgrade gets `Absent`: the owner does not have the lock there.
        let absent = count(|vote| *vote == Vote::Absent);
        let others = self.terms.nodes - absent - count(|vote| *vote == Vote::NotALock);
        if others - silent < quorum {
            // The silent nodes may have it.
            return if absent > 0 && others >= quorum {
                Failure::Unavailable
            } else {
                Failure::NotALock
            };
        }
        self.contention()
    }

    /// The failure of a round to which other owners have denied a quorum, as far as the replies show it.
    ///
    /// Only answers show a holder. Suppose that N3 is dead, and the rounds of A and B take N1 and N2. If each counted
    /// N3 for the other, both would undo their rounds, and then wait for a release that never comes.
    pub(crate) fn contention(&self) -> Failure {
        let split = self.is_refused_by_quorum() != Some(true);
        Failure::Contended { free_in: if split { None } else { self.replies.free_in() }, split }
    }

    /// The largest number of nodes on which the same other owner holds the lock.
    fn most_nodes_of_another_owner(&self) -> usize {
        let mut nodes = BTreeMap::new();
        for vote in self.votes() {
            if let Vote::Held { since: acquired_at, .. } = vote {
                *nodes.entry(acquired_at).or_default() += 1;
            }
        }
        nodes.into_values().max().unwrap_or_default()
    }

    /// The highest floor of the nodes that found the token too low. Floors that no token can exceed are
    /// ignored. If a node did not return its floor, another client has proposed a higher token meanwhile,
    /// which is ahead by a round trip at most.
    fn highest_floor(&self, now: Moment) -> Option<FencingToken> {
        let reach = self.replies.median_time();
        let reach = reach.map(|time| time.plus(self.terms.max_lease));
        let took = now.saturating_since(self.terms.started);
        let ahead = WallTime::from_micros(self.terms.token.as_u64()).plus(took);
        self.votes()
            .filter_map(|vote| match vote {
                Vote::Unfenced { floor } => {
                    Some(floor.unwrap_or(FencingToken::new(ahead.as_micros())))
                }
                // An adoption or a downgrade needs a higher sequence number than the owner's value has.
                Vote::Newer { number } => Some(FencingToken::new(*number)),
                _ => None,
            })
            .filter(|floor| reach.is_none_or(|reach| floor.as_u64() <= reach.as_micros()))
            .max()
    }
}

/// A round waits at least this long for late nodes, which may only be busy.
const SHORTEST: Duration = Duration::from_millis(2);

/// How long a round keeps its nodes after a quorum has replied without a result.
///
/// The round's result then depends on a minority of late nodes, and it still has the lock on the nodes that have
/// granted it.
///
/// The late nodes may hang. If each rival waited for them, the rivals would block the free nodes, which a holder needs
/// for its copies. So a round is undone early, and then only listens to the late replies. If these show that it would
/// have won, the next round waits for them.
///
/// Invariant: an attempt that has been undone too soon keeps its nodes in all further rounds. So slow nodes cost it one
/// round, and not the lock.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Keep {
    /// Not at all, because the round before has waited for a node in vain.
    NotAtAll,
    /// For as long again as the quorum has taken to reply.
    Briefly,
    /// Until the node timeout, because an earlier round of the attempt would have won if it had not been undone.
    UntilTimeout,
}

impl Keep {
    /// The choice for the first round of an attempt, given the last round of the attempt before.
    pub(crate) fn first(last: Option<&VoteCount>) -> Self {
        let was_in_vain =
            last.is_some_and(|it| it.replies().votes().flatten().any(Vote::is_timeout));
        if was_in_vain { Self::NotAtAll } else { Self::Briefly }
    }

    /// The choice for the next round of the same attempt, unless the last round was undone too soon.
    pub(crate) fn next(self, last: &VoteCount) -> Self {
        if self == Self::UntilTimeout { self } else { Self::first(Some(last)) }
    }

    /// How long to wait, if the quorum `took` this long to reply. `None` means until the node timeout.
    pub(crate) fn time(self, took: Duration) -> Option<Duration> {
        match self {
            Self::NotAtAll => Some(Duration::ZERO),
            Self::Briefly => Some(took.max(SHORTEST)),
            Self::UntilTimeout => None,
        }
    }
}

/// When a request adopts values.
///
/// To *adopt* is to take over the values that another request of the same owner has stored.
///
/// A repeated acquire relies on these values, so it pins them and raises their sequence numbers. No undo reverses that.
/// But nodes can't tell them from values whose release is late, and a request that fails would keep those alive.
///
/// The entry of a reader or a permit counts only together with nodes that give the owner the same permits. So the
/// request first asks the other nodes for the permits of that entry.
///
/// Invariant: a request adopts values only if a round has shown that it can't win without them, and can with them.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Adoption {
    /// In the next round of the attempt.
    #[default]
    IfNeeded,
    /// Never, because the request needs other locks, too. It only tells its caller that it could adopt the values.
    Deferred,
    /// From its first round on.
    AtOnce,
}

/// Whether a round needs its owner's earlier values for a quorum, and has found enough of them. `None` if that depends
/// on missing replies.
pub(crate) fn needs_adoption(replies: &Replies) -> Option<bool> {
    let Some(Support { earlier, taken, willing, .. }) = Support::of(replies) else {
        return Some(false);
    };
    let (quorum, usable) = (majority(replies.votes().count()), earlier + taken + willing);
    let is_known = usable >= quorum || usable + replies.pending() < quorum;
    is_known.then_some(earlier + taken >= quorum && taken < quorum)
}

/// The nodes on which the owner has the lock after a round that has met values of its other requests.
struct Support<'a> {
    /// The permits that most of these nodes have; `None` for a whole lock.
    permits: Option<&'a PermitNumbers>,
    /// The nodes whose earlier value has these permits, and those that have given them to this round.
    earlier: usize,
    taken: usize,
    /// The nodes that have given this round other permits.
    willing: usize,
}

impl<'a> Support<'a> {
    /// `None` if the round has met no such value.
    fn of(replies: &'a Replies) -> Option<Self> {
        replies.votes().flatten().find(|vote| is_earlier(vote))?;
        let (nodes, all_taken) = (replies.votes().count(), count(replies, is_newly_taken, None));
        let of = |permits| {
            let taken = count(replies, is_newly_taken, permits);
            let earlier = count(replies, is_earlier, permits);
            Self { permits, earlier, taken, willing: all_taken - taken }
        };
        let rank = |it: &Self| {
            let size = it.permits.map_or(0, |permits| permits.numbers.len());
            ((it.earlier + it.taken).min(majority(nodes)), it.earlier, size)
        };
        let shown = (0..nodes).filter_map(|node| replies.permits_of_owner(node));
        let best =
            shown.map(|permits| of(Some(permits))).filter(|it| it.earlier > 0).max_by_key(rank);
        Some(best.unwrap_or_else(|| of(None)))
    }
}

/// The number of nodes with such a vote on which the owner has these permits.
fn count(
    replies: &Replies,
    is_wanted: fn(&Vote) -> bool,
    permits: Option<&PermitNumbers>,
) -> usize {
    let lacks = |node| {
        replies.permits_of_owner(node).zip(permits).is_some_and(|(own, all)| !own.contains(all))
    };
    let votes = replies.votes().enumerate();
    votes.filter(|(node, vote)| vote.is_some_and(is_wanted) && !lacks(*node)).count()
}

const fn is_earlier(vote: &Vote) -> bool {
    matches!(vote, Vote::Newer { .. })
}

const fn is_newly_taken(vote: &Vote) -> bool {
    matches!(vote, Vote::Granted | Vote::Unfenced { .. })
}

/// The permits that the next round of an attempt asks for.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) enum Wanted {
    /// Any, since no round has met an earlier entry of the owner.
    #[default]
    Any,
    /// Those of such an entry.
    Own(Vec<u16>),
    /// Any again, because the owner's entry is only left over on a minority, and other owners have its permits.
    Others,
}

impl Wanted {
    /// Chooses the permits for the next round from the replies to this one. `refused` says whether other owners have
    /// refused it. Returns whether the choice has changed, which happens twice at most.
    pub(crate) fn follow(&mut self, replies: &Replies, refused: bool) -> bool {
        let before = discriminant(self);
        if !refused && *self != Self::Others {
            *self = earlier_permits(replies).map_or_else(|| take(self), Self::Own);
        } else if matches!(self, Self::Own(_)) {
            let is_useless = |vote: &&Vote| {
                matches!(vote, Vote::Newer { .. } | Vote::Failed(_) | Vote::Guarded { .. })
            };
            let (nodes, useless) =
                (replies.votes().count(), replies.votes().flatten().filter(is_useless).count());
            if nodes - useless >= majority(nodes) {
                *self = Self::Others;
            }
        }
        discriminant(self) != before
    }

    pub(crate) fn permits(&self) -> Option<Vec<u16>> {
        if let Self::Own(permits) = self { Some(permits.clone()) } else { None }
    }
}

/// The permits of the owner's earlier entries.
fn earlier_permits(replies: &Replies) -> Option<Vec<u16>> {
    Some(Support::of(replies)?.permits?.numbers.clone()).filter(|numbers| !numbers.is_empty())
}

/// The number of nodes whose earlier entry of the owner lacks [those permits](permits). No round can count on them.
fn strays(replies: &Replies) -> usize {
    Support::of(replies).map_or(0, |support| count(replies, is_earlier, None) - support.earlier)
}

/// How an extension or a release ended. Metrics use the names in `snake_case`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, strum::IntoStaticStr, strum::VariantArray)]
#[strum(serialize_all = "snake_case")]
pub enum HoldOutcome {
    /// The lock was extended or released on a quorum of nodes.
    Done,
    /// No quorum of nodes responded: the lock may be extended or released, or not.
    Unavailable,
    /// Another owner holds the lock.
    HeldByAnother,
    /// This owner does not hold the lock.
    NotHeld,
}

/// The number of nodes for each kind of response.
///
/// The outcome of a release or an extension follows from these numbers.
///
/// Invariant: if the outcome is known before all nodes have responded, the missing responses can't
/// change it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Counts {
    /// Released or extended the lock.
    pub done: usize,
    /// Have the lock of another owner.
    pub other: usize,
    /// Have no lock of this owner, or a newer one.
    pub absent: usize,
    /// Failed, or may not vote.
    pub unknown: usize,
    /// Have not responded yet.
    pub pending: usize,
}

impl Counts {
    /// Counts the responses; `None` for a node that has not responded yet.
    pub fn of<'a>(votes: impl IntoIterator<Item = Option<&'a Vote>>) -> Self {
        let mut counts = Self::default();
        for vote in votes {
            *match vote {
                None => &mut counts.pending,
                Some(Vote::Released { .. } | Vote::Extended { .. }) => &mut counts.done,
                Some(Vote::Held { .. }) => &mut counts.other,
                Some(Vote::Absent | Vote::Newer { .. } | Vote::NotALock) => &mut counts.absent,
                Some(_) => &mut counts.unknown,
            } += 1;
        }
        counts
    }

    /// The outcome of the release, once missing responses can't change it.
    pub fn release(self) -> Option<HoldOutcome> {
        let quorum = self.quorum();
        if self.done >= quorum {
            return Some(HoldOutcome::Done);
        }
        let is_unavailable = self.unknown >= quorum;
        let is_done = self.done >= 1 && self.done + self.unknown >= quorum;
        self.outcome(quorum, is_done && !is_unavailable, is_unavailable)
    }

    /// The outcome of the extension, once missing responses can't change it.
    pub fn extend(self) -> Option<HoldOutcome> {
        let quorum = self.quorum();
        self.outcome(quorum, self.done >= quorum, self.done + self.unknown >= quorum)
    }

    const fn quorum(self) -> usize {
        majority(self.done + self.other + self.absent + self.unknown + self.pending)
    }

    /// `None` unless a quorum has given the same response, or no response is missing.
    fn outcome(self, quorum: usize, is_done: bool, is_unavailable: bool) -> Option<HoldOutcome> {
        let same = [self.done, self.other, self.absent, self.unknown];
        let is_settled = self.pending == 0 || same.iter().any(|count| *count >= quorum);
        is_settled.then_some(if is_done {
            HoldOutcome::Done
        } else if is_unavailable {
            HoldOutcome::Unavailable
        } else if self.other >= quorum {
            HoldOutcome::HeldByAnother
        } else {
            HoldOutcome::NotHeld
        })
    }
}

/// Holds back the outcome `NotHeld` while missing responses may show that the key's value is not a lock.
pub(crate) fn unless_not_a_lock(outcome: HoldOutcome, replies: &Replies) -> Option<HoldOutcome> {
    let is_open = outcome == HoldOutcome::NotHeld
        && replies.pending() > 0
        && replies.votes().any(|vote| vote == Some(&Vote::NotALock));
    (!is_open).then_some(outcome)
}

/// The remaining lease that a quorum of nodes has confirmed: the quorum-th longest time.
pub(crate) fn confirmed_for<'a>(
    votes: impl IntoIterator<Item = Option<&'a Vote>>,
    nodes: usize,
) -> Option<Duration> {
    let mut confirmed: Vec<_> = votes
        .into_iter()
        .filter_map(|vote| match vote {
            Some(Vote::Extended { remaining, .. }) => Some(*remaining),
            _ => None,
        })
        .collect();
    confirmed.sort_unstable_by(|a, b| b.cmp(a));
    confirmed.get(majority(nodes) - 1).copied()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::protocol::vote::Reply;
    use crate::time::Moment;

    /// The agreed permits after two of three nodes have shown these.
    fn agreed(mut replies: Replies, shown: [(&str, u16); 2]) -> (PermitNumbers, usize) {
        for (node, (numbers, total)) in shown.into_iter().enumerate() {
            let details = Details {
                permits: PermitNumbers::parse(numbers, total).map(Arc::new),
                ..Details::default()
            };
            replies.record_with(
                node,
                Reply::without_clock(Vote::Granted),
                details,
                Moment::default(),
            );
        }
        ((**replies.agreed_permits().unwrap()).clone(), replies.takers().count())
    }

    #[test]
    fn a_repeated_acquire_counts_entries_with_lower_totals_and_more_permits() {
        let replies = Replies::new(3, Moment::default());
        assert_eq!(
            agreed(replies, [("1,2", 3), ("1", 2)]),
            (PermitNumbers::parse("1", 3).unwrap(), 2)
        );
    }

    /// `o`: another request of the owner has the key, `g`: granted, `u`: the token is too low, `r`: a rival, `?`: no
    /// reply.
    #[test]
    fn values_are_adopted_only_if_they_complete_a_quorum() {
        for (nodes, expected) in [
            ("oo?", Some(true)),
            ("ogr", Some(true)),
            ("our", Some(true)),
            ("ogg", Some(false)),
            ("orr", Some(false)),
            ("gr?", Some(false)),
            ("or?", None),
            ("ogr??", None),
        ] {
            let mut replies = Replies::new(nodes.len(), Moment::default());
            for (node, kind) in nodes.chars().enumerate() {
                let vote = match kind {
                    'o' => Vote::Newer { number: 5 },
                    'g' => Vote::Granted,
                    'u' => Vote::Unfenced { floor: None },
                    'r' => Vote::Held { remaining: None, since: Some(5) },
                    _ => continue,
                };
                replies.record(node, Reply::without_clock(vote), Moment::default());
            }
            assert_eq!(needs_adoption(&replies), expected, "{nodes}");
        }
    }

    /// Each node has a letter as above, and the digits of the owner's permits there.
    #[test]
    fn entries_are_adopted_only_if_a_quorum_has_the_same_permits() {
        for (nodes, expected, wanted, stray) in [
            ("o1 g1 ?", Some(true), "1", 0),
            ("o1 g2 ?", Some(false), "1", 0),
            ("o13 g12 ?", Some(false), "13", 0),
            ("o12 g1 ?", Some(true), "1", 0),
            ("o1 r ?", None, "1", 0),
            ("o2 o1 ?", None, "1", 1),
            ("o1 o2 g1", Some(true), "1", 1),
            ("o1 o1 g2", Some(true), "1", 0),
            ("o o ?", Some(true), "", 0),
        ] {
            let mut replies = Replies::new(3, Moment::default());
            let digits =
                |text: &str| text.bytes().map(|it| u16::from(it - b'0')).collect::<Vec<_>>();
            for (node, text) in nodes.split(' ').enumerate() {
                let (kind, numbers) = text.split_at(1);
                let vote = match kind {
                    "o" => Vote::Newer { number: 5 },
                    "g" => Vote::Granted,
                    "r" => Vote::Held { remaining: None, since: Some(5) },
                    _ => continue,
                };
                let shown = PermitNumbers { numbers: digits(numbers), total: 3 };
                let details =
                    Details { permits: (kind != "r").then(|| shown.into()), ..Details::default() };
                replies.record_with(node, Reply::without_clock(vote), details, Moment::default());
            }
            let found = (
                needs_adoption(&replies),
                earlier_permits(&replies).unwrap_or_default(),
                strays(&replies),
            );
            assert_eq!(found, (expected, digits(wanted), stray), "{nodes}");
        }
    }

    /// Every way in which `nodes` nodes can be spread over the five counts.
    fn every(nodes: usize) -> impl Iterator<Item = Counts> {
        let up_to = move |n: usize| 0..=n;
        up_to(nodes).flat_map(move |done| {
            up_to(nodes - done).flat_map(move |other| {
                up_to(nodes - done - other).flat_map(move |absent| {
                    up_to(nodes - done - other - absent).map(move |unknown| Counts {
                        done,
                        other,
                        absent,
                        unknown,
                        pending: nodes - done - other - absent - unknown,
                    })
                })
            })
        })
    }

    #[test]
    fn a_release_is_never_called_done_while_a_quorum_may_still_hold() {
        for nodes in 1..=7 {
            for counts in every(nodes) {
                if counts.release() == Some(HoldOutcome::Done) {
                    let may_still_hold = counts.unknown + counts.pending;
                    let quorum = majority(nodes);
                    assert!(
                        may_still_hold < quorum || counts.done + may_still_hold > nodes - quorum
                    );
                    assert!(counts.unknown < quorum, "{counts:?}");
                }
            }
        }
    }

    #[test]
    fn an_extension_needs_a_quorum_of_the_configured_nodes() {
        for nodes in 1..=7 {
            for counts in every(nodes) {
                let extended = counts.extend() == Some(HoldOutcome::Done);
                assert_eq!(extended, counts.done >= majority(nodes), "{counts:?}");
            }
        }
    }

    #[test]
    fn an_early_outcome_is_the_one_that_waiting_would_have_given() {
        for nodes in 1..=5 {
            for counts in every(nodes).filter(|counts| counts.pending > 0) {
                for next in [
                    Counts { done: counts.done + 1, ..counts },
                    Counts { other: counts.other + 1, ..counts },
                    Counts { absent: counts.absent + 1, ..counts },
                    Counts { unknown: counts.unknown + 1, ..counts },
                ] {
                    let next = Counts { pending: counts.pending - 1, ..next };
                    if let Some(early) = counts.release() {
                        assert_eq!(next.release(), Some(early), "{counts:?} then {next:?}");
                    }
                    if let Some(early) = counts.extend() {
                        assert_eq!(next.extend(), Some(early), "{counts:?} then {next:?}");
                    }
                }
            }
        }
    }

    #[test]
    fn three_of_five_gone_leaves_both_undecided_not_denied() {
        let counts = Counts { done: 2, unknown: 3, ..Counts::default() };
        assert_eq!(counts.release(), Some(HoldOutcome::Unavailable));
        assert_eq!(counts.extend(), Some(HoldOutcome::Unavailable));
    }

    #[test]
    fn a_quorum_relies_on_its_shortest_member() {
        let extended = |millis| {
            let remaining = Duration::from_millis(millis);
            Some(Vote::Extended { remaining, since: None })
        };
        let votes = [extended(900), None, extended(100), extended(500), extended(700)];
        assert_eq!(
            confirmed_for(votes.iter().map(Option::as_ref), 5),
            Some(Duration::from_millis(500))
        );
        let few = [extended(900), None, extended(100), None, None];
        assert_eq!(confirmed_for(few.iter().map(Option::as_ref), 5), None);
    }
}
