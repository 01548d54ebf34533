//! The specification accepts a correct history, and finds each mutation of it.

use everlock_testkit::history::{Ceiling, Event, Held, Kind, Rule, Schedule, Stopped, check};

fn held(owner: &str, kind: Kind, from: u64, until: u64) -> Held {
    let (key, owner, token) = ("k".to_owned(), owner.to_owned(), Some(from));
    Held { key, owner, kind, token, asked: from - 5, from, until, renewed: 0, permits: Vec::new() }
}

/// Each token is the time of its grant.
fn correct() -> Vec<Held> {
    let permits = |of, take| Kind::Permits { of, take };
    vec![
        held("writer", Kind::Write, 10, 20),
        held("reader", Kind::Read, 20, 40),
        held("upgrader", Kind::Upgradable, 30, 50),
        held("upgrader", Kind::Write, 50, 60),
        Held { permits: vec![1, 2], ..held("two", permits(3, 2), 70, 90) },
        Held { permits: vec![3], ..held("one", permits(5, 1), 80, 90) },
        Held { renewed: 110, ..held("job", Kind::Write, 100, 120) },
        held("next", Kind::Write, 200, 210),
    ]
}

fn rules(mutate: impl FnOnce(&mut [Held]), more: &[Event]) -> Vec<Rule> {
    let mut holds = correct();
    mutate(&mut holds);
    let events: Vec<_> = holds.into_iter().rev().map(Event::Held).chain(more.to_vec()).collect();
    check(&events).iter().map(|finding| finding.rule).collect()
}

fn with(more: &[Event]) -> Vec<Rule> {
    rules(|_| {}, more)
}

fn unanswered(owner: &str, at: u64, downgrade: bool) -> Event {
    Event::Unanswered { key: "k".into(), owner: owner.into(), at, downgrade }
}

fn revoked(owner: &str, asked: u64, at: u64) -> Event {
    Event::Revoked { key: "k".into(), owner: owner.into(), asked, at }
}

#[test]
fn a_correct_history_has_no_findings() {
    assert_eq!(with(&[]), []);
}

#[test]
fn each_kind_of_second_holder_is_found() {
    let mutations: [fn(&mut [Held]); 7] = [
        |holds| holds[0].until = 21,
        |holds| holds[1].until = 51,
        |holds| holds[1].kind = Kind::Upgradable,
        |holds| holds[5].kind = Kind::Permits { of: 5, take: 2 },
        |holds| holds[5].kind = Kind::Permits { of: 2, take: 1 },
        |holds| holds[5].permits = vec![2],
        |holds| holds[6].until = 201,
    ];
    for (index, mutation) in mutations.into_iter().enumerate() {
        assert_eq!(rules(mutation, &[]), [Rule::Exclusion], "mutation {index}");
    }
}

#[test]
fn each_kind_of_token_out_of_order_is_found() {
    let mutations: [fn(&mut [Held]); 5] = [
        |holds| holds[2].token = Some(19),
        |holds| holds[3].token = Some(29),
        // These have asked before the earlier grant.
        |holds| (holds[7].asked, holds[7].token) = (1, Some(99)),
        |holds| (holds[1].asked, holds[1].token) = (1, Some(9)),
        |holds| (holds[5].asked, holds[5].token) = (69, Some(70)),
    ];
    for (index, mutation) in mutations.into_iter().enumerate() {
        assert_eq!(rules(mutation, &[]), [Rule::TokenOrder], "mutation {index}");
    }
    assert_eq!(rules(|holds| (holds[5].asked, holds[5].token) = (69, Some(65)), &[]), []);
}

#[test]
fn an_unanswered_release_excuses_only_later_acquisitions_of_its_owner() {
    let overlap = |event| rules(|holds| holds[6].until = 201, &[event]);
    assert_eq!(overlap(unanswered("job", 90, false)), []);
    assert_eq!(overlap(unanswered("job", 99, false)), [Rule::Exclusion]);
    assert_eq!(overlap(unanswered("one", 90, false)), [Rule::Exclusion]);
    let tokens = rules(|holds| holds[6].token = Some(1), &[unanswered("job", 90, false)]);
    assert_eq!(tokens, [Rule::TokenOrder]);
}

