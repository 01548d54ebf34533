//! Hazard: a caller gets a lock with less validity than it asked for.

use crate::support::prelude::*;

fn at_least(millis: u64) -> AcquireOptions {
    AcquireOptions::new().lease(SECOND).min_validity(ms(millis)).jitter(Duration::ZERO)
}

#[tokio::test(start_paused = true)]
async fn a_slow_attempt_is_undone_and_retried() {
    for fifo in [false, true] {
        let (world, client) = simulated(3).await;
        world.always(Mishap::ReplyDelayed(ms(100)));
        let result = client.acquire("r", at_least(900).fifo(fifo).retries(2).lease(SECOND)).await;
        assert_unavailable(&result);
        sleep(ms(150)).await;
        assert_eq!(world.left(), 0);
        assert!(world.commands() < 100, "{}", world.commands());

        let waiter = acquiring(&client, at_least(900).fifo(fifo));
        sleep(ms(250)).await;
        world.heal();
        let grant = waiter.await.unwrap().unwrap();
        assert!(grant.attempts() > 1 && grant.remaining() > ms(900), "{grant:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_slow_attempt_succeeds_if_enough_is_left() {
    let (world, client) = simulated(3).await;
    world.always(Mishap::ReplyDelayed(ms(100)));
    let _grant = client.acquire("r", at_least(800).retries(0)).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn each_of_fifty_sections_begins_with_enough_although_a_node_is_dead() {
    let (world, one, other) = simulated_pair(3).await;
    world.faulty[0].always(Mishap::RequestLost);
    let sections = (0..50).map(async |number| {
        let client = if number % 5 == 0 { &other } else { &one };
        let work = async |held: Held| {
            assert!(held.remaining() > ms(970), "{held:?}");
            sleep(ms(10)).await;
        };
        client.with_lock("r", at_least(970).wait(MINUTE), work).await.unwrap().valid_to_the_end
    });
    assert_eq!(join_all(sections).await, [true; 50]);
}

#[tokio::test(start_paused = true)]
async fn impossible_options_are_refused() {
    let (_world, client) = simulated(3).await;
    for options in [at_least(1_000), at_least(1).permits(2), at_least(1).exclusive()] {
        let error = client.acquire("r", options).await.unwrap_err();
        assert!(error.to_string().starts_with("min_validity is"), "{error}");
    }
}
