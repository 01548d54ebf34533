//! Nodes and connections that break one rule of the protocol, to show that the simulation notices it.

use super::prelude::*;
use super::sim_terms::Terms;
use super::sim_weather::NodeFault;
use everlock_testkit::nodes::conformance::release;

/// A rule of the protocol that a schedule can break.
#[derive(Clone, Copy, Debug, PartialEq, Eq, VariantArray)]
pub(crate) enum Rule {
    /// A round that is given up is undone.
    Undo,
    /// An undo deletes a lock only if no other round has changed it.
    UndoOfOneRound,
    /// A release that finds no lock raises the highest token.
    ReleaseRaisesFloor,
    /// A node refuses a copy of a lock that was released since.
    CopyBelowFloor,
    /// A grant counts only if its token is higher than all earlier ones.
    Fencing,
    /// A node that may have lost locks does not vote.
    Guard,
    /// Votes count together only if the clocks of their nodes agree.
    ClockGuard,
    /// On a node, a lease lasts as long as the client requested.
    DriftMargin,
    /// Only a ticket that a quorum accepted can win.
    TicketQuorum,
    /// A node gives the lock to the lowest ticket only.
    LowestTicketFirst,
    /// The winner's ticket stays in the queue until the winner has its reply.
    TicketStays,
    /// A holder copies its lock to the nodes that lack it.
    Copies,
    /// Replies have generations, so that the votes of a replaced server don't count.
    Generations,
    /// A rebuild copies the held locks.
    Rebuild,
}

impl Rule {
    /// Whether a schedule has the faults and the clients that the rule is for. Others are not worth running.
    pub(crate) fn matters_in(self, terms: &Terms) -> bool {
        let has = |fault| terms.failures == Failures::Random && terms.faults.contains(&fault);
        let is_rolling = terms.failures == Failures::Rolling;
        let has_occasion = match self {
            // A copy must be under way while another client of the owner releases the lock.
            Self::ReleaseRaisesFloor | Self::CopyBelowFloor => {
                let (is_delayed, are_single) =
                    (terms.odds[5] >= 40, !terms.crowds && terms.in_turn < 100);
                terms.shared_owners && terms.resources == 1 && is_delayed && are_single
            }
            Self::Guard => has(NodeFault::Amnesia) || is_rolling,
            // The holder must have a bare quorum when the clock jumps, so its request to the third node must get lost.
            Self::ClockGuard => {
                has(NodeFault::ClockJumped) && terms.nodes == 3 && terms.odds[3] >= 20
            }
            Self::Generations => is_rolling,
            // A rival must ask while the holder makes no copies, and that must last until two nodes were emptied.
            Self::Rebuild => is_rolling && terms.nodes == 3 && terms.max_lease >= ms(5_000),
            Self::Copies => terms.failures == Failures::Minority,
            _ => true,
        };
        has_occasion && !terms.wild_clocks
    }

    /// The violations that the rule prevents.
    pub(crate) const fn prevents(self) -> &'static [Wrong] {
        match self {
            Self::Undo | Self::ReleaseRaisesFloor | Self::CopyBelowFloor => &[Wrong::LeftBehind],
            Self::Fencing => &[Wrong::Tokens],
            Self::UndoOfOneRound
            | Self::Guard
            | Self::ClockGuard
            | Self::DriftMargin
            | Self::Generations
            | Self::Rebuild => &[Wrong::Overlap],
            Self::TicketQuorum | Self::LowestTicketFirst | Self::TicketStays => &[Wrong::Overtaken],
            Self::Copies => &[Wrong::Lost, Wrong::Uncopied],
        }
    }
}

/// Executes a command on the node, without the rule.
pub(crate) fn execute(memory: &MemoryNode, without: Option<Rule>, command: &Op) -> Reply {
    let Some(rule) = without else {
        return memory.apply(command);
    };
    let nothing_but = |vote| Reply { vote, ..memory.apply(&Op::Ping) };
    match (rule, command, lock_and_owner(command)) {
        (Rule::Undo, Op::Undo { .. } | Op::UndoShare { .. }, _) => {
            nothing_but(Vote::Undone { deleted: false })
        }
        (Rule::Copies, ..) if command.name() == "repair" => nothing_but(Vote::Granted),
        (
            Rule::UndoOfOneRound,
            Op::Undo { publish, .. } | Op::UndoShare { publish, .. },
            Some((resource, owner)),
        ) => {
            let entry = memory.read(|data, now| data.entry(&resource, now));
            memory.apply(&release(resource, owner, entry.map_or(0, Entry::number), *publish))
        }
        (
            Rule::ReleaseRaisesFloor,
            Op::Release { .. }
            | Op::ReleaseShare { .. }
            | Op::Finish { .. }
            | Op::RecordStep { .. },
            Some((resource, owner)),
        ) if memory.read(|data, now| data.holder(&resource, now) != Some(&owner)) => {
            nothing_but(Vote::Absent)
        }
        (
            Rule::CopyBelowFloor,
            Op::Copy { number, lease, .. } | Op::CopyShare { number, lease, .. },
            Some((resource, owner)),
        ) => {
            let reply = memory.apply(&Op::Acquire {
                lock: resource,
                owner,
                lease: *lease,
                round_id: RoundId::new(*number, 0),
                token: FencingToken::ZERO,
                mode: AcquireMode::Plain,
                turn: None,
                min_hold: Duration::ZERO,
            });
            let votes = [Vote::Absent, Vote::Granted];
            let vote = votes[usize::from(reply.vote.may_be_taken())].clone();
            Reply { vote, ..reply }
        }
        (Rule::DriftMargin, Op::Acquire { .. } | Op::AcquireShare { .. }, _) => {
            let mut shorter = command.clone();
            if let Op::Acquire { lease, .. } | Op::AcquireShare { lease, .. } = &mut shorter {
                *lease = lease.mul_f64(0.98).saturating_sub(ms(4));
            }
            memory.apply(&shorter)
        }
        _ => rewritten(rule, command, memory.apply(command)),
    }
}

/// The reply of a node without the rule.
fn rewritten(rule: Rule, command: &Op, mut reply: Reply) -> Reply {
    match (rule, &reply.vote) {
        (Rule::Fencing, Vote::Unfenced { .. })
        | (Rule::Guard, Vote::Guarded { taken: true, .. }) => {
            reply.vote = Vote::Granted;
        }
        (Rule::ClockGuard, _) => reply.clock = None,
        (Rule::TicketQuorum, _) => reply.accepted = true,
        (Rule::LowestTicketFirst, Vote::Queued { .. }) if command.can_grant() => {
            reply.vote = Vote::Granted;
        }
        _ => {}
    }
    reply
}

/// Called after a command was executed and recorded.
pub(crate) fn afterwards(memory: &MemoryNode, without: Option<Rule>, command: &Op, reply: &Reply) {
    if let Op::Acquire { lock: resource, turn: Some(turn), .. }
    | Op::AcquireShare { lock: resource, turn: Some(turn), .. } = command
        && without == Some(Rule::TicketStays)
        && reply.vote == Vote::Granted
    {
        memory.apply(&Op::LeaveQueue { lock: resource.clone(), turn: *turn });
    }
}
