//! Each excuse of the specification ends in time. Times are in seconds.

use std::collections::BTreeMap;

use everlock_testkit::history::{Event, Excuse, Held, Kind, Rule, review};

const SECOND: u64 = 1_000_000;

/// The rules that a history breaks, and its excuses.
fn verdict(events: &[Event]) -> (Vec<Rule>, Vec<Excuse>) {
    let review = review(events);
    (review.findings.iter().map(|it| it.rule).collect(), review.excused.into_keys().collect())
}

fn excused(excuse: Excuse) -> (Vec<Rule>, Vec<Excuse>) {
    (Vec::new(), vec![excuse])
}

fn breaks(rule: Rule) -> (Vec<Rule>, Vec<Excuse>) {
    (vec![rule], Vec::new())
}

/// The lock, and its usual owner.
fn names() -> (String, String) {
    ("k".into(), "job".into())
}

/// Its token is the time of its grant.
fn hold(owner: &str, from: u64, until: u64) -> Held {
    Held {
        key: "k".into(),
        owner: owner.into(),
        kind: Kind::Write,
        token: Some(from),
        asked: from * SECOND,
        from: from * SECOND,
        until: until * SECOND,
        renewed: 0,
        permits: Vec::new(),
    }
}

fn held(owner: &str, from: u64, until: u64) -> Event {
    Event::Held(hold(owner, from, until))
}

fn renewed(at: u64) -> Event {
    let ((key, owner), at) = (names(), at * SECOND);
    Event::Succeeded { key, owner, proxy: None, sent: at, at }
}

fn lost(at: u64) -> Event {
    let (key, owner) = names();
    Event::Lost { key, owner, since: (at - 1) * SECOND, at: at * SECOND }
}

fn denied(at: u64) -> Event {
    let (key, owner) = names();
    Event::Denied { key, owner, at: at * SECOND, valid_until: (at + 1) * SECOND }
}

fn revoked(at: u64) -> Event {
    let (key, owner) = names();
    Event::Revoked { key, owner, asked: at * SECOND, at: at * SECOND }
}

fn releasing(at: u64) -> Event {
    let (key, owner) = names();
    Event::Releasing { key, owner, proxy: None, from: at * SECOND, until: at * SECOND }
}

fn acquiring(at: u64, (lease, minimum): (u64, u64), is_answered: bool) -> Event {
    let ((key, owner), at) = (names(), at * SECOND);
    let (lease, minimum) = (lease * SECOND, minimum * SECOND);
    Event::Acquiring { key, owner, from: at, until: at, lease, minimum, is_answered }
}

fn may_stay(until: u64, is_attempt: bool) -> Event {
    let (key, owner) = names();
    Event::MayStay { key, owner, until: until * SECOND, is_attempt }
}

/// A release or a downgrade without `step` that was sent at the beginning.
fn unanswered(downgrade: bool) -> Event {
    let (key, owner) = names();
    Event::Unanswered { key, owner, at: 0, downgrade }
}

/// Its pause lasts 30 s.
const fn data_lost(at: u64, has_reclaims: bool) -> Event {
    let from = at * SECOND;
    Event::DataLost { from, back: from, until: from + 30 * SECOND, has_reclaims }
}

/// The verdict if a node has a value of this owner at 50 s. It has the date of a grant at 1 s, and lasts until the `end`.
fn left(owner: &str, end: u64, more: &[Event]) -> (Vec<Rule>, Vec<Excuse>) {
    let (key, owner, until) = ("k".to_owned(), owner.into(), end.saturating_mul(SECOND));
    let listed = Event::Listed { key: key.clone(), owner, acquisition: Some(1), until };
    verdict(&[more, &[held("job", 1, 9), listed, Event::KeyLeft { key, at: 50 * SECOND }]].concat())
}

#[test]
fn a_lost_release_leaves_a_value_only_for_its_lease_or_its_minimum_hold() {
    let stays = |minimum, end| {
        let lost = Event::WritesLost { from: 8 * SECOND, until: 10 * SECOND };
        left("job", end, &[acquiring(1, (15, minimum), true), releasing(9), lost])
    };
    assert_eq!(stays(0, 76), excused(Excuse::LostRelease));
    assert_eq!(stays(0, 77), breaks(Rule::KeyLeft));
    assert_eq!(stays(3_600, 3_661), excused(Excuse::LostRelease));
    assert_eq!(stays(3_600, 3_662), breaks(Rule::KeyLeft));
    assert_eq!(stays(3_600, u64::MAX), breaks(Rule::KeyLeft));
}

#[test]
fn a_value_without_an_owner_ends_with_the_one_that_may_stay() {
    assert_eq!(left("", 69, &[may_stay(70, false)]), excused(Excuse::UnknownOwner));
    assert_eq!(left("", 70, &[may_stay(70, false)]), breaks(Rule::KeyLeft));
}

