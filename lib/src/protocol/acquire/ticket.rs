//! FIFO: chooses a request's ticket for the lock's queue on the nodes.
//!
//! A ticket is proposed with a round of an attempt. Once a quorum of nodes has accepted it, the request keeps it until
//! it has the lock or gives up. Before that, each round proposes a higher one.

use super::view::AttemptView;
use crate::protocol::op::Turn;
use crate::protocol::quorum::vote_count::VoteCount;
use crate::protocol::token::FencingToken;
use crate::protocol::vote::{Vote, majority};
use crate::time::{Moment, micros};

/// A ticket is at most this far ahead of the token clock, in microseconds.
const MOST_AHEAD: u64 = 1_000_000;

/// Waiters that have seen the same highest ticket choose among this many above it.
const SPREAD: u64 = 64;

#[derive(Clone, Copy, Debug)]
pub(crate) struct TicketState {
    /// When the request first asked for it.
    pub(crate) asked: Moment,
    /// The last ticket that was proposed. Its id differs from those of earlier tickets of the request, so their late
    /// commands do not affect this one.
    pub(crate) turn: Turn,
}

impl TicketState {
    /// The ticket for the next round: the accepted one, or one that is higher than the last. A node's floor for tokens also
    /// applies to tickets.
    ///
    /// Suppose that the nodes are 20 ms away, and near waiters take a ticket every 5 ms. A reading of the token clock is then
    /// always too low when it arrives. So a ticket is ahead of that clock by as long as its earlier rounds have taken.
    /// `present` is the reading, which the client draws only until a ticket is accepted.
    pub(super) fn propose(
        &mut self,
        present: Option<u64>,
        floor: Option<FencingToken>,
        now: Moment,
    ) -> Turn {
        if let Some(present) = present {
            let took = micros(now.saturating_since(self.asked)).min(MOST_AHEAD);
            let ahead = FencingToken::new(present.saturating_add(took));
            self.turn.ticket =
                self.turn.ticket.next().max(ahead).max(floor.unwrap_or_default().next());
        }
        self.turn
    }

    /// The highest ticket on the nodes, if they report one and no quorum has accepted this ticket.
    pub(super) fn higher_ticket(&self, nodes: usize, votes: &VoteCount) -> Option<u64> {
        if self.turn.accepted || votes.accepted() >= majority(nodes) {
            return None;
        }
        (0..nodes).filter_map(|node| votes.replies().number_of(node)).max()
    }

    /// Records whether a quorum accepted the ticket with this round. Returns whether a higher ticket has prevented that.
    /// In that case, the client must just have drawn a number of its token clock.
    pub(super) fn record(&mut self, client: &impl AttemptView, votes: &VoteCount) -> bool {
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
