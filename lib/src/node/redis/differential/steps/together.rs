//! Draws releases or renewals of all locks, which share one script call. Most of them take its short path.

use std::time::Duration;

use super::ops::owner_in;
use super::{MAX_LEASE, Steps, TestStep};
use crate::names::Resource;
use crate::protocol::node_state::contents::Contents;
use crate::protocol::op::{AcquireMode, NewLease, Op};
use crate::protocol::stored::entry::{Entry, RoundId};
use crate::protocol::token::FencingToken;

impl Steps {
    /// The shared call. Mostly, a lock that is free is acquired instead.
    pub(super) fn together(&self, data: &Contents) -> Option<TestStep> {
        // A client takes the maximum lease from the marker.
        data.marker.as_ref()?;
        let is_free = |lock: &Resource| !data.keys.iter().any(|it| it.lock == *lock);
        if let Some(lock) = self.locks().into_iter().find(is_free).filter(|_| !self.dice.one_in(8))
        {
            return Some(TestStep::Op(self.usual_acquire(lock)));
        }
        let releases = self.dice.one_in(3);
        let mut ops = self.locks().map(|lock| self.for_holder(data, lock, releases));
        ops.rotate_left(self.dice.index(2));
        Some(TestStep::Together(ops.into()))
    }

    fn usual_lease(&self) -> Duration {
        Duration::from_millis(6_000 + self.ticks)
    }

    fn usual_acquire(&self, lock: Resource) -> Op {
        let (owner, lease, number) = (self.owner(), self.usual_lease(), self.fresh());
        let (round_id, token) = (RoundId::of_client(number, 1), FencingToken::new(number));
        let (min_hold, mode) = (Duration::ZERO, AcquireMode::Plain);
        Op::Acquire { lock, owner, lease, min_hold, round_id, token, mode, turn: None }
    }

    fn for_holder(&self, data: &Contents, lock: Resource, releases: bool) -> Op {
        let held = data.keys.iter().find(|it| it.lock == lock).and_then(owner_in);
        let held = held.filter(|_| !self.dice.one_in(12));
        let entry = held.as_ref().map(|(_, entry)| *entry);
        let owner = held.map_or_else(|| self.owner(), |(owner, _)| owner);
        let number = match (entry.map(Entry::number), self.dice.below(8)) {
            (Some(own), 0) => own - 1,
            (Some(own), 1) => own,
            (Some(own), 2..5) if releases => own,
            (_, 5) => self.number(data, entry),
            _ => self.fresh(),
        };
        if releases {
            let (publish, tombstone) = (!self.dice.one_in(3), self.dice.one_in(2));
            return Op::Release { lock, owner, up_to: number, publish, tombstone };
        }
        let acquired_at = entry.map(Entry::since).filter(|_| self.dice.one_in(4));
        let began_by = acquired_at.map_or(number, |acquired_at| self.near(acquired_at));
        let lease = if self.dice.one_in(4) { self.lease(data) } else { self.usual_lease() };
        Op::Extend { lock, owner, number, began_by, lease: NewLease::AtLeast(lease.min(MAX_LEASE)) }
    }
}
