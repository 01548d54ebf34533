//! Hazard: an observer or a handler that blocks or panics ends locks, or keeps their losses from being signalled.

use std::panic::resume_unwind;
use std::sync::{OnceLock, mpsc};
use std::thread;

use everlock::lease::{Lease, LeaseOptions};
use everlock::observer::{CommandTrace, Trace};
use tokio::runtime::{Builder, Runtime};

use crate::support::prelude::*;
use crate::support::programs::alone;

const LEASE_TIME: Duration = Duration::from_secs(3);

/// Once it is closed, all who pass it block until it is opened. As an observer, it does that with each event.
#[derive(Default)]
struct Gate {
    is_closed: AtomicBool,
    opened: OnceLock<()>,
    losses: AtomicUsize,
}

/// Opens the gate when it is dropped, also by a failed test.
struct Closed(Arc<Gate>);

impl Gate {
    fn close(self: &Arc<Self>) -> Closed {
        self.is_closed.store(true, Ordering::SeqCst);
        Closed(Arc::clone(self))
    }

    fn pass(&self) {
        if self.is_closed.load(Ordering::SeqCst) {
            self.opened.wait();
        }
    }

    /// A handler that reports its call, and then passes the gate.
    fn handler(
        self: &Arc<Self>,
        calls: &mpsc::Sender<LossReason>,
    ) -> Box<dyn Fn(LossReason) + Send + Sync> {
        let (gate, calls) = (Arc::clone(self), calls.clone());
        Box::new(move |reason| {
            let _ = calls.send(reason);
            gate.pass();
        })
    }
}

impl Drop for Closed {
    fn drop(&mut self) {
        let _ = self.0.opened.set(());
    }
}

impl Observer for Gate {
    fn event(&self, event: &Event<'_>) {
        self.pass();
        self.losses.fetch_add(matches!(event, Event::Lost { .. }).into(), Ordering::SeqCst);
    }
}

fn workers(count: usize) -> Runtime {
    Builder::new_multi_thread().worker_threads(count).enable_all().build().unwrap()
}

fn patient_builder(cluster: &RedisCluster) -> RedlockBuilder {
    builder(cluster).node_timeout(SLOW_STEP)
}

async fn lease(client: &Redlock, name: &str) -> Box<dyn Lease> {
    let options = LeaseOptions::builder(name, "a").ttl(LEASE_TIME);
    let lease = client.lease(options.build().unwrap()).unwrap();
    assert!(lease.acquire().await.unwrap());
    Box::new(lease)
}

/// Each client takes three guards and a lease. All must signal their loss while the gate blocks the first client's
/// observer, and each handler.
fn signal_their_losses(runtime: &Runtime, clients: &[Redlock], gate: &Arc<Gate>) {
    let (sender, calls) = mpsc::channel();
    let (mut guards, mut leases, mut subscriptions) = (Vec::new(), Vec::new(), Vec::new());
    for (number, client) in clients.iter().enumerate() {
        for name in ["a", "b", "c"] {
            let mutex = client.mutex(format!("{name}{number}")).lease(LEASE_TIME);
            let guard = runtime.block_on(mutex.lock()).unwrap();
            guard.on_lost(gate.handler(&sender));
            guards.push(guard);
        }
        let lease = runtime.block_on(lease(client, &format!("leader{number}")));
        subscriptions.push(lease.on_lost(gate.handler(&sender)));
        leases.push(lease);
    }
    let losses = join_all(leases.iter().map(|lease| lease.lost()));
    let closed = gate.close();
    for _ in 0..guards.len() + leases.len() {
        assert_eq!(calls.recv_timeout(LEASE_TIME + SETTLED), Ok(LossReason::Expired));
    }
    assert!(guards.iter().all(|guard| guard.lost_token().is_cancelled() && !guard.is_valid()));
    let losses = workers(1).block_on(async { timeout(SLOW_STEP, losses).await });
    assert_eq!(losses.unwrap(), vec![LossReason::Expired; leases.len()]);
    drop(closed);
    runtime.block_on(async {
        for (guard, lease) in guards.into_iter().zip(leases.iter().cycle()) {
            assert_lost(&guard.release().await);
            assert!(lease.acquire().await.unwrap());
        }
        let count = || gate.losses.load(Ordering::SeqCst);
        assert!(eventually(SLOW_STEP, async || count() >= 4).await);
        assert_eq!(count(), 4, "the observer hears of each loss once");
    });
}

