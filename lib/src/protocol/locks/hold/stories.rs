//! Stories of releases and extensions. Each line is a round: what the client asks, and what each node answers.
//!
//! The caller's token clock reads 10.

use std::time::Duration;

use super::extend::{self, Extend};
use super::release::{self, Bounds, Release};
use crate::names::{OwnerId, Resource};
use crate::protocol::locks::hold::scripted::ScriptedHolder;
use crate::protocol::locks::hold::{Effect, NeedsNumber};
use crate::protocol::machine::scripted::Scripted;
use crate::protocol::machine::{Late, Machine};
use crate::protocol::op::{NewLease, Op};
use crate::protocol::quorum::Details;
use crate::protocol::quorum::HoldOutcome::{self, HeldByAnother, NotHeld, Unavailable};
use crate::protocol::stored::is_holder_refused;
use crate::protocol::validity::Drift;
use crate::protocol::vote::{Blocker, Fault, FaultKind, Vote};
use crate::time::Moment;

const LEASE: Duration = Duration::from_secs(9);

fn caller(nodes: usize, step: Option<u64>) -> ScriptedHolder {
    let (lock, owner) = (Resource::new("lock").unwrap(), OwnerId::new("me").unwrap());
    ScriptedHolder { nodes, lock, owner, share: None, step, valid_until: None, number: 10 }
}

fn release(step: Option<u64>) -> Scripted<Release, ScriptedHolder> {
    let bounds = step.map_or(Bounds::by_owner(10), |step| Bounds::of_step(step, 10));
    Scripted::new(Release::new(3, bounds, Moment::default(), 10), caller(3, step))
}

fn renewal(caller: ScriptedHolder) -> Scripted<Extend, ScriptedHolder> {
    Scripted::new(Extend::new(caller.step, NewLease::AtLeast(LEASE), 0, Drift::default()), caller)
}

fn question(op: &Op) -> String {
    match op {
        Op::Release { up_to, .. } => format!("release up to {up_to}"),
        Op::Extend { number, began_by, lease: NewLease::LongerBy(_), .. } => {
            format!("add at {number} if begun by {began_by}")
        }
        Op::Extend { number, began_by, .. } => format!("extend at {number} if begun by {began_by}"),
        Op::RecordStep { number, .. } => format!("record {number}"),
        op => op.name().to_owned(),
    }
}

/// A word, and for some the sequence number and the `acquired_at` of the owner's value.
fn answer((node, text): (usize, &str)) -> Option<(usize, Vote, Details)> {
    let mut numbers = text.split(' ').filter_map(|word| word.parse().ok());
    let (number, acquired_at) = (numbers.next(), numbers.next().or(Some(5)));
    let vote = match text.split(' ').next().unwrap() {
        "silent" => return None,
        "deleted" => Vote::Released { since: acquired_at },
        "extended" => Vote::Extended { remaining: LEASE, since: acquired_at },
        "lagging" => Vote::Extended { remaining: LEASE / 2, since: acquired_at },
        "full" => Vote::TooLong { remaining: LEASE },
        "has" => Vote::Holder { owner: "me".into(), remaining: None, since: acquired_at },
        "newer" => Vote::Newer { number: number.unwrap() },
        "free" => Vote::Absent,
        "taken" => Vote::Held { remaining: None, since: Some(1 << 50) },
        "revoked" => Vote::blocked_by(Blocker::Revocation, LEASE),
        "waits" => Vote::Guarded { remaining: Some(LEASE), taken: false },
        "votes" => Vote::Pong,
        "down" => Vote::Failed(Fault::unsent(FaultKind::Refused, "")),
        other => panic!("{other} is no answer"),
    };
    Some((node, vote, Details { number, ..Details::default() }))
}

/// Returns the outcome, which must come with the last line.
#[track_caller]
fn tell<M: Machine<ScriptedHolder, Count: Clone, Needs = NeedsNumber, Input = u64>>(
    run: &mut Scripted<M, ScriptedHolder>,
    story: &str,
) -> M::Outcome {
    let mut outcome = None;
    for line in story.trim().lines() {
        let (asked, answers) = line.trim().split_once(": ").unwrap();
        assert!(outcome.is_none(), "it has ended before: {line}");
        assert_eq!(question(&run.op()), asked);
        outcome = run.answer(answers.split(", ").enumerate().filter_map(answer));
    }
    outcome.unwrap_or_else(|| panic!("it goes on: {}", question(&run.op())))
}

