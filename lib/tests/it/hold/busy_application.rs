//! Hazard: the application's own load looks like a dead server, or its callbacks hold up the library's thread.

use std::sync::mpsc;
use std::thread;

use everlock::Credentials;
use everlock::lease::{Lease as _, LeaseOptions};
use everlock::observer::AttemptOutcome;
use tokio::runtime::Handle;

use crate::support::prelude::*;

const LEASE_TIME: Duration = Duration::from_secs(4);

/// Until the result is dropped, the tasks of two workers wait 0.6 s for their turn. It needs no CPU.
fn backlog() -> JoinSet<()> {
    let work = async || loop {
        thread::sleep(ms(5));
        yield_now().await;
    };
    (0..240).map(|_| work()).collect()
}

fn leader() -> LeaseOptions {
    LeaseOptions::builder("leader", "a").ttl(LEASE_TIME).build().unwrap()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn fifty_guards_and_a_lease_outlast_a_backlog_beside_a_dead_node() {
    let (cluster, rival) = real_for_a_crowd(3).await;
    cluster.kill(0);
    let _backlog = backlog();
    let builder = builder(&cluster).patience(SLOW_STEP);
    let client = tokio::spawn(builder.connect()).await.unwrap().unwrap();
    let lock = |number| {
        let mutex = client.mutex(format!("r{number}")).lease(LEASE_TIME);
        async move { mutex.lock().await.unwrap() }
    };
    let guards = (0..50).map(lock).collect::<JoinSet<_>>().join_all().await;
    let lease = client.lease(leader()).unwrap();
    assert!(lease.acquire().await.unwrap());
    sleep(LEASE_TIME * 5 / 2).await;
    assert!(lease.check_alive() && guards.iter().all(|guard| guard.is_valid()));
    assert!(rival.mutex("r0").try_lock().await.unwrap().is_none());
}

#[tokio::test]
async fn a_lock_stays_for_a_waiter_whose_runtime_is_busy() {
    let (cluster, rival) = real_for_a_crowd(1).await;
    let wins =
        Counter::of(|event| matches!(event, Event::Attempted { outcome: AttemptOutcome::Won, .. }));
    let client = builder(&cluster).node_timeout(SLOW_STEP).observer(wins.clone()).connect().await;
    let (mutex, held) = (client.unwrap().mutex("r"), rival.mutex("r").lock().await.unwrap());
    let waiter = tokio::spawn(async move { mutex.lock().await });
    sleep(SECOND).await;
    drop(held);
    thread::sleep(ms(600));
    waiter.await.unwrap().unwrap().release().await.unwrap();
    assert_eq!(wins.count(), 1);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_busy_holder_that_is_cut_off_learns_of_its_loss() {
    let (cluster, client) = real_for_a_crowd(1).await;
    let guard = client.mutex("r").lease(LEASE_TIME).lock().await.unwrap();
    let lease = client.lease(leader()).unwrap();
    assert!(lease.acquire().await.unwrap());
    let (sender, losses) = mpsc::channel();
    let report = move |reason| sender.send(reason).unwrap();
    guard.on_lost(report.clone());
    let _subscription = lease.on_lost(Box::new(report));
    cluster.pause(0);
    // No worker is free until both handlers have run, so the signals can't depend on one.
    let workers = [(); 2].map(|()| {
        let (unblock, unblocked) = mpsc::channel::<()>();
        tokio::spawn(async move { unblocked.recv() });
        unblock
    });
    for _ in 0..2 {
        assert_eq!(losses.recv_timeout(LEASE_TIME + SECOND), Ok(LossReason::Expired));
    }
    assert!(!guard.is_valid() && !lease.check_alive());
    drop(workers);
    cluster.resume(0);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 8)]
async fn a_worker_that_drops_a_guard_and_then_blocks_holds_up_nobody() {
    let (cluster, client) = real_for_a_crowd(1).await;
    let (mutex, (unblock, unblocked)) =
        (client.mutex("dropped").lease(MINUTE), mpsc::channel::<()>());
    let (has_dropped, dropped) = mpsc::channel();
    tokio::spawn(async move {
        let guard = mutex.lock().await.unwrap();
        sleep(ms(130)).await;
        drop(guard);
        has_dropped.send(()).unwrap();
        unblocked.recv_timeout(2 * SLOW_STEP)
    });
    dropped.recv().unwrap();
    let other = tokio::spawn(async move { client.mutex("other").try_lock().await });
    assert!(other.await.unwrap().unwrap().is_some());
    assert_eq!(cluster.servers()[0].get("dropped"), None);
    unblock.send(()).expect("the worker is still blocked");
}

#[tokio::test]
async fn a_handler_that_blocks_ends_no_other_lock() {
    let (cluster, client) = real_for_a_crowd(1).await;
    let lock = async |name| client.mutex(name).lease(LEASE_TIME / 2).lock().await.unwrap();
    let (lost, kept) = (lock("lost").await, lock("kept").await);
    let (sender, handled) = tokio::sync::oneshot::channel();
    lost.on_lost(|_| {
        thread::sleep(LEASE_TIME * 3 / 4);
        tokio::spawn(async { sender.send(thread::current().id()) });
    });
    cluster.servers()[0].command(&["DEL", "lost"]);
    assert_eq!(handled.await, Ok(thread::current().id()));
    kept.release().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn observers_and_credentials_have_the_runtime_of_the_application() {
    struct Runtimes(Mutex<Vec<tokio::runtime::Id>>);

    impl Observer for Runtimes {
        fn event(&self, _: &Event<'_>) {
            self.0.lock().unwrap().push(Handle::current().id());
        }
    }

    let (cluster, _client) = real_for_a_crowd(1).await;
    cluster.servers()[0].command(&["ACL", "SETUSER", "app", "on", ">secret", "~*", "&*", "+@all"]);
    let (own, seen) = (Handle::current().id(), Arc::new(Runtimes(Mutex::default())));
    let builder = builder(&cluster).node_credentials(move |_| async move {
        sleep(ms(1)).await;
        // This panics on the library's thread.
        assert_eq!(tokio::task::block_in_place(|| Handle::current().id()), own);
        Ok::<_, String>(Credentials::password("secret").user("app"))
    });
    let client = builder.node_timeout(SLOW_STEP).observer(seen.clone()).connect().await.unwrap();
    client.mutex("r").lock().await.unwrap().release().await.unwrap();
    let mut seen = seen.0.lock().unwrap().clone();
    seen.dedup();
    assert_eq!(seen, [own]);
}

#[tokio::test]
async fn the_observer_hears_once_of_a_lost_lease_and_its_name() {
    let (cluster, _client) = real_for_a_crowd(1).await;
    let ends = Counter::of(|event| {
        matches!(
            event,
            Event::Lost { .. } | Event::LockLost { name: "leader", .. } | Event::Released { .. }
        )
    });
    let client = builder(&cluster).node_timeout(SLOW_STEP).observer(ends.clone()).connect().await;
    let lease = client.unwrap().lease(leader()).unwrap();
    assert!(lease.acquire().await.unwrap());
    cluster.servers()[0].command(&["DEL", "leader"]);
    assert!(lease.acquire().await.unwrap());
    assert_eq!(ends.count(), 2);
}
