//! The states of the model, and the steps between them.

use super::CLIENTS;
use super::rules::Rules;
use crate::Name;
use crate::node::Lock;

/// A sequence number of the token clock. Here, each owner has a separate token clock.
pub(super) type Number = u64;

/// A command on its way to a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) enum Command {
    /// `SET K "<round id> <owner>" NX PX <lease>`.
    SetIfAbsent(Number),
    /// `ZADD everlock~tokens GT CH <token> K`.
    RaiseIfGreater(Number),
    /// `acquire.lua`, in place of the two commands above.
    Acquire(Number),
    /// `GET everlock~marker`, in the same write.
    ReadMarker(Number),
    /// Undoes a round.
    Undo(Number),
    /// Releases the owner's lock up to this sequence number.
    Release(Number),
    /// Extends the owner's lock.
    Extend(Number),
    /// Reads the lock's owner.
    Inspect,
    /// Stores a copy of the owner's lock.
    Copy(Number),
    /// `CLIENT KILL ID` for these lost connections, a bit each.
    Kill(u8),
}

impl Command {
    /// The round, if the command is part of a write that acquires.
    pub(super) const fn acquires(self) -> Option<Number> {
        match self {
            Self::SetIfAbsent(round_id)
            | Self::RaiseIfGreater(round_id)
            | Self::Acquire(round_id)
            | Self::ReadMarker(round_id) => Some(round_id),
            _ => None,
        }
    }

    pub(super) const fn is_release(&self) -> bool {
        matches!(self, Self::Release(_))
    }
}

/// The replies to the write of the current attempt.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) struct Heard {
    /// Whether the node has taken the lock.
    pub(super) taken: Option<bool>,
    /// Whether the token was higher than all before it.
    pub(super) greater: Option<bool>,
    /// Whether the marker lets the node vote.
    pub(super) votes: Option<bool>,
}

/// The result of a client's write on a node.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) enum Answer {
    /// Not all replies have arrived.
    #[default]
    None,
    /// The node has not taken the lock.
    Refused,
    /// The node has taken the lock, and counts.
    Taken,
    /// The node has taken the lock, but does not count: the token is not fenced, or the node may not
    /// vote.
    Uncounted,
    /// The client holds the lock without this node, which may have taken it. The attempt must be undone
    /// there.
    Unwanted,
}

/// The reply of a node to an extension or an inspection.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) enum Confirmation {
    /// No reply that counts.
    #[default]
    None,
    /// The owner has the lock.
    Own,
    /// Another owner has the lock.
    Other,
    /// The node does not have the lock.
    Absent,
}

/// A client's connections to a node, and the node's replies.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) struct Link {
    /// Commands that are not executed yet, oldest first.
    pub(super) sent: Vec<Command>,
    /// Commands of lost connections, which the server may still execute.
    pub(super) lost: Vec<Vec<Command>>,
    /// Undos and releases without a reply. They must be sent again.
    pub(super) backlog: Vec<Command>,
    pub(super) heard: Heard,
    pub(super) answer: Answer,
    pub(super) confirmation: Confirmation,
    pub(super) inspection: Confirmation,
    /// Whether the node counts for the client: for its attempt (1), for its extension (2).
    pub(super) counted: u8,
}

impl Link {
    pub(super) fn send_once(&mut self, command: Command) {
        if !self.sent.contains(&command) {
            self.sent.push(command);
        }
    }

    /// Whether a release has no reply yet.
    pub(super) fn releases(&self) -> bool {
        self.sent.iter().chain(&self.backlog).any(Command::is_release)
    }
}

/// A node and the connections to it.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) struct Node {
    pub(super) name: Name,
    pub(super) lock: Option<Lock>,
    /// The floor for each owner, as raised by the owner's commands.
    pub(super) floors: [Number; CLIENTS],
    /// The floor base for each owner, by the owner's token clock.
    pub(super) floor_bases: [Number; CLIENTS],
    /// The release number for each owner.
    pub(super) released: [Number; CLIENTS],
    /// Whether the release number lacks a release, in a case that is a known limit.
    pub(super) missed_release: bool,
    /// The validities that the lock's lease outlasts.
    pub(super) outlasts: Validities,
    /// Set after the node lost its data: the validities that must end before it votes again.
    pub(super) guard: Option<Validities>,
    /// Whether the lock may stay until its lease ends: two requests of its owner overlapped on this node,
    /// or an extension arrived before the undo of the extended attempt.
    pub(super) may_stay: bool,
    pub(super) links: [Link; CLIENTS],
}

/// A set of validities, two bits for each client: its attempt's and its extension's.
pub(super) type Validities = u8;

/// The validity of a client's attempt, and that of its extension.
pub(super) const fn validities(client: usize) -> (Validities, Validities) {
    (1 << (2 * client), 2 << (2 * client))
}