/// The step of the rest, or why it has failed.
#[track_caller]
fn released(
    run: &mut Scripted<Release, ScriptedHolder>,
    story: &str,
) -> Result<Option<u64>, HoldOutcome> {
    match tell(run, story) {
        release::Outcome::Released { rest, .. } => Ok(rest),
        release::Outcome::Failed { why, .. } => Err(why),
        other => panic!("{other:?}"),
    }
}

/// The new step, or why it has failed.
#[track_caller]
fn extended(run: &mut Scripted<Extend, ScriptedHolder>, story: &str) -> Result<u64, HoldOutcome> {
    match tell(run, story) {
        extend::Outcome::Extended { step, .. } => Ok(step),
        extend::Outcome::Failed { why, .. } => Err(why),
        extend::Outcome::TooLong(_) => panic!("it is too long"),
        extend::Outcome::Expired => panic!("it has expired"),
    }
}

#[test]
fn a_release_that_a_node_misses_gets_a_tombstone_and_is_later_sent_to_all() {
    let mut run = release(Some(5));
    let op = run.op();
    assert_eq!(released(&mut run, "release up to 5: deleted, deleted, silent"), Ok(None));
    assert!(matches!(run.effects()[..], [Effect::CheckAt(_)]));
    run.machine.overdue(&run.caller);
    assert_eq!(run.effects(), [Effect::StoreTombstone(op.clone())]);
    let (node, vote, details) = &answer((2, "deleted")).unwrap();
    run.machine.late_reply(
        &run.caller,
        Late { round: 5, node: *node, vote, details },
        Moment::default,
    );
    assert_eq!(run.effects()[0], Effect::SendToAll(op));
}

#[test]
fn a_release_tells_its_caller_the_step_of_a_lost_extension() {
    let story = "
        release up to 5: newer 8, newer 8, deleted
        inspect: has 8, has 8, free
        record 8: taken, taken, free";
    assert!(matches!(tell(&mut release(Some(5)), story), release::Outcome::Outdated(8)));
}

/// An aborted downgrade has reached the nodes late.
#[test]
fn a_later_value_on_a_minority_denies_no_release() {
    let story = "
        release up to 5: newer 8, newer 8, free
        inspect: has 8, has 8 since 8, free
        ping: votes, votes, votes
        record 8: taken, taken, free";
    assert!(matches!(tell(&mut release(Some(5)), story), release::Outcome::Outdated(8)));
}

#[test]
fn a_node_that_has_lost_its_data_denies_no_release() {
    let story = "
        release up to 5: deleted, free, free
        ping: votes, waits, votes";
    assert_eq!(released(&mut release(Some(5)), story), Ok(None));
    assert_eq!(released(&mut release(Some(5)), &story.replace("waits", "votes")), Err(NotHeld));
}

/// An aborted release of the same owner deletes the lock between the two rounds.
#[test]
fn late_refusals_of_an_earlier_round_leave_no_doubt() {
    let story = "
        release up to 10: newer 20, newer 20, newer 20
        release up to 20: free, free, free
        ping: votes, votes, votes";
    assert_eq!(released(&mut release(None), story), Err(NotHeld));
}

/// Another request of the owner adopts the lock before each round, so it may be held.
/// That is why the attempt of a waiter that has left adopts nothing.
#[test]
fn a_release_gives_up_if_its_owner_keeps_acquiring() {
    let story = "
        release up to 10: newer 20, newer 20, newer 20
        release up to 20: newer 30, deleted, deleted
        release up to 30: newer 40, newer 40, newer 40";
    assert_eq!(released(&mut release(None), story), Err(Unavailable));
}

#[test]
fn a_renewal_with_a_step_takes_one_round() {
    let story = "extend at 10 if begun by 5: extended, extended, silent";
    assert_eq!(extended(&mut renewal(caller(3, Some(5))), story), Ok(10));
}

#[test]
fn a_renewal_is_a_new_step_although_its_clock_is_behind() {
    let story = "extend at 21 if begun by 20: extended, extended, silent";
    assert_eq!(extended(&mut renewal(caller(3, Some(20))), story), Ok(21));
}

