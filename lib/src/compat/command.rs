//! The public form of a node's operations, for other implementations of `Node`.
//!
//! It can't get more variants or fields. `conversion.rs` turns each [`Op`] into a command, and back.

mod conversion;

use std::time::Duration;

use crate::core::names::{OwnerId, Resource};
use crate::core::node_state::NodeState;
use crate::core::op::{NewLease, Op, Turn};
use crate::core::stored::entry::Call;
use crate::core::time::WallTime;
use crate::core::token::FencingToken;
use crate::core::vote::Reply;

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
    /// Deletes the lock, unless the owner acquired or extended it after this sequence number.
    Release {
        /// The lock.
        resource: Resource,
        /// The owner id.
        owner: OwnerId,
        /// The lock is deleted only if its sequence number is not higher than this.
        up_to: u64,
        /// Whether to publish the release to waiters.
        publish: bool,
    },
    /// Deletes the lock if only this round has taken it.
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

impl Command {
    /// The command's name in logs and metrics.
    pub fn name(&self) -> &'static str {
        self.into()
    }

    /// Whether the answer can count for holding the lock.
    pub const fn can_grant(&self) -> bool {
        matches!(self, Self::Acquire { .. } | Self::Extend { .. })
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

impl NodeState {
    /// Executes one command when the node's clock shows `now`.
    pub fn apply(&mut self, now: WallTime, run_id: &str, command: &Command) -> Reply {
        self.execute_on(now, run_id, &Op::from(command))
    }
}
