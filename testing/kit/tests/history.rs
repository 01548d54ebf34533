//! The checkers of histories. They must find each violation, and report no others.

use std::collections::BTreeSet;

use everlock_testkit::Dice;
use everlock_testkit::history::{
    Event, Held, History, Hold, Kind, Rule, Stood, Turn, Waiter, check, judge_order,
};

const NODES: usize = 5;
const QUORUM: usize = 3;

fn hold(resource: usize, owner: u64, token: u64, asked: u64, took: u64, valid: u64) -> Hold {
    Hold {
        client: 0,
        resource,
        owner: format!("o{owner}"),
        token,
        asked,
        acquired: asked + took,
        valid_until: asked + took + valid,
        released: None,
    }
}

/// Whether holders overlap, and whether tokens are out of order: by the definitions, over all pairs.
fn expected_kinds(holds: &[Hold]) -> [bool; 2] {
    let mut found = [false; 2];
    let pairs = holds.iter().flat_map(|one| holds.iter().map(move |other| (one, other)));
    for (one, other) in pairs.filter(|(one, other)| one.resource == other.resource) {
        let owners_differ = one.owner != other.owner;
        let meet = one.acquired.max(other.acquired) < one.end().min(other.end());
        found[0] |= owners_differ && meet;
        let is_excluded = one.acquired < other.acquired && other.acquired < other.end();
        found[1] |= (one.acquired < other.asked || is_excluded) && other.token < one.token;
        found[1] |= owners_differ && one.token == other.token;
    }
    found
}

fn found_in(holds: impl Iterator<Item = Held>) -> [bool; 2] {
    let found = check(&holds.map(Event::Held).collect::<Vec<_>>());
    [Rule::Exclusion, Rule::TokenOrder].map(|rule| found.iter().any(|it| it.rule == rule))
}

fn kinds(holds: &[Hold]) -> [bool; 2] {
    found_in(holds.iter().map(|it| it.specified(it.resource.to_string(), Kind::Write, None)))
}

/// The same if the resources are the permits of one lock.
fn kinds_of_permits(holds: &[Hold]) -> [bool; 2] {
    let kind = Kind::Permits { of: 5, take: 1 };
    found_in(holds.iter().map(|it| it.specified("a".into(), kind, it.resource.try_into().ok())))
}

#[test]
fn one_violation_in_a_long_history_is_found() {
    // Three locks, each with one holder after the other.
    let holds = (0..30).zip([0, 1, 2].into_iter().cycle());
    let holds = holds.map(|(n, resource)| hold(resource, n, 10 * n, 10 * n, 1, 5));
    let correct: Vec<_> = holds.collect();
    assert_eq!(kinds(&correct), [false; 2]);
    for first in 0..27 {
        let (next, one) = (first + 3, correct[first].clone());
        let mut overlap = correct.clone();
        overlap[next].acquired = one.end() - 1;
        overlap[next].asked = one.asked;
        assert_eq!(kinds(&overlap), [true, false], "{first}");

        let mut swapped = correct.clone();
        swapped[first].token = correct[next].token;
        swapped[next].token = one.token;
        assert_eq!(kinds(&swapped), [false, true], "{first}");

        let mut repeated = correct.clone();
        repeated[next].token = one.token;
        assert_eq!(kinds(&repeated), [false, true], "{first}");
    }
}

#[test]
fn small_histories_are_judged_by_the_definitions() {
    let mut seen = [0; 3];
    for seed in 0..20_000 {
        let dice = Dice::new(seed);
        let any_hold = |_| {
            let (owner, token, asked) = (dice.below(4), dice.below(8), dice.below(30));
            let (took, valid) = (dice.below(5), dice.below(8));
            let mut held = hold(dice.index(2), owner, token, asked, took, valid);
            held.released = (dice.below(3) == 0).then(|| held.asked + dice.below(12));
            held
        };
        let history: Vec<_> = (0..2 + dice.below(6)).map(any_hold).collect();
        let expected = expected_kinds(&history);
        assert_eq!(kinds(&history), expected, "seed {seed}: {history:#?}");
        let is_correct = expected == [false; 2];
        for (count, found) in seen.iter_mut().zip(expected.into_iter().chain([is_correct])) {
            *count += u32::from(found);
        }
    }
    assert!(seen.iter().all(|count| *count > 500), "{seen:?}");
}

#[test]
fn the_permits_of_a_lock_share_one_sequence_of_tokens() {
    let held = |resource, token| hold(resource, resource as u64, token, 10 * token, 1, 5);
    let mut holds = [held(1, 2), held(2, 3)];
    assert_eq!(kinds_of_permits(&holds), [false; 2]);
    holds[1].token = 1;
    assert_eq!(kinds_of_permits(&holds), [false, true]);
}

