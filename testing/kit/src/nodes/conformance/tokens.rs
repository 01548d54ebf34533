//! Rules for fencing tokens. A node's grant counts only if the token is higher than all earlier tokens. If
//! the token is lower, the node still sets the lock, and the client must undo that.

use std::time::Duration;

use everlock::FencingToken;
use everlock::protocol::Vote;
use everlock::testing::HEADROOM;
use everlock::testing::prelude::*;

use super::{Bench, LEASE, MAX_LEASE, Make, SHORT_MAX_LEASE, SLACK, fenced, leased, plain};

pub async fn a_token_must_be_higher_than_all_earlier_ones(make: Make<'_>) {
    let bench = Bench::open(make).await;
    bench.set("a", 1, 5).await;
    bench.release("a", 5).await;
    for step in [5, 4] {
        let vote = bench.set("b", 2, step).await;
        assert_eq!(vote, Vote::Unfenced { floor: None }, "{step}");
        assert!(bench.undo("b", 2, step).await, "the lock was set");
        let floor = Some(bench.token(5));
        let vote = bench.acquire("b", 2, step).await;
        assert_eq!(vote, Vote::Unfenced { floor }, "{step}");
        assert!(bench.undo("b", 2, step).await, "the lock was set");
    }
    assert_eq!(bench.set("b", 2, 6).await, Vote::Granted);
}

pub async fn a_token_far_in_the_future_is_rejected(make: Make<'_>) {
    let bench = Bench::open(make).await;
    let beyond = |by: Duration| {
        let now = bench.base + u64::try_from((MAX_LEASE + by).as_micros()).expect("some hours");
        FencingToken::new(now)
    };
    let wild = [beyond(Duration::from_hours(1)), FencingToken::MAX];
    for (step, token) in (1..).zip(wild) {
        let attempt = || fenced(bench.attempt("wild", step, step), token);
        for attempt in [plain(attempt()), attempt()] {
            let vote = bench.ask(attempt).await;
            assert!(matches!(vote, Vote::Unfenced { .. }), "{token}: {vote:?}");
            bench.undo("wild", step, step).await;
        }
    }
    // The script lowers the highest token to one that the tokens of clients reach soon.
    bench.acquire("a", 9, 9).await;
    bench.undo("a", 9, 9).await;
    bench.pass(HEADROOM + MAX_LEASE + SLACK).await;
    let now = FencingToken::new(bench.now().await.as_micros());
    let vote = bench.ask(plain(fenced(bench.attempt("a", 10, 10), now))).await;
    assert_eq!(vote, Vote::Granted);
}

pub async fn tokens_are_kept_for_an_hour(make: Make<'_>) {
    let bench = Bench::open(make).await;
    let ago = |minutes: u64| FencingToken::new(bench.base - minutes * 60_000_000);
    for (step, is_plain) in [(1, true), (2, false)] {
        let old = fenced(bench.attempt("a", step, step), ago(61));
        let old = if is_plain { plain(old) } else { old };
        let Vote::Unfenced { floor: Some(floor) } = bench.ask(old).await else {
            panic!("the node may have deleted a higher token");
        };
        assert!(ago(61) < floor && floor < ago(58), "{floor}");
        bench.undo("a", step, step).await;
    }
    let younger = fenced(bench.attempt("a", 3, 3), ago(58));
    assert_eq!(bench.ask(younger).await, Vote::Granted);
}

pub async fn old_tokens_are_rejected_after_a_data_loss(make: Make<'_>) {
    let bench = Bench::open_with(make, SHORT_MAX_LEASE, false).await;
    // The highest token that the node may have accepted before.
    let highest = FencingToken::new(bench.now().await.plus(SHORT_MAX_LEASE).as_micros());
    let under = |request, token| {
        let attempt = fenced(bench.attempt("a", request, request), token);
        plain(leased(attempt, LEASE / 4))
    };
    assert_eq!(bench.ask(under(1, highest)).await, Vote::Granted);
    bench.subject.forget();
    bench.guard(SHORT_MAX_LEASE, false).await;
    let left = bench.begin_wait().await;
    let base = bench.marker().await.floor_base;
    assert!(base >= highest);
    bench.pass(left + Duration::from_millis(50)).await;
    let vote = bench.ask(under(2, base)).await;
    assert_eq!(vote, Vote::Unfenced { floor: Some(base) });
    bench.undo("a", 2, 2).await;
    assert_eq!(bench.ask(under(3, base.next())).await, Vote::Granted);
}