#[test]
fn all_clients_signal_their_losses_while_an_observer_blocks_the_thread() {
    let name = "all_clients_signal_their_losses_while_an_observer_blocks_the_thread";
    alone(module_path!(), name, || {
        let (runtime, gate) = (workers(2), Arc::<Gate>::default());
        let (cluster, plain) = runtime.block_on(real_for_a_crowd(1));
        let observed = runtime.block_on(patient_builder(&cluster).observer(gate.clone()).connect());
        let blocking = patient_builder(&cluster).connect_blocking().unwrap();
        let clients = [observed.unwrap(), plain, blocking.as_async().clone()];
        signal_their_losses(&runtime, &clients, &gate);
    });
}

#[test]
fn clients_in_the_runtime_signal_their_losses_while_an_observer_blocks_it() {
    let (runtime, gate) = (workers(1), Arc::<Gate>::default());
    let (cluster, _client) = runtime.block_on(real_for_a_crowd(1));
    let builders = [patient_builder(&cluster).observer(gate.clone()), patient_builder(&cluster)];
    let clients = builders.map(|it| runtime.block_on(it.in_current_runtime().connect()).unwrap());
    signal_their_losses(&runtime, &clients, &gate);
}

#[test]
fn a_client_that_has_outlived_its_runtime_signals_its_loss_while_an_observer_blocks() {
    let name = "a_client_that_has_outlived_its_runtime_signals_its_loss_while_an_observer_blocks";
    alone(module_path!(), name, || {
        let (gate, (sender, calls)) = (Arc::<Gate>::default(), mpsc::channel());
        let (cluster, _client) = workers(1).block_on(real_for_a_crowd(1));
        let builder = patient_builder(&cluster).observer(gate.clone()).in_current_runtime();
        let client = workers(1).block_on(builder.connect()).unwrap();
        let runtime = workers(1);
        let guard = runtime.block_on(client.mutex("r").lease(LEASE_TIME).lock()).unwrap();
        guard.on_lost(gate.handler(&sender));
        let _closed = gate.close();
        assert_eq!(calls.recv_timeout(LEASE_TIME + SETTLED), Ok(LossReason::Expired));
    });
}

#[test]
fn a_handler_that_blocks_delays_no_signal_and_no_handler_of_another_lock() {
    let name = "a_handler_that_blocks_delays_no_signal_and_no_handler_of_another_lock";
    alone(module_path!(), name, || {
        let (runtime, gate, (sender, calls)) =
            (workers(2), Arc::<Gate>::default(), mpsc::channel());
        let (cluster, client) = runtime.block_on(real_for_a_crowd(1));
        let blocking = patient_builder(&cluster).connect_blocking().unwrap();
        let lock = |name| runtime.block_on(client.mutex(name).lease(LEASE_TIME).lock()).unwrap();
        let (first, second, kept) = (lock("first"), lock("second"), lock("kept"));
        let third = blocking.mutex("third").lease(LEASE_TIME).lock().unwrap();
        let lease = runtime.block_on(lease(&client, "leader"));
        let _closed = gate.close();
        for held in [first.held(), second.held(), third.held()] {
            held.on_lost(gate.handler(&sender));
        }
        let (_subscription, lost) = (lease.on_lost(gate.handler(&sender)), lease.lost());
        cluster[0].command(&["DEL", "first", "second", "third", "leader"]);
        for _ in 0..4 {
            assert_eq!(calls.recv_timeout(LEASE_TIME + SETTLED), Ok(LossReason::Gone));
        }
        let lost = runtime.block_on(async { timeout(SLOW_STEP, lost).await });
        assert_eq!(lost, Ok(LossReason::Gone));
        let end = kept.valid_until();
        assert!(runtime.block_on(eventually(SLOW_STEP, async || kept.valid_until() > end)));
    });
}

