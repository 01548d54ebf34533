//! The operations that a node executes: one variant for each thing that it does.
//!
//! Each is a few plain Redis commands or one script, and has all arguments that the node needs to decide on its own.
//! The rules are in `node/memory/state.rs`, and the same rules in the scripts that the variants name.
//!
//! [`Op`] lists the operations, and [`Hold`] chooses among them for what an owner holds.

use std::sync::Arc;
use std::time::Duration;

use super::shared::{Access, PermitNumbers, Take};
use super::stored::RoundId;
use super::token::FencingToken;
use crate::names::{OwnerId, Resource};

/// The most waiters that a queue takes on one node. Those that a quorum has accepted may exceed it.
pub const MAX_QUEUE: usize = 1_000;

/// A ticket expires after this time unless it is renewed, so that a waiter that died does not block the
/// others. It covers several renewals, and the longest attempt.
pub const TICKET_LIFE: Duration = Duration::from_secs(3);

/// In place of `began_by`: the extension is for any acquisition of its owner.
pub const ANY_TIME: u64 = RoundId::MAX_NUMBER;

/// How a node takes a whole lock.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AcquireMode {
    /// With `SET` and `ZADD`, which cost the node least. They don't show who has the key.
    Plain,
    /// With the script. If another request of the owner has the key, that stays as it is, and the vote is `Newer`.
    Script,
    /// With the script, which adopts such a value.
    Adopt,
}

/// An operation of one node.
///
/// A `number` is a reading of the token clock, and `acquired_at` the sequence number with which the owner first took
/// the lock. `publish` says whether the node tells waiters. `is_upgrade` chooses the owner's entry as a writer, not as
/// a reader.
#[derive(Clone, Debug, PartialEq, Eq)]
#[cfg_attr(
    test,
    derive(strum::EnumDiscriminants),
    strum_discriminants(derive(strum::VariantArray))
)]
#[allow(missing_docs, reason = "the fields are explained above")]
pub enum Op {
    /// Takes a whole lock if its key does not exist, and fences the token: `acquire.lua`.
    Acquire {
        lock: Resource,
        owner: OwnerId,
        lease: Duration,
        min_hold: Duration,
        round_id: RoundId,
        token: FencingToken,
        mode: AcquireMode,
        /// With FIFO, the node adds or renews this ticket, and grants the lock only if no other waiter is ahead.
        turn: Option<Turn>,
    },
    /// Extends the owner's lease: `extend.lua`. A value whose `acquired_at` is above `began_by` stays as it is, and the
    /// vote is `Newer`.
    Extend { lock: Resource, owner: OwnerId, number: u64, began_by: u64, lease: NewLease },
    /// Stores these permits, or else the whole lock, on a single node that waits: `reclaim.lua`. `acquired_at` is the
    /// token.
    Reclaim {
        lock: Resource,
        owner: OwnerId,
        permits: Option<Arc<PermitNumbers>>,
        number: u64,
        acquired_at: u64,
        lease: Duration,
    },
    /// Stores a lock that its holder has on other nodes, unless a tombstone covers `number`: `copy.lua`.
    Copy {
        lock: Resource,
        owner: OwnerId,
        number: u64,
        acquired_at: u64,
        lease: Duration,
        min_hold: Duration,
    },
    /// Deletes the owner's lock, unless its sequence number is above `up_to`: `release.lua`. Only a release that goes
    /// to all nodes may leave a tombstone.
    Release { lock: Resource, owner: OwnerId, up_to: u64, publish: bool, tombstone: bool },
    /// Stores the tombstone for a release that another node has missed, under its `key`: `store_tombstone.lua`.
    StoreTombstone { key: Resource, up_to: u64 },
    /// A release that leaves the lock for the rest of its minimum hold: `finish.lua`.
    Finish { lock: Resource, owner: OwnerId, up_to: u64, publish: bool, min_hold: Duration },
    /// Deletes the lock if only this round has taken it: `undo.lua`.
    Undo { lock: Resource, owner: OwnerId, round_id: RoundId, publish: bool },
    /// Returns the holder: `GET` and `PTTL`.
    Inspect { lock: Resource },
    /// Records a sequence number as the highest one of the lock, and deletes nothing: `release.lua`.
    RecordStep { lock: Resource, number: u64 },
    /// Stores a revocation under its `key`: `copy.lua`. `revoked.lua` reads it.
    Revoke { key: Resource, number: u64, acquired_at: u64, life: Duration },
    /// Stores the record of a job's last run under its `key`, unless the node has a later version: `record_run.lua`.
    RecordRun { key: Resource, version: u64, started: u64, text: Arc<str>, life: Duration },

