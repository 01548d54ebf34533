//! Hazard: the application blocks a worker of its runtime, and loses its locks, or is not told of the loss.

use std::sync::{Barrier, mpsc};
use std::thread;

use everlock::lease::{Lease, LeaseOptions};
use everlock::sync::MutexGuard;
use tokio::runtime::{Builder, Handle, Runtime};

use crate::support::prelude::*;

const LEASE_TIME: Duration = Duration::from_secs(3);

fn workers(count: usize) -> Runtime {
    Builder::new_multi_thread().worker_threads(count).enable_all().build().unwrap()
}

/// With `is_watched`, the client stays in the present runtime, as one with custom nodes does.
async fn open(nodes: usize, is_watched: bool) -> (RedisCluster, Redlock) {
    let (cluster, mut client) = real_for_a_crowd(nodes).await;
    if is_watched {
        client =
            builder(&cluster).node_timeout(SLOW_STEP).in_current_runtime().connect().await.unwrap();
    }
    (cluster, client)
}

async fn guard(client: &Redlock, name: &str) -> MutexGuard {
    client.mutex(name).lease(LEASE_TIME).lock().await.unwrap()
}

async fn lease(client: &Redlock) -> Box<dyn Lease> {
    let options = LeaseOptions::builder("leader", "a").ttl(LEASE_TIME);
    let lease = client.lease(options.build().unwrap()).unwrap();
    assert!(lease.acquire().await.unwrap());
    Box::new(lease)
}

/// What the worker has done just before it blocks.
#[derive(Clone, Copy, Debug)]
enum Before {
    Slept,
    TookTheOnlyGuard,
    TookTheOnlyLease,
    DroppedAGuard,
    DroppedAGuardBesideALease,
}

async fn block_one_worker(before: Before, client: Redlock) {
    let (count, has_lease) = match before {
        Before::Slept | Before::DroppedAGuard => (50, true),
        Before::TookTheOnlyGuard => (1, false),
        Before::TookTheOnlyLease | Before::DroppedAGuardBesideALease => (0, true),
    };
    let names: Vec<_> = (0..count).map(|number| format!("r{number}")).collect();
    let guards = join_all(names.iter().map(|name| guard(&client, name))).await;
    let lease = if has_lease { Some(lease(&client).await) } else { None };
    match before {
        Before::Slept => sleep(ms(130)).await,
        Before::DroppedAGuard | Before::DroppedAGuardBesideALease => {
            let dropped = guard(&client, "dropped").await;
            sleep(ms(130)).await;
            drop(dropped);
        }
        Before::TookTheOnlyGuard | Before::TookTheOnlyLease => {}
    }
    thread::sleep(LEASE_TIME + SECOND);
    assert!(lease.as_ref().is_none_or(|lease| lease.check_alive()), "{before:?}");
    for guard in guards {
        guard.release().await.unwrap_or_else(|error| panic!("{before:?}: {error}"));
    }
    assert_eq!(client.mutex("leader").try_lock().await.unwrap().is_none(), has_lease);
}

#[test]
fn locks_outlive_one_blocked_worker() {
    let cases = [
        Before::Slept,
        Before::TookTheOnlyGuard,
        Before::TookTheOnlyLease,
        Before::DroppedAGuard,
        Before::DroppedAGuardBesideALease,
    ];
    thread::scope(|scope| {
        let cases = cases.into_iter().flat_map(|it| [(it, 8, 1), (it, 2, 3)]);
        for ((before, count, nodes), is_watched) in cases.flat_map(|it| [(it, false), (it, true)]) {
            scope.spawn(move || {
                let runtime = workers(count);
                let (cluster, client) = runtime.block_on(open(nodes, is_watched));
                if nodes > 1 {
                    cluster.kill(0);
                }
                runtime.block_on(runtime.spawn(block_one_worker(before, client))).unwrap();
            });
        }
    });
}

/// Takes locks, and expects their losses while `block` keeps the runtime from running. Dropping its value ends that.
fn signals_losses<T>(runtime: &Runtime, is_watched: bool, block: impl FnOnce() -> T) {
    let (_cluster, client) = runtime.block_on(open(1, is_watched));
    let (guard, lease) =
        runtime.block_on(async { (guard(&client, "r").await, lease(&client).await) });
    let (sender, losses) = mpsc::channel();
    let report = move |reason| {
        // A handler may spawn a task, and its panic must not keep the other loss from being reported.
        sender.send((reason, SystemClock.now(), Handle::try_current().is_ok())).unwrap();
        // Unlike `panic!`, this prints no backtrace, which can take seconds.
        std::panic::resume_unwind(Box::new(()));
    };
    guard.on_lost(report.clone());
    let _subscription = lease.on_lost(Box::new(report));
    let first_end = guard.valid_until();
    let blocked = block();
    // The library's thread renews until the runtime has hung for a whole lease.
    let longest = LEASE_TIME * if is_watched { 1 } else { 2 } + SECOND;
    for _ in 0..2 {
        let (reason, at, has_runtime) = losses.recv_timeout(longest).unwrap();
        assert!(reason == LossReason::Expired && at >= first_end && has_runtime);
    }
    assert!(guard.lost_token().is_cancelled() && !lease.check_alive());
    drop(blocked);
    runtime.block_on(async {
        assert!(matches!(guard.release().await, Err(Error::Lost)));
        assert!(lease.acquire().await.unwrap());
        client.mutex("r").lock().await.unwrap().release().await.unwrap();
    });
    assert!(losses.try_recv().is_err(), "each loss is reported once");
}

#[test]
fn a_loss_is_signalled_while_all_workers_are_blocked() {
    let runtime = workers(2);
    let block_one = |()| {
        let ((unblock, unblocked), began) = (mpsc::channel::<()>(), Arc::new(Barrier::new(2)));
        let begins = Arc::clone(&began);
        runtime.spawn(async move {
            begins.wait();
            unblocked.recv()
        });
        began.wait();
        unblock
    };
    for is_watched in [false, true] {
        signals_losses(&runtime, is_watched, || [(); 2].map(block_one));
    }
}

#[test]
fn a_loss_is_signalled_between_two_calls_of_block_on() {
    let runtime = Builder::new_current_thread().enable_all().build().unwrap();
    for is_watched in [false, true] {
        signals_losses(&runtime, is_watched, || ());
    }
}

#[test]
fn a_slow_node_leaves_no_tasks_behind() {
    workers(2).block_on(async {
        let (cluster, client) = open(1, true).await;
        let guard = client.mutex("r").lease(2 * LEASE_TIME).lock().await.unwrap();
        let tasks = || Handle::current().metrics().num_alive_tasks();
        let (before, end) = (tasks(), guard.valid_until());
        // The first renewal is overdue for a second, so the tasks move about ten times.
        cluster.pause(0);
        sleep(LEASE_TIME).await;
        cluster.resume(0);
        let has_recovered = async || guard.valid_until() > end && tasks() <= before;
        assert!(eventually(SLOW_STEP, has_recovered).await, "{before} tasks, then {}", tasks());
    });
}
