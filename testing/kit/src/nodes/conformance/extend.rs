//! Rules for extending a lease, and for copying the lock to a node that has lost it.

use std::time::Duration;

use everlock::internal::NewLease;
use everlock::protocol::Vote;
use everlock::testing::Op;

use super::{Bench, LEASE, MAX_LEASE, Make, SHORT_MAX_LEASE, assert_about, held, leased, owner};

const SECOND: Duration = Duration::from_secs(1);

#[track_caller]
fn extended(vote: &Vote) -> (Duration, Option<u64>) {
    match vote {
        Vote::Extended { remaining, since } => (*remaining, *since),
        other => panic!("the lease is not extended: {other:?}"),
    }
}

impl Bench {
    async fn copy(&self, by: &str, step: u64, since: u64) -> Vote {
        self.ask(Op::Copy {
            lock: self.resource.clone(),
            owner: owner(by),
            number: self.number(step),
            acquired_at: self.number(since),
            lease: SHORT_MAX_LEASE,
            min_hold: Duration::ZERO,
        })
        .await
    }
}

pub async fn an_extension_keeps_the_longer_lease(make: Make<'_>) {
    let bench = Bench::open(make).await;
    bench.ask(leased(bench.attempt("a", 1, 1), SECOND)).await;
    let half = SECOND / 2;
    for (lease, expected) in [(1, 2), (1, 2), (5, 5), (5, 5), (3, 5)] {
        let lease = NewLease::AtLeast(lease * half);
        let (remaining, since) = extended(&bench.extend("a", 2, lease).await);
        assert_about(remaining, expected * half);
        assert_eq!(since, Some(bench.number(1)));
    }
    assert_about(held(&bench.acquire("b", 2, 2).await).0, 5 * half);
}

pub async fn an_extension_cannot_exceed_the_maximum_lease(make: Make<'_>) {
    let bench = Bench::open(make).await;
    bench.ask(leased(bench.attempt("a", 1, 1), SECOND)).await;
    let longer = NewLease::LongerBy(SECOND);
    for expected in [2 * SECOND, MAX_LEASE] {
        let vote = bench.extend("a", 2, NewLease::LongerBy(MAX_LEASE)).await;
        let Vote::TooLong { remaining } = vote else { panic!("it is not refused: {vote:?}") };
        assert_about(remaining, expected.saturating_sub(SECOND));
        let (remaining, _) = extended(&bench.extend("a", 2, longer).await);
        assert!(remaining <= MAX_LEASE, "{remaining:?}");
        assert_about(remaining, expected);
    }
    let (remaining, _) = extended(&bench.extend("a", 2, NewLease::AtLeast(2 * MAX_LEASE)).await);
    assert!(remaining <= MAX_LEASE, "{remaining:?}");
}

pub async fn only_the_holder_can_extend(make: Make<'_>) {
    let bench = Bench::open(make).await;
    let lease = Duration::from_millis(100);
    bench.ask(leased(bench.attempt("a", 1, 1), lease)).await;
    bench.pass(lease + Duration::from_millis(20)).await;
    for lease in [NewLease::AtLeast(LEASE), NewLease::LongerBy(LEASE)] {
        assert_eq!(bench.extend("a", 2, lease).await, Vote::Absent);
    }
    bench.ask(leased(bench.attempt("a", 3, 3), SECOND)).await;
    let vote = bench.extend("b", 4, NewLease::AtLeast(LEASE)).await;
    let (remaining, since) = held(&vote);
    assert_about(remaining, SECOND);
    assert_eq!(since, Some(bench.number(3)));
}

pub async fn an_undo_keeps_an_extended_lock(make: Make<'_>) {
    let bench = Bench::open(make).await;
    bench.set("a", 1, 1).await;
    extended(&bench.extend("a", 2, NewLease::AtLeast(SECOND)).await);
    assert!(!bench.undo("a", 1, 1).await);
    assert_eq!(bench.holder().await.as_deref(), Some("a"));
}

pub async fn a_copy_restores_a_lost_lock(make: Make<'_>) {
    let bench = Bench::open(make).await;
    assert_eq!(bench.copy("a", 5, 1).await, Vote::Granted);
    let (remaining, since) = held(&bench.acquire("b", 2, 9).await);
    assert_about(remaining, SHORT_MAX_LEASE);
    assert_eq!(since, Some(bench.number(1)));
    assert!(!bench.undo("a", 1, 1).await);
    let number = bench.number(5);
    assert_eq!(bench.release("a", 4).await, Vote::Newer { number });
    assert_eq!(bench.copy("b", 9, 9).await, Vote::Exists, "a holds it");
    assert_eq!(bench.holder().await.as_deref(), Some("a"));
}

pub async fn a_copy_ignores_the_token_of_a_failed_rival(make: Make<'_>) {
    let bench = Bench::open(make).await;
    bench.set("b", 9, 9).await;
    assert!(bench.undo("b", 9, 9).await);
    assert_eq!(bench.copy("a", 5, 1).await, Vote::Granted);
}

pub async fn a_copy_keeps_the_owners_lock_from_its_undo(make: Make<'_>) {
    let bench = Bench::open(make).await;
    bench.set("a", 1, 1).await;
    assert_eq!(bench.copy("a", 5, 3).await, Vote::Granted);
    assert!(!bench.undo("a", 1, 1).await);
    let (remaining, since) = held(&bench.acquire("b", 2, 9).await);
    assert_about(remaining, LEASE);
    assert_eq!(since, Some(bench.number(1)));
}

pub async fn a_copy_does_not_restore_a_released_lock(make: Make<'_>) {
    let bench = Bench::open(make).await;
    bench.set("a", 1, 1).await;
    bench.release("a", 4).await;
    bench.release("a", 6).await;
    assert_eq!(bench.copy("a", 5, 1).await, Vote::Absent, "released later");
    assert_eq!(bench.copy("a", 6, 1).await, Vote::Absent, "released then");
    assert_eq!(bench.copy("a", 7, 1).await, Vote::Granted);
    bench.subject.forget();
    assert_eq!(bench.copy("a", 8, 1).await, Vote::Absent, "no marker");
    bench.guard(MAX_LEASE, false).await;
    assert_eq!(bench.holder().await, None);
    // A node that has recorded its loss takes copies, and its rebuild deletes those of released locks.
    assert_eq!(bench.copy("a", 8, 1).await, Vote::Granted);
}
