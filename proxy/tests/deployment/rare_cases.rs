//! Stories of the cases that few seeds meet. Each asserts that it has reached its case.

use std::time::Duration;

use everlock::testing::prelude::*;
use everlock::{AcquireOptions, Error, LockRef};
use everlock_testkit::Dice;
use everlock_testkit::workload::single::Incident;
use tokio::time::sleep;

use crate::plan::{Fault, Harm, Plan};
use crate::time::{SECOND, simulate};
use crate::world::World;
use crate::zones::{EAST, WEST};

const MILLISECOND: Duration = Duration::from_millis(1);

fn once() -> AcquireOptions {
    AcquireOptions::new().lease(10 * SECOND).retries(0)
}

/// The commands of this process that the servers have executed, each with its reply.
fn commands_of(world: &World, process: usize) -> Vec<String> {
    let (lines, sender) = (world.notes.lines.lock(), format!("process {process} > "));
    lines.iter().filter(|(_, line)| line.contains(&sender)).map(|(_, line)| line.clone()).collect()
}

/// The value of the repetition is later than the holder's step. It shows no later acquisition, since the server waits.
#[test]
fn an_extension_is_not_denied_by_a_repeated_acquire_after_an_eviction() {
    for options in [once().shared(), once()] {
        simulate(async {
            // The fault only gives the server its policy.
            let evictions = Fault { at: 0, length: 0, harm: Harm::Incident(Incident::Evictions) };
            let plan = Plan {
                distances: [20_000; 3],
                faults: vec![evictions],
                is_traced: true,
                ..Plan::quiet(&[WEST], &[WEST, EAST])
            };
            let world = World::open(&plan).await;
            let (near, far, server) = (world.client(0), world.client(1), world.servers.of(0));
            let grant = near.acquire("job", options.clone()).await.unwrap();
            let extend = || near.extend(LockRef::from(&grant).after(&grant.step()), 10 * SECOND);
            sleep(100 * MILLISECOND).await;
            let dice = Dice::new(0);
            (0..50).for_each(|_| server.evict(&dice));
            assert_eq!(server.get("job"), None);

            // The repetition arrives after 21 ms, and its undo 42 ms later.
            let repeating = far.acquire("job", options.clone().owner(grant.owner().clone()));
            let extending = async {
                sleep(25 * MILLISECOND).await;
                extend().await
            };
            let (repeated, extended) = tokio::join!(repeating, extending);
            assert!(matches!(repeated, Err(Error::Unavailable { .. })), "{repeated:?}");
            let commands = commands_of(&world, 0);
            let meets_it = |it: &String| it.contains("[Extends") && it.contains("\"newer\"");
            assert!(commands.iter().any(meets_it), "{commands:#?}");
            assert!(matches!(extended, Err(Error::Unavailable { .. })), "{extended:?}");

            // The holder reclaims its lock in the pause.
            sleep(4 * SECOND).await;
            extend().await.unwrap();
            assert!(grant.is_valid() && server.get("job").is_some());
        });
    }
}

/// The sequence numbers of such a client hardly rise until its clock has caught up with them. If it proposed the same
/// token again, it would lose one of its few rounds.
#[test]
fn a_client_that_sets_its_token_clock_back_proposes_no_token_twice() {
    // One sequence number in 64 has another token than the next one. That can't be so after both rests.
    for rest in [100_000, 100_001] {
        simulate(async {
            let quiet = Plan::quiet(&[WEST; 3], &[WEST, EAST]);
            let mut plan = Plan { distances: [20_000; 3], is_traced: true, ..quiet };
            plan.processes[1].fast = 4_000;
            let world = World::open(&plan).await;
            let (near, far) = (world.client(0), world.client(1));
            drop(far.acquire("earlier", once()).await.unwrap());
            sleep(rest * MILLISECOND).await;
            let held = near.acquire("job", once()).await.unwrap();
            sleep(100 * MILLISECOND).await;
            world.notes.lines.lock().clear();

            // The first round meets the holder, and the second one finds the lock free.
            let acquiring = far.acquire("job", once().retries(1).delay(5 * SECOND));
            let releasing = async {
                sleep(30 * MILLISECOND).await;
                near.release(&held).await.unwrap();
            };
            let token = tokio::join!(acquiring, releasing).0.unwrap().token().as_u64();
            let now = world.servers.of(0).setup.clock.wall().as_micros();
            assert!(token > now + 200_000, "the token {token} is not far ahead of {now}");
            let mut commands = commands_of(&world, 1);
            commands.retain(|it| it.contains("node-0"));
            let rounds = |name| commands.iter().filter(|it| it.contains(name)).count();
            assert_eq!([": SET job ", "[Acquires"].map(rounds), [1, 1], "{commands:#?}");
        });
    }
}
