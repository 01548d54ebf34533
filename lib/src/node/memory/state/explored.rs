//! Lets the model in `testing/model/` execute the rules of a node, and the machines of acquires, extensions and releases.
//!
//! A node has one lock, and its time stands still. Owners, requests and sequence numbers are small integers.

mod attempt;
mod proxy;

use std::sync::Arc;
use std::time::Duration;

pub use self::attempt::{Ask, Attempt, Happening, Stage};
pub use self::proxy::{Answer, Aside, Next, Proxy, Wish};
use super::NodeState;
use crate::names::{OwnerId, Resource};
use crate::protocol::clocks::ClockRecord;
use crate::protocol::healing::Blocked;
use crate::protocol::healing::rebuild::Witness;
use crate::protocol::healing::rebuild::tombstone::{HolderId, Tombstone, doubted, tombstone_for};
use crate::protocol::members::generation::Generations;
use crate::protocol::members::marker::evictions::EvictionRecord;
use crate::protocol::members::marker::{
    Claim, ClusterInfo, HEADROOM, Marker, Phase, Recovery, ServerRun, StoredMarker,
};
use crate::protocol::members::settings::ClusterSettings;
use crate::protocol::op::{ANY_TIME, AcquireMode, Hold, NewLease, Op};
use crate::protocol::quorum::Details;
use crate::protocol::shared::{Access, PermitNumbers, Take, UPGRADABLE_PERMIT};
use crate::protocol::stored::{Entry, RoundId};
use crate::protocol::token::FencingToken;
use crate::protocol::vote::Blocker;
use crate::time::WallTime;

/// The time of the sequence number zero. Each further one is a grant's range of tokens later.
const ZERO: u64 = 1_800_000_000_000_000;
const NOW: WallTime = WallTime::from_micros(ZERO + 1_000_000);
const LEASE: Duration = Duration::from_mins(1);
const RUN: &str = "run";
const OWNERS: [&str; 2] = ["owner", "rival"];

/// The values that an owner can have.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Kind {
    /// The whole lock.
    Whole,
    /// The entry of a reader. That of the first owner is upgradable.
    Reader,
    /// The entry of its upgrade.
    Upgrade,
}

impl Kind {
    /// All of them.
    pub const ALL: [Self; 3] = [Self::Whole, Self::Reader, Self::Upgrade];

    fn permits(self, owner: u8) -> Option<Arc<PermitNumbers>> {
        let reader = PermitNumbers { numbers: vec![permit_of(owner)], total: UPGRADABLE_PERMIT };
        match self {
            Self::Whole => None,
            Self::Reader => Some(Arc::new(reader)),
            Self::Upgrade => Some(Arc::new(PermitNumbers::any(Access::Upgrade))),
        }
    }

    fn holder(self, owner: &str) -> HolderId<'_> {
        match self {
            Self::Whole => HolderId::of_lock(owner),
            _ => HolderId::of_entry(owner, self == Self::Upgrade),
        }
    }
}

/// What an [`Order`] does. The variants are those of `Op`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[allow(missing_docs, reason = "the operations explain these")]
pub enum Verb {
    /// A reader that `follows` a step is a downgrade.
    Acquire {
        request: u8,
        token: u8,
        follows: Option<u8>,
        adopts: bool,
    },
    /// An acquire with plain commands, whose token is its sequence number.
    Set {
        request: u8,
    },
    Extend {
        began_by: Option<u8>,
    },
    Inspect,
    Ping,
    Copy {
        since: u8,
    },
    Release {
        tombstone: bool,
    },
    Bury,
    Undo {
        request: u8,
        of_copy: bool,
    },
    RecordStep,
    CutOff,
    CutOffOwner,
    DeleteStale {
        since: u8,
    },
}

/// An operation for one of the two owners.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[allow(missing_docs, reason = "the operations explain these")]
pub struct Order {
    pub owner: u8,
    pub kind: Kind,
    pub number: u8,
    pub verb: Verb,
}

/// The value of an owner on a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[allow(missing_docs, reason = "an entry has the same")]
pub struct Value {
    pub number: u8,
    pub since: u8,
}

const fn permit_of(owner: u8) -> u16 {
    if owner == 0 { UPGRADABLE_PERMIT } else { 1 }
}

const fn micros(number: u8) -> u64 {
    ZERO + 64 * number as u64
}

fn small(micros: u64) -> u8 {
    u8::try_from(micros.saturating_sub(ZERO) / 64).unwrap_or(u8::MAX)
}

fn name() -> Resource {
    Resource::new("lock").expect("it is a name")
}

