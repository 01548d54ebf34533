//! Rules for releasing a lock and for publishing the release to waiters.

use everlock::internal::NewLease;
use everlock::protocol::Vote;
use everlock::testing::{Op, RoundId};

use super::{Bench, LEASE, Make, PATIENCE, Releases, assert_about, held, owner};

pub async fn a_release_keeps_a_newer_lock(make: Make<'_>) {
    let bench = Bench::open(make).await;
    bench.set("a", 1, 5).await;
    let newer = |step| Vote::Newer { number: bench.number(step) };
    assert_eq!(bench.release("a", 4).await, newer(5));
    bench.acquire("a", 2, 7).await;
    assert_eq!(bench.release("a", 6).await, newer(7));
    bench.extend("a", 9, NewLease::AtLeast(LEASE)).await;
    assert_eq!(bench.release("a", 8).await, newer(9));
    // A late extension does not lower the number of the lock.
    bench.extend("a", 6, NewLease::AtLeast(LEASE)).await;
    assert_eq!(bench.release("a", 8).await, newer(9));
    let since = Some(bench.number(5));
    assert_eq!(bench.release("a", 9).await, Vote::Released { since });
}

pub async fn a_release_without_a_lock_raises_the_highest_token(make: Make<'_>) {
    let bench = Bench::open(make).await;
    assert_eq!(bench.release("a", 3).await, Vote::Absent);
    // So an acquire of the owner that arrives after its release does not count.
    let floor = |step| Vote::Unfenced { floor: Some(bench.token(step)) };
    assert_eq!(bench.acquire("a", 1, 3).await, floor(3));
    let (remaining, since) = held(&bench.release("b", 9).await);
    assert_about(remaining, LEASE);
    assert_eq!(since, Some(bench.number(3)));
    assert_eq!(bench.holder().await.as_deref(), Some("a"));
    bench.undo("a", 1, 3).await;
    assert_eq!(bench.acquire("b", 2, 9).await, floor(9));
}

pub async fn a_release_of_any_number_leaves_the_lock_free(make: Make<'_>) {
    let bench = Bench::open(make).await;
    let release = || super::release(bench.resource.clone(), owner("a"), u64::MAX, false);
    bench.set("a", 1, 1).await;
    assert_eq!(bench.ask(release()).await, Vote::Released { since: Some(bench.number(1)) });
    assert_eq!(bench.ask(release()).await, Vote::Absent);
    assert_eq!(bench.acquire("b", 2, 2).await, Vote::Granted);
}

pub async fn releases_are_published_on_request(make: Make<'_>) {
    let bench = Bench::open(make).await;
    let mut releases = Releases::subscribe(&bench).await;
    let release = async |by: &str, step, publish| {
        let (resource, up_to) = (bench.resource.clone(), bench.number(step));
        let release =
            Op::Release { lock: resource, owner: owner(by), up_to, publish, tombstone: true };
        bench.ask(release).await
    };
    let undo = async |request, step, publish| {
        let round_id = RoundId::new(bench.number(step), request);
        let resource = bench.resource.clone();
        let undo = Op::Undo { lock: resource, owner: owner("a"), round_id, publish };
        bench.ask(undo).await
    };
    bench.set("a", 1, 1).await;
    undo(1, 1, false).await;
    bench.set("a", 2, 2).await;
    release("a", 2, false).await;
    bench.set("a", 3, 3).await;
    release("b", 4, true).await;
    release("a", 2, true).await;
    undo(2, 2, true).await;
    release("a", 5, true).await;
    bench.set("a", 6, 6).await;
    undo(6, 6, true).await;
    // A release without a lock is published too, since other nodes may have had the lock.
    release("a", 7, true).await;
    // Messages arrive in order, so any other message would be among them.
    for step in [5, 6, 7] {
        assert_eq!(releases.next().await, Some(bench.number(step)));
    }
    let Releases { mut receiver, subscription } = releases;
    drop(subscription);
    release("a", 8, true).await;
    // The node drops the callback. It may deliver a release that arrives at the same time.
    let ended = async { while receiver.recv().await.is_some() {} };
    let ended = tokio::time::timeout(PATIENCE, ended).await;
    ended.expect("the subscription ends");
}
