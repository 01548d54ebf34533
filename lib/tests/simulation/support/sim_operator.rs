//! The operator of a schedule, who repairs the nodes while clients work.

use everlock::cluster::Cluster;

use super::prelude::*;
use super::sim_process::Process;

pub(crate) async fn work(world: Arc<World>, seed: u64) {
    let (notes, dice) = (&world.notes, Dice::stream(seed, 10));
    let clock = Arc::new(SimClock::of_client(notes, &dice));
    // Each command is a new process.
    let command = || {
        let links = Process::new(notes.terms.clients, &world).nodes().collect();
        Cluster::of(links, clock.clone(), Arc::new(Dice::new(dice.below(u64::MAX))))
    };
    if notes.terms.repairs {
        for _ in 0..3 {
            sleep(ms(dice.below(1_000))).await;
            // The operator may interrupt the command at any time.
            let _ = timeout(ms(dice.below(1_500)), command().repair(ms(1_000))).await;
        }
    }
}
