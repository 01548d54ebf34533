//! Rules for the clock record in the marker of a node.

use std::time::Duration;

use everlock::operator::Cause;
use everlock::protocol::Vote;
use everlock::testing::{Baseline, ClockRecord, ClockStep, ClockUpdate, Marker, MarkerCommand, Op};

use super::{Bench, DISCOVERY, Make, SHORT_MAX_LEASE, SLACK, cluster};

impl Bench {
    async fn baseline(&self, offset: i64) -> Baseline {
        let at = self.now().await;
        let width = 300;
        Baseline { offset, width, at }
    }

    async fn note(&self, from: Option<Baseline>, baseline: Baseline, step: ClockStep) -> Marker {
        let command = MarkerCommand::Clock(ClockUpdate { from, baseline, step });
        let state = self.mark(command).await;
        state.marker.expect("the node is active")
    }
}

async fn opened(make: Make<'_>) -> Bench {
    Bench::open_with(make, SHORT_MAX_LEASE, false).await
}

pub async fn an_inactive_node_has_no_baseline(make: Make<'_>) {
    let bench = Bench::unmarked(make, false).await;
    let baseline = bench.baseline(7).await;
    let step = ClockStep::Refresh;
    let note = MarkerCommand::Clock(ClockUpdate { from: None, baseline, step });
    assert_eq!(bench.mark(note.clone()).await.marker, None);
    let prepare = MarkerCommand::Prepare {
        cluster: cluster(SHORT_MAX_LEASE),
        nonce: "nonce".into(),
        over: None,
    };
    let prepared = bench.mark(prepare).await.marker.expect("it is prepared");
    assert_eq!(prepared.clock, ClockRecord::default());
    assert_eq!(bench.mark(note).await.marker, Some(prepared));
}

pub async fn a_baseline_follows_drift_without_a_guard(make: Make<'_>) {
    let bench = opened(make).await;
    let before = bench.marker().await;
    let first = bench.baseline(-3_600_000_000_123).await;
    let noted = bench.note(None, first, ClockStep::First).await;
    let clock = ClockRecord { first: Some(first), baseline: Some(first) };
    assert_eq!(noted, Marker { clock, ..before });
    let second = bench.baseline(-3_600_000_001_000).await;
    let noted = bench.note(Some(first), second, ClockStep::Refresh).await;
    assert_eq!(noted.clock.first, Some(first));
    assert_eq!(noted.clock.baseline, Some(second));
    assert_eq!(bench.marker().await, noted);
    assert_eq!(bench.ask(Op::Ping).await, Vote::Pong);
}

pub async fn a_clock_jump_starts_one_guard(make: Make<'_>) {
    let bench = opened(make).await;
    let before = bench.marker().await;
    let (baseline, by) = (bench.baseline(59_900_000).await, 59_900_000);
    let noted = bench.note(None, baseline, ClockStep::Jumped { by }).await;
    assert_eq!(noted.cause, Some(Cause::Jumped { by }));
    assert_eq!(noted.clock.baseline, Some(baseline));
    assert_eq!(noted.clock.first, Some(baseline));
    assert_eq!(noted.floor_base, before.floor_base, "no token was lost");
    let vote = bench.ask(Op::Ping).await;
    assert!(matches!(vote, Vote::Guarded { .. }), "{vote:?}");
    let (jumped, first) = (ClockStep::Jumped { by }, ClockStep::First);
    for step in [jumped, ClockStep::Refresh, first] {
        let late = bench.note(None, bench.baseline(1).await, step).await;
        assert_eq!(late, noted, "{step:?}");
    }
    let left = bench.begin_wait().await;
    assert!(left <= SHORT_MAX_LEASE + DISCOVERY + SLACK);
    bench.pass(left + Duration::from_millis(5)).await;
    assert_eq!(bench.ask(Op::Ping).await, Vote::Pong);
    // The clock jumps again, and this client has seen the first jump.
    let (from, by) = (bench.marker().await.clock.baseline, -by);
    let second = bench.note(from, baseline, ClockStep::Jumped { by }).await;
    assert!(second.voting_from > noted.voting_from);
    assert_eq!(second.cause, Some(Cause::Jumped { by }));
}

pub async fn the_first_baseline_after_a_loss_starts_the_guard_again(make: Make<'_>) {
    let bench = opened(make).await;
    bench.subject.forget();
    let lost = bench.guard(SHORT_MAX_LEASE, false).await;
    bench.pass(Duration::from_millis(20)).await;
    let baseline = bench.baseline(1).await;
    let noted = bench.note(None, baseline, ClockStep::First).await;
    assert_eq!(noted.clock.baseline, Some(baseline));
    assert!(noted.voting_from > lost.voting_from);
    let late = bench.baseline(2).await;
    let late = bench.note(None, late, ClockStep::First).await;
    assert_eq!(late, noted, "another client was first");
}

pub async fn only_a_data_loss_deletes_the_baseline(make: Make<'_>) {
    let bench = opened(make).await;
    let baseline = bench.baseline(5).await;
    let before = bench.note(None, baseline, ClockStep::Refresh).await;
    bench.subject.restart();
    let restarted = bench.guard(SHORT_MAX_LEASE, false).await;
    assert_eq!(restarted.clock, before.clock);
    assert_eq!(restarted.cause, Some(Cause::Restarted));
    bench.subject.forget();
    let lost = bench.guard(SHORT_MAX_LEASE, false).await;
    assert_eq!(lost.clock, ClockRecord::default());
    assert_eq!(lost.cause, Some(Cause::Lost));
}
