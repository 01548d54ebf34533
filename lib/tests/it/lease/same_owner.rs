//! Hazard: a lease takes the lock of a valid holder that has the name of its owner.

use everlock::lease::memory::MemoryLeases;
use everlock::lease::{AcquireResult, Backend as _, Lease, LeaseOptions};

use crate::support::prelude::*;

const TTL: Duration = Duration::from_secs(4);

fn options() -> LeaseOptions {
    LeaseOptions::named("r", "web-1").ttl(TTL).build().unwrap()
}

/// The lock of a term that nothing renews, since its process has died.
fn term_of_a_dead_process(ttl: Duration) -> AcquireOptions {
    once().lease(ttl).owner(OwnerId::fresh().with_note("web-1").unwrap())
}

#[tokio::test]
async fn a_mutex_whose_note_is_the_owner_of_a_lease_keeps_its_lock() {
    for nodes in [1, 3] {
        let (cluster, client) = real_for_a_crowd(nodes).await;
        let lease = client_in_a_crowd(&cluster).await.lease(options()).unwrap();
        // Only the first one could be an earlier term.
        for time in [TTL, MINUTE] {
            let guard = client.mutex("r").note("web-1").lease(time).lock().await.unwrap();
            assert!(!lease.acquire().await.unwrap(), "two holders");
            assert!(guard.is_valid() && !lease.check_alive());
            guard.release().await.unwrap();
        }
        assert!(lease.acquire().await.unwrap());
    }
}

#[tokio::test]
async fn one_acquire_gives_a_restarted_owner_its_lease_once_the_earlier_term_has_ended() {
    let restart = async |nodes, has_dead_node, has_gap| {
        let (cluster, client) = real_for_a_crowd(nodes).await;
        let lease = client_in_a_crowd(&cluster).await.lease(options()).unwrap();
        let earlier = client.acquire("r", term_of_a_dead_process(TTL)).await.unwrap();
        held_everywhere(&cluster, &earlier).await;
        if has_gap {
            cluster[1].command(&["DEL", "r"]);
        }
        if has_dead_node {
            cluster.kill(0);
        }
        assert!(lease.acquire().await.unwrap(), "{nodes} {has_dead_node} {has_gap}");
        assert!(lease.check_alive() && !earlier.is_valid(), "two holders");
        lease.release().await.unwrap();
    };
    let ways = [(1, false, false), (3, false, false), (3, true, false), (3, true, true)];
    join_all(ways.map(|(nodes, dead, gap)| restart(nodes, dead, gap))).await;
}

#[tokio::test(start_paused = true)]
async fn a_restarted_owner_waits_for_its_earlier_term_in_memory() {
    let started = Instant::now();
    let leases = MemoryLeases::with_clock(Arc::new(TokioClock::new(started)));
    assert!(matches!(leases.backend(&options()).acquire().await, AcquireResult::Won(_)));
    assert!(leases.lease(options()).acquire().await.unwrap());
    assert!((TTL..TTL + ms(50)).contains(&started.elapsed()), "{:?}", started.elapsed());
}
