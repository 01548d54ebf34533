//! The checks fail the runs that they should.

use super::*;
use crate::pauses::Target;
use everlock_testkit::TempDir;
use everlock_testkit::history::{Hold, Kind};

const SECOND: u64 = 1_000_000;

fn facts(seconds: u64) -> Facts {
    Facts {
        seed: 1,
        from: SECOND,
        until: SECOND + seconds * SECOND,
        majority: false,
        schedule: Schedule::OneAtATime,
        quorum: 3,
        takes_free_names: false,
        allows_outages: false,
        pauses: Vec::new(),
        crashed: Vec::new(),
        tallies: Tallies {
            fenced: Tally { accepted: 1_000, lost: Vec::new() },
            ..Tallies::default()
        },
        journal: Journal { faults: vec![0..10, 20..30], ..Journal::default() },
    }
}

fn notes(acquired: impl IntoIterator<Item = u64>) -> Notes {
    Notes {
        acquired: acquired.into_iter().collect(),
        renewals: vec![1..2, 11..12],
        ..Notes::default()
    }
}

#[test]
fn frequent_locks_pass() {
    let often = notes((10..310).map(|tenth| tenth * SECOND / 10));
    assert_eq!(often.longest_gap(&facts(30)), SECOND / 10);
    assert_eq!(often.too_little(&facts(30)), [""; 0]);
}

#[test]
fn a_long_time_without_a_lock_fails_the_run() {
    for silent in [0..20, 10..30, 20..40] {
        let at = (10..410).map(|tenth| tenth * SECOND / 10);
        let gappy = notes(at.filter(|at| !silent.contains(&(at / SECOND - 1))));
        assert_eq!(gappy.too_little(&facts(40)).len(), 1, "{silent:?}");
    }
    assert_eq!(notes([]).too_little(&facts(40)).len(), 2);
}

#[test]
fn new_locks_must_follow_each_pause_of_a_single_node() {
    let mut facts = facts(80);
    facts.journal.without_locks = vec![SECOND..36 * SECOND, 41 * SECOND..76 * SECOND];
    let from = |second: u64| (0..40).map(move |tenth| second * SECOND + tenth * SECOND / 10);
    assert_eq!(notes(from(37).chain(from(77))).too_little(&facts), [""; 0]);
    for second in [37, 77] {
        assert_eq!(notes(from(second)).too_little(&facts).len(), 1, "{second}");
    }
}

#[test]
fn rare_locks_fail_the_run() {
    let rare = notes((1..=30).step_by(2).map(|second| second * SECOND));
    assert_eq!(rare.too_little(&facts(30)).len(), 1);
}

fn held(owner: &str, at: u64, token: u64) -> Note {
    let hold = Hold {
        client: 1,
        resource: 0,
        owner: owner.into(),
        token,
        asked: at,
        acquired: at + 1,
        valid_until: at + 2 * SECOND,
        released: None,
    };
    Note::Held { hold, kind: Kind::Write, permit: None, fresh: true }
}

/// A folder with the records of one client.
fn recorded(notes: &[Note]) -> TempDir {
    let folder = TempDir::new("chaos");
    let file = record::Notes::create(&folder.path().join("1"));
    for note in notes.iter().chain([&Note::Renewed { from: 1, until: 2 }]) {
        file.add(note);
    }
    folder
}

#[test]
fn a_release_by_owner_ends_all_grants_of_the_owner() {
    let released = Note::Freed {
        resource: 0,
        owner: "a".into(),
        token: crate::client::Http::RELEASES_UP_TO,
        at: 2 * SECOND + 2,
    };
    let folder = recorded(&[held("a", SECOND, 1), held("a", 2 * SECOND, 2), released]);
    let holds = Notes::gather(folder.path()).holds;
    assert_eq!(holds.len(), 2);
    let ended = |hold: &Held| hold.until == 2 * SECOND + 2;
    assert!(holds.iter().all(ended), "{holds:?}");
}

