//! Hazard: a lock stays unused, since those at the front of its waiting list are frozen, gone or far away.

use std::sync::Arc;
use std::time::Duration;

use everlock::{AcquireOptions, Error};
use futures_util::future::join_all;
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep};

use crate::plan::{Link, Plan};
use crate::time::{SECOND, micros, simulate};
use crate::wire::Trouble;
use crate::world::World;
use crate::zones::WEST;

const MILLISECOND: Duration = Duration::from_millis(1);
const HOLD: Duration = Duration::from_millis(5);

fn patient() -> AcquireOptions {
    AcquireOptions::new().lease(10 * SECOND).retries(1_000).delay(SECOND / 5)
}

/// The first process has a round trip of `far` microseconds, and the others one of 200.
async fn open(nodes: usize, processes: usize, far: u64) -> Arc<World> {
    let mut plan = Plan::quiet(&vec![WEST; nodes], &vec![WEST; processes]);
    for (link, delay) in &mut plan.delays {
        *delay = if matches!(link, Link::Node { proxy: 0, .. }) { far / 2 } else { 100 };
    }
    World::open(&plan).await
}

/// Lets all processes but the first ask for the lock once, in their order. Each task returns when it has got the lock.
async fn line_up(world: &World, options: &AcquireOptions) -> Vec<JoinHandle<Instant>> {
    let mut tasks = Vec::new();
    for process in 1..world.proxies.len() {
        let (client, options) = (world.client(process), options.clone());
        tasks.push(tokio::spawn(async move {
            let (_guard, at) = (client.lock("job", options).await.unwrap(), Instant::now());
            sleep(HOLD).await;
            at
        }));
        sleep(HOLD).await;
    }
    tasks
}

/// The locks of each process, if all ask again and again for this time.
async fn locks_within(world: &World, time: Duration, options: &AcquireOptions) -> Vec<u64> {
    let end = Instant::now() + time;
    let contend = async |process| {
        let (client, mut locks) = (world.client(process), 0);
        while Instant::now() < end {
            let _guard = client.lock("job", options.clone()).await.unwrap();
            locks += u64::from(Instant::now() < end);
            sleep(HOLD).await;
        }
        locks
    };
    join_all((0..world.proxies.len()).map(contend)).await
}

#[test]
fn fifty_processes_are_served_in_their_order_with_few_commands() {
    for (nodes, fifo) in [(1, false), (1, true), (3, false)] {
        simulate(async {
            let (world, options) = (open(nodes, 51, 200).await, patient().fifo(fifo));
            let guard = world.client(0).lock("job", patient()).await.unwrap();
            let tasks = line_up(&world, &options).await;
            if nodes == 3 {
                world.servers.of(2).kill();
            }
            let (released, before) = (Instant::now(), world.servers.of(0).commands());
            drop(guard);
            let times: Vec<_> = join_all(tasks).await.into_iter().map(Result::unwrap).collect();
            let commands = (world.servers.of(0).commands() - before) / 50;
            assert!(times.is_sorted() && commands <= 60, "{commands} commands for a lock");
            assert!(released.elapsed() < 50 * (HOLD + 2 * MILLISECOND), "{:?}", released.elapsed());
        });
    }
}

#[test]
fn five_of_twenty_waiters_that_freeze_or_vanish_leave_the_lock_idle_for_less_than_a_second() {
    // To the nodes, a delay is a frozen process, and a cut one that was killed.
    for trouble in [Some(Trouble::Delay), Some(Trouble::Cut), None] {
        for (nodes, hit) in [(1, [1, 2, 3, 4, 5]), (3, [6, 7, 8, 9, 10]), (1, [1, 5, 9, 13, 17])] {
            simulate(async {
                let world = open(nodes, 21, 200).await;
                let guard = world.client(0).lock("job", patient()).await.unwrap();
                let (stopped, running): (Vec<_>, Vec<_>) = (1..)
                    .zip(line_up(&world, &patient()).await)
                    .partition(|(it, _)| hit.contains(it));
                for (proxy, task) in stopped {
                    for (node, trouble) in (0..nodes).filter_map(|node| Some((node, trouble?))) {
                        world
                            .wire(Link::Node { proxy, node })
                            .suffer(trouble, world.notes.now() + micros(60 * SECOND));
                    }
                    task.abort();
                }
                let released = Instant::now();
                drop(guard);
                for (_, task) in running {
                    task.await.unwrap();
                }
                let idle = released.elapsed().saturating_sub(15 * HOLD);
                println!("{trouble:?} of {hit:?}: idle for {idle:?}");
                assert!(idle < if trouble.is_some() { SECOND } else { 30 * MILLISECOND });
            });
        }
    }
}

