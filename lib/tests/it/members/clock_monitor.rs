//! Hazard: a clock jump that is missed, or mistaken for drift or a slow network.

use everlock::operator::Cause;
use everlock::testing::{ClockStep, MarkerCommand};
use proptest::prelude::*;

use crate::support::clocks::{MAX_LEASE, SECOND, World, calm, jumps};

const ALL: [usize; 5] = [0, 1, 2, 3, 4];

fn max_lease() -> i64 {
    i64::try_from(MAX_LEASE.as_micros()).unwrap()
}

#[test]
fn a_jump_that_several_clients_see_is_noted_once() {
    let (mut world, mut first) = calm();
    let (mut second, mut third) = (first.clone(), world.monitor());
    world.offsets[1] += 60 * SECOND;
    assert_eq!(world.counted(&[0, 1, 2]), 2);
    assert_eq!(world.counted(&[0, 2, 3]), 3);
    // Both clients compare the clocks before one of them updates the marker.
    let early = second.compare(&world.samples(), world.here());
    assert_eq!(jumps(&early), [1]);
    assert_eq!(jumps(&world.compare_all(&mut first)), [1]);
    assert!(world.is_newly_guarded(1));
    let marker = world.marker(1).clone();
    let Some(Cause::Jumped { by }) = marker.cause else { panic!("{:?}", marker.cause) };
    assert!(by.abs_diff(60 * SECOND) < 2_000, "{by}");
    world.now += SECOND;
    let late = MarkerCommand::Clock(early[1].unwrap());
    assert_eq!(world.mark(1, late), marker, "it is noted already");
    for monitor in [&mut first, &mut second, &mut third] {
        assert_eq!(jumps(&world.compare_all(monitor)), [0; 0]);
        assert_eq!(world.counted(&ALL), 5);
        assert_eq!(world.marker(1).voting_from, marker.voting_from);
    }
    world.now += max_lease();
    assert!(!world.is_guarded(1));
}

/// Each of the two clients writes the first baselines of some nodes.
#[test]
fn clients_that_compare_new_clocks_at_once_see_no_jump() {
    let mut world = World::of(vec![0; 5]);
    let slow = [300, 400_000, 400_000, 400_000, 400_000].into_iter().enumerate();
    let slow: Vec<_> = slow.map(|(node, took)| Some(world.sample(node, (took, 200)))).collect();
    let slow = world.monitor().compare(&slow, world.here());
    let fast = world.monitor().compare(&world.samples(), world.here());
    for (node, update) in [slow[0], fast[1], fast[2], fast[3], fast[4]].into_iter().enumerate() {
        world.mark(node, MarkerCommand::Clock(update.unwrap()));
    }
    assert_eq!(world.counted(&ALL), 5);
    let mut monitor = world.monitor();
    assert_eq!(jumps(&world.compare_all(&mut monitor)), [0; 0]);
}

/// Guards a node as after a loss of its data, which has its baseline.
fn lose_data(world: &mut World, node: usize) {
    let cluster = world.markers[node].take().unwrap().cluster;
    world.guard(node, cluster);
}

#[test]
fn a_node_without_a_baseline_does_not_count_until_it_was_guarded_again() {
    let (mut world, mut monitor) = calm();
    let marker = world.markers[2].take();
    assert_eq!(world.compare_all(&mut monitor)[2], None, "not yet");
    world.markers[2] = marker;
    lose_data(&mut world, 2);
    world.now += max_lease();
    assert!(!world.is_guarded(2));
    assert_eq!(world.counted(&[0, 1, 2]), 2, "its clock may have jumped");
    let late = monitor.clone().compare(&world.samples(), world.here());
    let updates = world.compare_all(&mut monitor);
    assert_eq!(updates[2].map(|update| update.step), Some(ClockStep::First));
    assert_eq!(world.counted(&[0, 1, 2]), 3);
    assert!(world.is_newly_guarded(2));
    // Another client compared the clocks at the same time.
    let marker = world.marker(2).clone();
    world.now += SECOND;
    let late = MarkerCommand::Clock(late[2].unwrap());
    assert_eq!(world.mark(2, late), marker);
}

