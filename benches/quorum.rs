//! Acquires, renews and releases locks on nodes in memory and on Redis, and compares everlock with rslock.
//!
//! Each sample checks that every cycle succeeds, that tokens rise, and that no lock is left.

use std::time::Duration;

use criterion::{BenchmarkId, Criterion, Throughput, criterion_group, criterion_main};
use everlock::Redlock;
use everlock_benches::{HeldLocks, Locker, Way, connect, nothing_left, runtime, uncontended};
use everlock_testkit::RedisCluster;

fn memory(criterion: &mut Criterion) {
    let runtime = runtime(1);
    let mut group = criterion.benchmark_group("quorum in memory");
    group.throughput(Throughput::Elements(1));
    for nodes in [1, 3, 5, 7] {
        let redlock = runtime.block_on(Redlock::builder().memory_nodes(nodes).connect());
        let redlock = redlock.expect("memory nodes can be opened");
        let locker = &Locker::Everlock(redlock, Way::Grants);
        group.bench_function(BenchmarkId::new("nodes", nodes), |bencher| {
            bencher
                .to_async(&runtime)
                .iter_custom(|cycles| async move { uncontended(locker, 1, cycles).await.took });
        });
    }
    group.finish();
}

fn redis(criterion: &mut Criterion) {
    let runtime = runtime(1);
    for count in [1, 3, 5, 7] {
        let nodes = RedisCluster::start(count);
        let redlock = runtime.block_on(connect(nodes.urls()));
        let lockers = [
            ("everlock", Locker::Everlock(redlock.clone(), Way::Grants)),
            ("everlock, dropped guard", Locker::Everlock(redlock, Way::Dropped)),
            ("rslock", Locker::rslock(nodes.urls(), Duration::from_millis(200))),
        ];
        let mut group = criterion.benchmark_group(format!("redis nodes: {count}"));
        group.throughput(Throughput::Elements(1)).sample_size(10);
        for tasks in [1, 8, 64] {
            for (name, locker) in &lockers {
                let id = BenchmarkId::new(*name, format!("{tasks} tasks"));
                group.bench_function(id, |bencher| {
                    bencher.to_async(&runtime).iter_custom(|cycles| async move {
                        uncontended(locker, tasks, cycles).await.took
                    });
                });
            }
        }
        group.finish();
        runtime.block_on(nothing_left(&nodes));
    }
}

fn renewals(criterion: &mut Criterion) {
    const LOCKS: u16 = 10_000;
    let runtime = runtime(1);
    for (on, count) in [("one node", 1), ("five nodes", 5)] {
        let nodes = RedisCluster::start(count);
        let mut group = criterion.benchmark_group(format!("renewals on {on}"));
        group.throughput(Throughput::Elements(LOCKS.into())).sample_size(10);
        for (name, locker) in [
            ("everlock", Locker::Everlock(runtime.block_on(connect(nodes.urls())), Way::Grants)),
            ("rslock", Locker::rslock(nodes.urls(), Duration::from_millis(200))),
        ] {
            let locks = runtime.block_on(HeldLocks::acquire(&locker, name, LOCKS.into()));
            group.bench_function(name, |bencher| bencher.to_async(&runtime).iter(|| locks.renew()));
        }
        group.finish();
    }
}

criterion_group!(benches, memory, redis, renewals);
criterion_main!(benches);