#[test]
fn a_waiter_that_has_missed_its_call_gets_its_place_back() {
    simulate(async {
        let world = open(1, 41, 200).await;
        let guard = world.client(0).lock("job", patient()).await.unwrap();
        let tasks = line_up(&world, &patient()).await;
        world
            .wire(Link::Node { proxy: 1, node: 0 })
            .suffer(Trouble::Delay, world.notes.now() + 150_000);
        drop(guard);
        let times: Vec<_> = join_all(tasks).await.into_iter().map(Result::unwrap).collect();
        assert!(times[1] < times[0] && times[0] < times[20]);
    });
}

#[test]
fn one_distant_process_leaves_more_than_half_of_the_rate_to_the_others() {
    simulate(async {
        let locks = locks_within(&*open(1, 10, 150_000).await, 4 * SECOND, &patient()).await;
        println!("{locks:?}");
        // A hold and its hand-over take 6 ms.
        assert!(locks[0] >= 4 && locks.iter().sum::<u64>() > 4_000 / 6 / 2);
    });
}

#[test]
fn the_permits_of_a_semaphore_stay_in_use() {
    simulate(async {
        let locks =
            locks_within(&*open(1, 60, 200).await, SECOND / 4, &patient().permits(20)).await;
        println!("{locks:?}");
        assert!(locks.iter().sum::<u64>() > 20 * 250 / 7 && locks.iter().all(|it| *it >= 6));
    });
}

#[test]
fn the_list_changes_neither_the_queue_nor_a_retry_plan_nor_a_repeated_request() {
    simulate(async {
        let world = open(3, 7, 200).await;
        let (client, as_owner) = (world.client(0), || patient().owner("a".try_into().unwrap()));
        let grant = client.acquire("job", as_owner()).await.unwrap();
        let _tasks = line_up(&world, &patient()).await;
        assert_eq!(client.queue_length("job").await.unwrap(), 0);

        let (asked, few) = (Instant::now(), patient().retries(4).jitter(Duration::ZERO));
        let Err(Error::Contended { attempts, retry_after, .. }) = client.acquire("job", few).await
        else {
            panic!("the lock is held");
        };
        assert!((2..=5).contains(&attempts) && retry_after.is_some());
        assert!((800..810).contains(&asked.elapsed().as_millis()), "{:?}", asked.elapsed());

        // The client knows of its rivals now, but their places must not hold up the holder.
        let asked = Instant::now();
        assert!(client.acquire("job", as_owner()).await.unwrap().token() > grant.token());
        assert!(asked.elapsed() < HOLD);
    });
}

#[test]
fn a_first_waiter_that_is_not_polled_does_not_block_the_next_one() {
    simulate(async {
        let world = open(1, 3, 200).await;
        let [holder, first, second] = [0, 1, 2].map(|it| world.client(it));
        let permit = holder.lock("job", patient().permits(2)).await.unwrap();
        let _other = holder.lock("job", patient().permits(2)).await.unwrap();
        // Nobody polls this request any more, so its process gives the permit back.
        let mut stuck = Box::pin(first.lock("job", patient().permits(2)));
        assert!(tokio::time::timeout(HOLD, &mut stuck).await.is_err());
        let releasing = async {
            sleep(HOLD).await;
            drop(permit);
        };
        let asked = Instant::now();
        drop(tokio::join!(second.lock("job", patient().permits(2)), releasing).0.unwrap());
        assert!(asked.elapsed() < SECOND / 2, "{:?}", asked.elapsed());
    });
}

/// Such a process would stay at the front of the list for ever, if it kept its order until it has won.
#[test]
fn a_process_that_cancels_too_soon_to_win_does_not_hold_up_the_others() {
    simulate(async {
        let world = open(1, 21, 20_000).await;
        let guard = world.client(1).lock("job", patient()).await.unwrap();
        let far = world.client(0);
        let _hasty = tokio::spawn(async move {
            // In its first wait, it gets the first place and learns of its rivals. The others are shorter than a round trip.
            for patience in std::iter::once(2 * SECOND).chain(std::iter::repeat(HOLD)) {
                drop(tokio::time::timeout(patience, far.lock("job", patient())).await);
            }
        });
        sleep(SECOND / 5).await;
        let tasks = line_up(&world, &patient()).await;
        sleep(3 * SECOND).await;
        let released = Instant::now();
        drop(guard);
        assert!(join_all(tasks).await.iter().all(Result::is_ok));
        assert!(released.elapsed() < SECOND / 2, "{:?}", released.elapsed());
    });
}

#[test]
fn a_plain_reader_does_not_use_up_the_place_of_an_upgradable_one_in_its_process() {
    simulate(async {
        let (world, options) = (open(1, 4, 200).await, patient().upgradable());
        let guard = world.client(0).lock("job", options.clone()).await.unwrap();
        let tasks = line_up(&world, &options).await;
        // With an owner id, as over HTTP, it tries without waiting behind the others of its process.
        let reader = patient().shared().owner("reader".try_into().unwrap());
        let _reader = world.client(1).lock("job", reader).await.unwrap();
        sleep(SECOND).await;
        drop(guard);
        let times: Vec<_> = join_all(tasks).await.into_iter().map(Result::unwrap).collect();
        assert!(times.is_sorted(), "{times:?}");
    });
}
