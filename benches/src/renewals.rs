//! Holds many locks, and renews them as fast as possible.

use std::sync::Arc;
use std::time::Duration;

use everlock::{AcquireOptions, Grant, Redlock};
use rslock::{Lock, LockManager};
use tokio::task::JoinSet;
use tokio::time::Instant;

use crate::Locker;

const TASKS: usize = 64;
/// No lock expires between its turns.
const LEASE: Duration = Duration::from_mins(4);

enum Held {
    Everlock(Redlock, Box<Grant>),
    Rslock(LockManager, Lock),
}

impl Held {
    async fn acquire(locker: &Locker, key: &str) -> Self {
        match locker {
            Locker::Everlock(client, _) => {
                let grant = client.acquire(key, AcquireOptions::new().lease(LEASE)).await;
                Self::Everlock(client.clone(), grant.expect("the lock is free").into())
            }
            Locker::Rslock(client) => {
                let lock = client.lock(key.as_bytes(), LEASE).await;
                Self::Rslock(client.clone(), lock.expect("the lock is free"))
            }
            Locker::Naive(_) | Locker::Raw(_) | Locker::Etcd(_) => {
                panic!("this client has no renewals")
            }
        }
    }

    async fn renew(&self) {
        match self {
            Self::Everlock(client, grant) => {
                drop(client.extend(&**grant, LEASE).await.expect("it is held"));
            }
            Self::Rslock(client, lock) => {
                drop(client.extend(lock, LEASE).await.expect("it is held"));
            }
        }
    }
}

/// The locks of each of 64 tasks.
pub struct HeldLocks(Vec<Arc<Vec<Held>>>);

impl HeldLocks {
    /// Acquires so many locks whose names have this beginning, and renews each once.
    pub async fn acquire(locker: &Locker, name: &'static str, count: usize) -> Self {
        let of_task = |task| {
            let locker = locker.clone();
            async move {
                let mut all = Vec::new();
                for number in (task..count).step_by(TASKS) {
                    all.push(Held::acquire(&locker, &format!("{name}:{number}")).await);
                }
                Arc::new(all)
            }
        };
        let locks = Self((0..TASKS).map(of_task).collect::<JoinSet<_>>().join_all().await);
        locks.renew().await;
        locks
    }

    /// Renews each lock once. Returns the time for that.
    pub async fn renew(&self) -> Duration {
        let started = Instant::now();
        let of_task = |all: Arc<Vec<Held>>| async move {
            for held in &*all {
                held.renew().await;
            }
        };
        self.0.iter().cloned().map(of_task).collect::<JoinSet<_>>().join_all().await;
        started.elapsed()
    }
}
