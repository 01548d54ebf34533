//! Holders that renew their locks during an overload, and the least validity that each has had.

use std::net::SocketAddr;
use std::sync::{Arc, Mutex, mpsc};
use std::time::Duration;

use everlock::Redlock;
use everlock_benches::{Connection, LEASE, runtime};
use rslock::LockManager;
use tokio::sync::watch;
use tokio::time::{Instant, sleep};

pub(super) struct Holders {
    all: Vec<Holder>,
    /// Its drop ends the thread of the holders that use HTTP.
    running: watch::Sender<()>,
}

/// The end of its validity, and the least that was left before a renewal.
#[derive(Clone)]
struct Holder(Arc<Mutex<(Instant, Duration)>>);

impl Holder {
    fn left(&self) -> Duration {
        self.0.lock().expect("no holder panics").0.saturating_duration_since(Instant::now())
    }

    fn least(&self) -> Duration {
        self.left().min(self.0.lock().expect("no holder panics").1)
    }

    fn valid_until(&self, until: Instant) {
        let least = self.least();
        *self.0.lock().expect("no holder panics") = (until, least);
    }

    /// Renews at the same times as a guard.
    async fn keep<F: Future<Output = bool>>(self, renew: impl Fn() -> F) {
        let mut pause = self.left() / 3;
        while !self.least().is_zero() {
            sleep(pause).await;
            let asked = Instant::now();
            if renew().await {
                self.valid_until(asked + LEASE);
                pause = self.left() / 3;
            } else {
                pause = self.left() / 4;
            }
        }
    }
}

impl Holders {
    pub(super) fn new(count: usize) -> Self {
        let new = |_| Holder(Arc::new(Mutex::new((Instant::now() + LEASE, LEASE))));
        Self { all: (0..count).map(new).collect(), running: watch::Sender::default() }
    }

    /// Zero for each one that has lost its lock.
    pub(super) fn least(&self) -> Vec<Duration> {
        self.all.iter().map(Holder::least).collect()
    }

    fn named(&self) -> Vec<(String, Holder)> {
        (0..self.all.len()).map(|number| format!("held:{number}")).zip(self.all.clone()).collect()
    }

    pub(super) async fn with_guards(&self, redlock: &Redlock) {
        for (name, holder) in self.named() {
            let guard = redlock.mutex(name).lock().await.expect("the lock is free");
            tokio::spawn(async move {
                loop {
                    holder.valid_until(Instant::now() + guard.remaining());
                    sleep(Duration::from_millis(50)).await;
                }
            });
        }
    }

    pub(super) async fn with_rslock(&self, manager: &LockManager) {
        for (name, holder) in self.named() {
            let lock = manager.lock(name.as_bytes(), LEASE).await.expect("the lock is free");
            let manager = manager.clone();
            tokio::spawn(async move {
                holder.keep(|| async { manager.extend(&lock, LEASE).await.is_ok() }).await;
            });
        }
    }

    /// They have a thread of their own, like another application. Blocks until all have their locks.
    pub(super) fn over_http(&self, addr: SocketAddr) {
        let (all, (sender, acquired)) = (self.named(), mpsc::channel());
        let mut running = self.running.subscribe();
        let hold = async move {
            for (name, holder) in all {
                let lease = LEASE.as_millis();
                let body = format!(r#"{{"key":"{name}","uuid":"holder","lease":{lease}}}"#);
                Connection::open(addr).await.post("/lock/acquire", &body).await;
                tokio::spawn(async move {
                    let renew = || async {
                        Connection::open(addr).await.try_post("/lock/extend", &body).await.is_ok()
                    };
                    holder.keep(renew).await;
                });
            }
            sender.send(()).expect("the caller waits");
            let _ = running.changed().await;
        };
        std::thread::spawn(|| runtime(1).block_on(hold));
        acquired.recv().expect("the locks are free");
    }
}