    /// Takes an entry of a shared lock, and fences the token: `share.lua`.
    AcquireShare {
        lock: Resource,
        owner: OwnerId,
        take: Arc<Take>,
        lease: Duration,
        round_id: RoundId,
        token: FencingToken,
        turn: Option<Turn>,
    },
    /// Extends the owner's entry of a shared lock: `holder.lua`.
    ExtendShare {
        lock: Resource,
        owner: OwnerId,
        is_upgrade: bool,
        number: u64,
        began_by: u64,
        lease: NewLease,
    },
    /// Stores an entry that its holder has on other nodes: `holder.lua`.
    CopyShare {
        lock: Resource,
        owner: OwnerId,
        permits: Arc<PermitNumbers>,
        /// Whether the entry loses its other permits, unless its sequence number is higher than the copy's.
        trims: bool,
        number: u64,
        acquired_at: u64,
        lease: Duration,
    },
    /// Deletes the owner's entry, unless its sequence number is above `up_to`: `release_share.lua`.
    ReleaseShare {
        lock: Resource,
        owner: OwnerId,
        is_upgrade: bool,
        up_to: u64,
        publish: bool,
        tombstone: bool,
    },
    /// Deletes the owner's entry if only this round has taken it: `release_share.lua`.
    UndoShare { lock: Resource, owner: OwnerId, is_upgrade: bool, round_id: RoundId, publish: bool },
    /// Returns the owner's entry: `holder.lua`.
    InspectShare { lock: Resource, owner: OwnerId, is_upgrade: bool },

    /// Sets a cutoff if the owner has these permits, or else the whole lock: `stale.lua`.
    CutOff { lock: Resource, owner: OwnerId, permits: Option<Arc<PermitNumbers>>, cutoff: u64 },
    /// Sets a cutoff if the owner has nothing of the lock, and no placeholder may stand for it: `stale.lua`.
    CutOffOwner { lock: Resource, owner: OwnerId, cutoff: u64 },
    /// Deletes the values up to the cutoff that are in the way of these permits, or else of the whole lock:
    /// `stale.lua`. For a reader or a permit, another owner's writer stays, and the vote is `Exists`.
    DeleteStale {
        lock: Resource,
        owner: OwnerId,
        permits: Option<Arc<PermitNumbers>>,
        cutoff: u64,
        acquired_at: u64,
    },
    /// Deletes the key of another owner's attempt whose token is not above the holder's: `stale.lua`.
    DeleteOvertaken { lock: Resource, owner: OwnerId, token: FencingToken, acquired_at: u64 },

    /// Joins the queue or renews the ticket, without an attempt to take the lock: `acquire.lua`.
    RenewTicket { lock: Resource, turn: Turn },
    /// Leaves the queue: `leave_queue.lua`.
    LeaveQueue { lock: Resource, turn: Turn },
    /// Returns the length of the queue: `ZCARD`.
    CountQueue { lock: Resource },
    /// Sets or renews a waiter's *reservation*. Later requests get no permit above `limit` while it lasts:
    /// `waiter.lua`.
    SetReservation { lock: Resource, turn: Turn, limit: u16 },
    /// Removes a reservation: `waiter.lua`.
    RemoveReservation { lock: Resource, turn: Turn, limit: u16 },
    /// Returns the number of reservations of writers: `waiter.lua`.
    CountReservations { lock: Resource },

