//! Hazard: many processes that all try after each release, or that back off until one of them starves.

use std::io::{Read as _, Write as _};
use std::net::TcpStream;

use crate::support::prelude::*;

#[tokio::test(start_paused = true)]
async fn a_crowd_makes_few_attempts_and_each_client_gets_the_lock() {
    const CLIENTS: u64 = 60;
    for (nodes, dead) in [(1, 0), (3, 1)] {
        let world = World::of(nodes).await;
        let clients = join_all((0..CLIENTS).map(|seed| world.client(seed))).await;
        let attempts = Arc::new(AtomicU64::new(0));
        let counted = Arc::clone(&attempts);
        world.faulty[0].plan(move |command| {
            counted.fetch_add(is_acquire(command).into(), Ordering::Relaxed);
            None
        });
        for node in &world.faulty[1..][..dead] {
            node.always(Mishap::Refused(FaultKind::Refused));
        }
        let each_locks_once = || {
            join_all(clients.iter().map(async |client| {
                let grant = client.acquire("r", patient()).await.unwrap();
                sleep(ms(5)).await;
                client.release(&grant).await.unwrap();
            }))
        };
        // Simulated nodes report their subscribers only with a release.
        each_locks_once().await;
        let without_count = attempts.swap(0, Ordering::Relaxed);
        timeout(SECOND, each_locks_once()).await.unwrap();
        let with_count = attempts.load(Ordering::Relaxed);
        assert!(with_count < without_count / 3, "{with_count} of {without_count}");
    }
}

#[tokio::test]
async fn a_new_waiter_counts_the_crowd_and_skips_most_releases() {
    let (cluster, holder) = real_for_a_crowd(1).await;
    let attempts = Counter::of(|event| matches!(event, Event::Attempted { .. }));
    let waiter = builder(&cluster).node_timeout(3 * SECOND).observer(attempts.clone());
    let held = holder.acquire("r", once()).await.unwrap();
    let waiting = acquiring(&waiter.connect().await.unwrap(), patient());
    assert!(listened_for(&cluster, 1).await);
    let channel = cluster[0].command(&["PUBSUB", "CHANNELS"]);
    let _others = [(); 200].map(|()| {
        let mut stream = TcpStream::connect(cluster[0].addr()).unwrap();
        stream.write_all(format!("SUBSCRIBE {}\r\n", channel.trim()).as_bytes()).unwrap();
        stream.read_exact(&mut [0]).unwrap();
        stream
    });
    let started = Instant::now();
    for release in 1..=100 {
        cluster[0].command(&["PUBLISH", channel.trim(), &release.to_string()]);
        sleep(ms(5)).await;
    }
    // The mean back-off is 200 ms.
    let most = 10 + started.elapsed().as_millis() / 50;
    assert!(attempts.count() as u128 <= most, "{} of {most}", attempts.count());
    holder.release(&held).await.unwrap();
    let _grant = woken(waiting).await;
}
