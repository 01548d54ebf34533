//! Rules for the guard: a node that may have lost data does not vote until the maximum lease has passed.

use std::time::Duration;

use everlock::internal::NewLease;
use everlock::protocol::Vote;
use everlock::testing::{DataLoss, MarkerCommand, Op};

use super::{
    Bench, DISCOVERY, LEASE, MAX_LEASE, Make, SHORT_MAX_LEASE, SLACK, cluster, fenced, leased,
    plain,
};

const BRIEF: Duration = Duration::from_millis(50);

/// Checks that the node is guarded. Returns the remaining time, and whether the round holds the lock there.
#[track_caller]
fn guarded(vote: &Vote) -> (Option<Duration>, bool) {
    match vote {
        Vote::Guarded { remaining, taken } => (*remaining, *taken),
        other => panic!("the node is not guarded: {other:?}"),
    }
}

impl Bench {
    /// Acquires for a short time. The token is the present time, as in clients.
    async fn acquire_now(&self, by: &str) -> Vote {
        let now = self.now().await.as_micros();
        let attempt = self.attempt(by, 1, now - self.base);
        self.ask(plain(leased(attempt, BRIEF / 2))).await
    }

    /// Waits until the node votes.
    async fn until_it_votes(&self) {
        let started = self.now().await;
        loop {
            let vote = self.ask(Op::Ping).await;
            if vote == Vote::Pong {
                return;
            }
            guarded(&vote);
            let waited = self.now().await.saturating_since(started);
            assert!(waited < 3 * SHORT_MAX_LEASE + DISCOVERY, "the guard does not end");
            self.pass(BRIEF).await;
        }
    }
}

pub async fn an_inactive_node_does_not_vote(make: Make<'_>) {
    let bench = Bench::unmarked(make, false).await;
    for phase in ["no marker", "prepared"] {
        for vote in [bench.set("a", 1, 1).await, bench.acquire("a", 1, 2).await] {
            // The client undoes this, like every failed attempt.
            assert_eq!(guarded(&vote), (None, true), "{phase}");
        }
        let lease = NewLease::AtLeast(LEASE);
        for vote in [
            bench.set("b", 2, 3).await,
            bench.acquire("b", 2, 3).await,
            bench.extend("a", 3, lease).await,
            bench.extend("b", 3, lease).await,
            bench.ask(Op::Ping).await,
        ] {
            assert_eq!(guarded(&vote), (None, false), "{phase}");
        }
        bench.release("a", 3).await;
        let prepare =
            MarkerCommand::Prepare { cluster: cluster(MAX_LEASE), nonce: "1".into(), over: None };
        bench.mark(prepare).await;
    }
}

pub async fn a_guarded_node_still_releases_and_undoes(make: Make<'_>) {
    // The guard and the lease must not end while the server restarts.
    let long = Duration::from_mins(1);
    let bench = Bench::open_with(make, long, false).await;
    let attempt = leased(bench.attempt("a", 1, 10), long);
    assert_eq!(bench.ask(attempt).await, Vote::Granted);
    bench.subject.restart();
    bench.guard(long, false).await;
    let longer = NewLease::AtLeast(LEASE);
    assert!(guarded(&bench.ask(Op::Ping).await).0.is_some());
    assert!(guarded(&bench.extend("a", 11, longer).await).0.is_some());
    assert!(!guarded(&bench.acquire("b", 2, 11).await).1);
    assert_eq!(bench.holder().await.as_deref(), Some("a"));
    assert!(matches!(bench.release("b", 12).await, Vote::Held { .. }));
    let since = Some(bench.number(10));
    assert_eq!(bench.release("a", 12).await, Vote::Released { since });
    assert!(guarded(&bench.set("b", 3, 13).await).1);
    assert!(bench.undo("b", 3, 13).await);
}

