//! Rules for acquiring a lock and for undoing an acquire.

use std::time::Duration;

use everlock::protocol::Vote;
use everlock::testing::Op;

use super::{Bench, LEASE, MAX_LEASE, Make, assert_about, held, leased, plain};

pub async fn a_free_lock_is_granted(make: Make<'_>) {
    let bench = Bench::open(make).await;
    for (number, is_plain) in [(1, true), (11, false)] {
        assert_eq!(bench.holder().await, None);
        let attempt = bench.attempt("a", number, number);
        let attempt = if is_plain { plain(attempt) } else { attempt };
        assert_eq!(bench.ask(attempt).await, Vote::Granted);
        let vote = bench.acquire("b", number + 1, number + 1).await;
        let (remaining, since) = held(&vote);
        assert_about(remaining, LEASE);
        assert_eq!(since, Some(bench.number(number)));
        let resource = bench.resource.clone();
        let found = bench.ask(Op::Inspect { lock: resource }).await;
        assert!(
            matches!(&found, Vote::Holder { owner, since: of, remaining: Some(_) }
                if &**owner == "a" && *of == since),
            "{found:?}"
        );
        bench.release("a", number + 2).await;
    }
}

pub async fn plain_commands_do_not_change_a_held_lock(make: Make<'_>) {
    let bench = Bench::open(make).await;
    bench.set("a", 1, 1).await;
    assert_eq!(bench.set("b", 2, 2).await, Vote::Exists);
    assert_eq!(bench.set("a", 3, 3).await, Vote::Exists);
    assert_eq!(held(&bench.acquire("b", 4, 4).await).1, Some(bench.number(1)));
    assert!(bench.undo("a", 1, 1).await, "only the first round acquired it");
}

pub async fn an_expired_lock_is_free(make: Make<'_>) {
    let bench = Bench::open(make).await;
    let lease = Duration::from_millis(100);
    bench.ask(leased(bench.attempt("a", 1, 1), lease)).await;
    bench.pass(lease + Duration::from_millis(20)).await;
    assert_eq!(bench.holder().await, None);
    assert_eq!(bench.release("a", 2).await, Vote::Absent);
    assert_eq!(bench.set("b", 2, 3).await, Vote::Granted);
}

pub async fn a_repeated_acquire_keeps_the_longer_lease(make: Make<'_>) {
    let bench = Bench::open(make).await;
    let second = Duration::from_secs(1);
    bench.ask(leased(bench.attempt("a", 1, 1), second)).await;
    let leases = [(second / 20, second), (MAX_LEASE, MAX_LEASE)];
    for (step, (lease, expected)) in (2..).zip(leases) {
        let again = leased(bench.attempt("a", step, step), lease);
        assert_eq!(bench.ask(again).await, Vote::Granted);
        let (remaining, since) = held(&bench.acquire("b", 9, 9).await);
        assert_about(remaining, expected);
        assert_eq!(since, Some(bench.number(1)));
    }
    let floor = Some(bench.token(3));
    let late = bench.acquire("a", 4, 3).await;
    assert_eq!(late, Vote::Unfenced { floor }, "another request has this token");
}

pub async fn an_undo_deletes_only_the_lock_of_its_round(make: Make<'_>) {
    let bench = Bench::open(make).await;
    bench.set("a", 1, 5).await;
    for (by, request, step) in [("a", 2, 5), ("a", 1, 4), ("a", 1, 6), ("b", 1, 5)] {
        let deleted = bench.undo(by, request, step).await;
        assert!(!deleted, "{by} {request} {step}");
    }
    assert!(bench.undo("a", 1, 5).await);
    assert_eq!(bench.holder().await, None);
    assert!(!bench.undo("a", 1, 5).await);
    assert_eq!(bench.set("b", 2, 6).await, Vote::Granted);
}

pub async fn an_undo_keeps_a_lock_of_two_requests(make: Make<'_>) {
    let bench = Bench::open(make).await;
    bench.set("a", 1, 1).await;
    bench.acquire("a", 2, 2).await;
    assert!(!bench.undo("a", 1, 1).await);
    assert!(!bench.undo("a", 2, 2).await);
    assert_eq!(bench.holder().await.as_deref(), Some("a"));
    let since = Some(bench.number(1));
    assert_eq!(bench.release("a", 3).await, Vote::Released { since });
}

pub async fn a_later_attempt_of_a_request_replaces_the_earlier_one(make: Make<'_>) {
    let bench = Bench::open(make).await;
    bench.set("a", 1, 1).await;
    assert_eq!(bench.acquire("a", 1, 3).await, Vote::Granted);
    assert!(!bench.undo("a", 1, 1).await);
    assert!(bench.undo("a", 1, 3).await);
    // A late attempt does not lower the number of the lock.
    bench.set("a", 1, 5).await;
    bench.acquire("a", 1, 4).await;
    let number = bench.number(5);
    assert_eq!(bench.release("a", 4).await, Vote::Newer { number });
}
