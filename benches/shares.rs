//! Acquires and releases a plain lock, a read lock and a permit on five Redis nodes, beside other holders.
//!
//! The first group has the time of each kind. The speed of a machine changes from one benchmark to the next. So in the
//! second group, a reader or a permit takes turns with a plain lock, and each sample is the ratio of their rates.
//!
//! Each sample checks that every cycle succeeds at its first attempt, and that tokens rise.

use std::time::Duration;

use criterion::measurement::{Measurement, ValueFormatter};
use criterion::{
    BenchmarkId, Criterion, SamplingMode, Throughput, criterion_group, criterion_main,
};
use everlock::{AcquireOptions, FencingToken, Guard, Redlock};
use everlock_benches::{LEASE, connect, runtime};
use everlock_testkit::RedisCluster;
use tokio::time::Instant;

const OTHER_HOLDERS: [u32; 2] = [1, 1_000];
/// The semaphore has this many permits besides those of the other holders.
const FREE_PERMITS: u32 = 10;
/// The cycles of one turn. They take longer than deferred requests wait, so each kind pays for its own.
const TURN: u64 = 100;

/// One kind of lock, beside its other holders.
struct Case {
    kind: &'static str,
    name: String,
    options: AcquireOptions,
    others: u32,
}

impl Case {
    /// A plain lock, a reader and a permit.
    fn all(others: u32) -> [Self; 3] {
        let plain = AcquireOptions::new().lease(LEASE);
        let (reader, permit) =
            (plain.clone().shared(), plain.clone().permits(others + FREE_PERMITS));
        [("plain", plain), ("reader", reader), ("permit", permit)].map(|(kind, options)| Self {
            kind,
            name: format!("bench:{kind}:{others}"),
            options,
            others,
        })
    }

    /// Starts the other holders, which renew their locks. Those of a plain lock have other names.
    async fn hold(&self, redlock: &Redlock) -> Vec<Guard> {
        let mut held = Vec::new();
        for other in 0..self.others {
            let suffix = if self.kind == "plain" { format!(":{other}") } else { String::new() };
            let guard = redlock.lock(format!("{}{suffix}", self.name), self.options.clone());
            held.push(guard.await.expect("there is room"));
        }
        held
    }

    async fn cycle(&self, redlock: &Redlock, cycles: u64) -> Duration {
        let (started, mut last) = (Instant::now(), FencingToken::ZERO);
        for _ in 0..cycles {
            let grant = redlock.acquire(&self.name, self.options.clone().retries(0)).await;
            let grant = grant.expect("there is room");
            assert!(grant.token() > last, "tokens rise");
            last = grant.token();
            redlock.release(&grant).await.expect("the lock is held");
        }
        started.elapsed()
    }

    /// This kind's rate divided by that of `plain`, while they take this many turns each.
    async fn rate_against(&self, plain: &Self, redlock: &Redlock, turns: u64) -> f64 {
        let (mut own, mut other) = (Duration::ZERO, Duration::ZERO);
        for _ in 0..turns {
            other += plain.cycle(redlock, TURN).await;
            own += self.cycle(redlock, TURN).await;
        }
        other.div_duration_f64(own)
    }
}

async fn release(held: Vec<Guard>) {
    for guard in held {
        guard.release().await.expect("the others have kept their locks");
    }
}

fn times(criterion: &mut Criterion) {
    let (runtime, nodes) = (runtime(1), RedisCluster::start(5));
    let redlock = &runtime.block_on(connect(nodes.urls()));
    let mut group = criterion.benchmark_group("other holders");
    group.throughput(Throughput::Elements(1)).sample_size(20);
    for case in OTHER_HOLDERS.into_iter().flat_map(Case::all) {
        let held = runtime.block_on(case.hold(redlock));
        group.bench_function(BenchmarkId::new(case.kind, case.others), |bencher| {
            bencher.to_async(&runtime).iter_custom(|cycles| case.cycle(redlock, cycles));
        });
        runtime.block_on(release(held));
    }
    group.finish();
}

/// Measures a ratio. Criterion calls it a time, and takes a higher one for a regression.
struct Ratio;

impl Measurement for Ratio {
    type Intermediate = ();
    type Value = f64;

    fn start(&self) {}

    fn end(&self, (): ()) -> f64 {
        unreachable!("only `iter_custom` measures a ratio")
    }

    fn add(&self, one: &f64, other: &f64) -> f64 {
        one + other
    }

    fn zero(&self) -> f64 {
        0.0
    }

    fn to_f64(&self, value: &f64) -> f64 {
        *value
    }

    fn formatter(&self) -> &dyn ValueFormatter {
        self
    }
}

impl ValueFormatter for Ratio {
    fn scale_values(&self, _: f64, _: &mut [f64]) -> &'static str {
        "× plain"
    }

    fn scale_throughputs(&self, _: f64, _: &Throughput, _: &mut [f64]) -> &'static str {
        "× plain"
    }

    fn scale_for_machines(&self, _: &mut [f64]) -> &'static str {
        "ratio"
    }
}

fn ratios(criterion: &mut Criterion<Ratio>) {
    let (runtime, nodes) = (runtime(1), RedisCluster::start(5));
    let redlock = &runtime.block_on(connect(nodes.urls()));
    let mut group = criterion.benchmark_group("rate in turns");
    group.sampling_mode(SamplingMode::Flat).sample_size(20);
    for [plain, shared @ ..] in OTHER_HOLDERS.map(Case::all) {
        for case in &shared {
            let held = runtime.block_on(case.hold(redlock));
            group.bench_function(BenchmarkId::new(case.kind, case.others), |bencher| {
                // Criterion divides the value by the number of turns.
                bencher.to_async(&runtime).iter_custom(async |turns| {
                    let count = u32::try_from(turns).expect("a turn takes milliseconds");
                    case.rate_against(&plain, redlock, turns).await * f64::from(count)
                });
            });
            runtime.block_on(release(held));
        }
    }
    group.finish();
}

criterion_group!(benches, times);
criterion_group! {
    name = in_turns;
    config = Criterion::default().with_measurement(Ratio);
    targets = ratios
}
criterion_main!(benches, in_turns);
