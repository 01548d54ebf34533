//! Makes the command of a round: its token, its permits, and the way in which it goes to the nodes.

use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::sync::Arc;
use std::time::Duration;

use super::input::{Input, Needs, TokenRule};
use super::round::{Phase, Round};
use super::ticket::TicketState;
use super::view::{AttemptView, Goal};
use crate::protocol::machine::Route;
use crate::protocol::members::settings::TOKEN_LEAD;
use crate::protocol::op::{AcquireMode, Op, Turn};
use crate::protocol::quorum::adoption::Adoption;
use crate::protocol::quorum::stragglers::Keep;
use crate::protocol::quorum::vote_count::{Terms, VoteCount};
use crate::protocol::shared::{Access, Take};
use crate::protocol::step::UNKNOWN;
use crate::protocol::stored::entry::RoundId;
use crate::protocol::token::FencingToken;
use crate::protocol::want::Want;
use crate::time::Moment;

/// A node that is not among the first ones defers an acquire for at most this time.
pub(crate) const LONGEST_DELAY: Duration = Duration::from_millis(10);

/// What a round asks for beyond the request's goal.
#[derive(Clone, Debug, Default)]
#[allow(clippy::struct_excessive_bools, reason = "they are independent")]
pub(super) struct Proposal {
    /// Its token must be higher than this one.
    pub(super) above: Option<FencingToken>,
    /// Whether it is the first round of its request.
    pub(super) is_fresh: bool,
    /// Whether other clients are known to want the lock.
    pub(super) is_contended: bool,
    /// Whether the last round has shown that it must [adopt](crate::protocol::quorum::adoption) the owner's values.
    pub(super) adopts: bool,
    /// The permits that the owner has on other nodes.
    pub(super) permits: Option<Vec<u16>>,
    /// Whether a quorum has given these permits to the last round, and `above` is the floor of that quorum.
    pub(super) is_above_floors: bool,
}

impl Proposal {
    /// What the client must draw for this round.
    #[inline]
    pub(super) fn needs(&self, goal: &Goal, ticket: Option<&TicketState>) -> Needs {
        let Self { above, is_fresh, is_above_floors, .. } = *self;
        let is_entry = goal.share.is_some();
        Needs {
            ticket_number: ticket.is_some_and(|ticket| !ticket.turn.accepted),
            freed_permit: is_entry && is_fresh && !goal.is_downgrade(),
            priority: is_entry && ticket.is_none(),
            token: TokenRule { want: goal.want, above, is_fresh, is_above_floors },
        }
    }

    /// Steps 1 and 2: makes the round, whose lease counts from `now`. With FIFO, `turn` is its ticket.
    #[inline]
    pub(super) fn into_round(
        mut self,
        client: &impl AttemptView,
        input: &Input,
        turn: Option<Turn>,
        keep: Keep,
        now: Moment,
    ) -> (Round, Op, VoteCount) {
        let (goal, nodes) = (client.goal(), client.nodes());
        let Input { number, token, event_index: proposed, .. } = *input;
        self.adopts |= goal.adoption == Adoption::AtOnce || goal.is_downgrade();
        let take = goal.want.access().map(|access| self.take(client, input, access, turn));
        let (lease, drift) = (client.lease_at(now), client.drift());
        let new_ticket = turn.is_some_and(|turn| !turn.accepted);
        let votes = VoteCount::new(Terms {
            nodes,
            lease,
            started: now,
            token,
            drift,
            max_lease: TOKEN_LEAD,
            new_ticket,
        });

        let (lock, owner, round_id) =
            (goal.key.clone(), goal.owner.clone(), RoundId::of_client(number, goal.id));
        let is_first = self.is_fresh && turn.is_none() && !goal.renews;
        let op = if let Some(take) = take.map(Arc::new) {
            Op::AcquireShare { lock, owner, take, lease, round_id, token, turn }
        } else {
            let mode = match (self.adopts, is_first && !goal.is_writer) {
                (true, _) => AcquireMode::Adopt,
                (false, true) => AcquireMode::Plain,
                (false, false) => AcquireMode::Script,
            };
            Op::Acquire { lock, owner, lease, min_hold: goal.min_hold, round_id, token, mode, turn }
        };

        let mut route = Route {
            latest: Some(votes.valid_until()),
            wants_holder: goal.tries_once(),
            ..Route::default()
        };
        let end = route.end(now, client.node_timeout());
        // If the lock is contended, all nodes must have it soon. A release cancels a deferred acquire, and N3 then gets
        // neither. If the caller has chosen the owner id, N3 may need that release for the value of another request.
        if is_first && !self.is_contended && !goal.shares_owner && end >= now + LONGEST_DELAY * 2 {
            route.first = client.first_nodes(now).filter(|_| nodes <= 64);
            // Nodes that are asked earlier respond earlier, so each attempt begins with another one. But if the lock is
            // contended, all clients must begin with the same node.
            route.begin = usize::try_from(number).unwrap_or_default() % nodes;
        }
        let round = Round {
            id: round_id,
            token,
            proposed,
            started: now,
            end,
            route,
            keep,
            has_ticket: turn.is_some(),
            adopts: self.adopts,
            phase: Phase::Counting,
            took: None,
            is_undone: false,
        };
        (round, op, votes)
    }

    /// The entry that a reader or a request for permits asks for.
    fn take(
        &mut self,
        client: &impl AttemptView,
        input: &Input,
        access: Access,
        turn: Option<Turn>,
    ) -> Take {
        let goal = client.goal();
        let is_downgrade = goal.is_downgrade();
        // Requests of the same owner should get the same permits. After a collision, others are better.
        let random = if is_downgrade || self.is_fresh {
            BuildHasherDefault::<DefaultHasher>::default().hash_one(&goal.owner)
        } else {
            client.random()
        };
        let start = input.freed_permit.filter(|permit| access.range().contains(permit));
        Take {
            access,
            start: start.unwrap_or_else(|| access.permit(random)),
            taken: self.permits.take(),
            is_above_floors: self.is_above_floors,
            priority: turn.map(|turn| turn.ticket.as_u64()).or(input.priority).unwrap_or_default(),
            is_downgrade,
            adopts: self.adopts,
            follows: match goal.want {
                Want::Downgrade { follows } => follows,
                // An upgrade ends nothing, so it needs no step.
                Want::Upgrade { follows, .. } => follows.filter(|step| *step != UNKNOWN),
                _ => None,
            },
        }
    }
}
