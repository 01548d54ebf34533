//! Hazard: a retry plan that makes too few or too many attempts.

use everlock::internal::SHORTEST_DELAY;
use everlock::testing::{Failure, Plan, Schedule};

use crate::support::prelude::*;

/// The longest time to the first attempt after a split vote.
const SPLIT_SPREAD: Duration = Duration::from_millis(20);
const HELD: Failure = contended(None, false);
const SPLIT: Failure = contended(None, true);

const fn contended(free_in: Option<Duration>, split: bool) -> Failure {
    Failure::Contended { free_in, split }
}

fn plan(retries: u32, delay: Duration) -> Plan {
    Plan { retries, delay, jitter: Duration::ZERO, deadline: None }
}

/// Runs a plan in which each attempt has this outcome. Returns the times of the attempts.
fn run(plan: Plan, outcome: Failure) -> Vec<Duration> {
    let mut now = Moment::default();
    let mut schedule = Schedule::new(plan, now);
    schedule.begin(now);
    let mut times = vec![Duration::ZERO];
    while let Some(next) = schedule.after(outcome, now, 0.5) {
        assert!(next >= now && times.len() < 10_000, "the plan must end");
        now = next;
        schedule.begin(now);
        times.push(now.since_origin());
    }
    times
}

#[test]
fn delays_are_exact_and_at_least_the_shortest_delay() {
    for micros in [0, 1_000, 1_001, 2_500] {
        let delay = Duration::from_micros(micros);
        let times = run(plan(50, delay), HELD);
        assert_eq!(times.len(), 51);
        assert_eq!(times[50], 50 * delay.max(SHORTEST_DELAY));
        let jitter = Duration::from_millis(4);
        let times = run(Plan { jitter, ..plan(50, delay) }, HELD);
        assert_eq!(times.len(), 51);
        assert_eq!(times[50], 50 * (delay.max(SHORTEST_DELAY) + jitter / 2));
    }
}

#[test]
fn no_outcome_causes_an_attempt_without_retries_or_an_early_one() {
    let ended = contended(Some(Duration::ZERO), false);
    for reason in [HELD, SPLIT, ended, Failure::Unavailable, Failure::Late] {
        assert_eq!(run(plan(0, SECOND), reason).len(), 1, "{reason:?}");
        for roll in [0.0, 1.0] {
            let now = Moment::default();
            let mut schedule = Schedule::new(plan(2, Duration::ZERO), now);
            schedule.begin(now);
            let Some(next) = schedule.after(reason, now, roll) else {
                panic!("{reason:?}: two retries are left")
            };
            assert!(next >= now + SHORTEST_DELAY, "{reason:?} {roll}");
        }
    }
}

#[test]
fn after_split_votes_the_delays_are_short_and_grow() {
    let times = run(plan(1, SECOND), SPLIT);
    assert!(times[1] <= SPLIT_SPREAD);
    assert!((5..20).contains(&times.len()), "{times:?}");
}

#[test]
fn attempts_of_others_use_up_the_plan_and_are_not_counted() {
    let start = Moment::default();
    let mut schedule = Schedule::new(plan(5, SECOND), start);
    assert_eq!(schedule.end(), start + 5 * SECOND);
    // Another waiter has made the attempts until now.
    let turn = start + Duration::from_millis(2_500);
    let next = turn + SECOND;
    assert_eq!(schedule.after(HELD, turn, 0.5), Some(next));
    assert_eq!(schedule.end(), start + 5 * SECOND);
    schedule.begin(next);
    assert_eq!(schedule.attempts(), 1);
    let last = schedule.after(HELD, next + SECOND / 2, 0.5);
    assert!(last.is_some());
    // The attempt took half a second, which the plan does not count.
    assert_eq!(schedule.end(), start + 11 * SECOND / 2);
    let last = schedule.after(HELD, start + 5 * SECOND, 0.5);
    assert_eq!(last, Some(schedule.end()), "the last one is always made");
    schedule.begin(start + 10 * SECOND);
    assert_eq!(schedule.after(HELD, start + 10 * SECOND, 0.5), None);
}

#[test]
fn a_late_first_attempt_uses_up_no_retries() {
    let start = Moment::default();
    let mut schedule = Schedule::new(plan(3, SHORTEST_DELAY), start);
    let late = start + SECOND;
    schedule.begin(late);
    assert_eq!(schedule.after(HELD, late, 0.5), Some(late + SHORTEST_DELAY));
}

#[test]
fn slow_attempts_that_split_the_votes_lengthen_the_delay_but_not_the_wait() {
    let mut now = Moment::default();
    let deadline = now + 6 * SECOND;
    let mut schedule = Schedule::new(Plan { deadline: Some(deadline), ..plan(1_000, ms(10)) }, now);
    let mut pause_after = |reason| {
        schedule.begin(now);
        let failed = now + ms(100);
        now = schedule.after(reason, failed, 1.0).unwrap();
        now.saturating_since(failed).as_millis()
    };
    assert_eq!([SPLIT, SPLIT, HELD].map(&mut pause_after), [10, 200, 10]);
    assert_eq!([SPLIT; 6].map(&mut pause_after), [10, 200, 600, 1_400, 2_000, 670]);
    assert_eq!(now, deadline);
}
