//! Turns operations into public commands, and back.
//!
//! An operation becomes the most similar command, whose resource gets an [`Attachment`] with all that the command
//! can't say. A node that wraps another one passes that on without knowing.
//!
//! Invariant: a command that was made from an operation has the effect of that operation.

use std::time::Duration;

use super::Command;
use crate::core::attachment::Attachment;
use crate::core::names::OwnerId;
use crate::core::op::{ANY_TIME, AcquireMode, NewLease, Op};
use crate::core::stored::codes::StoredOwner;
use crate::core::stored::revocation;
use crate::core::token::FencingToken;

const NO_TIME: Duration = Duration::ZERO;

impl From<Op> for Command {
    #[allow(clippy::too_many_lines, reason = "one arm for each operation")]
    fn from(op: Op) -> Self {
        let minimum = |time: Duration| (!time.is_zero()).then_some(Attachment::MinHold(time));
        let entry = |is_upgrade, tombstone| Attachment::Entry { is_upgrade, tombstone };
        match op {
            Op::Acquire { lock, owner, lease, min_hold, round_id, token, mode, turn } => {
                let resource = match mode {
                    AcquireMode::Script => lock.attach(Attachment::NoAdoption { min_hold }),
                    _ => lock.attach(minimum(min_hold)),
                };
                let plain = mode == AcquireMode::Plain;
                Self::Acquire { resource, owner, lease, call: round_id, token, plain, turn }
            }
            Op::AcquireShare { lock, owner, take, lease, round_id, token, turn } => {
                let resource = lock.attach(Attachment::Take(take));
                Self::Acquire { resource, owner, lease, call: round_id, token, plain: false, turn }
            }
            Op::Extend { lock, owner, number, began_by, lease } => {
                let resource = lock.attach(Attachment::Extension { entry: None, began_by });
                Self::Extend { resource, owner, number, lease }
            }
            Op::ExtendShare { lock, owner, is_upgrade, number, began_by, lease } => {
                let resource =
                    lock.attach(Attachment::Extension { entry: Some(is_upgrade), began_by });
                Self::Extend { resource, owner, number, lease }
            }
            Op::Reclaim { lock, owner, permits, number, acquired_at, lease } => {
                let resource = lock.attach(Attachment::Reclaim { permits, acquired_at });
                Self::Extend { resource, owner, number, lease: NewLease::AtLeast(lease) }
            }
            Op::CutOff { lock, owner, permits, cutoff: number } => {
                let resource = lock.attach(Attachment::Stale(permits));
                Self::Extend { resource, owner, number, lease: NewLease::AtLeast(NO_TIME) }
            }
            Op::CutOffOwner { lock, owner, cutoff: number } => {
                let resource = lock.attach(Attachment::Leftover);
                Self::Extend { resource, owner, number, lease: NewLease::AtLeast(NO_TIME) }
            }
            Op::Copy { lock, owner, number, acquired_at, lease, min_hold } => {
                let resource = lock.attach(minimum(min_hold));
                Self::Repair { resource, owner, number, since: acquired_at, lease }
            }
            Op::CopyShare { lock, owner, permits, trims, number, acquired_at, lease } => {
                let resource = lock.attach(Attachment::PermitNumbers { permits, trims });
                Self::Repair { resource, owner, number, since: acquired_at, lease }
            }
            Op::Revoke { key: resource, number, acquired_at, life: lease } => {
                let owner = OwnerId::unchecked(revocation::OWNER);
                Self::Repair { resource, owner, number, since: acquired_at, lease }
            }
            Op::StoreTombstone { key, up_to: number } => {
                let (resource, owner) =
                    (key.attach(Attachment::Tombstone), StoredOwner::Nobody.id());
                Self::Repair { resource, owner, number, since: number, lease: NO_TIME }
            }
            Op::DeleteStale { lock, owner, permits, cutoff: number, acquired_at } => {
                let resource = lock.attach(Attachment::Stale(permits));
                Self::Repair { resource, owner, number, since: acquired_at, lease: NO_TIME }
            }
            Op::DeleteOvertaken { lock, owner, token, acquired_at } => {
                let resource = lock.attach(Attachment::Overtaken);
                Self::Repair {
                    resource,
                    owner,
                    number: token.as_u64(),
                    since: acquired_at,
                    lease: NO_TIME,
                }
            }
            Op::Release { lock, owner, up_to, publish, tombstone } => {
                let resource = lock.attach((!tombstone).then_some(Attachment::NoTombstone));
                Self::Release { resource, owner, up_to, publish }
            }
            Op::Finish { lock, owner, up_to, publish, min_hold } => {
                let resource = lock.attach(Attachment::MinHold(min_hold));
                Self::Release { resource, owner, up_to, publish }
            }
            Op::ReleaseShare { lock, owner, is_upgrade, up_to, publish, tombstone } => {
                let resource = lock.attach(entry(is_upgrade, tombstone));
                Self::Release { resource, owner, up_to, publish }
            }
            Op::RecordStep { lock, number: up_to } => {
                let resource = lock.attach(Attachment::NoTombstone);
                Self::Release { resource, owner: StoredOwner::Nobody.id(), up_to, publish: false }
            }
            Op::Undo { lock, owner, round_id, publish } => {
                Self::Undo { resource: lock, owner, call: round_id, publish }
            }
            Op::UndoShare { lock, owner, is_upgrade, round_id, publish } => Self::Undo {
                resource: lock.attach(entry(is_upgrade, false)),
                owner,
                call: round_id,
                publish,
            },
            Op::Inspect { lock } => Self::Inspect { resource: lock },
            Op::InspectShare { lock, owner, is_upgrade } => {
                let owner = owner.as_str().into();
                Self::Inspect { resource: lock.attach(Attachment::Find { owner, is_upgrade }) }
            }
            Op::RenewTicket { lock, turn } => Self::RenewTicket { resource: lock, turn },
            Op::SetReservation { lock, turn, limit } => {
                Self::RenewTicket { resource: lock.attach(Attachment::Reservation { limit }), turn }
            }
            Op::LeaveQueue { lock, turn } => Self::LeaveQueue { resource: lock, turn },
            Op::RemoveReservation { lock, turn, limit } => {
                Self::LeaveQueue { resource: lock.attach(Attachment::Reservation { limit }), turn }
            }
            Op::CountQueue { lock } => Self::Queue { resource: lock },
            Op::CountReservations { lock } => {
                Self::Queue { resource: lock.attach(Attachment::Reservation { limit: 0 }) }
            }
            Op::Ping => Self::Ping,
        }
    }
}

