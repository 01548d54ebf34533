//! Hazard: a busy process that starves another one.

use crate::support::prelude::*;

/// A process with several tasks, each of which runs sections under one lock.
struct Process {
    client: Redlock,
    tasks: usize,
    /// The duration of a section, and of the pause after it.
    section: Duration,
    pause: Duration,
}

impl Process {
    /// Runs sections until the time `until`, and returns their number.
    async fn work(&self, with_lock: bool, until: Instant) -> u32 {
        let options = AcquireOptions::new().lease(MINUTE);
        let options = options.retries(1_000).delay(10 * SECOND);
        let task = async || {
            let mut count = 0;
            while Instant::now() < until {
                if with_lock {
                    let section = async |_| sleep(self.section).await;
                    let outcome = self.client.with_lock("r", options.clone(), section).await;
                    outcome.unwrap().release.unwrap();
                } else {
                    let grant = self.client.acquire("r", options.clone()).await.unwrap();
                    sleep(self.section).await;
                    self.client.release(&grant).await.unwrap();
                }
                count += 1;
                if !self.pause.is_zero() {
                    sleep(self.pause).await;
                }
            }
            count
        };
        join_all((0..self.tasks).map(|_| task())).await.iter().sum()
    }
}

#[tokio::test(start_paused = true)]
async fn each_of_two_busy_processes_gets_at_least_a_third() {
    for (with_lock, millis) in [(false, 0), (false, 5), (true, 0), (true, 5)] {
        let (world, near) = simulated(3).await;
        // Its latency to the nodes is higher.
        let (far, links) = world.client_with_links(2).await;
        for link in &links {
            link.plan(move |_| Some(Mishap::RequestDelayed(ms(millis))));
        }
        let [near, far] = [near, far].map(|client| Process {
            client,
            tasks: 4,
            section: ms(1),
            pause: Duration::ZERO,
        });
        let until = Instant::now() + 5 * SECOND;
        let (nears, fars) = tokio::join!(near.work(with_lock, until), far.work(with_lock, until));
        let (all, case) = (nears + fars, format!("{millis} ms, with_lock: {with_lock}"));
        assert!(3 * nears.min(fars) >= all, "{case}: {nears} and {fars}");
        assert!(all > 1_000, "{case}: the lock is idle: {all}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_process_that_often_uses_a_lock_leaves_turns_to_others() {
    for with_lock in [false, true] {
        let (_world, client, other) = simulated_pair(3).await;
        // At most one of the two tasks waits at a time, and sometimes none.
        let busy = Process { client, tasks: 2, section: ms(10), pause: ms(1) };
        let working = tokio::spawn(async move {
            let until = Instant::now() + 50 * SECOND;
            busy.work(with_lock, until).await
        });
        sleep(SECOND).await;
        for _ in 0..10 {
            let turn = timeout(5 * SECOND, other.acquire("r", patient())).await;
            let grant = turn.expect("the other process must get a turn").unwrap();
            other.release(&grant).await.unwrap();
        }
        assert!(!working.is_finished(), "the lock was not in use");
        working.abort();
    }
}

#[tokio::test(start_paused = true)]
async fn a_process_without_waiters_leaves_turns_to_distant_ones() {
    for with_lock in [false, true] {
        let (world, near) = simulated(3).await;
        let (far, links) = world.client_with_links(2).await;
        for link in &links {
            link.plan(|_| Some(Mishap::RequestDelayed(ms(5))));
        }
        // The near process requests the lock again as soon as it has released it.
        let [near, far] = [near, far].map(|client| Process {
            client,
            tasks: 1,
            section: ms(1),
            pause: Duration::ZERO,
        });
        let until = Instant::now() + 5 * SECOND;
        let (nears, fars) = tokio::join!(near.work(with_lock, until), far.work(with_lock, until));
        assert!(fars >= 50 && nears >= 1_000, "with_lock: {with_lock}: {nears} and {fars}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_process_whose_waiters_have_gone_backs_off_for_nobody() {
    for (nodes, is_dropped) in [(1, false), (3, false), (1, true), (3, true)] {
        let (_world, client) = simulated(nodes).await;
        let mutex = client.mutex("r");
        let held = mutex.lock().await.unwrap();
        let release = async {
            sleep(ms(10)).await;
            held.release().await.unwrap();
        };
        let (next, ()) = tokio::join!(mutex.lock(), release);
        next.unwrap().release().await.unwrap();
        // The lock's queue has stopped listening to releases, but still exists.
        sleep(ms(500)).await;
        let mut waited = Duration::ZERO;
        for _ in 0..200 {
            let asked = Instant::now();
            let guard = mutex.lock().await.unwrap();
            waited += asked.elapsed();
            if is_dropped {
                drop(guard);
                sleep(ms(1)).await;
            } else {
                guard.release().await.unwrap();
            }
        }
        assert_eq!(waited, Duration::ZERO, "on {nodes} nodes, with dropped guards: {is_dropped}");
    }
}
