//! Hazard: without a runtime, locks are not renewed or released; within one, blocking panics or deadlocks.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::thread;

use everlock::blocking;

use crate::support::prelude::*;

fn connect(cluster: &RedisCluster) -> blocking::Redlock {
    let builder = builder(cluster).node_timeout(SECOND * 5).patience(SLOW_STEP);
    builder.initialise_new(Some(MAX_LEASE)).connect_blocking().unwrap()
}

fn in_memory() -> blocking::Redlock {
    Redlock::builder().memory_nodes(3).connect_blocking().unwrap()
}

#[test]
fn fifty_threads_of_two_clients_take_turns_while_a_node_is_dead() {
    let cluster = RedisCluster::start(3);
    let mutexes = [connect(&cluster).mutex("r"), connect(&cluster).mutex("r")];
    cluster.kill(0);
    let sum = AtomicU32::new(0);
    let add = |_| {
        let before = sum.load(Ordering::SeqCst);
        thread::sleep(ms(1));
        sum.store(before + 1, Ordering::SeqCst);
    };
    thread::scope(|scope| {
        for mutex in mutexes.iter().cycle().take(50) {
            scope.spawn(|| mutex.with_lock(add).unwrap());
        }
    });
    assert_eq!(sum.into_inner(), 50);
}

#[test]
fn a_loss_during_the_work_is_an_error() {
    let cluster = RedisCluster::start(1);
    let delete = |_| drop(cluster.servers()[0].command(&["DEL", "r"]));
    assert_lost(&connect(&cluster).mutex("r").with_lock(delete));
}

#[test]
fn the_lock_is_free_as_soon_as_a_panic_has_dropped_the_guard() {
    let cluster = RedisCluster::start(1);
    let (mutex, server) = (connect(&cluster).mutex("r"), &cluster.servers()[0]);
    let work = |_| {
        // A release in the background would still be under way after the panic.
        server.command(&["CLIENT", "PAUSE", "200", "WRITE"]);
        panic!("the work fails");
    };
    assert!(catch_unwind(AssertUnwindSafe(|| mutex.with_lock(work))).is_err());
    assert_eq!(locks_on(server), [""; 0]);
}

#[test]
fn async_code_gets_an_error_and_blocking_threads_get_the_lock() {
    let client = in_memory();
    let mutex = client.mutex("r").max_wait(SLOW_STEP);
    let guard = mutex.lock().unwrap();
    let runtime =
        tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build();
    runtime.unwrap().block_on(async {
        let connected = Redlock::builder().memory_nodes(1).connect_blocking();
        assert!(matches!(connected, Err(ConfigError::CannotBlock { .. })), "{connected:?}");
        let own = mutex.clone();
        let in_task = async move {
            let refused = own.lock().unwrap_err().to_string();
            assert!(refused.contains("spawn_blocking"), "{refused}");
            assert!(tokio::task::coop::has_budget_remaining());
            drop(guard);
            tokio::task::block_in_place(|| own.lock().unwrap().release().unwrap());
        };
        tokio::spawn(in_task).await.unwrap();
        let on_thread = tokio::task::spawn_blocking(move || mutex.lock().unwrap().release());
        on_thread.await.unwrap().unwrap();
        client.as_async().mutex("r").lock().await.unwrap().release().await.unwrap();
    });
}
