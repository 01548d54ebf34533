//! Hazard: a lock that stays for longer than its lease after its holder died.
//!
//! A renewal whose response is lost or late is repeated. The repetitions must not add up.

use everlock::lease::{Lease as _, LeaseOptions};

use crate::support::prelude::*;

const LEASE: Duration = Duration::from_secs(2);

#[tokio::test]
async fn renewals_whose_responses_are_lost_or_late_do_not_add_up() {
    tokio::join!(
        never_above_one_lease(Flow::Swallow),
        // Later than the client's timeout.
        never_above_one_lease(Flow::Delay(LEASE / 3)),
    );
}

/// Holds a lock and a lease while responses meet this fault.
async fn never_above_one_lease(responses: Flow) {
    let cluster = RedisCluster::start(3);
    let (links, client) = behind_proxies(&cluster, MINUTE).await;
    let options = AcquireOptions::new().lease(LEASE);
    let _guard = client.lock("guard", options).await.unwrap();
    let options = LeaseOptions::builder("lease", "owner").ttl(LEASE);
    let lease = client.lease(options.build().unwrap()).unwrap();
    assert!(lease.acquire().await.unwrap());
    let started = Instant::now();
    for link in &links {
        link.replies(responses);
    }
    let most = i64::try_from(LEASE.as_millis()).unwrap();
    let mut left = Vec::new();
    while started.elapsed() < LEASE * 3 / 4 {
        sleep(ms(20)).await;
        left.clear();
        for server in cluster.servers() {
            let locks = locks_on(server).into_iter();
            left.extend(locks.map(|key| (server.ttl_ms(&key), key)));
        }
        let too_long = left.iter().find(|(left, _)| *left > most);
        assert_eq!(too_long, None, "{responses:?}");
    }
    // A quarter of the lease would be left without a renewal.
    let renewed = |name: &str| {
        let mut left = left.iter().filter(|(_, key)| key == name);
        left.any(|(left, _)| *left > 600)
    };
    assert!(renewed("guard") && renewed("lease"), "{left:?}");
}
