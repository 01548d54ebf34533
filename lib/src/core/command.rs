//! The commands that a node executes.
//!
//! Each is a few plain Redis commands or one script, and has all arguments that the node needs to decide on
//! its own. The rules are in `node_state.rs`.

use std::time::Duration;

use super::names::{OwnerId, Resource};
use super::shared::Part;
use super::stored::entry::Call;
use super::token::FencingToken;

/// A command to one node.
#[derive(Clone, Debug, PartialEq, Eq, strum::IntoStaticStr)]
#[strum(serialize_all = "snake_case")]
pub enum Command {
    /// Takes the lock if its key does not exist, and fences the token.
    Acquire {
        /// The lock.
        resource: Resource,
        /// The owner id.
        owner: OwnerId,
        /// The lease.
        lease: Duration,
        /// This round of the attempt.
        call: Call,
        /// The proposed fencing token.
        token: FencingToken,
        /// Whether to use plain commands, which cost the node least. They don't return the present holder,
        /// and fail if the owner holds the lock already.
        plain: bool,
        /// The place in the queue, with FIFO. The node adds the waiter or renews its ticket, and grants the lock
        /// only if no other waiter is ahead.
        turn: Option<Turn>,
    },
    /// Joins the queue or renews the ticket, without an attempt to take the lock.
    RenewTicket {
        /// The lock.
        resource: Resource,
        /// The place in the queue.
        turn: Turn,
    },
    /// Extends the owner's lease.
    Extend {
        /// The lock.
        resource: Resource,
        /// The owner id.
        owner: OwnerId,
        /// The token clock when the extension was asked for.
        number: u64,
        /// The lease.
        lease: NewLease,
    },
    /// Stores a copy of a lock that its holder has on other nodes. The vote is `Granted` if the owner has the
    /// lock then, `Exists` if the key has another value, and `Absent` if the lock was released since `number`.
    Repair {
        /// The lock.
        resource: Resource,
        /// The owner id.
        owner: OwnerId,
        /// The token clock before the other nodes last showed that the lock is held.
        number: u64,
        /// When the lock was first taken, by the token clock.
        since: u64,
        /// The rest of its lease.
        lease: Duration,
    },
    /// Deletes the lock, unless the owner acquired or extended it after this number.
    Release {
        /// The lock.
        resource: Resource,
        /// The owner id.
        owner: OwnerId,
        /// The lock is deleted only if its number is not higher than this.
        up_to: u64,
        /// Whether to publish the release to waiters.
        publish: bool,
    },
    /// Deletes the lock if only this call has taken it.
    Undo {
        /// The lock.
        resource: Resource,
        /// The owner id.
        owner: OwnerId,
        /// The round of an attempt.
        call: Call,
        /// Whether to publish the release to waiters, since others may have seen the lock held.
        publish: bool,
    },
    /// Returns the holder. Changes nothing.
    Inspect {
        /// The lock.
        resource: Resource,
    },
    /// Leaves the queue.
    LeaveQueue {
        /// The lock.
        resource: Resource,
        /// The place in the queue.
        turn: Turn,
    },
    /// Returns the length of the queue.
    Queue {
        /// The lock.
        resource: Resource,
    },
    /// Checks that the node votes and takes writes.
    Ping,
}

/// The lease that an extension asks for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NewLease {
    /// At least this long from now. Repeating the request changes nothing.
    AtLeast(Duration),
    /// The remaining lease plus this time. Each repetition adds the time again.
    LongerBy(Duration),
}

impl NewLease {
    /// The new lease, if this much `remains` of the present one. It is never shorter than that, and never
    /// extended beyond `max_lease`.
    pub fn apply_to(self, remains: Duration, max_lease: Duration) -> Duration {
        let asked = match self {
            Self::AtLeast(lease) => lease,
            Self::LongerBy(by) => remains.saturating_add(by),
        };
        remains.max(asked.min(max_lease))
    }
}

/// A place in a queue.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Turn {
    /// The waiting acquire request: a random number.
    pub request: u64,
    /// The ticket. The lowest one goes first.
    pub ticket: FencingToken,
    /// Whether a quorum of nodes is known to have accepted this ticket.
    pub accepted: bool,
}

impl Command {
    /// The inspection that shows whether this owner has the lock, or the entry that `key` is about.
    pub(crate) fn inspect(key: &Resource, owner: &OwnerId) -> Self {
        let find = |part: &Part| Part::Find {
            owner: owner.as_str().into(),
            is_exclusive: part.is_exclusive(),
        };
        let entry = key.part().map(|part| key.with_part(find(part)));
        Self::Inspect { resource: entry.unwrap_or_else(|| key.clone()) }
    }

    /// The command's name in logs and metrics.
    pub fn name(&self) -> &'static str {
        self.into()
    }

    /// Whether the answer can count for holding the lock.
    pub const fn can_grant(&self) -> bool {
        matches!(self, Self::Acquire { .. } | Self::Extend { .. })
    }

    /// Whether the node's marker decides if the answer counts.
    pub(crate) const fn needs_marker(&self) -> bool {
        self.can_grant() || matches!(self, Self::Ping | Self::RenewTicket { .. })
    }

    /// The part of a shared lock that the command is for; `None` if it is for the whole lock.
    pub(crate) fn part(&self) -> Option<&Part> {
        self.resource()?.part()
    }

    /// The lock that the command is for; `None` for a ping.
    pub const fn resource(&self) -> Option<&Resource> {
        match self {
            Self::Acquire { resource, .. }
            | Self::RenewTicket { resource, .. }
            | Self::Extend { resource, .. }
            | Self::Repair { resource, .. }
            | Self::Release { resource, .. }
            | Self::Undo { resource, .. }
            | Self::LeaveQueue { resource, .. }
            | Self::Queue { resource }
            | Self::Inspect { resource } => Some(resource),
            Self::Ping => None,
        }
    }
}
