//! Hazard: requests without a grant crowd out holders, or a valid one is denied.

use crate::support::over;
use crate::support::prelude::*;

fn named(name: &str, owner: &OwnerId) -> LockRef {
    LockRef::from((&Resource::new(name).unwrap(), owner))
}

#[tokio::test(start_paused = true)]
async fn a_flood_for_unknown_locks_waits_and_a_dropped_release_is_still_sent() {
    let (world, client) = simulated(3).await;
    let grant = client.acquire("r", once().lease(MINUTE)).await.unwrap();
    world.always(Mishap::ReplyDelayed(ms(50)));
    let (before, mut flood) = (world.commands(), JoinSet::new());
    for number in 0..3_000 {
        let (client, held) = (client.clone(), named(&number.to_string(), grant.owner()));
        flood.spawn(async move {
            if number % 2 == 0 {
                assert_not_held(&client.release(held).await);
            } else {
                assert_not_held(&client.extend(held, MINUTE).await);
            }
        });
    }
    sleep(ms(10)).await;
    assert!(world.commands() - before < 3 * 1_000, "{}", world.commands() - before);
    timeout(ms(60), client.extend(&grant, MINUTE)).await.unwrap().unwrap();
    timeout(ms(1), client.release(named("r", grant.owner()))).await.unwrap_err();
    flood.join_all().await;
    assert_eq!(world.held_by("r", grant.owner()), 0);
}

#[tokio::test(start_paused = true)]
async fn with_a_long_node_timeout_the_next_holder_denies_no_late_release() {
    for delay in [1, 10, 20, 30, 40, 100] {
        let world = World::uninitialised(3);
        let connect = async |links: &[FaultyNode]| {
            let builder = over(links).clock(Arc::new(world.clock())).node_timeout(2 * SECOND);
            builder.initialise_with(with_format(3, MINUTE)).connect().await.unwrap()
        };
        let links = world.links(MINUTE);
        let (client, rival) = (connect(&links).await, connect(&world.links(MINUTE)).await);
        let grant = client.acquire("r", once().lease(MINUTE)).await.unwrap();
        sleep(SECOND).await;
        world.lose(&grant, 1..2);
        links[2].plan(only(is_release, Mishap::RequestDelayed(ms(delay))));
        let (released, next) =
            tokio::join!(client.release(named("r", grant.owner())), rival.acquire("r", patient()));
        assert!(released.is_ok() && next.is_ok(), "{delay} ms: {released:?} {next:?}");
    }
}
