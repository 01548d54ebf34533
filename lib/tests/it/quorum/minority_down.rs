//! Hazard: a minority of dead or hung nodes makes requests fail, or slows them down.
//!
//! Two of five real servers fail during a load test.

use everlock::internal::DEFAULT_NODE_TIMEOUT;

use crate::support::prelude::*;

/// Enough to measure a success rate of 99.99 %: one request may fail.
const ACQUIRES: usize = 10_000;
const MAY_FAIL: usize = ACQUIRES / 10_000;
const TASKS: usize = 8;

/// Makes two nodes fail.
type Trouble = fn(&RedisCluster, &[FaultProxy]);

/// Acquires and releases `ACQUIRES` locks without contention. `trouble` begins after a tenth of them. Returns
/// the median and the 99th percentile of the time to acquire a lock.
async fn load(name: &str, trouble: Trouble) -> [Duration; 2] {
    let cluster = RedisCluster::start(5);
    let (links, client) = behind_proxies(&cluster, MINUTE).await;
    let tasks = (0..TASKS).map(async |task| {
        let mut took = Vec::new();
        for number in 0..ACQUIRES / TASKS {
            if task == 0 && number == ACQUIRES / TASKS / 10 {
                trouble(&cluster, &links);
            }
            let options = AcquireOptions::new().lease(MINUTE);
            let started = Instant::now();
            let acquired = client.acquire(format!("{name}-{task}-{number}"), options);
            let acquired = acquired.await;
            let elapsed = started.elapsed();
            let is_done = match acquired {
                Ok(grant) => client.release(&grant).await.is_ok(),
                Err(_) => false,
            };
            took.push(if is_done { elapsed } else { Duration::MAX });
        }
        took
    });
    let mut took = join_all(tasks).await.concat();
    took.sort_unstable();
    let failed = took.iter().filter(|took| **took == Duration::MAX).count();
    let times = [took[took.len() / 2], took[took.len() * 99 / 100]];
    println!("{name}: {failed} failed, median and 99th percentile {times:?}");
    assert!(failed <= MAY_FAIL, "{name}: {failed} failed");
    times
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn two_dead_or_hung_nodes_of_five_delay_few_requests() {
    let [_, healthy] = load("healthy", |_, _| {}).await;
    let troubles: [(&str, Trouble); 4] = [
        ("killed", |nodes, _| {
            nodes.kill(1);
            nodes.kill(3);
        }),
        ("stopped", |nodes, _| {
            nodes.pause(0);
            nodes.pause(4);
        }),
        ("stalled links", |_, links| {
            links[2].both(Flow::Stall);
            links[3].both(Flow::Stall);
        }),
        ("one killed, one silent", |nodes, links| {
            nodes.kill(0);
            links[1].requests(Flow::Swallow);
        }),
    ];
    for (name, trouble) in troubles {
        let [median, slow] = load(name, trouble).await;
        let most = healthy + DEFAULT_NODE_TIMEOUT;
        assert!(slow <= most, "{name}: {slow:?}, at most {most:?}");
        // Most requests do not wait for hung nodes.
        assert!(median < DEFAULT_NODE_TIMEOUT, "{name}: {median:?}");
    }
}
