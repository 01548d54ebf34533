//! Acquires and releases a plain lock, a read lock and a permit on five Redis nodes, beside other holders.
//!
//! Each sample checks that every cycle succeeds at its first attempt, and that tokens rise.

use std::time::Duration;

use criterion::{BenchmarkId, Criterion, Throughput, criterion_group, criterion_main};
use everlock::{AcquireOptions, FencingToken, Redlock};
use everlock_benches::{LEASE, connect, runtime};
use everlock_testkit::RedisCluster;
use tokio::time::Instant;

/// The semaphore has this many permits besides those of the other holders.
const FREE_PERMITS: u32 = 10;

async fn cycle(redlock: &Redlock, name: &str, options: &AcquireOptions, cycles: u64) -> Duration {
    let (started, mut last) = (Instant::now(), FencingToken::ZERO);
    for _ in 0..cycles {
        let grant = redlock.try_acquire(name, options.clone()).await.expect("there is room");
        assert!(grant.token() > last, "tokens rise");
        last = grant.token();
        redlock.release(&grant).await.expect("the lock is held");
    }
    started.elapsed()
}

fn shares(criterion: &mut Criterion) {
    let (runtime, nodes) = (runtime(1), RedisCluster::start(5));
    let redlock = &runtime.block_on(connect(nodes.urls()));
    let mut group = criterion.benchmark_group("other holders");
    group.throughput(Throughput::Elements(1)).sample_size(20);
    let plain = AcquireOptions::new().lease(LEASE);
    for others in [1, 1_000] {
        let permit = plain.clone().permits(others + FREE_PERMITS);
        for (kind, options) in
            [("plain", &plain), ("reader", &plain.clone().shared()), ("permit", &permit)]
        {
            let name = &format!("bench:{kind}:{others}");
            // The other holders of a plain lock have other names. All of them renew their locks.
            let name_of =
                |other| if kind == "plain" { format!("{name}:{other}") } else { name.clone() };
            let lock = |other| runtime.block_on(redlock.lock(name_of(other), options.clone()));
            let held: Vec<_> =
                (0..others).map(|other| lock(other).expect("there is room")).collect();
            group.bench_function(BenchmarkId::new(kind, others), |bencher| {
                bencher
                    .to_async(&runtime)
                    .iter_custom(|cycles| cycle(redlock, name, options, cycles));
            });
            for guard in held {
                runtime.block_on(guard.release()).expect("the others have kept their locks");
            }
        }
    }
    group.finish();
}

criterion_group!(benches, shares);
criterion_main!(benches);