#[test]
fn the_date_of_a_grant_stays_only_for_the_lease_of_the_acquire_that_has_taken_it_over() {
    let stays = |end| left("job", end, &[acquiring(10, (5, 0), false), may_stay(3_600, true)]);
    assert_eq!(stays(75), excused(Excuse::UnansweredAcquire));
    assert_eq!(stays(76), breaks(Rule::KeyLeft));
}

#[test]
fn an_unanswered_release_excuses_a_second_holder_only_for_a_minute() {
    for (downgrade, kind) in [(false, Kind::Write), (true, Kind::Read)] {
        let overlap = |at| {
            let rival = Event::Held(Held { kind, ..hold("rival", 70, 80) });
            verdict(&[unanswered(downgrade), held("job", at, 80), rival])
        };
        assert_eq!(overlap(60), excused(Excuse::UnansweredRelease));
        assert_eq!(overlap(61), breaks(Rule::Exclusion));
    }
}

#[test]
fn an_unanswered_release_excuses_no_holder_that_has_renewed_a_minute_later() {
    let rules = |at| verdict(&[unanswered(false), held("job", 1, 90), renewed(at), denied(90)]).0;
    assert_eq!(rules(60), []);
    assert_eq!(rules(61), [Rule::FalseNotHeld]);
}

#[test]
fn a_loss_of_data_excuses_no_holder_that_has_outlived_its_pause() {
    let (key, owner) = names();
    let no_receipt = Event::NoReceipt { key, owner, at: SECOND };
    let promoted = |at| vec![data_lost(10, false), lost(at)];
    let without_receipt = |at| vec![data_lost(10, true), no_receipt.clone(), lost(at)];
    let released = |at| vec![data_lost(10, true), releasing(at), denied(at)];
    for (ending, excuse, rule) in [
        (&promoted as &dyn Fn(u64) -> Vec<Event>, Excuse::Promotion, Rule::LostHolder),
        (&without_receipt, Excuse::NoReceipt, Rule::LostHolder),
        (&released, Excuse::Forgotten, Rule::FalseNotHeld),
    ] {
        let ends =
            |last, at| verdict(&[ending(at), vec![held("job", 1, at), renewed(last)]].concat());
        assert_eq!(ends(40, 65), excused(excuse));
        assert_eq!(ends(41, 50), breaks(rule), "{excuse}");
        assert_eq!(ends(9, 66), breaks(rule), "{excuse}");
    }
}

#[test]
fn a_revocation_excuses_no_loss_after_a_later_renewal() {
    let ends = |last| verdict(&[held("job", 1, 90), revoked(10), renewed(last), lost(90)]);
    assert_eq!(ends(10), excused(Excuse::Revoked));
    assert_eq!(ends(11), breaks(Rule::LostHolder));
}

#[test]
fn a_loss_of_data_excuses_no_revoked_holder_that_has_renewed_before_it() {
    let kept = |first| {
        let held = Event::Held(Held { renewed: 80 * SECOND, ..hold("job", 1, 90) });
        verdict(&[held, revoked(10), renewed(first), data_lost(20, true)])
    };
    assert_eq!(kept(20), excused(Excuse::Forgotten));
    assert_eq!(kept(19), breaks(Rule::Revocation));
}

#[test]
fn a_revocation_ends_no_minimum_hold_that_begins_a_minute_later() {
    for revocation in [Event::Revoking { key: "k".into(), at: 0 }, revoked(0)] {
        let rules = |at| {
            let (key, owner) = names();
            let minimum = Event::Minimum { key, owner, from: at * SECOND, until: 90 * SECOND };
            verdict(&[revocation.clone(), held("job", at, 62), minimum, held("rival", 70, 80)]).0
        };
        assert_eq!(rules(60), []);
        assert_eq!(rules(61), [Rule::MinimumHold]);
    }
}

#[test]
fn a_revocation_explains_an_error_only_in_the_minute_after_it() {
    let rules = |at| {
        let ((key, owner), code, at) = (names(), "unavailable".into(), at * SECOND);
        verdict(&[revoked(10), Event::Refused { key, owner, code, from: at, until: at }]).0
    };
    assert_eq!([10, 70].map(rules), [[], []]);
    assert_eq!([9, 71].map(rules), [[Rule::WrongError]; 2]);
}

#[test]
fn each_hold_counts_once_as_excused_or_as_unexplained() {
    let left = |at| Event::KeyLeft { key: "other".into(), at };
    let holds = [held("job", 1, 9), held("job", 20, 30)];
    let ends = [revoked(5), lost(9), denied(29), lost(30), left(40), left(41)];
    let review = review(&[&holds[..], &ends].concat());
    assert_eq!(review.findings.len(), 4);
    assert_eq!((review.excused, review.unexplained), (BTreeMap::from([(Excuse::Revoked, 1)]), 2));
}