#[test]
fn if_no_quorum_of_clocks_agrees_all_count_as_jumped() {
    let (mut world, mut monitor) = calm();
    for (node, seconds) in [(0, 10), (1, 20), (2, 30)] {
        world.offsets[node] += SECOND * seconds;
    }
    for _ in 0..2 {
        assert_eq!(world.compare_all(&mut monitor), [None; 5]);
        assert!(monitor.disagree() && world.counted(&ALL) < 3);
        world.now += 5 * SECOND;
    }
    assert_eq!(jumps(&world.compare_all(&mut monitor)), ALL);
    assert_eq!(world.counted(&ALL), 5);
    assert!(ALL.into_iter().all(|node| world.is_newly_guarded(node)));
    assert_eq!(world.compare_all(&mut monitor), [None; 5]);
    assert!(!monitor.disagree());
}

/// One of two clocks has jumped, and the others have no baselines. The jump must not become their baseline.
#[test]
fn two_clocks_that_disagree_both_count_as_jumped() {
    let (mut world, mut monitor) = calm();
    world.offsets[0] -= 60 * SECOND;
    for node in 2..5 {
        lose_data(&mut world, node);
    }
    let mut samples = world.samples();
    samples[4] = None;
    assert_eq!(world.compare(&mut monitor, &samples), [None; 5]);
    assert!(monitor.disagree());
    world.now += 10 * SECOND;
    // Two samples are no quorum.
    let mut few = world.samples();
    few[2..].fill(None);
    assert_eq!(world.compare(&mut monitor, &few), [None; 5]);
    assert_eq!(jumps(&world.compare_all(&mut monitor)), [0, 1]);
    assert_eq!(world.counted(&ALL), 5);
    assert!(ALL.into_iter().all(|node| world.is_guarded(node)));
}

/// The baseline of the third node is an hour old. So the node can't tell which of the other clocks is right.
#[test]
fn an_old_baseline_does_not_hide_a_jump() {
    let mut world = World::of(vec![0, 5 * SECOND, -3 * SECOND]);
    let (mut near, mut far) = (world.monitor(), world.monitor());
    world.compare_all(&mut near);
    for _ in 0..720 {
        world.now += 5 * SECOND;
        let (first, second) = (world.sample(0, (9_000, 9_000)), world.sample(1, (9_000, 30_000)));
        world.compare(&mut near, &[Some(first), Some(second), None]);
    }
    assert_eq!(world.counted(&[0, 1, 2]), 2);
    world.offsets[0] += 30 * SECOND;
    assert_eq!(world.counted(&[0, 2]), 1);
    for _ in 0..2 {
        assert_eq!(world.compare_all(&mut far), [None; 3]);
        world.now += 5 * SECOND;
    }
    assert_eq!(jumps(&world.compare_all(&mut far)), [0, 1, 2]);
}

#[test]
fn baselines_do_not_grow_over_time() {
    let mut world = World::of(vec![0; 3]);
    let mut monitor = world.monitor();
    let dice = everlock_testkit::Dice::new(1);
    let delay = || i64::try_from(dice.below(4_096)).unwrap();
    for _ in 0..17_280 {
        let samples = [0, 1, 2].map(|node| Some(world.sample(node, (delay(), delay()))));
        world.compare(&mut monitor, &samples);
        world.now += 5 * SECOND;
    }
    let clock = &world.marker(0).clock;
    let grown = clock.baseline.unwrap().offset - clock.first.unwrap().offset;
    assert!(grown.abs() < SECOND, "{grown} us in a day");
}

#[test]
fn drift_is_measured_over_the_era() {
    let (mut world, mut monitor) = calm();
    world.rates[2] = 200;
    for _ in 0..100 {
        world.now += 5 * SECOND;
        world.compare_all(&mut monitor);
    }
    let ppm = |node: usize| world.marker(node).clock.drift_ppm();
    assert!((150..=650).contains(&ppm(2).unwrap()), "{:?}", ppm(2));
    assert!(ppm(0).unwrap().abs() <= 20, "{:?}", ppm(0));
}

#[test]
fn a_node_that_stepped_back_is_guarded_again_when_it_gets_a_baseline() {
    let (mut world, mut monitor) = calm();
    world.offsets[1] -= 30 * SECOND;
    let cluster = world.marker(1).cluster.clone();
    world.guard(1, cluster);
    // Its clock is set ahead before the next comparison, which ends the guard at once.
    world.offsets[1] += 90 * SECOND;
    assert!(!world.is_guarded(1));
    assert_eq!(world.counted(&[0, 1]), 1);
    world.compare_all(&mut monitor);
    assert_eq!(world.counted(&[0, 1]), 2, "it has a baseline again");
    assert!(world.is_guarded(1), "earlier leases may end too early");
    let from = world.marker(1).voting_from;
    world.now += SECOND;
    world.compare_all(&mut monitor);
    // Further updates don't prolong the guard.
    assert_eq!(world.marker(1).voting_from, from);
}

