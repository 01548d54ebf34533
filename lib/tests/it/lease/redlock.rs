//! Hazard: a lease over a quorum of nodes that breaks the contract of leases.

use everlock::lease::{Lease as _, LeaseOptions};

use crate::support::leases::QuorumSubject;
use crate::support::prelude::*;

async fn over_a_quorum() -> QuorumSubject {
    QuorumSubject::new().await
}

everlock_testkit::lease_contract!(over_a_quorum);

#[tokio::test(start_paused = true)]
async fn the_status_of_the_lock_shows_the_owner_of_the_lease() {
    let (_world, client) = simulated(3).await;
    let options = LeaseOptions::builder("lease", "node-a#1").build().unwrap();
    let lease = client.lease(options).unwrap();
    assert!(lease.acquire().await.unwrap());
    let holder = client.status("lease").await.unwrap().holder.unwrap();
    assert_eq!(holder.note.as_deref(), Some("node-a#1"));
}