#[test]
fn an_unanswered_downgrade_excuses_a_reader_but_no_writer() {
    assert_eq!(rules(|holds| holds[0].until = 21, &[unanswered("writer", 1, true)]), []);
    let writers = rules(|holds| holds[6].until = 201, &[unanswered("job", 90, true)]);
    assert_eq!(writers, [Rule::Exclusion]);
}

#[test]
fn only_a_revocation_or_its_owner_ends_a_minimum_early() {
    // It may be 250 ms short.
    let minimum = |end: u64| Event::Minimum {
        key: "k".into(),
        owner: "job".into(),
        from: 100,
        until: end + 250_000,
    };
    assert_eq!(with(&[minimum(200)]), []);
    assert_eq!(with(&[minimum(201)]), [Rule::MinimumHold]);
    assert_eq!(with(&[minimum(201), Event::Clocks { spread: 1 }]), []);
    assert_eq!(with(&[minimum(201), revoked("job", 150, 160)]), []);
    assert_eq!(with(&[minimum(201), Event::Revoking { key: "k".into(), at: 150 }]), []);
    assert_eq!(with(&[minimum(201), revoked("one", 85, 86)]), [Rule::MinimumHold]);
    let ended = |owner: &str, at| Event::MinimumEnded {
        key: "k".into(),
        owner: owner.into(),
        at,
        keeps: 0,
    };
    assert_eq!(with(&[minimum(201), ended("job", 150)]), []);
    for other in [ended("job", 99), ended("job", 201), ended("one", 150)] {
        assert_eq!(with(&[minimum(201), other]), [Rule::MinimumHold]);
    }
    let keeps =
        |keeps| Event::MinimumEnded { key: "k".into(), owner: "job".into(), at: 150, keeps };
    assert_eq!(with(&[minimum(201), keeps(1_000)]), []);
    assert_eq!(with(&[minimum(201), keeps(1_000_000)]), [Rule::MinimumHold]);
}

#[test]
fn a_renewal_after_a_revocation_is_found() {
    assert_eq!(with(&[revoked("job", 101, 109)]), [Rule::Revocation]);
    assert_eq!(with(&[revoked("job", 101, 111)]), []);
    assert_eq!(with(&[revoked("job", 99, 109)]), [], "it may have revoked an earlier acquisition");
}

#[test]
fn not_held_is_false_within_the_validity() {
    let denied = |at| Event::Denied { key: "k".into(), owner: "job".into(), at, valid_until: 120 };
    assert_eq!(with(&[denied(119)]), [Rule::FalseNotHeld]);
    assert_eq!(with(&[denied(120)]), []);
    let (key, owner) = ("k".into(), "job".into());
    assert_eq!(
        with(&[Event::DowngradeDenied { key, owner, at: 119, valid_until: 120 }]),
        [Rule::FalseNotHeld]
    );
}

#[test]
fn a_request_for_several_keys_is_denied_with_any_that_an_unanswered_release_has_ended() {
    let denied = |key: &str, at| Event::Denied {
        key: key.into(),
        owner: "job".into(),
        at,
        valid_until: 120,
    };
    let unanswered =
        || Event::Unanswered { key: "also".into(), owner: "job".into(), at: 95, downgrade: false };
    assert_eq!(with(&[unanswered(), denied("k", 119), denied("also", 119)]), []);
    assert_eq!(with(&[unanswered(), denied("k", 119), denied("also", 118)]), [Rule::FalseNotHeld]);
}

#[test]
fn only_a_pause_during_its_renewals_excuses_a_loss() {
    assert_eq!(with(&[lost(), Event::Pause { of: Stopped::All, from: 105, until: 115 }]), []);
    assert_eq!(
        with(&[lost(), Event::Pause { of: Stopped::All, from: 105, until: 110 }]),
        [Rule::LostHolder]
    );
    assert_eq!(with(&[lost(), Event::Fault { at: 115 }]), [Rule::LostHolder]);
}