#[test]
fn violations_set_the_exit_code() {
    let passes = |notes: [Note; 2], majority| {
        let facts = Facts { majority, ..facts(2) };
        pass(&facts, recorded(&notes).path()) == ExitCode::SUCCESS
    };
    let in_turn = [held("a", SECOND, 1), held("b", 4 * SECOND, 2)];
    assert!(passes(in_turn, false));
    let at_once = || [held("a", SECOND, 1), held("b", 2 * SECOND, 2)];
    assert!(!passes(at_once(), false));
    assert!(passes(at_once(), true), "not checked with --majority");
    let falling = [held("a", SECOND, 2), held("b", 4 * SECOND, 1)];
    assert!(!passes(falling, false));
}

#[test]
fn readers_and_permits_conflict_only_by_their_number_or_with_a_writer() {
    let passes = |holders: [(Kind, Option<u32>); 2]| {
        let mut notes = [held("a", SECOND, 1), held("b", 2 * SECOND, 2)];
        for (note, holder) in notes.iter_mut().zip(holders) {
            let Note::Held { kind, permit, .. } = note else { unreachable!() };
            (*kind, *permit) = holder;
        }
        pass(&facts(2), recorded(&notes).path()) == ExitCode::SUCCESS
    };
    for kind in [Kind::Read, Kind::Permits { of: 2, take: 1 }] {
        assert!(passes([(kind, Some(1)), (kind, Some(2))]));
        assert!(!passes([(kind, Some(1)), (kind, Some(1))]));
        assert!(!passes([(kind, Some(2)), (Kind::Write, None)]));
    }
}

#[test]
fn a_lost_lock_fails_the_run_unless_its_holder_was_paused() {
    let passes = |paused| {
        let (kind, detail) = (OutageKind::Expired, String::new());
        let (client, waits) = (Some(1), Vec::new());
        let lost = Note::Outage(Outage { kind, from: 0, until: 4 * SECOND, client, waits, detail });
        let pause = Pause { cause: Cause::Injected, target: Target::Client(1), time: 0..paused };
        let notes = [held("a", SECOND, 1), lost, held("b", 4 * SECOND, 2)];
        pass(&Facts { pauses: vec![pause], ..facts(2) }, recorded(&notes).path())
            == ExitCode::SUCCESS
    };
    assert_eq!([0, 2 * SECOND].map(passes), [false, true]);
}

#[test]
fn only_overlapping_faults_may_lose_locks_and_only_up_to_the_ceiling() {
    let passes = |schedule, kind, losses, renewing: u64| {
        let (waits, detail) = (Vec::new(), String::new());
        let lost = Outage { kind, from: 0, until: 4 * SECOND, client: Some(1), waits, detail };
        let holds = (0..6_000).map(|it| held(&it.to_string(), (1 + 3 * it) * SECOND, it + 1));
        let tries = (0..2 * renewing).map(|it| Note::Renewing { owner: (it / 2).to_string() });
        let notes: Vec<_> =
            holds.chain(tries).chain(std::iter::repeat_n(lost, losses).map(Note::Outage)).collect();
        let mut facts = Facts { schedule, ..facts(2) };
        facts.tallies.fenced.accepted = 6_000;
        pass(&facts, recorded(&notes).path()) == ExitCode::SUCCESS
    };
    assert!(passes(Schedule::Overlapping, OutageKind::Expired, 6, 6_000));
    assert!(!passes(Schedule::Overlapping, OutageKind::Expired, 6, 5_999));
    assert!(!passes(Schedule::Overlapping, OutageKind::Gone, 1, 6_000));
    assert!(!passes(Schedule::OneAtATime, OutageKind::Expired, 1, 6_000));
}

#[test]
fn renewals_between_the_faults_are_not_enough() {
    let often = notes((10..310).map(|tenth| tenth * SECOND / 10));
    let between = Notes { renewals: vec![9..11, 12..13], ..often };
    assert_eq!(between.too_little(&facts(30)), ["no hold was renewed during a fault"]);
}
