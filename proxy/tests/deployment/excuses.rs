//! Counts the holds that have an excuse, and limits their number. Otherwise a bug could hide behind an excuse.
//!
//! Invariant: a ceiling depends on the size of a run, and on no seed.

use std::collections::BTreeMap;

use everlock_testkit::history::Excuse;

use crate::run::Outcome;

/// The number of holds that each excuse usually covers in a million requests. The others usually cover none.
/// Each run prints its own rates in this form.
pub(crate) type Rates = &'static [(Excuse, u64)];

pub(crate) const ON_A_QUORUM: Rates = &[
    (Excuse::NoWay, 170),
    (Excuse::LateResponse, 2),
    (Excuse::Promotion, 343),
    (Excuse::UnansweredRelease, 1_657),
    (Excuse::UnansweredAcquire, 207),
    (Excuse::CrossedRelease, 1),
    (Excuse::NotReleased, 525),
    (Excuse::UnknownOwner, 4),
];
pub(crate) const ON_ONE_NODE: Rates = &[
    (Excuse::NoWay, 827),
    (Excuse::Revoked, 4),
    (Excuse::Promotion, 1_514),
    (Excuse::NoReceipt, 10),
    (Excuse::Forgotten, 3),
    (Excuse::LostRelease, 101),
    (Excuse::UnansweredRelease, 1_035),
    (Excuse::UnansweredAcquire, 15),
    (Excuse::NotReleased, 99),
];

const MILLION: u64 = 1_000_000;
/// An excuse may cover this many times its usual number.
const FACTOR: u64 = 3;
/// One seed may have many holds with the same excuse. So a shorter run has the ceilings of this many requests.
const SHORTEST: u64 = 200_000;
/// No ceiling is lower, since the number of a rare excuse varies by more than the factor.
const FEW: u64 = 10;

/// The holds of one or more plans that have not ended as they should.
#[derive(Debug, Default)]
pub(crate) struct Excused {
    holds: BTreeMap<Excuse, u64>,
    unexplained: u64,
}

impl Excused {
    pub(crate) fn of(outcome: &Outcome) -> Self {
        Self { holds: outcome.excused.clone(), unexplained: outcome.unexplained }
    }

    pub(crate) fn add(&mut self, other: &Self) {
        for (excuse, holds) in &other.holds {
            *self.holds.entry(*excuse).or_default() += holds;
        }
        self.unexplained += other.unexplained;
    }

    /// Prints the numbers of a run with `all` holds in so many `requests`. Returns the excuses above their ceilings.
    pub(crate) fn judge(&self, all: u64, requests: u64, rates: Option<Rates>) -> Vec<Excuse> {
        let (excused, unexplained) = (self.holds.values().sum::<u64>(), self.unexplained);
        println!(
            "{all} holds in {requests} requests: {excused} excused, {unexplained} unexplained"
        );
        let mut too_many = Vec::new();
        for (&excuse, &holds) in &self.holds {
            let ceiling = rates.map(|rates| ceiling(excuse, requests, rates));
            let limit = ceiling.map_or_else(String::new, |it| format!(", and at most {it}"));
            let rate = (holds * MILLION).div_ceil(requests);
            println!("  {excuse}: {holds}{limit}. Its rate is (Excuse::{excuse:?}, {rate})");
            if ceiling.is_some_and(|it| holds > it) {
                too_many.push(excuse);
            }
        }
        too_many
    }
}

fn ceiling(excuse: Excuse, requests: u64, rates: Rates) -> u64 {
    let rate = rates.iter().find(|(of, _)| *of == excuse).map_or(0, |(_, rate)| *rate);
    (FACTOR * rate * requests.max(SHORTEST) / MILLION).max(FEW)
}

#[test]
fn an_excuse_may_cover_three_times_its_usual_number_of_holds() {
    let is_too_many = |excuse, holds, requests| {
        let excused = Excused { holds: BTreeMap::from([(excuse, holds)]), unexplained: 0 };
        assert_eq!(excused.judge(holds, requests, None), []);
        excused.judge(holds, requests, Some(&[(Excuse::NoWay, 100)])) == [excuse]
    };
    for (excuse, requests, most) in [
        (Excuse::NoWay, 2 * MILLION, 600),
        (Excuse::NoWay, SHORTEST, 60),
        (Excuse::NoWay, 8_000, 60),
        (Excuse::Stopped, MILLION, FEW),
    ] {
        assert!(!is_too_many(excuse, most, requests) && is_too_many(excuse, most + 1, requests));
    }
}