    /// Checks that the node votes and takes writes: `SET`.
    Ping,
}

impl Op {
    /// The key that the operation is for; `None` for a ping. The operations for one key keep their order.
    pub const fn lock(&self) -> Option<&Resource> {
        match self {
            Self::Acquire { lock, .. }
            | Self::Extend { lock, .. }
            | Self::Reclaim { lock, .. }
            | Self::Copy { lock, .. }
            | Self::Release { lock, .. }
            | Self::Finish { lock, .. }
            | Self::Undo { lock, .. }
            | Self::Inspect { lock }
            | Self::RecordStep { lock, .. }
            | Self::Revoke { key: lock, .. }
            | Self::RecordRun { key: lock, .. }
            | Self::StoreTombstone { key: lock, .. }
            | Self::AcquireShare { lock, .. }
            | Self::ExtendShare { lock, .. }
            | Self::CopyShare { lock, .. }
            | Self::ReleaseShare { lock, .. }
            | Self::UndoShare { lock, .. }
            | Self::InspectShare { lock, .. }
            | Self::CutOff { lock, .. }
            | Self::CutOffOwner { lock, .. }
            | Self::DeleteStale { lock, .. }
            | Self::DeleteOvertaken { lock, .. }
            | Self::RenewTicket { lock, .. }
            | Self::LeaveQueue { lock, .. }
            | Self::CountQueue { lock }
            | Self::SetReservation { lock, .. }
            | Self::RemoveReservation { lock, .. }
            | Self::CountReservations { lock } => Some(lock),
            Self::Ping => None,
        }
    }