#[test]
fn a_guard_signals_its_loss_while_an_observer_blocks_its_conversion() {
    /// A conversion reports the release of the earlier lock on its caller's thread.
    struct AtRelease(Arc<Gate>);

    impl Observer for AtRelease {
        fn event(&self, event: &Event<'_>) {
            if matches!(event, Event::Released { .. }) {
                self.0.pass();
            }
        }
    }

    let (runtime, gate, (sender, calls)) = (workers(3), Arc::<Gate>::default(), mpsc::channel());
    let (cluster, _client) = runtime.block_on(real_for_a_crowd(1));
    let builder = patient_builder(&cluster).observer(Arc::new(AtRelease(Arc::clone(&gate))));
    let client = runtime.block_on(builder.connect()).unwrap();
    let writer = runtime.block_on(client.rw_lock("w").lease(LEASE_TIME).write()).unwrap();
    let reader = runtime.block_on(client.rw_lock("r").lease(LEASE_TIME).upgradable_read()).unwrap();
    writer.on_lost(gate.handler(&sender));
    reader.on_lost(gate.handler(&sender));
    let closed = gate.close();
    let conversions = [
        runtime.spawn(async { writer.downgrade().await.map(drop) }),
        runtime.spawn(async { reader.upgrade().await.map(drop) }),
    ];
    for _ in 0..2 {
        assert_eq!(calls.recv_timeout(LEASE_TIME + SETTLED), Ok(LossReason::Expired));
    }
    drop(closed);
    for conversion in conversions {
        assert_lost(&runtime.block_on(conversion).unwrap());
    }
}

#[tokio::test]
async fn a_lease_calls_a_quick_handler_before_it_ends_the_wait_for_its_loss() {
    let (cluster, client) = real_for_a_crowd(1).await;
    let (lease, (sender, calls)) = (lease(&client, "leader").await, mpsc::channel());
    let _subscription = lease.on_lost(Box::new(move |reason| sender.send(reason).unwrap()));
    let lost = lease.lost();
    let mut alive_at = Instant::now();
    cluster[0].command(&["DEL", "leader"]);
    let watch = async {
        loop {
            let now = Instant::now();
            if lease.check_alive() {
                alive_at = now;
            }
            sleep(ms(5)).await;
        }
    };
    let reason = tokio::select! { reason = lost => reason, () = watch => unreachable!() };
    let (called, waited) = (calls.try_recv(), alive_at.elapsed());
    assert_eq!(reason, LossReason::Gone);
    // A handler whose thread starts 50 ms late counts as slow, and the wait ends without it.
    assert!(called.is_ok() || waited >= ms(50), "{waited:?}");
    assert_eq!(called.or_else(|_| calls.recv_timeout(SLOW_STEP)), Ok(LossReason::Gone));
}

/// Panics in each call, except that it begins every second trace. It prints no backtrace, which can take seconds.
#[derive(Debug, Default)]
struct Panics(AtomicUsize);

impl Panics {
    fn every_second_time(&self) {
        if self.0.fetch_add(1, Ordering::SeqCst) % 2 == 1 {
            resume_unwind(Box::new(()));
        }
    }
}

impl Observer for Panics {
    fn event(&self, _: &Event<'_>) {
        resume_unwind(Box::new(()));
    }

    fn follow(&self) -> Option<Arc<dyn Trace>> {
        self.every_second_time();
        Some(Arc::new(Self::default()))
    }
}

impl Trace for Panics {
    fn command(&self, _: &NodeId, _: &'static str) -> Option<Box<dyn CommandTrace>> {
        self.every_second_time();
        Some(Box::new(Self::default()))
    }
}

impl CommandTrace for Panics {
    fn sent(&mut self, _: usize) {
        resume_unwind(Box::new(()));
    }

    fn answered(self: Box<Self>, _: &Vote) {
        resume_unwind(Box::new(()));
    }
}

#[test]
fn an_observer_that_panics_ends_no_lock() {
    let runtime = workers(2);
    let (cluster, _client) = runtime.block_on(real_for_a_crowd(3));
    let builder = || patient_builder(&cluster).observer(Arc::new(Panics::default()));
    let clients = [
        runtime.block_on(builder().connect()).unwrap(),
        runtime.block_on(builder().in_current_runtime().connect()).unwrap(),
        builder().connect_blocking().unwrap().as_async().clone(),
    ];
    let hold = async |(number, client): (usize, &Redlock)| {
        let guard = client.mutex(format!("r{number}")).lease(LEASE_TIME).lock().await.unwrap();
        (guard, lease(client, &format!("leader{number}")).await)
    };
    let all = runtime.block_on(join_all(clients.iter().enumerate().map(hold)));
    thread::sleep(LEASE_TIME + SECOND);
    for (guard, lease) in all {
        assert!(lease.check_alive());
        runtime.block_on(guard.release()).unwrap();
    }
}
