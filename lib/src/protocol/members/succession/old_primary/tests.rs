//! Each condition of each proof, as a change of answers that have the proof.

use super::*;
use crate::protocol::members::marker::ServerRun;
use crate::protocol::members::settings::ClusterSettings;

const NOW: WallTime = WallTime::from_micros(1_800_000_000_000_000);
const WAIT: Duration = Duration::from_secs(30);
/// The addresses of the old primary, its successor and another replica.
const OLD: u32 = 1;
const NEW: u32 = 2;
const OTHER: u32 = 3;

fn at(seconds: u64) -> Moment {
    Moment::from_origin(Duration::from_secs(seconds))
}

fn replica(address: u32, heard_at: u64) -> Replica {
    Replica { address, heard_at: at(heard_at) }
}

/// What a client sees at 100 s, after `FAILOVER`.
struct Sight {
    old_primary: OldPrimary,
    old: ServerReport<'static>,
    new: ServerReport<'static>,
    /// How far the successor's clock is ahead, in milliseconds.
    lead: i64,
}

impl Sight {
    fn new() -> Self {
        let settings = ClusterSettings::new(WAIT, WAIT, vec![0]);
        let mut as_primary = AsPrimary::default();
        (as_primary.stream, as_primary.backlog_start) = ("first".into(), Some(1));
        as_primary.connects = Some(1);
        let old_primary = OldPrimary {
            run_id: "old".into(),
            id: ServerId::default(),
            recovery: Recovery::new(0, settings, &ServerRun::new("old")),
            floor_base: FencingToken::new(7),
            as_primary,
            servers: vec![ServerId::default()],
            replicas: vec![replica(NEW, 99)],
            has_moved: true,
            has_watched: true,
        };
        let new = Replication {
            asked_at: at(100),
            stream: "second",
            former_stream: Some(("first", 500)),
            backlog_start: Some(1),
            connects: Some(1),
            ..Replication::default()
        };
        let old = Replication { is_replica: true, is_linked: true, ..new.clone() };
        let new = Replication { replicas: vec![replica(OLD, 100)], ..new };
        let report =
            |run_id, replication| ServerReport { run_id, replication, ..ServerReport::default() };
        Self { old_primary, old: report("old", old), new: report("new", new), lead: 0 }
    }

    /// The old primary has taken one more write, so it has needed a full copy.
    fn with_lost_write() -> Self {
        let mut sight = Self::new();
        sight.old.replication.former_stream = None;
        sight
    }

    fn of_failover(&self) -> Result<Evidence, Gap> {
        let gap = Duration::from_millis(self.lead.unsigned_abs());
        let time = if self.lead < 0 { NOW.minus(gap) } else { NOW.plus(gap) };
        let clocks = ClockGap::new((NOW, [at(100); 2]), (time, [at(100); 2]), None);
        self.old_primary.of_failover(&self.old, &self.new, clocks)
    }
}