#[test]
fn a_later_hold_does_not_hide_the_first_permit_of_its_owner() {
    let beside =
        |permit| [hold(1, 1, 1, 0, 1, 50), hold(2, 1, 1, 2, 1, 50), hold(permit, 2, 2, 9, 1, 5)];
    assert_eq!(kinds_of_permits(&beside(3)), [false; 2]);
    assert_eq!(kinds_of_permits(&beside(1)), [true, false]);
}

#[test]
fn a_release_ends_all_holds_of_its_owner_up_to_its_token() {
    let mut history = History::default();
    for (owner, token) in [(1, 10), (1, 11), (2, 10)] {
        history.held(hold(0, owner, token, 0, 1, 100));
    }
    history.released(0, "o1", 10, 5);
    history.released(0, "o1", 10, 50);
    let ends: Vec<_> = history.holds().iter().map(Hold::end).collect();
    assert_eq!(ends, [5, 101, 101]);
}

/// The nodes that have the waiter in their queues at this moment.
fn nodes_at(waiter: &Waiter, moment: u64) -> BTreeSet<usize> {
    let here = |stood: &&Stood| stood.from <= moment && moment < stood.until;
    let stood = waiter.stood.iter().filter(here);
    stood.map(|stood| stood.node).collect()
}

fn is_queued(waiter: &Waiter, from: u64, to: u64) -> bool {
    (from..=to).all(|moment| nodes_at(waiter, moment).len() >= QUORUM)
}

fn waits(waiter: &Waiter, moment: u64) -> bool {
    waiter.asked < moment && waiter.ended > moment
}

/// The definition, for every moment.
fn is_overtaken(waiter: &Waiter, winner: &Waiter, turn: Turn) -> bool {
    let stays_on = |node: &usize| {
        let mut attempt = turn.began..=turn.won;
        attempt.all(|moment| nodes_at(waiter, moment).contains(node))
    };
    waiter.resource == winner.resource
        && waiter.asked < winner.asked
        && waits(waiter, turn.won)
        && is_queued(waiter, winner.asked, turn.won)
        && (0..NODES).filter(stays_on).count() >= QUORUM
}

/// The numbers of grants, of contended grants, and of those out of order.
fn expected_counts(queue: &[Waiter]) -> [u64; 3] {
    let mut counts = [0; 3];
    for winner in queue {
        let Some(turn) = winner.won else { continue };
        let overtakes = queue.iter().any(|other| is_overtaken(other, winner, turn));
        let follows = |other: &Waiter| {
            other.resource == winner.resource
                && other.asked > winner.asked
                && waits(other, turn.won)
                && is_queued(winner, other.asked, turn.won)
                && is_queued(other, turn.won, turn.won)
        };
        counts[0] += 1;
        counts[1] += u64::from(overtakes || queue.iter().any(follows));
        counts[2] += u64::from(overtakes);
    }
    counts
}

/// A waiter that is in random queues at random times.
fn any_waiter(dice: &Dice, client: usize) -> Waiter {
    let asked = dice.below(20);
    let mut stood = Vec::new();
    for node in 0..NODES {
        let mut from = asked + 1 + dice.below(4);
        for _ in 0..=dice.below(2) {
            let until = from + 1 + dice.below(40);
            stood.push(Stood { node, from, until });
            from = until + 1 + dice.below(4);
        }
    }
    let won = asked + 4 + dice.below(30);
    let began = won - dice.below(4);
    let has_won = dice.below(3) > 0;
    Waiter {
        client,
        resource: dice.index(2),
        asked,
        stood,
        won: has_won.then_some(Turn { began, won }),
        ended: if has_won { won } else { won + dice.below(30) },
    }
}

#[test]
fn small_queues_are_judged_by_the_definition() {
    let mut seen = [0; 4];
    for seed in 0..20_000 {
        let dice = Dice::new(seed);
        let clients = 0..2 + dice.index(4);
        let queue: Vec<_> = clients.map(|client| any_waiter(&dice, client)).collect();
        let order = judge_order(&queue, QUORUM);
        let found = [order.grants, order.contended, order.inversions];
        let expected = expected_counts(&queue);
        assert_eq!(found, expected, "seed {seed}: {queue:#?}");
        assert_eq!(order.first.is_some(), order.inversions > 0, "seed {seed}");
        if let Some(first) = &order.first {
            let is_right = is_overtaken(&first.waiter, &first.winner, first.winner.won.unwrap());
            assert!(is_right, "seed {seed}: {first}");
        }
        let is_in_order = u64::from(expected[1] > 0 && expected[2] == 0);
        for (count, found) in seen.iter_mut().zip(expected.into_iter().chain([is_in_order])) {
            *count += found;
        }
    }
    assert!(seen.iter().all(|count| *count > 500), "{seen:?}");
}