/// The phase of a client.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub(super) enum Phase {
    /// It has no request in progress, or is between two attempts.
    #[default]
    Idle,
    /// It tries to acquire the lock.
    Trying,
    /// It has acquired the lock.
    Holding,
    /// It has acquired the lock, and another process has released it.
    Released,
    /// It has released the lock. A reply to its extension may still arrive.
    Done,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
#[allow(clippy::struct_excessive_bools, reason = "the steps are independent of each other")]
pub(super) struct Client {
    pub(super) phase: Phase,
    /// The number of attempts so far.
    pub(super) begun: u8,
    /// The sequence number of the current attempt's round.
    pub(super) round_id: Number,
    /// The sequence number of its extension, or zero.
    pub(super) extension: Number,
    /// Whether a quorum confirmed the extension.
    pub(super) extended: bool,
    /// Whether it has repeated the extension.
    pub(super) retried_with_copies: bool,
    /// The sequence number of its inspection and the copies that follow it, or zero.
    pub(super) copy: Number,
    /// Whether it has sent these copies.
    pub(super) copied: bool,
    /// How many of its validities have ended: first the attempt's, then the extension's.
    pub(super) over: u8,
    /// Whether a caller waits for the result of a release.
    pub(super) releasing: bool,
}

impl Client {
    /// Whether the client still reads replies to this round.
    pub(super) fn follows(&self, round_id: Option<Number>) -> bool {
        !matches!(self.phase, Phase::Idle | Phase::Done) && round_id == Some(self.round_id)
    }

    /// Whether the client still reads replies to its extension.
    pub(super) fn follows_extension(&self) -> bool {
        matches!(self.phase, Phase::Holding | Phase::Released | Phase::Done)
            && self.extension > 0
            && self.over < 2
    }

    /// The last sequence number under which the client took or extended its lock.
    pub(super) fn last_number(&self, rules: &Rules) -> Number {
        let extension = self.extended || rules.extension_counts_when_sent;
        let copy = self.copied && rules.copy_counts_when_sent;
        let numbers = [(self.extension, extension), (self.copy, copy)];
        numbers
            .iter()
            .filter(|(_, counts)| *counts)
            .fold(self.round_id, |last, one| last.max(one.0))
    }

    /// Whether the client still holds the lock after its validity.
    pub(super) fn has_ended(&self) -> bool {
        self.phase == Phase::Holding && !self.is_valid()
    }

    pub(super) fn is_valid(&self) -> bool {
        self.phase == Phase::Holding && self.over <= u8::from(self.extended)
    }
}

/// A state of the model.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct State {
    /// The explored nodes.
    pub(super) nodes: Vec<Node>,
    pub(super) clients: [Client; CLIENTS],
    /// The last sequence number of each owner's token clock.
    pub(super) clocks: [Number; CLIENTS],
    pub(super) lost_connections: u8,
    pub(super) lost_data: bool,
    /// Whether two requests of one owner overlapped: one began while another was in progress, held the
    /// lock, or had commands that a node had not executed.
    pub(super) overlapped: bool,
    /// Whether [`super::Limit::UnfinishedRelease`] applies.
    pub(super) crossed_release: bool,
}

/// The circumstances in which a node executes a command.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum When {
    /// The node executes the command normally.
    Normal,
    /// Another client has proposed a higher token before.
    Outbid,
    /// The node's memory is full, so it takes no new locks.
    Full,
}

/// A step.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[allow(missing_docs, reason = "the fields are the client and the node of the step")]
pub enum Action {
    /// A client begins an attempt, with plain commands or with the script.
    Begin { client: usize, script: bool },
    /// A client gives up its attempt.
    GiveUp { client: usize },
    /// A client has acquired the lock.
    Win { client: usize },
    /// A client undoes its attempt on a node that it does not need.
    TakeBack { node: u8, client: usize },
    /// A client extends its lock.
    Extend { client: usize },
    /// A quorum confirmed the extension.
    Extended { client: usize },
    /// A holder takes a new sequence number, and asks all nodes for the lock's owner.
    Inspect { client: usize },
    /// A holder sends copies with that sequence number to the nodes that have not confirmed its lock.
    Copy { client: usize },
    /// A holder sends copies after an extension that is not confirmed, and repeats the extension.
    CopyRetry { client: usize },
    /// A client's validity ends.
    EndValidity { client: usize },
    /// A client releases its owner's lock, which another process may have acquired.
    Release { client: usize },
    /// A node executes a client's next command, and the client reads the reply.
    Execute { node: u8, client: usize, when: When },
    /// A node executes the next command of a lost connection.
    ExecuteLost { node: u8, client: usize, connection: usize },
    /// A client loses its connection to a node, and makes a new one.
    LoseConnection { node: u8, client: usize },
    /// A client repeats undos and releases that have no reply from a node.
    Resend { node: u8, client: usize },
    /// The lock's lease ends on a node.
    Expire { node: u8 },
    /// A node loses its data.
    LoseData { node: u8 },
    /// A node that lost its data votes again.
    EndGuard { node: u8 },
}
