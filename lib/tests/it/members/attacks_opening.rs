//! Hazard: clients that initialise a new cluster at the same time and disagree on the result.

use everlock::cluster::{Cluster, Initialised};

use crate::support::prelude::*;

/// Messages about the markers are delayed by up to 2 ms, and one in ten by up to 20 ms; on a slow machine by
/// `times` as long.
fn delay_messages(world: &World, dice: &Arc<Dice>, times: u32) {
    for node in &world.faulty {
        let dice = Arc::clone(dice);
        node.plan_marks(move || {
            let most = if dice.one_in(10) { 20_000 } else { 2_000 };
            let late = Duration::from_micros(dice.below(most)) * times;
            match dice.below(2) {
                0 => Mishap::RequestDelayed(late),
                _ => Mishap::ReplyDelayed(late),
            }
        });
    }
}

/// Initialises the nodes after a pause, from a machine whose clock is this many seconds ahead.
async fn open(
    world: &World,
    seed: u64,
    ahead: i64,
    pause: Duration,
) -> Result<Initialised, ConfigError> {
    sleep(pause).await;
    let clock = world.clock();
    clock.skew(ahead);
    let cluster = Cluster::of(world.nodes(), Arc::new(clock), Arc::new(Dice::new(seed)));
    cluster.init_new(Some(MINUTE)).await
}

#[tokio::test(start_paused = true)]
async fn concurrent_initialisations_agree_on_one_cluster() {
    for seed in 0..1_000 {
        let dice = Arc::new(Dice::new(seed));
        let world = World::uninitialised(3);
        delay_messages(&world, &dice, 1);
        let pause = ms(dice.below(12));
        // The second client has the lowest cluster id, because ids are made from the time.
        let (one, other, third) = tokio::join!(
            open(&world, 3 * seed, 1, ms(0)),
            open(&world, 3 * seed + 1, 0, pause),
            open(&world, 3 * seed + 2, 2, pause / 2),
        );
        let later = open(&world, 7, 0, ms(0)).await;
        let later = later.unwrap_or_else(|error| panic!("seed {seed}: {error}"));
        assert!(!later.is_new && later.away.is_empty(), "seed {seed}");
        assert_eq!(later.guarded, [], "seed {seed}: no node is guarded");
        for opened in [one, other, third] {
            let opened = opened.unwrap_or_else(|error| panic!("seed {seed}: {error}"));
            assert_eq!(opened.cluster, later.cluster, "seed {seed}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn one_client_initialises_nodes_that_are_slow_but_answer_in_time() {
    for delay in [500, 1_000, 1_500, 1_900].map(ms) {
        let world = World::uninitialised(3);
        for node in &world.faulty {
            node.plan_marks(move || Mishap::ReplyDelayed(delay));
        }
        let opened = open(&world, 0, 0, ms(0)).await;
        let is_done = opened.as_ref().is_ok_and(|it| it.is_new && it.guarded.is_empty());
        assert!(is_done, "{delay:?}: {opened:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn slow_concurrent_initialisations_guard_no_node() {
    for seed in 0..1_000 {
        let dice = Arc::new(Dice::new(seed));
        let world = World::uninitialised(5);
        delay_messages(&world, &dice, 90);
        let pause = ms(dice.below(100));
        let opened =
            tokio::join!(open(&world, 2 * seed, 1, ms(0)), open(&world, 2 * seed + 1, 0, pause),);
        let guards_none =
            |done: &Result<Initialised, _>| done.as_ref().is_ok_and(|it| it.guarded.is_empty());
        assert!(guards_none(&opened.0) && guards_none(&opened.1), "seed {seed}: {opened:?}");
        delay_messages(&world, &dice, 0);
        let client = world.client(seed).await;
        sleep(15 * SECOND).await;
        assert_eq!(missing_votes(&client).await, 0, "seed {seed}: {:?}", client.readiness().await);
    }
}
