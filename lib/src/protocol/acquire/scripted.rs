//! The client of a [scripted](crate::protocol::machine::scripted) attempt.

use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use super::Start;
use super::view::{Goal, ProposerView};
use crate::names::{OwnerId, Resource};
use crate::protocol::op::Turn;
use crate::protocol::quorum::adoption::Adoption;
use crate::protocol::quorum::stragglers::Keep;
use crate::protocol::shared::PermitNumbers;
use crate::protocol::token::TokenClock;
use crate::protocol::validity::Drift;
use crate::protocol::want::Want;
use crate::time::{Moment, WallTime};

/// A client whose random numbers are all zero.
#[derive(Debug)]
pub(crate) struct Asker {
    pub(crate) goal: Goal,
    pub(crate) nodes: usize,
    pub(crate) lease: Duration,
    /// The nodes that it asks first, a bit each.
    pub(crate) first: Option<u64>,
    pub(crate) is_wanted: bool,
    clock: Mutex<(TokenClock, u64)>,
}

impl Asker {
    /// The first attempt of a request.
    pub(crate) const FRESH: Start = Start {
        above: None,
        is_fresh: true,
        is_contended: false,
        keep: Keep::Briefly,
        ticket: None,
    };

    /// For a request with retries to three nodes, whose token clock reads `number` at first.
    pub(crate) fn new(key: Resource, owner: OwnerId, want: Want, number: u64) -> Self {
        let goal = Goal {
            key,
            owner,
            id: 1,
            want,
            share: want.access().map(PermitNumbers::any).map(Arc::new),
            min_hold: Duration::ZERO,
            min_validity: Duration::ZERO,
            adoption: Adoption::IfNeeded,
            is_writer: false,
            renews: false,
            shares_owner: false,
            has_retries: true,
            fifo: false,
        };
        let clock =
            Mutex::new((TokenClock::new(Moment::default(), WallTime::from_micros(number)), 0));
        Self { goal, nodes: 3, lease: Duration::from_mins(1), first: None, is_wanted: true, clock }
    }
}

impl Clone for Asker {
    fn clone(&self) -> Self {
        let clock = Mutex::new(self.with_clock(|clock, last| (*clock, *last)));
        Self { goal: self.goal.clone(), clock, ..*self }
    }
}

impl ProposerView for Asker {
    fn goal(&self) -> &Goal {
        &self.goal
    }

    fn nodes(&self) -> usize {
        self.nodes
    }

    fn node_timeout(&self) -> Duration {
        Duration::from_millis(300)
    }

    fn drift(&self) -> Drift {
        Drift::default()
    }

    fn lease_at(&self, _: Moment) -> Duration {
        self.lease
    }

    fn with_clock<T>(&self, draw: impl FnOnce(&mut TokenClock, &mut u64) -> T) -> T {
        let (clock, last) = &mut *self.clock.lock().unwrap_or_else(PoisonError::into_inner);
        draw(clock, last)
    }

    fn random(&self) -> u64 {
        0
    }

    fn priority(&self, _: Option<Turn>) -> u64 {
        1
    }

    fn freed_permit(&self) -> Option<u16> {
        None
    }

    fn first_nodes(&self, _: Moment) -> Option<u64> {
        self.first
    }

    fn next_event(&self) -> u64 {
        1
    }

    fn is_wanted(&self) -> bool {
        self.is_wanted
    }
}
