//! Hazard: thousands of holders need the server at the same time, and their client lets too few or too many through.

use std::time::Duration;

use everlock::cluster::Limits;
use everlock::{AcquireOptions, Error, Guard, Redlock};
use futures_util::future::join_all;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};

use super::short_pause::{Deployment, by_receipt};
use crate::time::simulate;

const LEASE: Duration = Duration::from_secs(10);

/// Renews a lock like a client of the proxy. Returns whether a renewal that began after `time` has succeeded.
async fn outlives(proxy: &Redlock, name: String, time: Instant) -> bool {
    let grant = proxy.acquire(name, AcquireOptions::new().lease(LEASE)).await.unwrap();
    let (mut end, mut pause) = (grant.valid_until(), LEASE / 3);
    loop {
        sleep(pause).await;
        let asked = Instant::now();
        match proxy.extend(by_receipt(&grant).valid_until(end), LEASE).await {
            Ok(_) if asked > time => return true,
            Ok(extension) => (end, pause) = (extension.valid_until(), LEASE / 3),
            Err(Error::Unavailable { .. }) => pause = LEASE / 10,
            Err(_) => return false,
        }
    }
}

#[test]
fn two_thousand_distant_holders_with_short_leases_outlive_a_flush() {
    simulate(async {
        let deployment = Deployment::open("init=30s", Limits::new()).await;
        let proxy = deployment.client(50).await;
        let (flush, mut holders) = (Instant::now() + LEASE / 2, JoinSet::new());
        for number in 0..2_000 {
            let proxy = proxy.clone();
            holders.spawn(async move {
                sleep(LEASE / 3 * number / 2_000).await;
                outlives(&proxy, format!("lock-{number}"), flush + LEASE).await
            });
        }
        sleep(LEASE / 2).await;
        deployment.flush();
        assert_eq!(holders.join_all().await.into_iter().filter(|is_held| !is_held).count(), 0);
    });
}

#[test]
fn ten_thousand_guards_are_released_at_once() {
    simulate(async {
        let deployment = Deployment::open("init=30s", Limits::new()).await;
        let client = deployment.client(1).await;
        let lock = |number| client.lock(format!("lock-{number}"), AcquireOptions::new());
        let guards = join_all((0..10_000).map(lock)).await.into_iter().map(Result::unwrap);
        let results = guards.map(Guard::release).collect::<JoinSet<_>>().join_all().await;
        let errors: Vec<_> = results.into_iter().filter_map(Result::err).collect();
        assert!(errors.is_empty(), "{} errors, such as: {}", errors.len(), errors[0]);
    });
}