impl Order {
    fn op(self) -> Op {
        let (lock, owner) = (name(), OwnerId::unchecked(OWNERS[usize::from(self.owner)]));
        let (number, permits, min_hold) =
            (micros(self.number), self.kind.permits(self.owner), Duration::ZERO);
        let hold = Hold { lock: &lock, owner: &owner, share: permits.as_ref(), min_hold };
        let round_id = |request: u8| RoundId::of_client(number, request.into());
        match self.verb {
            Verb::Acquire { request, token, follows, adopts } => {
                let (round_id, token) = (round_id(request), FencingToken::new(micros(token)));
                let (lease, turn) = (LEASE, None);
                if self.kind == Kind::Whole {
                    return Op::Acquire {
                        lock,
                        owner,
                        lease,
                        min_hold,
                        round_id,
                        token,
                        mode: if adopts { AcquireMode::Adopt } else { AcquireMode::Script },
                        turn,
                    };
                }
                let is_reader = self.kind == Kind::Reader;
                let read = if self.owner == 0 { Access::UpgradableRead } else { Access::Read };
                let take = Arc::new(Take {
                    access: if is_reader { read } else { Access::Upgrade },
                    start: permit_of(self.owner),
                    taken: None,
                    is_above_floors: false,
                    priority: number,
                    is_downgrade: is_reader && follows.is_some(),
                    adopts,
                    follows: follows.map(micros),
                });
                Op::AcquireShare { lock, owner, take, lease, round_id, token, turn }
            }
            Verb::Set { request } => {
                let (round_id, token, mode) =
                    (round_id(request), FencingToken::new(number), AcquireMode::Plain);
                Op::Acquire {
                    lock,
                    owner,
                    lease: LEASE,
                    min_hold,
                    round_id,
                    token,
                    mode,
                    turn: None,
                }
            }
            Verb::Inspect => hold.inspect(),
            Verb::Ping => Op::Ping,
            Verb::Extend { began_by } => {
                hold.extend(number, began_by.map_or(ANY_TIME, micros), NewLease::AtLeast(LEASE))
            }
            Verb::Copy { since } => hold.copy(number, micros(since), LEASE, true),
            Verb::Release { tombstone } => hold.release(number, false, tombstone),
            Verb::Bury => {
                tombstone_for(&hold.release(number, false, true)).expect("it has a tombstone")
            }
            Verb::Undo { request, of_copy } => hold
                .undo(if of_copy { round_id(request).copied() } else { round_id(request) }, false),
            Verb::RecordStep => Op::RecordStep { lock, number },
            Verb::CutOff => Op::CutOff { lock, owner, permits, cutoff: number },
            Verb::CutOffOwner => Op::CutOffOwner { lock, owner, cutoff: number },
            Verb::DeleteStale { since } => {
                Op::DeleteStale { lock, owner, permits, cutoff: number, acquired_at: micros(since) }
            }
        }
    }
}

/// One of three nodes.
#[derive(Clone, Debug)]
pub struct Node(NodeState);

impl Default for Node {
    fn default() -> Self {
        let mut node = Self(NodeState::default());
        node.mark(FencingToken::ZERO, Phase::VotesFrom { time: NOW, claim: None });
        node
    }
}

impl Node {
    fn mark(&mut self, floor_base: FencingToken, phase: Phase) {
        let marker = Marker {
            cluster: ClusterInfo { id: "cluster".to_owned(), nodes: 3, max_lease: LEASE },
            nonce: None,
            run_id: RUN.to_owned(),
            voting_from: WallTime::default(),
            floor_base,
            highest_time: NOW.plus(HEADROOM),
            durable: false,
            clock: ClockRecord { first: None, baseline: None },
            cause: None,
        };
        let recovery = Recovery {
            generations: Arc::new(Generations::first(0, 3)),
            phase,
            settings: ClusterSettings::new(LEASE, LEASE, vec![1, 2, 3]),
            promotion: None,
            evictions: EvictionRecord::default(),
            reclaims_from: None,
            pause: None,
        };
        self.0.marker = Some(Box::new(StoredMarker { marker, recovery: Some(recovery) }));
    }

    /// Executes an order. Unless it `is_recorded`, the highest token stays as it was.
    pub fn execute(&mut self, order: Order, is_recorded: bool) -> Answer {
        let (tokens, op) = (self.0.tokens.clone(), order.op());
        let vote = self.0.execute(NOW, &ServerRun::new(RUN), &op).vote;
        if !is_recorded {
            self.0.tokens = tokens;
        }
        let (permits, number) =
            (self.0.permits_of(&op, &vote).map(Arc::new), self.0.number_of(&op));
        Answer { vote, details: Details { permits, number, ..Details::default() } }
    }

