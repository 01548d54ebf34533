//! The operator of a schedule, who upgrades and repairs the nodes while clients work.

use everlock::cluster::Cluster;

use super::prelude::*;
use super::sim_process::Process;

/// The operator gives up an upgrade after this many attempts.
const ATTEMPTS: usize = 30;

pub(crate) async fn work(world: Arc<World>, seed: u64) {
    let (notes, dice) = (&world.notes, Dice::stream(seed, 10));
    let clock = Arc::new(SimClock::of_client(notes, &dice));
    // Each command is a new process.
    let command = || {
        let links = Process::new(notes.terms.clients, &world).nodes().collect();
        Cluster::of(links, clock.clone(), Arc::new(Dice::new(dice.below(u64::MAX))))
    };
    if notes.terms.format == Format::Upgraded {
        sleep(ms(dice.below(1_200))).await;
        for _ in 0..ATTEMPTS {
            notes.trace(format_args!("the operator upgrades"));
            let upgrade = command().upgrade().await;
            notes.trace(format_args!("the upgrade ends: {upgrade:?}"));
            // A node may have lost its data since its step.
            if upgrade.is_ok_and(|upgrade| upgrade.is_complete())
                && let Some(node) = world.nodes.iter().find(|node| node.memory.has_format_3())
            {
                notes.count("upgraded");
                notes.learn_settings(node);
                break;
            }
            sleep(ms(dice.below(200))).await;
        }
    }
    if notes.terms.repairs && notes.settings.get().is_some() {
        for _ in 0..3 {
            sleep(ms(dice.below(1_000))).await;
            // The operator may interrupt the command at any time.
            let _ = timeout(ms(dice.below(1_500)), command().repair(ms(1_000))).await;
        }
    }
}
