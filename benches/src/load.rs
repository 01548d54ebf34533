//! Runs lock cycles on many tasks, and checks every critical section.

use std::slice::from_ref;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, AtomicU64, Ordering};
use std::time::Duration;

use everlock_testkit::{RedisCluster, eventually};
use hdrhistogram::Histogram;
use tokio::task::JoinSet;
use tokio::time::Instant;

use crate::Locker;

/// The results of a run.
#[derive(Clone, Debug)]
pub struct Seen {
    /// The duration of the run.
    pub took: Duration,
    /// The duration of each acquire, in microseconds.
    pub waits: Histogram<u64>,
    /// The number of cycles of each task.
    pub shares: Vec<u64>,
    /// For how long the lock was held. For a semaphore, this is the average of its permits.
    pub held: Duration,
}

/// The tasks of a run, and its end.
#[derive(Clone, Copy, Debug)]
pub struct Contention {
    /// The number of tasks.
    pub tasks: usize,
    /// How long each task holds the lock.
    pub hold: Duration,
    /// The retry delay.
    pub delay: Duration,
    /// The run ends after this time, or after `cycles`.
    pub time: Duration,
    /// The maximum number of cycles.
    pub cycles: u64,
}

impl Contention {
    /// Tasks that release each lock at once, for this time.
    pub fn lasting(tasks: usize, time: Duration) -> Self {
        Self {
            tasks,
            hold: Duration::ZERO,
            delay: Duration::from_millis(1),
            time,
            cycles: u64::MAX,
        }
    }
}

/// Checks that the critical sections of one key don't overlap, and that tokens rise.
#[derive(Debug, Default)]
struct Witness {
    inside: AtomicU32,
    last_token: AtomicU64,
}

impl Witness {
    /// Runs a critical section for `hold`. `token` is `None` for clients without tokens. Returns the time that it
    /// has slept.
    async fn section(&self, token: Option<u64>, hold: Duration, holders: u32) -> Duration {
        let inside = self.inside.fetch_add(1, Ordering::SeqCst);
        assert!(inside < holders, "too many holders at once");
        if let Some(token) = token {
            let last = self.last_token.swap(token, Ordering::SeqCst);
            assert!(token > last, "token {token} after {last}");
        }
        let began = (!hold.is_zero()).then(Instant::now);
        if began.is_some() {
            tokio::time::sleep(hold).await;
        }
        self.inside.fetch_sub(1, Ordering::SeqCst);
        began.map_or(Duration::ZERO, |began| began.elapsed())
    }
}

/// An empty histogram of microseconds.
pub fn histogram() -> Histogram<u64> {
    Histogram::new(3).expect("three digits are possible")
}

/// Runs `cycles` cycles on `tasks` tasks. A cycle is acquire, section and release. Each task has its own key.
pub async fn uncontended(locker: &Locker, tasks: usize, cycles: u64) -> Seen {
    on_own_keys(locker, tasks, 1, cycles).await
}

/// The same, but each task uses this many keys in turn.
pub async fn on_own_keys(locker: &Locker, tasks: usize, keys: usize, cycles: u64) -> Seen {
    let terms = Contention { cycles, ..Contention::lasting(tasks, Duration::MAX) };
    let key = |number: usize| (format!("bench:{number}"), Arc::default());
    run(from_ref(locker), terms, |task| (task * keys..(task + 1) * keys).map(key).collect()).await
}

/// Runs cycles on one key for each task.
pub async fn apart(locker: &Locker, terms: Contention) -> Seen {
    run(from_ref(locker), terms, |task| vec![(format!("bench:{task}"), Arc::default())]).await
}

/// Runs cycles on one key.
pub async fn contended(locker: &Locker, terms: Contention) -> Seen {
    contended_among(from_ref(locker), terms).await
}

/// Runs cycles on one key. The tasks are divided among these separate clients.
pub async fn contended_among(lockers: &[Locker], terms: Contention) -> Seen {
    let witness = Arc::<Witness>::default();
    run(lockers, terms, |_| vec![("bench:one".to_owned(), Arc::clone(&witness))]).await
}

/// Runs cycles. `keys` returns the keys of each task, each with its witness.
async fn run(
    lockers: &[Locker],
    terms: Contention,
    keys: impl Fn(usize) -> Vec<(String, Arc<Witness>)>,
) -> Seen {
    let left = Arc::new(AtomicU64::new(terms.cycles));
    let started = Instant::now();
    let mut running = JoinSet::new();
    for task in 0..terms.tasks {
        let keys = keys(task);
        let (locker, left) = (lockers[task % lockers.len()].clone(), Arc::clone(&left));
        running.spawn(async move {
            let (mut waits, mut held, holders) = (Vec::new(), Duration::ZERO, locker.holders());
            for (key, witness) in keys.iter().cycle() {
                if started.elapsed() >= terms.time || !take(&left) {
                    break;
                }
                let section =
                    async |token| held += witness.section(token, terms.hold, holders).await;
                let wait = locker.cycle(key, terms.delay, section).await;
                waits.push(u64::try_from(wait.as_micros()).unwrap_or(u64::MAX));
            }
            (waits, held / holders)
        });
    }
    let (mut waits, mut shares, mut held) = (histogram(), Vec::new(), Duration::ZERO);
    while let Some(done) = running.join_next().await {
        let (of_task, time) = done.expect("a task does not fail");
        held += time;
        shares.push(of_task.len() as u64);
        for wait in of_task {
            waits += wait;
        }
    }
    Seen { took: started.elapsed(), waits, shares, held }
}

fn take(left: &AtomicU64) -> bool {
    let one = |left: u64| left.checked_sub(1);
    left.try_update(Ordering::Relaxed, Ordering::Relaxed, one).is_ok()
}

/// Waits until no lock is left on any node. Other keys may stay.
pub async fn nothing_left(nodes: &RedisCluster) {
    let lock = |key: &String| !key.contains('~') && !key.starts_with("fence:");
    let clean = eventually(Duration::from_secs(8), || async {
        let mut servers = nodes.servers().iter();
        servers.all(|node| !node.keys().iter().any(lock))
    });
    assert!(clean.await, "a lock was left behind");
}