pub async fn a_node_waits_for_the_maximum_lease_after_a_loss(make: Make<'_>) {
    for keeps_data in [true, false] {
        let bench = Bench::open_with(make, SHORT_MAX_LEASE, false).await;
        assert_eq!(bench.acquire_now("a").await, Vote::Granted);
        let before = bench.now().await;
        if keeps_data {
            bench.subject.restart();
        } else {
            bench.subject.forget();
        }
        guarded(&bench.acquire_now("b").await);
        bench.guard(SHORT_MAX_LEASE, false).await;
        guarded(&bench.acquire_now("b").await);
        bench.begin_wait().await;
        bench.until_it_votes().await;
        let waited = bench.now().await.saturating_since(before);
        assert!(waited >= SHORT_MAX_LEASE, "voted after {waited:?}");
    }
}

pub async fn a_durable_node_votes_after_a_restart(make: Make<'_>) {
    let bench = Bench::open_with(make, SHORT_MAX_LEASE, true).await;
    let attempt = leased(bench.attempt("a", 1, 1), SHORT_MAX_LEASE);
    assert_eq!(bench.ask(attempt).await, Vote::Granted);
    bench.subject.restart();
    let before = bench.now().await;
    let marker = bench.guard(SHORT_MAX_LEASE, true).await;
    assert!(marker.voting_from <= before, "no wait");
    assert_eq!(bench.ask(Op::Ping).await, Vote::Pong);
    // The node still has the lock, or at least its token.
    let low = fenced(bench.attempt("b", 2, 2), bench.token(1));
    let vote = bench.ask(low).await;
    let knows = matches!(vote, Vote::Held { .. } | Vote::Unfenced { floor: Some(_) });
    assert!(knows, "{vote:?}");
}

pub async fn a_guard_begins_at_the_start_of_the_server(make: Make<'_>) {
    let bench = Bench::open_with(make, SHORT_MAX_LEASE, false).await;
    bench.subject.restart();
    let longer_ago = bench.mark(MarkerCommand::Read).await.time.minus(2 * SHORT_MAX_LEASE);
    let guard = MarkerCommand::Guard(DataLoss {
        cluster: cluster(SHORT_MAX_LEASE),
        started: Some(longer_ago),
        durable: false,
        nodes_time: None,
    });
    let state = bench.mark(guard).await;
    let from = state.marker.expect("the node has a marker").voting_from;
    assert!(from <= state.time.plus(SHORT_MAX_LEASE + SLACK), "no guard is longer");
    assert!(from >= longer_ago.plus(SHORT_MAX_LEASE));
}

pub async fn a_later_client_does_not_change_a_guard(make: Make<'_>) {
    for durable in [false, true] {
        let bench = Bench::open_with(make, SHORT_MAX_LEASE, durable).await;
        bench.subject.forget();
        bench.guard(SHORT_MAX_LEASE, false).await;
        let mut left = bench.begin_wait().await;
        let first = bench.guard(SHORT_MAX_LEASE, durable).await;
        assert_eq!(first.nonce, None, "the node is active");
        if durable {
            bench.subject.restart();
        }
        for _ in 0..3 {
            bench.pass(BRIEF).await;
            let later = bench.guard(SHORT_MAX_LEASE, durable).await;
            left = left.saturating_sub(BRIEF);
            assert_eq!(guarded(&bench.ask(Op::Ping).await).0, Some(left));
            assert_eq!(later.floor_base, first.floor_base);
        }
    }
}

pub async fn small_steps_back_of_a_clock_add_up(make: Make<'_>) {
    let bench = Bench::open(make).await;
    let mut votes = vec![bench.ask(Op::Ping).await];
    while votes.last() == Some(&Vote::Pong) && votes.len() < 20 {
        bench.subject.step_back(Duration::from_millis(1_900));
        votes.push(bench.ask(Op::Ping).await);
    }
    assert!(votes.len() > 2, "a small step is tolerated: {votes:?}");
    assert!(matches!(votes.last(), Some(Vote::Guarded { .. })), "{votes:?}");
}
