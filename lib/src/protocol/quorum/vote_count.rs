//! Decides whether one round of an attempt acquires the lock, from the replies of the nodes.
//!
//! It does when a quorum of nodes whose clocks agree has granted the lock, and its validity has not ended.
//!
//! Invariant: the result is decided once, and later replies don't change it. After a failure, the caller undoes
//! the round on the nodes of [`VoteCount::to_undo`].

use std::collections::BTreeMap;
use std::time::Duration;

use super::adoption;
use super::replies::Replies;
use crate::protocol::token::FencingToken;
use crate::protocol::validity::Drift;
use crate::protocol::vote::{Reply, Vote, majority};
use crate::time::{Moment, WallTime};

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
            adoption::is_needed(&self.replies)?;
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
        let strays = adoption::strays(&self.replies);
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
    /// Only answers show a holder. Suppose that N3 is dead, and the rounds of A and B take N1 and N2. If each counted N3 for
    /// the other, both would undo their rounds, and then wait for a release that never comes.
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
