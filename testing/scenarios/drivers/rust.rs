//! The Rust client of the situations. `../README.md` describes its lines.

use std::io::stdin;
use std::sync::{LazyLock, mpsc};
use std::time::Duration;

use everlock::blocking::Redlock;
use everlock::lease::{Lease as _, LeaseOptions};
use everlock::{Error, Held, LossReason, RedlockBuilder};
use tokio::runtime::{Builder, Runtime};
use tokio::task::{JoinSet, yield_now};
use tokio::time::Instant;

/// The busy application has two workers, and a client with the default node timeout.
static RUNTIME: LazyLock<Runtime> = LazyLock::new(|| {
    Builder::new_multi_thread().worker_threads(2).enable_all().build().expect("a runtime starts")
});
static ASYNC: LazyLock<everlock::Redlock> = LazyLock::new(|| {
    let builder = builder().patience(Duration::from_secs(10));
    RUNTIME.block_on(builder.connect()).expect("the blocking client has connected")
});

fn builder() -> RedlockBuilder {
    let builder = everlock::Redlock::builder().node_urls(std::env::args().skip(2));
    match std::env::var("IDENTITY") {
        Ok(identity) => builder.identity(identity),
        Err(_) => builder,
    }
}

fn main() -> Result<(), Error> {
    let node_timeout = std::env::var("NODE_TIMEOUT").ok().and_then(|it| time(&it));
    let mut builder = builder().node_timeout(node_timeout.unwrap_or(Duration::from_secs(1)));
    let patience = std::env::args().nth(1).and_then(|it| time(&it));
    if let Some(patience) = patience.filter(|it| !it.is_zero()) {
        builder = builder.patience(patience);
    }
    let locks = builder.connect_blocking()?;
    println!("ready");
    serve(&locks, None);
    Ok(())
}

/// Returns the mean number of turns of a task.
async fn backlog(length: Duration) -> u32 {
    const TASKS: u32 = 240;
    let end = Instant::now() + length;
    let work = |_| async move {
        let mut turns = 0;
        while Instant::now() < end {
            std::thread::sleep(Duration::from_millis(5));
            yield_now().await;
            turns += 1;
        }
        turns
    };
    (0..TASKS).map(work).collect::<JoinSet<u32>>().join_all().await.iter().sum::<u32>() / TASKS
}

fn with_lease(name: &str, ttl: Duration, work: impl FnOnce()) -> Result<(), Error> {
    let (client, options) = (&*ASYNC, LeaseOptions::builder(name, "driver").ttl(ttl).build()?);
    let lease = RUNTIME.block_on(async { client.lease(options) })?;
    while !RUNTIME.block_on(lease.acquire()).unwrap_or(false) {
        std::thread::sleep(Duration::from_millis(100));
    }
    work();
    lease.check_alive().then_some(()).ok_or(Error::Lost)
}

fn time(millis: &str) -> Option<Duration> {
    millis.parse().ok().map(Duration::from_millis)
}

fn loss_of(held: &Held) -> LossReason {
    let (sender, loss) = mpsc::channel();
    held.on_lost(move |reason| sender.send(reason).expect("the driver waits"));
    loss.recv().expect("the lock is lost before its release")
}

/// Answers a line about the time limit of the innermost lock. Returns `false` for any other line.
fn serve_limit(line: &str, held: &Held) -> bool {
    if line == "hang" {
        let is_at_limit = loss_of(held) == LossReason::HeldTooLong;
        println!("told {}", if is_at_limit { "time_limit" } else { "other" });
    } else if let Some(limit) = line.strip_prefix("limit ").and_then(time) {
        match held.blocking_set_time_limit(limit) {
            Ok(()) => println!("moved {}", held.remaining().as_millis()),
            Err(error) => println!("{} {error}", error.code()),
        }
    } else {
        return false;
    }
    true
}

fn serve(locks: &Redlock, held: Option<&Held>) {
    loop {
        let mut line = String::new();
        stdin().read_line(&mut line).expect("the input is text");
        if let Some(length) = line.trim().strip_prefix("backlog ").and_then(time) {
            println!("turns {}", RUNTIME.block_on(backlog(length)));
            continue;
        }
        if held.is_some_and(|held| serve_limit(line.trim(), held)) {
            continue;
        }
        let words: Vec<_> = line.split_whitespace().collect();
        let [name, kind, wait, lease, min_hold, ref limit @ ..] = words[..] else { return };
        let name = std::env::var("NAME_PREFIX").map_or_default(|it| it + ":") + name;
        let name = name.as_str();
        // The handles have the same setters, but no common trait.
        macro_rules! with_options {
            ($handle:expr) => {{
                let mut lock =
                    $handle.fifo(kind == "fifo").min_hold(time(min_hold).unwrap_or_default());
                if let Some(lease) = time(lease).filter(|it| !it.is_zero()) {
                    lock = lock.lease(lease);
                }
                if let Some(limit) = limit.first().copied().and_then(time) {
                    lock = lock.time_limit(limit);
                }
                lock.max_wait(time(wait).unwrap_or(Duration::MAX))
            }};
        }
        let work = |held: Option<Held>| {
            println!("held");
            serve(locks, held.as_ref());
            // Rust's error has no reason, so a program asks its lock.
            held.filter(|held| !held.is_valid() && !limit.is_empty()).as_ref().map(loss_of)
        };
        let mut loss = None;
        let section = |held| loss = work(Some(held));
        let outcome = match kind {
            "async" => {
                RUNTIME.block_on(with_options!(ASYNC.mutex(name)).lock()).and_then(|guard| {
                    work(None);
                    guard.is_valid().then_some(()).ok_or(Error::Lost)
                })
            }
            "lease" => with_lease(name, time(lease).unwrap_or_default(), || _ = work(None)),
            "read" => with_options!(locks.rw_lock(name)).with_read(section),
            "permit" => with_options!(locks.semaphore(name, 2)).with_permit(section),
            _ => with_options!(locks.mutex(name)).with_lock(section),
        };
        match outcome {
            Ok(()) => println!("done"),
            Err(Error::Lost) if loss == Some(LossReason::HeldTooLong) => {
                println!("lost at its time limit");
            }
            Err(error @ Error::Contended { .. }) => println!("busy {error}"),
            Err(error) => println!("{} {error}", error.code()),
        }
    }
}