    /// The name in logs and metrics. Similar operations share one, which users' dashboards rely on.
    pub const fn name(&self) -> &'static str {
        match self {
            Self::Acquire { .. } | Self::AcquireShare { .. } => "acquire",
            Self::Extend { .. }
            | Self::ExtendShare { .. }
            | Self::Reclaim { .. }
            | Self::CutOff { .. }
            | Self::CutOffOwner { .. } => "extend",
            Self::Copy { .. }
            | Self::CopyShare { .. }
            | Self::Revoke { .. }
            | Self::StoreTombstone { .. }
            | Self::DeleteStale { .. }
            | Self::DeleteOvertaken { .. } => "repair",
            Self::Release { .. }
            | Self::ReleaseShare { .. }
            | Self::Finish { .. }
            | Self::RecordStep { .. } => "release",
            Self::Undo { .. } | Self::UndoShare { .. } => "undo",
            Self::Inspect { .. } | Self::InspectShare { .. } => "inspect",
            Self::RenewTicket { .. } | Self::SetReservation { .. } => "renew_ticket",
            Self::LeaveQueue { .. } | Self::RemoveReservation { .. } => "leave_queue",
            Self::CountQueue { .. } | Self::CountReservations { .. } => "queue",
            Self::RecordRun { .. } => "record_run",
            Self::Ping => "ping",
        }
    }

    /// Whether it asks for a lock or an entry.
    pub const fn acquires(&self) -> bool {
        matches!(self, Self::Acquire { .. } | Self::AcquireShare { .. })
    }

    /// If the operation asks the node to confirm that the owner still holds the lock, returns its sequence number.
    pub(crate) const fn confirms(&self) -> Option<u64> {
        match self {
            Self::Extend { number, .. }
            | Self::ExtendShare { number, .. }
            | Self::Reclaim { number, .. }
            | Self::CutOff { cutoff: number, .. }
            | Self::CutOffOwner { cutoff: number, .. } => Some(*number),
            _ => None,
        }
    }

    /// The least lease that an extension asks for; `None` for other operations.
    pub(crate) const fn renews_for(&self) -> Option<Duration> {
        match self {
            Self::Extend {
                lease: NewLease::AtLeast(lease) | NewLease::LongerBy(lease), ..
            }
            | Self::ExtendShare {
                lease: NewLease::AtLeast(lease) | NewLease::LongerBy(lease),
                ..
            } => Some(*lease),
            _ => None,
        }
    }

    /// Whether the answer can count for holding the lock.
    pub const fn can_grant(&self) -> bool {
        self.acquires() || self.confirms().is_some()
    }

    /// Whether the node's marker decides if the answer counts.
    pub(crate) const fn needs_marker(&self) -> bool {
        self.can_grant()
            || matches!(self, Self::Ping | Self::RenewTicket { .. } | Self::SetReservation { .. })
    }

    /// Whether only a node of the client's own cluster may get it.
    pub(crate) const fn needs_own_cluster(&self) -> bool {
        self.can_grant()
            || matches!(
                self,
                Self::Copy { .. }
                    | Self::CopyShare { .. }
                    | Self::Revoke { .. }
                    | Self::RecordRun { .. }
                    | Self::DeleteStale { .. }
                    | Self::DeleteOvertaken { .. }
            )
    }

    /// Whether it reads or changes the entries or the reservations of a shared lock.
    pub(crate) const fn opens_shares(&self) -> bool {
        matches!(
            self,
            Self::AcquireShare { .. }
                | Self::ExtendShare { .. }
                | Self::Reclaim { .. }
                | Self::CopyShare { .. }
                | Self::ReleaseShare { .. }
                | Self::UndoShare { .. }
                | Self::InspectShare { .. }
                | Self::CutOff { .. }
                | Self::CutOffOwner { .. }
                | Self::DeleteStale { .. }
                | Self::DeleteOvertaken { .. }
                | Self::SetReservation { .. }
                | Self::RemoveReservation { .. }
                | Self::CountReservations { .. }
        )
    }

    /// Makes a release or an undo tell waiters.
    pub(crate) const fn publish(&mut self) {
        if let Self::Release { publish, .. }
        | Self::Finish { publish, .. }
        | Self::Undo { publish, .. }
        | Self::ReleaseShare { publish, .. }
        | Self::UndoShare { publish, .. } = self
        {
            *publish = true;
        }
    }

    /// Whether this is a release or an undo of all that the `attempt` may take. If neither was sent yet, a node needs
    /// neither.
    pub(crate) fn cancels(&self, attempt: &Self) -> bool {
        let (owner, round_id, entry) = match attempt {
            Self::Acquire { owner, round_id, .. } => (owner, round_id, None),
            Self::AcquireShare { owner, round_id, take, .. } => {
                (owner, round_id, Some(take.access == Access::Upgrade))
            }
            _ => return false,
        };
        // An owner may have a lock and entries of it, with separate releases.
        match self {
            Self::Release { owner: of, up_to, .. } => {
                entry.is_none() && of == owner && round_id.number() <= *up_to
            }
            Self::ReleaseShare { owner: of, is_upgrade, up_to, .. } => {
                entry == Some(*is_upgrade) && of == owner && round_id.number() <= *up_to
            }
            Self::Undo { round_id: undone, .. } => entry.is_none() && undone == round_id,
            Self::UndoShare { is_upgrade, round_id: undone, .. } => {
                entry == Some(*is_upgrade) && undone == round_id
            }
            _ => false,
        }
    }
}

/// The lease that an extension asks for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NewLease {
    /// At least this long from now. Repeating the request changes nothing.
    AtLeast(Duration),
    /// The remaining lease plus this time, unless that exceeds the maximum lease. Each repetition adds the time again.
    LongerBy(Duration),
}

impl NewLease {
    /// The new lease, if this much `remains` of the present one. It is never shorter than that, and never
    /// extended beyond `max_lease`. `None` if only a part of an added time would fit.
    pub(crate) fn apply_to(self, remains: Duration, max_lease: Duration) -> Option<Duration> {
        match self {
            Self::AtLeast(lease) => Some(remains.max(lease.min(max_lease))),
            // A server counts whole milliseconds.
            Self::LongerBy(by) => Some(remains.saturating_add(by))
                .filter(|sum| sum.as_millis() <= max_lease.as_millis()),
        }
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

/// What an owner holds.
///
/// It is a whole lock, or an entry of a shared one. The methods choose the [`Op`] for either.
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
