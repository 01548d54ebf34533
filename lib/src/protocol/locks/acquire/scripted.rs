//! The client of a [scripted](crate::protocol::machine::scripted) attempt.

use std::sync::Arc;
use std::time::Duration;

use super::{Acquire, AttemptView, Goal, Input, Needs, Start};
use crate::names::{OwnerId, Resource};
use crate::protocol::machine::ClockUpdate;
use crate::protocol::machine::scripted::ScriptedClient;
use crate::protocol::quorum::{Adoption, Keep};
use crate::protocol::shared::PermitNumbers;
use crate::protocol::token::TokenClock;
use crate::protocol::validity::Drift;
use crate::protocol::want::Want;
use crate::time::{Moment, WallTime};

/// A client whose random numbers are all zero.
#[derive(Clone, Debug)]
pub(crate) struct ScriptedAcquirer {
    pub(crate) goal: Goal,
    pub(crate) nodes: usize,
    pub(crate) lease: Duration,
    /// The nodes that it asks first, a bit each.
    pub(crate) first: Option<u64>,
    pub(crate) is_wanted: bool,
    clock: TokenClock,
    /// The sequence number of the last round that was ahead of the clock.
    pub(crate) last_number: u64,
}

impl ScriptedAcquirer {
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
        Self {
            goal,
            nodes: 3,
            lease: Duration::from_mins(1),
            first: None,
            is_wanted: true,
            clock: TokenClock::new(Moment::default(), WallTime::from_micros(number)),
            last_number: 0,
        }
    }
}

impl ScriptedClient<Acquire> for ScriptedAcquirer {
    fn draw(&mut self, needs: Needs, now: Moment) -> Input {
        let ticket_number = needs.ticket_number.then(|| self.clock.number(now));
        let (number, token) = needs.token.draw(&mut self.clock, &mut self.last_number, now);
        let priority = needs.priority.then_some(1);
        Input { ticket_number, event_index: 1, freed_permit: None, priority, number, token }
    }

    fn update_clock(&mut self, update: ClockUpdate, now: Moment) {
        update.apply(&mut self.clock, now);
    }
}

impl AttemptView for ScriptedAcquirer {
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

    fn token_clock(&self) -> TokenClock {
        self.clock
    }

    fn random(&self) -> u64 {
        0
    }

    fn first_nodes(&self, _: Moment) -> Option<u64> {
        self.first
    }

    fn is_wanted(&self) -> bool {
        self.is_wanted
    }
}
