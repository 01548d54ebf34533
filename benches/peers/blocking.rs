//! Threads without a runtime: the blocking client, beside rslock in `block_on`.

use std::iter::from_fn;
use std::thread::scope;
use std::time::Duration;

use everlock::clock::{Clock as _, SystemClock};
use everlock::{Redlock, blocking};
use everlock_benches::{Locker, runtime};
use everlock_testkit::{InitialiseNew as _, RedisCluster};

use crate::table::{Figures, Table};
use crate::{Plan, RSLOCK_DELAY};

pub(crate) const TITLE: &str = "Blocking threads";

/// Takes the lock with this name, and releases it.
type Cycle<'a> = &'a (dyn Fn(&str) + Sync);

pub(crate) fn run(plan: Plan) -> Vec<Table> {
    let (plan, nodes, runtime) = (plan.in_short_turns(), RedisCluster::start(1), runtime(2));
    let builder = Redlock::builder().node_urls(nodes.urls()).initialise_new(None);
    let client: blocking::Redlock = builder.connect_blocking().expect("the node is up");
    let own = |name: &str| {
        let guard = client.mutex(name).lock().expect("the lock is acquired");
        guard.release().expect("the lock can be released");
    };
    let rslock = Locker::rslock(nodes.urls(), RSLOCK_DELAY);
    let peer = |name: &str| _ = runtime.block_on(rslock.cycle(name, RSLOCK_DELAY, async |_| ()));
    let clients: [(_, Cycle<'_>); 2] = [("everlock", &own), ("rslock", &peer)];
    let mut rows = Vec::new();
    for (load, threads, length) in
        [("1 thread", 1, 8), ("16 threads", 16, 8), ("16 threads, long names", 16, 900)]
    {
        let names: Vec<_> = (0..threads).map(|thread| format!("bench:{thread:length$}")).collect();
        let measure = async |cycle: &Cycle<'_>| measure(*cycle, &names, plan.time);
        rows.extend(runtime.block_on(plan.compare(&nodes, load, &clients, measure)));
    }
    vec![Table {
        title: TITLE,
        about: "Each thread acquires and releases its own key on one server. rslock has no blocking \
                calls, so its threads use `block_on`. A long name has about 900 bytes.",
        rows,
    }]
}

/// Runs one thread for each name.
fn measure(cycle: Cycle<'_>, names: &[String], time: Duration) -> Figures {
    let started = SystemClock.now();
    let passed = || SystemClock.now().saturating_since(started);
    let work = |name| from_fn(|| (passed() < time).then(|| cycle(name))).count();
    let locks: usize = scope(|threads| {
        let all: Vec<_> = names.iter().map(|name| threads.spawn(move || work(name))).collect();
        all.into_iter().map(|thread| thread.join().expect("a thread does not fail")).sum()
    });
    vec![("locks/s", locks as f64 / passed().as_secs_f64())]
}