    /// The node that a rebuild makes of these peers, which get the releases that they have missed.
    pub fn rebuilt(peers: &mut [Self; 2], reads_tombstones: bool) -> Self {
        let lock = name();
        let values = peers.each_ref().map(|peer| peer.0.stored_lock(&lock, NOW));
        let values = values.each_ref().map(Option::as_ref);
        let mut tombstones = Vec::new();
        for holder in doubted(&values).into_iter().filter(|_| reads_tombstones) {
            let found = peers.iter().filter_map(|peer| peer.0.stored_lock(&holder.key(&lock), NOW));
            tombstones.extend(found.filter_map(|it| Some((holder, Tombstone::read(&it.value)?))));
        }
        let witness = Witness::of((&lock, &values), &tombstones, 3);
        for (peer, release) in &witness.missed {
            peers[*peer].0.execute(NOW, &ServerRun::new(RUN), release);
        }
        let (mut node, until) = (Self::default(), NOW.plus(LEASE));
        let claim = Some(Claim { id: 1, until, copied: 0 });
        node.mark(FencingToken::ZERO, Phase::VotesFrom { time: until, claim });
        node.0.store(1, &[(lock, witness.copy())], NOW);
        let floor = peers.iter().map(Self::highest).max().unwrap_or_default();
        node.mark(floor.last_of_grant(), Phase::VotesFrom { time: NOW, claim: None });
        node
    }

    /// The order with which the rival, as a reader, ends the first owner's writer on one of the `nodes`.
    pub fn end_of_writer(nodes: [&Self; 3], node: usize, cutoff: u8) -> Option<Order> {
        let (lock, holder) = (&name(), &OwnerId::unchecked(OWNERS[1]));
        let values = nodes.map(|it| it.0.stored_lock(lock, NOW));
        let blocked = Blocked { lock, holder, cutoff: micros(cutoff) };
        let release = Verb::Release { tombstone: false };
        let (kind, number, verb) = match blocked.end_writers(node, &values)?.pop()? {
            Op::AcquireShare { round_id, take, .. } => {
                let downgrade = Verb::Acquire {
                    request: 0,
                    token: 0,
                    follows: take.follows.map(small),
                    adopts: true,
                };
                (Kind::Reader, round_id.number(), downgrade)
            }
            Op::Release { up_to, .. } => (Kind::Whole, up_to, release),
            Op::ReleaseShare { up_to, .. } => (Kind::Upgrade, up_to, release),
            other => unreachable!("{other:?} ends no writer"),
        };
        Some(Order { owner: 0, kind, number: small(number), verb })
    }

    fn highest(&self) -> FencingToken {
        let base = self.0.marker().map_or_default(|marker| marker.floor_base);
        self.0.highest_token(FencingToken::MAX).max(base)
    }

    /// The node accepts only tokens above this one.
    pub fn floor(&self) -> u8 {
        small(self.highest().as_u64())
    }

    fn entry(&self, owner: &str, kind: Kind) -> Option<Entry> {
        let lock = self.0.lock(&name(), NOW)?;
        if kind == Kind::Whole {
            return (lock.owner.as_str() == owner).then_some(lock.entry);
        }
        self.0.stored_lock(&name(), NOW)?.shares?.iter().find_map(|share| {
            (share.id() == (owner.into(), kind == Kind::Upgrade)).then_some(share.entry)
        })
    }

    /// The value of this kind that an owner has.
    pub fn value(&self, owner: u8, kind: Kind) -> Option<Value> {
        let entry = self.entry(OWNERS[usize::from(owner)], kind)?;
        Some(Value { number: small(entry.number()), since: small(entry.since()) })
    }

    /// Whether the key has a placeholder.
    pub fn has_placeholder(&self) -> bool {
        self.0.entry(&name(), NOW).is_some_and(|it| Blocker::of(it.since()) == Blocker::Placeholder)
    }

    /// All data. Nodes with the same text give the same answers.
    pub fn describe(&self) -> String {
        let (node, lock) = (&self.0, name());
        let holders = OWNERS.into_iter().flat_map(|owner| Kind::ALL.map(|kind| (owner, kind)));
        let of_holder = |(owner, kind): (&str, Kind)| {
            (
                self.entry(owner, kind),
                node.tombstones.released_up_to(&lock, kind.holder(owner), NOW),
            )
        };
        let numbers = [&node.tokens, &node.stale.cutoffs].map(|it| it.highest(&lock));
        let bases =
            (node.marker().map(|it| it.floor_base), node.shares.get(&lock).map(|it| it.base));
        format!(
            "{:?}",
            (node.entry(&lock, NOW), holders.map(of_holder).collect::<Vec<_>>(), numbers, bases)
        )
    }
}
