//! Nodes that fail in turn: the next one when the previous one votes again.
//!
//! There is one lane for each node of the largest minority. A lane ends if its node does not recover.

use std::collections::VecDeque;

use futures_util::future::join_all;

use super::prelude::*;
use super::sim_weather::{NodeFault, inflict};

/// With its peers and clients in order, a node must be rebuilt within this time after its fault.
const REBUILD: Duration = Duration::from_secs(6);
/// A node that is back still counts as failed for this long, since it needs its releases and copies.
const CATCH_UP: Duration = Duration::from_millis(500);
/// The owner of stale keys.
pub(crate) const DEAD: &str = "dead";

pub(crate) async fn fail_in_turn(world: Arc<World>, seed: u64) {
    let (count, dice) = (world.nodes.len(), Dice::stream(seed, 11));
    let first = dice.index(count);
    let order = Mutex::new((0..count).map(|node| (first + node) % count).collect());
    let lanes = (0..count / 2).map(|_| lane(&world, &order, &dice));
    let emptied: BTreeSet<_> = join_all(lanes).await.into_iter().flatten().collect();
    world.notes.count_all("all nodes emptied in turn", (emptied.len() == count).into());
    world.notes.is_rolling.store(false, Ordering::Relaxed);
}

/// Returns the nodes that have lost data.
async fn lane(world: &World, order: &Mutex<VecDeque<usize>>, dice: &Dice) -> Vec<usize> {
    let (notes, mut emptied) = (&world.notes, Vec::new());
    let is_minority = notes.terms.failures == Failures::Minority;
    let faults = NodeFault::possible(notes.terms.durable);
    let faults: Vec<_> = faults.filter(|fault| is_minority || fault.loses_data()).collect();
    for _ in 0..3 {
        sleep(dice.mostly_short(1, 400)).await;
        // The copies of a new lock are still under way.
        if is_minority && dice.one_in(2) && timeout(ms(500), notes.granted.notified()).await.is_ok()
        {
            notes.count("failed after a grant");
            sleep(ms(dice.below(3) * 4)).await;
        }
        let number = order.lock().unwrap().pop_front().unwrap();
        let (node, fault) = (&world.nodes[number], faults[dice.index(faults.len())]);
        node.has_failed.store(true, Ordering::Relaxed);
        if is_minority && dice.one_in(3) {
            leave_stale_keys(world, node).await;
        } else if inflict(fault, node, &world.faulty[number], dice).await {
            emptied.extend(fault.loses_data().then_some(number));
            // A jump may go unnoticed for a while.
            if fault == NodeFault::ClockJumped {
                break;
            }
            if !votes_again(world, number).await {
                // An interrupted repair leaves its claim for a while.
                if is_minority && !notes.terms.repairs {
                    notes.wrong(Wrong::Stuck, format!("node {number} is not rebuilt in time"));
                }
                break;
            }
            if is_minority {
                // The release may have gone to the old server.
                while has_released_lock(world, node) {
                    sleep(ms(60)).await;
                }
                sleep(CATCH_UP).await;
            }
        }
        notes.trace(format_args!("node {number} has recovered"));
        node.has_failed.store(false, Ordering::Relaxed);
        order.lock().unwrap().push_back(number);
    }
    emptied
}

/// A rival dies after its requests have reached only this node. Returns when its keys are gone.
async fn leave_stale_keys(world: &World, node: &SimNode) {
    let mut times: Vec<_> = world.nodes.iter().map(|node| node.clock.wall()).collect();
    times.sort_unstable();
    let number = times[times.len() / 2].as_micros();
    for name in ["r0", "r1"] {
        node.memory.apply(&Op::Acquire {
            lock: Resource::new(name).unwrap(),
            owner: OwnerId::new(DEAD).unwrap(),
            lease: ms(1_900),
            round_id: RoundId::new(number, 0),
            token: FencingToken::new(number),
            mode: AcquireMode::Plain,
            turn: None,
            min_hold: Duration::ZERO,
        });
    }
    while has_released_lock(world, node) {
        sleep(ms(60)).await;
    }
    sleep(CATCH_UP).await;
}

fn has_released_lock(world: &World, node: &SimNode) -> bool {
    let held = ["r0", "r1"].map(|name| node.held(&Resource::new(name).unwrap()));
    let owners = world.owners.lock().unwrap();
    let is_over = |owner: &str| owner == DEAD || owners.retired.contains(owner);
    held.iter().flatten().any(|(owner, _)| is_over(owner.as_str()))
}

async fn votes_again(world: &World, node: usize) -> bool {
    let voting = async {
        while !world.voting()[node] {
            sleep(ms(60)).await;
        }
    };
    // With other faults, a rebuild may never be possible.
    let is_minority = world.notes.terms.failures == Failures::Minority;
    timeout(if is_minority { REBUILD } else { REBUILD / 2 }, voting).await.is_ok()
}