fn offsets() -> impl Strategy<Value = Vec<i64>> {
    (3usize..=7)
        .prop_flat_map(|nodes| proptest::collection::vec(-90_000 * SECOND..90_000 * SECOND, nodes))
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(300))]

    /// The clocks are hours apart and drift apart by up to 0.5 %. Replies are slow or missing, and the client's own
    /// clock steps.
    #[test]
    fn drift_and_slow_replies_are_not_noted_as_jumps(
        offsets in offsets(),
        rates in proptest::collection::vec(-2_500i64..=2_500, 7),
        rounds in proptest::collection::vec((
            100_000i64..20 * SECOND,
            -500 * SECOND..500 * SECOND,
            proptest::collection::vec((0i64..3, 0i64..SECOND / 4, 0i64..SECOND / 4), 7),
        ), 1..40),
        ) {
        let mut world = World::of(offsets);
        world.rates.copy_from_slice(&rates[..world.offsets.len()]);
        let mut monitor = world.monitor();
        world.compare_all(&mut monitor);
        for (pause, step, nodes) in rounds {
            world.now += pause;
            world.local = step;
            let sight = |node: usize| {
                let (kind, before, after) = nodes[node];
                match kind {
                    0 => Some(world.sample(node, (before / 1_000, after / 1_000))),
                    1 => Some(world.sample(node, (before, after))),
                    _ => None,
                }
            };
            let samples: Vec<_> = (0..world.offsets.len()).map(sight).collect();
            let updates = world.compare(&mut monitor, &samples);
            prop_assert_eq!(jumps(&updates), [0; 0]);
            prop_assert!(!monitor.disagree());
            // A quorum renews the baselines that have become too old to count.
            let sampled = (0..samples.len()).filter(|node| samples[*node].is_some());
            let sampled: Vec<_> = sampled.collect();
            if 2 * sampled.len() > samples.len() {
                prop_assert_eq!(world.counted(&sampled), sampled.len());
            }
        }
    }

    /// After the clocks of a minority have jumped, only the votes of the other nodes count.
    #[test]
    fn a_minority_with_jumps_never_counts_in_a_quorum(
        offsets in offsets(),
        by in proptest::collection::vec((any::<bool>(), 300_000i64..4_000 * SECOND), 3),
        alike: bool,
        which in any::<prop::sample::Index>(),
        pause in 0i64..5 * SECOND,
    ) {
        let mut world = World::of(offsets);
        let (nodes, quorum) = (world.offsets.len(), world.offsets.len() / 2 + 1);
        let mut monitor = world.monitor();
        for _ in 0..2 {
            world.compare_all(&mut monitor);
            world.now += 5 * SECOND + pause;
        }
        let first = which.index(nodes);
        let jumped: Vec<_> = (0..nodes - quorum).map(|more| (first + more) % nodes).collect();
        for (node, (back, by)) in jumped.iter().zip(by.iter().cycle().skip(usize::from(!alike))) {
            let (back, by) = if alike { (by > &SECOND, &(7 * SECOND)) } else { (*back, by) };
            world.offsets[*node] += if back { -by } else { *by };
        }
        let sound: Vec<_> = (0..nodes).filter(|node| !jumped.contains(node)).collect();
        for node in &jumped {
            let mut with: Vec<_> = sound[1..].to_vec();
            with.push(*node);
            prop_assert!(world.counted(&with) < with.len());
            let mut all_jumped = jumped.clone();
            all_jumped.extend(&sound[..quorum - jumped.len()]);
            prop_assert!(world.counted(&all_jumped) < quorum);
        }
        prop_assert_eq!(world.counted(&sound), sound.len());
        let mut sorted = jumped.clone();
        sorted.sort_unstable();
        prop_assert_eq!(jumps(&world.compare_all(&mut monitor)), sorted);
        prop_assert!(jumped.into_iter().all(|node| world.is_newly_guarded(node)));
    }
}
