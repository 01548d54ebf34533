//! Hazard: a reclaim gives a lock a second holder, in an order of faults that no other test has.
//!
//! `EVERLOCK_RECLAIM_SEEDS` sets the number of schedules.

use everlock::cluster::Cluster;
use everlock::testing::NodeState;
use everlock_testkit::history::{self, Kind, check};
use everlock_testkit::schedules::number_in;

use crate::support::prelude::*;

const MAX_LEASE: Duration = Duration::from_secs(12);
const LENGTH: Duration = Duration::from_mins(2);
const CLIENTS: u64 = 8;
const CUT: Mishap = Mishap::Refused(FaultKind::Refused);

fn now(world: &World) -> u64 {
    micros(world.origin.elapsed())
}

fn micros(time: Duration) -> u64 {
    time.as_micros().try_into().unwrap()
}

/// Restarts the node with its data, empty, or with the data of an earlier moment. Returns the times.
async fn restart_often(world: &World, dice: &Dice) -> Vec<u64> {
    let (mut copies, mut times) = (vec![NodeState::default()], Vec::new());
    while world.origin.elapsed() < LENGTH {
        for _ in 0..2 {
            sleep(dice.mostly_short(100, 25_000)).await;
            copies.push(world.memory[0].read(|data, _| data.clone()));
        }
        world.always(CUT);
        let earlier = [0, copies.len() - 1, copies.len() - 2, dice.index(copies.len())];
        world.memory[0].restart(Some(copies[earlier[dice.index(4)]].clone()));
        times.push(now(world));
        sleep(dice.mostly_short(10, 3_000)).await;
        world.heal();
    }
    times
}

async fn disturb(world: &World, link: &FaultyNode, dice: &Dice) {
    while world.origin.elapsed() < LENGTH {
        sleep(dice.millis(0, 20_000)).await;
        let delay = dice.mostly_short(1, 8_000);
        let faults = [CUT, Mishap::RequestDelayed(delay), Mishap::ReplyDelayed(delay)];
        link.always(faults[dice.index(faults.len())]);
        sleep(dice.mostly_short(10, 10_000)).await;
        link.heal();
    }
}

/// Takes locks of all kinds in turn, and renews each for a while.
async fn hold_often(world: &World, client: &Redlock, dice: &Dice) -> Vec<history::Held> {
    let mut holds = Vec::new();
    while world.origin.elapsed() < LENGTH {
        let (key, lease) = (["a", "b", "c"][dice.index(3)], dice.millis(6_000, 12_000));
        let (kind, options) = match dice.below(4) {
            0 => (Kind::Read, once().shared()),
            1 => (Kind::Permits { of: 3, take: 2 }, once().permits(3).take(2)),
            _ => (Kind::Write, once()),
        };
        let asked = now(world);
        let Ok(grant) = client.acquire(key, options.lease(lease)).await else {
            sleep(dice.millis(50, 1_000)).await;
            continue;
        };
        let from = now(world);
        let end = from + micros(dice.mostly_short(100, 60_000));
        let mut valid_until = from + micros(grant.remaining());
        let mut pause = lease / 4;
        while now(world) < end.min(valid_until) {
            sleep(pause.min(Duration::from_micros(end - now(world)))).await;
            pause = ms(300);
            if client.extend(&grant, lease).await.is_ok() {
                (valid_until, pause) = (now(world) + micros(grant.remaining()), lease / 4);
            }
        }
        holds.push(history::Held {
            key: key.into(),
            owner: grant.owner().as_str().into(),
            kind,
            token: Some(grant.token().as_u64()),
            asked,
            from,
            until: valid_until.min(now(world)),
            renewed: 0,
            permits: if kind == Kind::Write { Vec::new() } else { grant.permits() },
        });
        let _ = client.release(&grant).await;
    }
    holds
}

/// Checks one schedule. Returns the number of holds that have outlived a restart by more than any lease.
async fn run(seed: u64) -> usize {
    let world = World::uninitialised(1);
    let cluster = Cluster::of(world.nodes(), Arc::new(world.clock()), Arc::new(Dice::new(seed)));
    cluster.init_with(with_format(4, MAX_LEASE)).await.unwrap();
    let clients = (0..CLIENTS).map(|client| world.client_with_links(seed * CLIENTS + client));
    let clients = join_all(clients).await;
    let work = async |(stream, (client, links)): (u64, &(Redlock, Vec<FaultyNode>))| {
        let dice = [0, 1].map(|part| Dice::stream(seed, 2 * stream + part));
        let holds = hold_often(&world, client, &dice[0]);
        tokio::join!(biased; holds, disturb(&world, &links[0], &dice[1])).0
    };
    let (holds, dice) = (join_all((1..).zip(&clients).map(work)), Dice::stream(seed, 0));
    let (holds, restarts) = tokio::join!(biased; holds, restart_often(&world, &dice));
    let holds = holds.concat();
    let events: Vec<_> = holds.iter().cloned().map(history::Event::Held).collect();
    assert_eq!(check(&events), [], "seed {seed}, with restarts at {restarts:?}");
    let has_outlived = |held: &&history::Held| {
        restarts.iter().any(|at| held.from < *at && at + micros(MAX_LEASE) < held.until)
    };
    holds.iter().filter(has_outlived).count()
}

#[test]
fn holders_outlive_restarts_with_any_data_and_stay_alone() {
    let seeds = number_in("EVERLOCK_RECLAIM_SEEDS").unwrap_or(20);
    let outlived = |seed| {
        let mut runtime = tokio::runtime::Builder::new_current_thread();
        runtime.enable_time().start_paused(true).build().unwrap().block_on(run(seed))
    };
    let outlived: usize = (0..seeds).map(outlived).sum();
    println!("{outlived} holds have outlived a restart");
    assert!(outlived as u64 >= seeds, "only {outlived} holds have outlived a restart");
}