#[test]
fn a_renewal_leaves_the_next_acquisition_of_its_owner_alone() {
    let story = "
        extend at 10 if begun by 5: newer 7, newer 7, free
        inspect: has 7 since 7, has 7 since 7, free";
    assert_eq!(extended(&mut renewal(caller(3, Some(5))), story), Err(NotHeld));
}

#[test]
fn a_later_value_on_a_minority_counts_for_the_renewal() {
    let story = "
        extend at 10 if begun by 5: extended, newer 12, down
        inspect: has 10, has 12 since 12, down
        extend at 12 if begun by 12: extended, extended 12 since 12, down";
    assert_eq!(extended(&mut renewal(caller(3, Some(5))), story), Ok(12));
}

/// If the caller had left, only the first round would meet its owner's next value.
#[test]
fn an_extension_needs_a_second_round_for_a_value_after_its_own_number() {
    let story = "
        extend at 10 if begun by 10: newer 12, newer 12, newer 12
        extend at 12 if begun by 12: extended, extended, extended";
    assert_eq!(extended(&mut renewal(caller(3, None)), story), Ok(12));
}

#[test]
fn a_repeated_round_adds_no_time_again() {
    let story = "
        add at 10 if begun by 10: newer 12, extended, extended
        extend at 12 if begun by 12: extended, extended, extended";
    assert_eq!(extended(&mut addition(), story), Ok(12));
}

fn addition() -> Scripted<Extend, ScriptedHolder> {
    let machine = Extend::new(None, NewLease::LongerBy(LEASE), 0, Drift::default());
    Scripted::new(machine, caller(3, None))
}

#[test]
fn a_node_that_has_added_the_time_to_a_shorter_lease_catches_up() {
    let story = "
        add at 10 if begun by 10: down, extended, lagging
        extend at 10 if begun by 10: down, extended, extended";
    assert_eq!(extended(&mut addition(), story), Ok(10));
}

#[test]
fn a_time_is_too_long_if_a_quorum_has_the_lock_but_has_not_added_it() {
    for answers in ["full, full, silent", "down, full, full", "full, down, lagging"] {
        let outcome = tell(&mut addition(), &format!("add at 10 if begun by 10: {answers}"));
        assert!(matches!(outcome, extend::Outcome::TooLong(LEASE)), "{answers}: {outcome:?}");
    }
    for (answers, expected) in [
        ("full, extended, extended", Ok(10)),
        ("full, down, free", Err(Unavailable)),
        ("full, taken, taken", Err(HeldByAnother)),
    ] {
        let story = format!("add at 10 if begun by 10: {answers}");
        assert_eq!(extended(&mut addition(), &story), expected, "{answers}");
    }
}

/// One node has missed the lock behind a cut link, and another one has restarted.
#[test]
fn only_a_holder_that_states_its_validity_fills_a_free_node() {
    let first = "extend at 10 if begun by 10: waits, extended, free";
    assert_eq!(extended(&mut renewal(caller(3, None)), first), Err(Unavailable));
    let mut run =
        renewal(ScriptedHolder { valid_until: Some(Moment::default() + LEASE), ..caller(3, None) });
    let story = format!("{first}\nextend at 10 if begun by 10: waits, extended, extended");
    assert_eq!(extended(&mut run, &story), Ok(10));
    let effects = run.effects();
    assert!(effects.iter().any(|it| matches!(it, Effect::Copy { node: 2, .. })), "{effects:?}");
}

/// Two nodes have missed the release of the last holder, and a third one is cut off. The extension is
/// rightly refused, but the revocation shows only if its nodes answer first.
#[test]
fn stale_keys_and_a_cut_link_can_hide_a_revocation() {
    for (answers, is_shown) in [
        ("down, revoked, taken, taken, revoked", false),
        ("down, revoked, taken, revoked, taken", true),
        ("silent, revoked, taken, taken, revoked", true),
    ] {
        let story = format!("extend at 10 if begun by 5: {answers}");
        let outcome = tell(&mut renewal(caller(5, Some(5))), &story);
        let extend::Outcome::Failed { why: HeldByAnother, replies } = outcome else {
            panic!("{outcome:?}")
        };
        assert_eq!(is_holder_refused(replies.votes()), is_shown, "{answers}");
    }
}