impl From<Command> for Op {
    fn from(command: Command) -> Self {
        Self::from(&command)
    }
}

impl From<&Command> for Op {
    #[allow(clippy::too_many_lines, reason = "one arm for each operation")]
    fn from(command: &Command) -> Self {
        use Attachment::{
            Entry, Extension, Find, Leftover, MinHold, NoAdoption, NoTombstone, Overtaken,
            PermitNumbers, Reclaim, Reservation, Stale, Take, Tombstone,
        };
        let Some(resource) = command.resource() else { return Self::Ping };
        let (lock, attachment) = resource.detach();
        let min_hold = match attachment {
            Some(MinHold(time) | NoAdoption { min_hold: time }) => time,
            _ => NO_TIME,
        };
        match (command, attachment) {
            (
                &Command::Acquire { ref owner, lease, call: round_id, token, turn, .. },
                Some(Take(take)),
            ) => Self::AcquireShare {
                lock,
                owner: owner.clone(),
                take,
                lease,
                round_id,
                token,
                turn,
            },
            (
                &Command::Acquire { ref owner, lease, call: round_id, token, plain, turn, .. },
                attachment,
            ) => {
                let mode = match attachment {
                    _ if plain => AcquireMode::Plain,
                    Some(NoAdoption { .. }) => AcquireMode::Script,
                    _ => AcquireMode::Adopt,
                };
                Self::Acquire {
                    lock,
                    owner: owner.clone(),
                    lease,
                    min_hold,
                    round_id,
                    token,
                    mode,
                    turn,
                }
            }
            (&Command::Extend { ref owner, number, lease, .. }, attachment) => match attachment {
                Some(Extension { entry: None, began_by }) => {
                    Self::Extend { lock, owner: owner.clone(), number, began_by, lease }
                }
                Some(Extension { entry: Some(is_upgrade), began_by }) => Self::ExtendShare {
                    lock,
                    owner: owner.clone(),
                    is_upgrade,
                    number,
                    began_by,
                    lease,
                },
                Some(Stale(permits)) => {
                    Self::CutOff { lock, owner: owner.clone(), permits, cutoff: number }
                }
                Some(Leftover) => Self::CutOffOwner { lock, owner: owner.clone(), cutoff: number },
                Some(Reclaim { permits, acquired_at }) => {
                    let (NewLease::AtLeast(lease) | NewLease::LongerBy(lease)) = lease;
                    Self::Reclaim {
                        lock,
                        owner: owner.clone(),
                        permits,
                        number,
                        acquired_at,
                        lease,
                    }
                }
                _ => Self::Extend { lock, owner: owner.clone(), number, began_by: ANY_TIME, lease },
            },
            (&Command::Repair { ref owner, number, since: acquired_at, lease, .. }, attachment) => {
                match attachment {
                    Some(PermitNumbers { permits, trims }) => Self::CopyShare {
                        lock,
                        owner: owner.clone(),
                        permits,
                        trims,
                        number,
                        acquired_at,
                        lease,
                    },
                    Some(Stale(permits)) => Self::DeleteStale {
                        lock,
                        owner: owner.clone(),
                        permits,
                        cutoff: number,
                        acquired_at,
                    },
                    Some(Tombstone) => Self::StoreTombstone { key: lock, up_to: number },
                    Some(Overtaken) => Self::DeleteOvertaken {
                        lock,
                        owner: owner.clone(),
                        token: FencingToken::new(number),
                        acquired_at,
                    },
                    _ => Self::Copy {
                        lock,
                        owner: owner.clone(),
                        number,
                        acquired_at,
                        lease,
                        min_hold,
                    },
                }
            }
            (&Command::Release { ref owner, up_to, publish, .. }, attachment) => match attachment {
                Some(Entry { is_upgrade, tombstone }) => Self::ReleaseShare {
                    lock,
                    owner: owner.clone(),
                    is_upgrade,
                    up_to,
                    publish,
                    tombstone,
                },
                Some(MinHold(_)) => {
                    Self::Finish { lock, owner: owner.clone(), up_to, publish, min_hold }
                }
                other => {
                    let tombstone = !matches!(other, Some(NoTombstone));
                    Self::Release { lock, owner: owner.clone(), up_to, publish, tombstone }
                }
            },
            (
                &Command::Undo { ref owner, call: round_id, publish, .. },
                Some(Entry { is_upgrade, .. }),
            ) => Self::UndoShare { lock, owner: owner.clone(), is_upgrade, round_id, publish },
            (&Command::Undo { ref owner, call: round_id, publish, .. }, _) => {
                Self::Undo { lock, owner: owner.clone(), round_id, publish }
            }
            (&Command::Inspect { .. }, Some(Find { owner, is_upgrade })) => {
                Self::InspectShare { lock, owner: OwnerId::unchecked(&owner), is_upgrade }
            }
            (&Command::Inspect { .. }, _) => Self::Inspect { lock },
            (&Command::RenewTicket { turn, .. }, Some(Reservation { limit })) => {
                Self::SetReservation { lock, turn, limit }
            }
            (&Command::RenewTicket { turn, .. }, _) => Self::RenewTicket { lock, turn },
            (&Command::LeaveQueue { turn, .. }, Some(Reservation { limit })) => {
                Self::RemoveReservation { lock, turn, limit }
            }
            (&Command::LeaveQueue { turn, .. }, _) => Self::LeaveQueue { lock, turn },
            (&Command::Queue { .. }, Some(Reservation { .. })) => Self::CountReservations { lock },
            (&Command::Queue { .. }, _) => Self::CountQueue { lock },
            (&Command::Ping, _) => Self::Ping,
        }
    }
}
