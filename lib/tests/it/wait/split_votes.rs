//! Hazard: waiters that split the votes again and again, since their attempts take longer than their delay.

use super::line::take_turns;
use crate::support::prelude::*;

/// Clients whose requests need up to this many milliseconds to each node.
async fn distant_clients(world: &World, count: u64, longest: u64) -> Vec<Redlock> {
    let mut clients = Vec::new();
    for seed in 0..count {
        let (client, links) = world.client_with_links(seed).await;
        for (link, node) in links.iter().zip(0..) {
            let dice = Dice::stream(seed, node);
            link.plan(move |_| Some(Mishap::RequestDelayed(dice.millis(0, longest))));
        }
        clients.push(client);
    }
    clients
}

#[tokio::test(start_paused = true)]
async fn fifty_clients_with_short_delays_take_turns_on_slow_nodes() {
    for (nodes, longest, delay) in [(3, 10, 1), (5, 10, 1), (3, 100, 10), (5, 100, 50)] {
        let world = World::of(nodes).await;
        let clients = distant_clients(&world, 50, longest).await;
        let options = AcquireOptions::new().lease(MINUTE).wait(MINUTE);
        let turns = take_turns(&clients, (50, 1), options.delay(ms(delay)).jitter(ms(delay)), true);
        // Even without a collision, a turn needs an acquire and a release.
        let ended = timeout(50 * 5 * ms(longest), turns).await;
        assert!(ended.is_ok(), "{nodes} nodes, {longest} ms away");
    }
}
