//! The waiters of one lock, each in its phase.
//!
//! ```text
//! join ─▶ Waiting ◀─ failed ─▶ Trying ── won ──▶ Granted ─▶ its future takes the lock
//!         │ │ └──────────── passed on ─────────────▲ │
//!         │ └── plan is over ─▶ Dismissed ◀─ not taken in time
//!         └── another one's lock was not taken in time ─▶ Asleep ─▶ its future joins again
//! ```
//!
//! Invariant: only [`WaiterTable::insert`], [`WaiterTable::set_phase`] and [`WaiterTable::remove`] change a phase, so the indexes
//! agree with the phases.

use std::collections::{BTreeMap, BTreeSet};

use super::events::{Position, Profile};
use crate::protocol::wait::progress::Progress;
use crate::time::Moment;

pub(super) enum WaiterPhase<L> {
    /// The queue keeps the request's progress, to which it adds the failures of others.
    Waiting(Progress),
    /// An attempt is under way, or will be sent right behind a release.
    Trying,
    /// It has the lock, which its future must take before `until`.
    Granted { lock: L, until: Moment },
    /// It has lost its place, which its future has not noticed yet.
    Dismissed(Option<Progress>),
    /// Its future may no longer be polled, so the queue makes no attempt for it until it is.
    Asleep(Progress),
}

pub(super) struct LocalWaiter<W, L> {
    pub(super) handle: W,
    pub(super) profile: Profile,
    pub(super) phase: WaiterPhase<L>,
}

pub(super) struct WaiterTable<W, L> {
    all: BTreeMap<Position, LocalWaiter<W, L>>,
    index: Index,
    /// The number of waiters with a ticket.
    tickets: usize,
}

/// Finds the first waiter of a phase without a search, since thousands of readers may be in each.
#[derive(Default)]
struct Index {
    waiting: BTreeSet<Position>,
    trying: BTreeSet<Position>,
    granted: BTreeSet<(Moment, Position)>,
    /// Those that [block others](Progress::blocks_others) while they wait or try.
    blocking: BTreeSet<Position>,
}

impl Index {
    fn add<L>(&mut self, position: Position, phase: &WaiterPhase<L>) {
        match phase {
            WaiterPhase::Waiting(progress) if progress.blocks_others => {
                self.blocking.insert(position)
            }
            WaiterPhase::Trying => false,
            _ => self.blocking.remove(&position),
        };
        match phase {
            WaiterPhase::Waiting(_) => self.waiting.insert(position),
            WaiterPhase::Trying => self.trying.insert(position),
            WaiterPhase::Granted { until, .. } => self.granted.insert((*until, position)),
            WaiterPhase::Dismissed(_) | WaiterPhase::Asleep(_) => false,
        };
    }

    fn remove<L>(&mut self, position: Position, phase: &WaiterPhase<L>) {
        match phase {
            WaiterPhase::Waiting(_) => self.waiting.remove(&position),
            WaiterPhase::Trying => self.trying.remove(&position),
            WaiterPhase::Granted { until, .. } => self.granted.remove(&(*until, position)),
            WaiterPhase::Dismissed(_) | WaiterPhase::Asleep(_) => false,
        };
    }
}

impl<W, L> WaiterTable<W, L> {
    pub(super) fn new() -> Self {
        Self { all: BTreeMap::new(), index: Index::default(), tickets: 0 }
    }

    pub(super) fn insert(&mut self, position: Position, waiter: LocalWaiter<W, L>) {
        self.index.add(position, &waiter.phase);
        self.tickets += usize::from(waiter.profile.has_ticket);
        self.all.insert(position, waiter);
    }

    /// Returns the phase before, or `None` if there is no such waiter.
    pub(super) fn set_phase(
        &mut self,
        position: Position,
        phase: WaiterPhase<L>,
    ) -> Option<WaiterPhase<L>> {
        let waiter = self.all.get_mut(&position)?;
        self.index.remove(position, &waiter.phase);
        self.index.add(position, &phase);
        Some(std::mem::replace(&mut waiter.phase, phase))
    }

    pub(super) fn remove(&mut self, position: Position) -> Option<LocalWaiter<W, L>> {
        let waiter = self.all.remove(&position)?;
        self.index.remove(position, &waiter.phase);
        self.index.blocking.remove(&position);
        self.tickets -= usize::from(waiter.profile.has_ticket);
        Some(waiter)
    }

    pub(super) const fn any_has_ticket(&self) -> bool {
        self.tickets > 0
    }

    pub(super) fn any_blocks_others(&self) -> bool {
        !self.index.blocking.is_empty()
    }

    pub(super) fn blocks_others(&self, position: Position) -> bool {
        self.index.blocking.contains(&position)
    }

    pub(super) fn get(&self, position: Position) -> Option<&LocalWaiter<W, L>> {
        self.all.get(&position)
    }

    /// The progress of a waiter in the phase `Waiting`.
    pub(super) fn progress(&mut self, position: Position) -> Option<&mut Progress> {
        match &mut self.all.get_mut(&position)?.phase {
            WaiterPhase::Waiting(progress) => Some(progress),
            _ => None,
        }
    }

    /// The number of those that are waiting or trying.
    pub(super) fn len(&self) -> usize {
        self.index.waiting.len() + self.index.trying.len()
    }

    /// The first of those that are waiting or trying.
    pub(super) fn first(&self) -> Option<Position> {
        self.index.waiting.first().into_iter().chain(self.index.trying.first()).min().copied()
    }

    /// Those in the phase `Waiting`, in their order.
    pub(super) fn waiting(&self) -> impl Iterator<Item = (Position, &LocalWaiter<W, L>)> {
        self.index.waiting.iter().filter_map(|position| Some((*position, self.get(*position)?)))
    }

    /// The waiter that has had its lock for the longest time, and when it must have taken it.
    pub(super) fn first_granted(&self) -> Option<(Moment, Position)> {
        self.index.granted.first().copied()
    }
}
