//! The locks that clients held, as input for the checker.
//!
//! [`check`] is the specification. [`judge_order`] adds the order of waiters, for runs that can see the nodes' queues.
//! [`starved_by_turns`] and [`starved_by_time`] find waiters that starve.
//!
//! All times are true times in microseconds, not the times of the clients' clocks.

mod event;
mod excuse;
mod exposure;
mod fairness;
mod finding;
mod forgotten;
mod late;
mod leftovers;
mod refusals;
mod schedule;
mod specification;
mod turns;
mod ways;

use std::collections::HashMap;
use std::fmt;

pub use event::{Event, Held, Kind, Response, Stopped};
pub use excuse::Excuse;
pub use exposure::{Exposure, faults_of};
pub use fairness::{Starvation, Wait, longest_fair_wait, starved_by_time, starved_by_turns};
pub use finding::{Finding, Review, Rule};
pub use schedule::{Ceiling, Schedule};
pub use specification::{check, review};
pub use turns::{Order, Overtaking, Stood, Turn, Waiter, judge_order};

/// The time for which one acquire or extension lets a client rely on a lock. An extension is another hold
/// with the same token.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Hold {
    /// The client. It is only printed.
    pub client: usize,
    /// The lock.
    pub resource: usize,
    /// The owner id.
    pub owner: String,
    /// The fencing token.
    pub token: u64,
    /// When the request began.
    pub asked: u64,
    /// When the request succeeded.
    pub acquired: u64,
    /// The end of the validity.
    pub valid_until: u64,
    /// When the owner began to release it.
    pub released: Option<u64>,
}

impl Hold {
    /// The end of the validity, or the release if that is earlier.
    pub fn end(&self) -> u64 {
        let released = self.released.unwrap_or(u64::MAX);
        self.valid_until.min(released)
    }

    /// The same in the terms of the specification.
    pub fn specified(&self, key: String, kind: Kind, permit: Option<u32>) -> Held {
        Held {
            key,
            owner: self.owner.clone(),
            kind,
            token: Some(self.token),
            asked: self.asked,
            from: self.acquired,
            until: self.end(),
            renewed: 0,
            permits: permit.into_iter().collect(),
        }
    }
}

impl fmt::Display for Hold {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (from, end) = (self.acquired, self.end());
        write!(
            f,
            "client {} as {} holds r{} from {from} to {end} (asked {}) under {}",
            self.client, self.owner, self.resource, self.asked, self.token
        )
    }
}

#[derive(Debug)]
struct Release {
    /// It releases the grants up to this token.
    token: u64,
    at: u64,
}

/// All holds and releases.
#[derive(Debug, Default)]
pub struct History {
    holds: Vec<Hold>,
    /// By resource and owner.
    releases: HashMap<(usize, String), Vec<Release>>,
}

impl History {
    /// Adds a hold.
    pub fn held(&mut self, hold: Hold) {
        self.holds.push(hold);
    }

    /// Adds the start of a release of the owner's grants up to this token. It also ends grants that the owner
    /// receives later from concurrent calls.
    pub fn released(&mut self, resource: usize, owner: &str, token: u64, at: u64) {
        let of_owner = self.releases.entry((resource, owner.to_owned()));
        of_owner.or_default().push(Release { token, at });
    }

    /// All holds, each with its release.
    pub fn holds(&self) -> Vec<Hold> {
        let ended = |hold: &Hold| {
            let of_owner = self.releases.get(&(hold.resource, hold.owner.clone()));
            let of_hold =
                of_owner.into_iter().flatten().filter(|release| release.token >= hold.token);
            let released = of_hold.map(|release| release.at).min();
            Hold { released, ..hold.clone() }
        };
        self.holds.iter().map(ended).collect()
    }
}