#[test]
fn a_released_lock_must_be_free() {
    let probed = |free, restarted| Event::Probed { key: "k".into(), at: 300, free, restarted };
    let stays =
        |until| Event::MayStay { key: "k".into(), owner: "job".into(), is_attempt: false, until };
    let (fault, left) = (|| Event::Fault { at: 1 }, || Event::KeyLeft { key: "k".into(), at: 300 });
    assert_eq!(with(&[fault(), probed(true, true)]), []);
    assert_eq!(with(&[fault(), probed(false, false)]), [Rule::Blocked]);
    assert_eq!(with(&[fault(), probed(false, true), stays(300)]), [Rule::BlockedAfterRestart]);
    assert_eq!(with(&[fault(), probed(false, true), stays(301)]), []);
    assert_eq!(with(&[fault(), left()]), [Rule::KeyLeft]);
    assert_eq!(with(&[left()]), [Rule::KeyLeft]);
}

#[test]
fn only_overlapping_faults_may_lose_or_leave_locks() {
    use Rule::*;

    let counted = [LostHolder, FalseNotHeld, Blocked, BlockedAfterRestart, KeyLeft];
    let others = [Exclusion, TokenOrder, MinimumHold, Revocation, WrongError, Starved];
    for rule in counted.into_iter().chain(others) {
        assert_eq!(Schedule::Overlapping.only_counts(rule), counted.contains(&rule), "{rule:?}");
        assert!(!Schedule::OneAtATime.only_counts(rule) && !Schedule::NoFault.only_counts(rule));
    }
}

#[test]
fn a_short_run_may_have_twice_the_rate_of_a_long_one() {
    assert_eq!([49, 1_000, 2_000, 5_000].map(|it| Ceiling::SEEDS.allowed(it)), [0, 20, 20, 50]);
}

#[test]
fn only_holds_that_renew_raise_the_ceiling_above_five() {
    assert_eq!([0, 5_999, 6_000, 20_000].map(|it| Ceiling::of_holds(it, 57_986)), [5, 5, 6, 20]);
    assert_eq!([499, 1_000, 3_000].map(|it| Ceiling::of_holds(it, it)), [0, 2, 5]);
}

fn lost() -> Event {
    Event::Lost { key: "k".into(), owner: "job".into(), since: 110, at: 120 }
}

#[test]
fn a_holder_that_was_revoked_may_lose_its_lock() {
    assert_eq!(with(&[lost(), revoked("job", 111, 112)]), []);
    assert_eq!(with(&[lost(), revoked("next", 111, 112)]), [Rule::LostHolder]);
    assert_eq!(with(&[lost(), revoked("job", 121, 122)]), [Rule::LostHolder]);
}

fn refused(code: &str, from: u64, until: u64) -> Event {
    Event::Refused { key: "k".into(), owner: "waiter".into(), code: code.into(), from, until }
}

#[test]
fn an_error_needs_a_reason() {
    let (fault, unavailable) = (|| Event::Fault { at: 1 }, || refused("unavailable", 30, 40));
    let converting = |owner: &str, from, until| Event::Converting {
        key: "k".into(),
        owner: owner.into(),
        from,
        until,
    };
    assert_eq!(with(&[fault(), refused("not_a_lock", 30, 40)]), [Rule::WrongError]);
    assert_eq!(with(&[fault(), unavailable()]), []);
    assert_eq!(with(&[unavailable()]), [Rule::WrongError]);
    assert_eq!(with(&[unavailable(), converting("waiter", 20, 25)]), []);
    assert_eq!(with(&[unavailable(), converting("waiter", 30, 40)]), [Rule::WrongError]);
    assert_eq!(with(&[unavailable(), converting("job", 20, 25)]), [Rule::WrongError]);
}

#[test]
fn without_faults_a_waiter_gets_a_lock_that_is_free() {
    let waited = || refused("contended", 0, 500_000);
    assert_eq!(with(&[waited()]), [Rule::Starved]);
    assert_eq!(rules(|holds| holds[7].until = 100_000, &[waited()]), []);
    for reason in [
        Event::Fault { at: 1 },
        Event::MayStay { key: "k".into(), owner: "job".into(), is_attempt: false, until: 100_000 },
        Event::Gathering { key: "k".into(), from: 200_000, until: 210_000 },
    ] {
        assert_eq!(with(&[waited(), reason]), []);
    }
}

#[test]
fn other_processes_can_report_holds_as_json() {
    let line = r#"{"event":"held","key":"k","owner":"o","kind":"write","token":10,"asked":5,"from":10,"until":20}"#;
    let event: Event = serde_json::from_str(line).unwrap();
    assert_eq!(event, Event::Held(held("o", Kind::Write, 10, 20)));
}
