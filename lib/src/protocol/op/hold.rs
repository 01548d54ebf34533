//! Chooses the operations for what an owner holds: a whole lock, or an entry of a shared one.

use std::sync::Arc;
use std::time::Duration;

use super::{NewLease, Op};
use crate::names::{OwnerId, Resource};
use crate::protocol::shared::PermitNumbers;
use crate::protocol::stored::entry::RoundId;

/// What an owner holds.
#[derive(Clone, Copy)]
#[allow(clippy::struct_field_names, reason = "the option has this name")]
pub(crate) struct Hold<'a> {
    pub(crate) lock: &'a Resource,
    pub(crate) owner: &'a OwnerId,
    /// The owner's entry; `None` for the whole lock. Only a copy needs the numbers of its permits.
    pub(crate) share: Option<&'a Arc<PermitNumbers>>,
    /// The minimum hold that the nodes keep; zero for an ordinary lock.
    pub(crate) min_hold: Duration,
}

impl Hold<'_> {
    /// The lock, the owner, and for an entry whether it is that of an upgrade.
    fn names(self) -> (Resource, OwnerId, Option<bool>) {
        (self.lock.clone(), self.owner.clone(), self.share.map(|permits| permits.is_exclusive()))
    }

    pub(crate) fn extend(self, number: u64, began_by: u64, lease: NewLease) -> Op {
        match self.names() {
            (lock, owner, None) => Op::Extend { lock, owner, number, began_by, lease },
            (lock, owner, Some(is_upgrade)) => {
                Op::ExtendShare { lock, owner, is_upgrade, number, began_by, lease }
            }
        }
    }

    /// With `trims`, the owner has no other permits.
    pub(crate) fn copy(self, number: u64, acquired_at: u64, lease: Duration, trims: bool) -> Op {
        let (lock, owner, _) = self.names();
        match self.share.cloned() {
            None => Op::Copy { lock, owner, number, acquired_at, lease, min_hold: self.min_hold },
            Some(permits) => {
                Op::CopyShare { lock, owner, permits, trims, number, acquired_at, lease }
            }
        }
    }

    /// With a minimum hold, the key may stay.
    pub(crate) fn release(self, up_to: u64, publish: bool, tombstone: bool) -> Op {
        let min_hold = self.min_hold;
        let tombstone = tombstone && min_hold.is_zero();
        match self.names() {
            (lock, owner, Some(is_upgrade)) => {
                Op::ReleaseShare { lock, owner, is_upgrade, up_to, publish, tombstone }
            }
            (lock, owner, None) if min_hold.is_zero() => {
                Op::Release { lock, owner, up_to, publish, tombstone }
            }
            (lock, owner, None) => Op::Finish { lock, owner, up_to, publish, min_hold },
        }
    }

    pub(crate) fn undo(self, round_id: RoundId, publish: bool) -> Op {
        match self.names() {
            (lock, owner, None) => Op::Undo { lock, owner, round_id, publish },
            (lock, owner, Some(is_upgrade)) => {
                Op::UndoShare { lock, owner, is_upgrade, round_id, publish }
            }
        }
    }

    /// The inspection that shows whether the owner has it.
    pub(crate) fn inspect(self) -> Op {
        match self.names() {
            (lock, _, None) => Op::Inspect { lock },
            (lock, owner, Some(is_upgrade)) => Op::InspectShare { lock, owner, is_upgrade },
        }
    }
}