type Case = (&'static str, fn(&mut Sight), Result<Proof, Gap>);

fn assert_cases(sight: fn() -> Sight, judge: fn(&Sight) -> Result<Evidence, Gap>, cases: &[Case]) {
    for (name, change, expected) in cases {
        let mut sight = sight();
        change(&mut sight);
        assert_eq!(judge(&sight).map(|it| it.proof), *expected, "{name}");
    }
}

#[test]
fn a_demotion_counts_only_if_no_other_replica_may_have_taken_over() {
    let missing = Err(Gap::MissingReplica);
    let cases: &[Case] = &[
        ("as it is", |_| {}, Ok(Proof::Demotion)),
        ("another run answers", |it| it.old.run_id = "other", Err(Gap::NoAnswer)),
        ("no link", |it| it.old.replication.is_linked = false, Err(Gap::NotDemoted)),
        ("another primary", |it| it.old.replication.stream = "third", Err(Gap::NotDemoted)),
        ("both are replicas", |it| it.new.replication.is_replica = true, Err(Gap::NotDemoted)),
        (
            "the successor has followed another primary",
            |it| it.new.replication.former_stream = Some(("third", 500)),
            Err(Gap::OtherData),
        ),
        (
            "the first replica has joined unseen",
            |it| {
                (it.old_primary.as_primary.stream, it.old_primary.replicas) =
                    ("alone".into(), Vec::new());
                (it.old_primary.as_primary.backlog_start, it.old_primary.as_primary.connects) =
                    (None, Some(0));
            },
            Ok(Proof::Demotion),
        ),
        (
            "the old primary has followed another successor",
            |it| it.old_primary.as_primary.followed = Some("third".into()),
            Err(Gap::ThirdServer),
        ),
        ("a replica has left", |it| it.old_primary.replicas.push(replica(OTHER, 98)), missing),
        (
            "it had the address of the old primary",
            |it| it.old_primary.replicas.push(replica(OLD, 98)),
            missing,
        ),
        (
            "it follows the old primary",
            |it| {
                it.old_primary.replicas.push(replica(OTHER, 98));
                it.old.replication.replicas.push(replica(OTHER, 100));
                it.old.replication.connects = Some(2);
            },
            Ok(Proof::Demotion),
        ),
        (
            "it is listed, but silent",
            |it| {
                it.old_primary.replicas.push(replica(OTHER, 98));
                it.new.replication.replicas.push(replica(OTHER, 80));
            },
            missing,
        ),
        (
            "a second replica has come and gone unseen",
            |it| it.old.replication.connects = Some(2),
            Err(Gap::UnknownReplicas),
        ),
        (
            "the statistics were reset",
            |it| it.old.replication.connects = Some(0),
            Err(Gap::UnknownReplicas),
        ),
    ];
    assert_cases(Sight::with_lost_write, Sight::of_failover, cases);
}

#[test]
fn a_handover_needs_all_writes_and_clocks_that_agree() {
    let (handover, demotion) = (Ok(Proof::Handover), Ok(Proof::Demotion));
    let cases: &[Case] = &[
        ("as it is", |_| {}, handover),
        ("another offset", |it| it.old.replication.former_stream = Some(("first", 400)), demotion),
        (
            "the old primary may have had another stream",
            |it| {
                it.old_primary.as_primary.stream = "alone".into();
                (it.old_primary.as_primary.backlog_start, it.old.replication.is_backlog_full) =
                    (None, true);
            },
            demotion,
        ),
        ("a full copy, then more", |it| it.old.replication.backlog_start = Some(400), demotion),
        (
            "a full backlog",
            |it| {
                (it.old.replication.backlog_start, it.old.replication.is_backlog_full) =
                    (Some(400), true);
            },
            handover,
        ),
        (
            "a full backlog from after the failover",
            |it| {
                (it.old.replication.backlog_start, it.old.replication.is_backlog_full) =
                    (Some(500), true);
            },
            demotion,
        ),
        ("the successor has evicted", |it| it.new.counters.evicted_keys = 1, demotion),
        ("the old primary has evicted", |it| it.old.counters.evicted_keys = 1, demotion),
        ("a small lead", |it| it.lead = 20, handover),
        ("a great lead", |it| it.lead = 21, demotion),
        ("a great lag", |it| it.lead = -1_001, demotion),
        (
            "a replica has just left",
            |it| it.old_primary.replicas.push(replica(OTHER, 90)),
            handover,
        ),
        (
            "the only known replica has left earlier, and the successor has joined unseen",
            |it| {
                (it.old_primary.replicas, it.old.replication.connects) =
                    (vec![replica(OTHER, 80)], Some(2));
            },
            Err(Gap::UnknownReplicas),
        ),
        (
            "it has left earlier",
            |it| it.old_primary.replicas.push(replica(OTHER, 80)),
            Err(Gap::MissingReplica),
        ),
    ];
    assert_cases(Sight::new, Sight::of_failover, cases);
}

#[test]
fn a_restart_counts_only_if_each_replica_follows_again() {
    let restarted = || {
        let mut sight = Sight::new();
        sight.new.replication.replicas = vec![replica(NEW, 100)];
        sight
    };
    let missing = Err(Gap::MissingReplica);
    let cases: &[Case] = &[
        ("as it is", |_| {}, Ok(Proof::Restart)),
        ("no known replica", |it| it.old_primary.replicas.clear(), Err(Gap::UnknownReplicas)),
        ("a suspended client", |it| it.old_primary.has_watched = false, Err(Gap::UnknownReplicas)),
        ("another replica", |it| it.new.replication.replicas[0].address = OTHER, missing),
        ("two with one address", |it| it.old_primary.replicas.push(replica(NEW, 98)), missing),
    ];
    assert_cases(restarted, |it| it.old_primary.of_restart(&it.new, true), cases);
    let silent: &[Case] = &[("a silent connection", |_| {}, Err(Gap::NoAnswer))];
    assert_cases(restarted, |it| it.old_primary.of_restart(&it.new, false), silent);
}

#[test]
fn the_wait_and_the_tokens_allow_for_the_clocks() {
    for (lead, settling) in [(0, 0), (5, 500), (-300, 300)] {
        let evidence = Sight { lead, ..Sight::new() }.of_failover().unwrap();
        assert_eq!((evidence.settling.as_millis(), evidence.floor_base.as_u64()), (settling, 7));
    }
    let evidence = Sight { lead: -9_000, ..Sight::new() }.of_failover().unwrap();
    assert_eq!(evidence.floor_base.as_u64(), NOW.plus(TOKEN_LEAD).as_micros());
}
