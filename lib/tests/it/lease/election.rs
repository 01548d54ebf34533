//! Hazard: a former leader that continues its work. Runs the examples and checks their results.

#[path = "../../../examples/leader_election.rs"]
mod leader_election;
#[path = "../../../examples/split_brain.rs"]
mod split_brain;

use everlock::lease::memory::MemoryLeases;
use everlock::lease::{Lease, LeaseOptions};
use leader_election::campaign;
use tokio_util::sync::CancellationToken;

use crate::support::prelude::*;

#[tokio::test]
async fn the_examples_succeed() {
    let leading = leader_election::demonstrate(ms(700));
    let (lines, tokens) = tokio::join!(leading, split_brain::demonstrate());
    assert!(lines.unwrap() >= 3, "each of the three contenders writes");
    let [minor, major] = tokens.unwrap();
    assert!(minor < major);
}

/// Decrements the count when the work is dropped.
struct Runs<'a>(&'a AtomicUsize);
impl Drop for Runs<'_> {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::SeqCst);
    }
}

#[tokio::test]
async fn work_stops_with_the_leadership_and_restarts_with_a_higher_token() {
    let leases = MemoryLeases::new();
    let options = LeaseOptions::builder("one", "only").ttl(SECOND);
    let lease = leases.lease(options.build().unwrap());
    let stop = CancellationToken::new();
    let (running, tokens) = (AtomicUsize::new(0), Mutex::new(Vec::new()));
    let work = async |token| {
        assert_eq!(running.fetch_add(1, Ordering::SeqCst), 0, "one at a time");
        let _runs = Runs(&running);
        tokens.lock().unwrap().push(token);
        std::future::pending::<()>().await;
    };
    tokio::join!(campaign(&lease, &stop, work), async {
        for term in 1..=3 {
            let started = async || tokens.lock().unwrap().len() >= term;
            assert!(eventually(SETTLED, started).await);
            assert_eq!(running.load(Ordering::SeqCst), 1);
            if term < 3 {
                leases.revoke("one");
            }
        }
        stop.cancel();
    });
    assert_eq!(running.load(Ordering::SeqCst), 0);
    let next = LeaseOptions::builder("one", "next").build().unwrap();
    assert!(!lease.check_alive() && leases.lease(next).acquire().await.unwrap());
    let tokens = tokens.into_inner().unwrap();
    assert!(tokens.is_sorted_by(|one, other| one < other), "{tokens:?}");
}
