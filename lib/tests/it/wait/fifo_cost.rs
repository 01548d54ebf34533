//! Hazard: waiters and queues that need more commands than necessary.
//!
//! Commands are counted on in-memory nodes, so the result does not depend on the machine.

use std::collections::BTreeMap;

use crate::support::prelude::*;

const TASKS: u64 = 16;
const SECTIONS: u64 = 20;

fn in_turn() -> AcquireOptions {
    patient().retries(100).fifo(true)
}

/// Several tasks run sections of this length.
async fn sections(client: &Redlock, options: AcquireOptions, length: Duration) {
    let task = async || {
        for _ in 0..SECTIONS {
            let grant = client.acquire("r", options.clone()).await.unwrap();
            if !length.is_zero() {
                sleep(length).await;
            }
            client.release(&grant).await.unwrap();
        }
    };
    join_all((0..TASKS).map(|_| task())).await;
}

#[tokio::test(start_paused = true)]
async fn a_section_needs_two_commands_per_node_and_with_fifo_four() {
    // The attempt that wins, and the release. With `fifo`, also the attempt that takes a ticket, and leaving
    // the queue.
    let sections_of_nodes = 5 * TASKS * SECTIONS;
    // Without `fifo`, a few attempts fail at the beginning.
    let most_of_both = [2 * sections_of_nodes + 5 * TASKS, 4 * sections_of_nodes];
    for (fifo, most) in [false, true].into_iter().zip(most_of_both) {
        let (world, client) = simulated(5).await;
        let counted: Arc<Mutex<BTreeMap<&str, u64>>> = Arc::default();
        for node in &world.faulty {
            let counted = Arc::clone(&counted);
            node.plan(move |command| {
                *counted.lock().unwrap().entry(command.name()).or_default() += 1;
                None
            });
        }
        sections(&client, in_turn().fifo(fifo), ms(2)).await;
        assert!(client.drained(SETTLED).await);
        let mut counted = counted.lock().unwrap().clone();
        // `drained` sends pings, and tickets are renewed from time to time.
        counted.retain(|name, _| !["ping", "renew_ticket"].contains(name));
        assert!(counted.values().sum::<u64>() <= most, "{counted:?}, {most}");
    }
}

/// The process sends releases while its new waiters learn their places. Each waiter must still know its turn.
#[tokio::test(start_paused = true)]
async fn a_released_lock_goes_to_the_next_waiter_at_once() {
    let (world, client) = simulated(3).await;
    for node in &world.faulty {
        node.plan(|_| Some(Mishap::ReplyDelayed(ms(1))));
    }
    let started = Instant::now();
    sections(&client, in_turn(), Duration::ZERO).await;
    let took = started.elapsed() / u32::try_from(TASKS * SECTIONS).unwrap();
    assert!(took < ms(4), "{took:?} for each section");
}

#[tokio::test(start_paused = true)]
async fn a_holder_leaves_the_queue_before_it_releases_the_lock() {
    let (world, client) = simulated(3).await;
    let grant = client.acquire("r", in_turn()).await.unwrap();
    sleep(ms(100)).await;
    assert_eq!(world.queue_lengths(), [0; 3]);
    client.release(&grant).await.unwrap();
    // After `drained`, the queue is empty although the lock is held.
    let _held = client.acquire("r", in_turn()).await.unwrap();
    assert!(client.drained(SETTLED).await);
    assert_eq!(world.queue_lengths(), [0; 3]);
}

#[tokio::test(start_paused = true)]
async fn the_queue_is_left_on_a_node_that_missed_the_release() {
    let (world, client) = simulated(3).await;
    let grant = client.acquire("r", in_turn()).await.unwrap();
    let fail_four_times = || {
        let mut errors = 0;
        world.faulty[1].plan(move |command| {
            let ends = is_release(command) || command.name() == "leave_queue";
            errors += u32::from(ends);
            (ends && errors <= 4).then_some(Mishap::Error(FaultKind::Loading))
        });
    };
    fail_four_times();
    client.release(&grant).await.unwrap();
    assert!(client.drained(SETTLED).await);
    assert_eq!((world.queue_lengths(), world.left()), (vec![0; 3], 0));
    // The same for a guard that is dropped.
    fail_four_times();
    drop(client.lock("r", in_turn()).await.unwrap());
    assert!(client.drained(SETTLED).await);
    assert_eq!((world.queue_lengths(), world.left()), (vec![0; 3], 0));
}
