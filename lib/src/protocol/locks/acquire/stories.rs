//! Stories of attempts on the nodes N1, N2 and N3. Each line is an event, and after `=>` all that the client then does.
//!
//! The client's token clock reads 6400, and its tokens for a whole lock are multiples of 64.

use std::sync::Arc;
use std::time::Duration;

use super::scripted::ScriptedAcquirer;
use super::{Acquire, Effect, Outcome, Start, TicketState};
use crate::names::{OwnerId, Resource};
use crate::protocol::machine::Work;
use crate::protocol::machine::scripted::Scripted;
use crate::protocol::op::{AcquireMode, Op, Turn};
use crate::protocol::quorum::{Adoption, Details, Failure, Keep};
use crate::protocol::shared::PermitNumbers;
use crate::protocol::token::FencingToken;
use crate::protocol::vote::{Fault, FaultKind, Vote};
use crate::protocol::want::Want;
use crate::time::Moment;

const PERMIT: Want = Want::Permits { count: 1, total: 3 };
const DOWNGRADE: Want = Want::Downgrade { follows: None };
/// The second attempt of a request.
const RETRY: Start = Start { is_fresh: false, ..ScriptedAcquirer::FRESH };

fn acquirer(want: Want) -> ScriptedAcquirer {
    ScriptedAcquirer::new(Resource::new("lock").unwrap(), OwnerId::new("me").unwrap(), want, 6400)
}

/// A node's answer. The first number is a token or a sequence number, and `permit` names the permit that it has given.
fn answer(text: &str) -> (Vote, Details) {
    let (text, permit) = text
        .split_once(" with permit ")
        .map_or((text, None), |(text, permit)| (text, permit.parse().ok()));
    let number = text.rsplit(' ').next().and_then(|word| word.parse().ok());
    let vote = match text.trim_end_matches(|it: char| it.is_ascii_digit() || it == ' ') {
        "grants" => Vote::Granted,
        "has the key" => Vote::Exists,
        "has owner" => Vote::Held {
            remaining: Some(Duration::from_secs(9)),
            since: number.map(|it| (1 << 50) + it),
        },
        "wants a token above" => Vote::Unfenced { floor: number.map(FencingToken::new) },
        "has my value" => Vote::Newer { number: number.unwrap() },
        "has no lock of mine" => Vote::Absent,
        "is down" => Vote::Failed(Fault::unsent(FaultKind::Refused, "")),
        "breaks the connection" => Vote::Failed(Fault::maybe_executed(FaultKind::Disconnected, "")),
        other => panic!("{other} is no answer"),
    };
    let permits = permit.map(|permit| Arc::new(PermitNumbers { numbers: vec![permit], total: 3 }));
    (vote, Details { permits, ..Details::default() })
}

fn describe_round(work: &Work) -> String {
    let Work::Change { op, route, .. } = work else { return "read tombstones".to_owned() };
    let (verb, token, round_id, turn) = match op {
        Op::Acquire { mode, token, round_id, turn, .. } => {
            let verb = match mode {
                AcquireMode::Plain => "set",
                AcquireMode::Script => "ask",
                AcquireMode::Adopt => "adopt",
            };
            (verb.to_owned(), token, round_id, turn)
        }
        Op::AcquireShare { take, token, round_id, turn, .. } => {
            let verb = match &take.taken {
                Some(permits) => format!("ask for permit {} with", permits[0]),
                None if take.is_downgrade => "downgrade".to_owned(),
                None => "ask".to_owned(),
            };
            (verb, token, round_id, turn)
        }
        other => panic!("{other:?} is no acquire"),
    };
    assert!(round_id.number() >= token.as_u64(), "the sequence number is below the token: {op:?}");
    let ticket = turn.map_or_default(|turn| format!(" and ticket {}", turn.ticket));
    let deferred =
        (0..3).filter(|node| route.defers(*node)).map(|node| format!(" (N{} later)", node + 1));
    format!("{verb} {token}{ticket}{}", deferred.collect::<Vec<_>>().concat())
}

/// `None` for effects that only inform the client.
fn describe_effect(effect: Effect) -> Option<String> {
    Some(match effect {
        Effect::Undo { op, nodes, .. } => {
            let (Op::Undo { round_id, publish, .. } | Op::UndoShare { round_id, publish, .. }) = op
            else {
                panic!("{op:?} is no undo")
            };
            let copies =
                if nodes.first()?.1.given_up.is_some() { "" } else { " but not its copies" };
            let nodes: Vec<_> = nodes.iter().map(|(node, _)| format!("N{}", node + 1)).collect();
            let waiters = if publish { " and wake waiters" } else { "" };
            format!("undo {} on {}{copies}{waiters}", round_id.number(), nodes.join(" "))
        }
        Effect::CopyLater { node, .. } => format!("copy to N{}", node + 1),
        Effect::Fail { reason: Failure::Contended { split: true, .. }, .. } => {
            "fail in a collision".to_owned()
        }
        Effect::Fail { reason: Failure::Contended { .. }, .. } => "fail for a holder".to_owned(),
        Effect::Fail { reason, .. } => format!("fail as {reason:?}"),
        Effect::NoteTicket(turn) => format!("note ticket {}", turn.ticket),
        Effect::MayConvert => "may have converted".to_owned(),
        Effect::NotConverted => "has not converted".to_owned(),
        _ => return None,
    })
}

#[track_caller]
fn tell(acquirer: ScriptedAcquirer, start: Start, story: &str) {
    let mut run = Scripted::new(Acquire::new(start), acquirer);
    let mut has_ended = false;
    for line in story.trim().lines().map(str::trim) {
        let (event, expected) = line.split_once(" => ").unwrap_or((line, ""));
        let mut is_over = false;
        match event.split_once(' ').unwrap_or((event, "")) {
            ("begin", _) => {}
            ("time", "is up") | ("tombstones", "are read") => is_over = run.time_out(),
            ("caller", "goes away") => run.abandon(),
            ("caller", "leaves the queue") => run.caller.is_wanted = false,
            ("caller", "takes the lock") => run.machine.take(),
            ("caller", "gives it back") => run.machine.give_back(&run.caller, run.now),
            (seconds, "seconds pass") => {
                run.now = run.now + Duration::from_secs(seconds.parse().unwrap());
            }
            _ => {
                for (node, text) in event.split(" and ").filter_map(|it| it.split_once(' ')) {
                    let (node, (vote, details)) =
                        (node[1..].parse::<usize>().unwrap(), answer(text));
                    is_over = run.reply(node - 1, vote, details) && !has_ended;
                }
            }
        }
        has_ended |= event == "caller goes away";
        let outcome = is_over.then(|| run.end_round());
        let mut done: Vec<_> = run.effects().into_iter().filter_map(describe_effect).collect();
        has_ended |= matches!(outcome, Some(Some(_)));
        match outcome {
            Some(Some(Outcome::Won(granted, _))) => {
                done.push(format!("win with {}", granted.token));
            }
            Some(Some(Outcome::Adoptable(_))) => done.push("could adopt".to_owned()),
            Some(Some(Outcome::Abandoned)) => done.push("give up".to_owned()),
            Some(None) => done.push(describe_round(&run.work)),
            None if event == "begin" => done.push(describe_round(&run.work)),
            Some(Some(Outcome::Failed(_))) | None => {}
        }
        assert_eq!(done.join(", "), expected, "after: {event}");
    }
}

#[test]
fn a_free_lock_takes_one_round_of_plain_commands() {
    let story = "
        begin => set 6400
        N1 grants
        N2 grants => win with 6400
        caller takes the lock
        N3 grants";
    tell(acquirer(Want::Whole), ScriptedAcquirer::FRESH, story);
}

#[test]
fn a_round_that_fails_is_also_undone_on_a_silent_node() {
    let story = "
        begin => ask 6400
        N1 has owner 1
        N2 has owner 1 => fail for a holder, undo 6400 on N3";
    tell(acquirer(Want::Whole), RETRY, story);
}

#[test]
fn a_node_whose_connection_breaks_may_have_taken_the_lock() {
    let story = "
        begin => set 6400
        N1 breaks the connection
        N2 is down => fail as Unavailable, undo 6400 on N1 N3";
    tell(acquirer(Want::Whole), ScriptedAcquirer::FRESH, story);
}

#[test]
fn a_caller_that_goes_away_leaves_nothing() {
    let story = "
        begin => set 6400
        N1 grants
        caller goes away => undo 6400 on N1 N2 N3 and wake waiters
        N2 grants";
    tell(acquirer(Want::Whole), ScriptedAcquirer::FRESH, story);
}

/// Another client may have taken N2 and N3 after the undo.
#[test]
fn a_round_that_was_undone_does_not_win() {
    let story = "
        begin => ask 6400
        N1 has owner 1
        N3 grants
        time is up => undo 6400 on N2 N3
        N2 grants => undo 6400 on N2 N3, ask 6464
        N1 has owner 1
        N3 grants
        N2 grants => win with 6464";
    tell(acquirer(Want::Whole), RETRY, story);
}

#[test]
fn the_round_after_that_keeps_its_nodes_until_the_timeout() {
    let story = "
        begin => ask 6400
        N1 has owner 1
        N3 grants => undo 6400 on N2 N3
        N2 grants => undo 6400 on N2 N3, ask 6464
        N1 has owner 1
        N3 grants
        time is up => fail in a collision, undo 6464 on N2 N3";
    tell(acquirer(Want::Whole), Start { keep: Keep::NotAtAll, ..RETRY }, story);
}

#[test]
fn a_grant_with_too_little_validity_is_undone() {
    let mut acquirer = acquirer(Want::Whole);
    acquirer.goal.min_validity = Duration::from_secs(55);
    let story = "
        begin => set 6400
        N1 grants
        5 seconds pass
        N2 grants => undo 6400 on N1 N2 N3, fail as Late";
    tell(acquirer, ScriptedAcquirer::FRESH, story);
}

#[test]
fn a_lock_that_the_caller_does_not_take_is_undone_and_never_copied() {
    let story = "
        begin => ask 6400
        N1 has owner 1
        N2 grants
        N3 grants => win with 6400
        caller gives it back => undo 6400 on N1 N2 N3 and wake waiters";
    tell(acquirer(Want::Whole), RETRY, story);
}

/// A copy that a rebuild has made of the round may be part of the holder's quorum.
#[test]
fn a_node_that_took_the_lock_without_granting_it_gets_an_undo_and_then_a_copy() {
    let story = "
        begin => ask 6400
        N1 grants
        N2 grants => win with 6400
        N3 wants a token above 9000 => undo 6400 on N3 but not its copies
        caller takes the lock => copy to N3";
    tell(acquirer(Want::Whole), RETRY, story);
}

#[test]
fn a_reply_that_arrives_together_with_the_quorum_is_not_lost() {
    let story = "
        begin => ask 6400
        N1 grants and N2 grants and N3 breaks the connection => undo 6400 on N3 but not its copies, win with 6400
        caller takes the lock => copy to N3";
    tell(acquirer(Want::Whole), RETRY, story);
}

/// A release would cancel the deferred command, and N3 may need that release for a value of the owner's other request.
#[test]
fn all_nodes_are_asked_at_once_for_an_owner_id_of_the_caller_or_a_contended_lock() {
    let mut acquirer = acquirer(Want::Whole);
    acquirer.first = Some(0b011);
    tell(
        acquirer.clone(),
        Start { is_contended: true, ..ScriptedAcquirer::FRESH },
        "begin => set 6400",
    );
    acquirer.goal.shares_owner = true;
    tell(acquirer, ScriptedAcquirer::FRESH, "begin => set 6400");
}

/// After its validity, a command could only keep others from the lock.
#[test]
fn a_round_with_a_short_lease_ends_before_the_node_timeout() {
    let mut acquirer = acquirer(Want::Whole);
    acquirer.lease = Duration::from_millis(100);
    let run = Scripted::new(Acquire::new(ScriptedAcquirer::FRESH), acquirer);
    let Work::Change { route, .. } = run.work else { panic!("{:?}", run.work) };
    assert!(route.end(run.now, Duration::from_millis(300)) < run.now + run.caller.lease);
}

#[test]
fn a_late_refusal_gets_its_copy_at_once() {
    let story = "
        begin => set 6400
        N1 grants
        N2 grants => win with 6400
        caller takes the lock
        N3 has the key => copy to N3";
    tell(acquirer(Want::Whole), ScriptedAcquirer::FRESH, story);
}

#[test]
fn a_token_that_is_too_low_is_raised_in_four_rounds_at_most() {
    let story = "
        begin => ask 6400
        N1 wants a token above 7000
        N2 wants a token above 9000 => undo 6400 on N1 N2 N3, ask 9024
        N1 wants a token above 9100
        N2 wants a token above 9100 => undo 9024 on N1 N2 N3, ask 9152
        N1 wants a token above 9200
        N2 wants a token above 9200 => undo 9152 on N1 N2 N3, ask 9216
        N1 wants a token above 9300
        N2 wants a token above 9300 => fail in a collision, undo 9216 on N1 N2 N3";
    tell(acquirer(Want::Whole), RETRY, story);
}

/// The undo of the first round would delete the value of a later one with the same number.
#[test]
fn no_two_rounds_have_the_same_number() {
    let story = "
        begin => ask 9024
        N1 wants a token above 9000
        N2 wants a token above 9000 => undo 9024 on N1 N2 N3, ask 9088";
    tell(acquirer(Want::Whole), Start { above: Some(FencingToken::new(9000)), ..RETRY }, story);
}

#[test]
fn plain_commands_that_find_the_key_are_followed_by_the_script() {
    let story = "
        begin => set 6400
        N1 has the key
        N2 has the key => undo 6400 on N3, ask 6464";
    tell(acquirer(Want::Whole), ScriptedAcquirer::FRESH, story);
}

#[test]
fn all_nodes_are_asked_as_soon_as_one_of_the_first_ones_fails() {
    let mut acquirer = acquirer(Want::Whole);
    acquirer.first = Some(0b011);
    let story = "
        begin => set 6400 (N3 later)
        N1 is down => undo 6400 on N2 N3, ask 6464";
    tell(acquirer, ScriptedAcquirer::FRESH, story);
}

#[test]
fn a_single_try_waits_for_the_node_that_tells_a_holder_from_a_collision() {
    let mut acquirer = acquirer(Want::Whole);
    acquirer.goal.has_retries = false;
    let story = "
        begin => ask 6400
        N1 has owner 1
        N2 has owner 2
        N3 grants => fail in a collision, undo 6400 on N3 and wake waiters";
    tell(acquirer, RETRY, story);
}

const MEETS_OWN_VALUES: &str = "
    begin => ask 6400
    N1 has my value 7000
    N2 has my value 7000 => read tombstones";

#[test]
fn the_values_of_the_owner_are_adopted_with_a_higher_number() {
    let rest = "
        tombstones are read => undo 6400 on N3, adopt 7040
        N1 grants
        N2 grants => win with 7040";
    tell(acquirer(Want::Whole), RETRY, &[MEETS_OWN_VALUES, rest].concat());
}

/// The owner may be releasing the lock, and no undo would reverse the adoption.
#[test]
fn nothing_is_adopted_for_a_waiter_that_has_left() {
    let rest = "
        caller leaves the queue
        tombstones are read => undo 6400 on N3, give up";
    tell(acquirer(Want::Whole), RETRY, &[MEETS_OWN_VALUES, rest].concat());
}

#[test]
fn one_of_several_locks_is_not_adopted_until_the_others_are_held() {
    let mut acquirer = acquirer(Want::Whole);
    acquirer.goal.adoption = Adoption::Deferred;
    let rest = "
        tombstones are read => undo 6400 on N3, could adopt";
    tell(acquirer, RETRY, &[MEETS_OWN_VALUES, rest].concat());
}

#[test]
fn a_caller_that_goes_away_between_two_rounds_leaves_nothing() {
    let rest = "
        caller goes away => undo 6400 on N3";
    tell(acquirer(Want::Whole), RETRY, &[MEETS_OWN_VALUES, rest].concat());
}

#[test]
fn a_value_of_the_owner_that_cannot_make_a_quorum_is_not_adopted() {
    let story = "
        begin => ask 6400
        N1 has my value 7000
        N2 has owner 1
        N3 has owner 1 => fail for a holder";
    tell(acquirer(Want::Whole), RETRY, story);
}

const PERMIT_WITH_LOW_TOKEN: &str = "
    begin => ask 6400
    N1 wants a token above 7000 with permit 2
    N2 grants with permit 2 => ask for permit 2 with 7001";

/// If the first round were undone before the second, another owner could hold the permit in between.
#[test]
fn a_permit_is_kept_while_its_token_is_raised() {
    let rest = "
        N1 grants with permit 2
        N2 grants with permit 2 => undo 6400 on N1 N2 N3, win with 7001";
    tell(acquirer(PERMIT), ScriptedAcquirer::FRESH, &[PERMIT_WITH_LOW_TOKEN, rest].concat());
}

#[test]
fn a_permit_that_was_kept_is_undone_with_the_last_round() {
    let rest = "
        caller goes away => undo 6400 on N1 N2 N3, undo 7001 on N1 N2 N3 and wake waiters";
    tell(acquirer(PERMIT), ScriptedAcquirer::FRESH, &[PERMIT_WITH_LOW_TOKEN, rest].concat());
    let rest = "
        N1 is down
        N2 is down => fail as Unavailable, undo 7001 on N3, undo 6400 on N1 N2 N3";
    tell(acquirer(PERMIT), ScriptedAcquirer::FRESH, &[PERMIT_WITH_LOW_TOKEN, rest].concat());
}

/// The token of the second round need not be the highest one, so nobody may have had the permit in between.
#[test]
fn a_permit_that_may_have_expired_between_its_rounds_is_not_granted() {
    let mut acquirer = acquirer(PERMIT);
    acquirer.lease = Duration::from_secs(10);
    let story = "
        begin => ask 6400
        N1 wants a token above 7000 with permit 2
        6 seconds pass
        N2 grants with permit 2 => ask for permit 2 with 6006401
        N1 grants with permit 2
        6 seconds pass
        N2 grants with permit 2 => undo 6006401 on N1 N2 N3, fail as Late, undo 6400 on N1 N2 N3";
    tell(acquirer, ScriptedAcquirer::FRESH, story);
}

#[test]
fn a_permit_that_was_undone_is_asked_for_anew() {
    let story = "
        begin => ask 6400
        N1 has owner 1
        N2 grants with permit 2
        time is up => undo 6400 on N2 N3
        N3 wants a token above 7000 with permit 2 => undo 6400 on N2 N3, ask 7002";
    tell(acquirer(PERMIT), ScriptedAcquirer::FRESH, story);
}

#[test]
fn a_downgrade_is_refused_only_if_no_node_may_have_converted_the_lock() {
    let begin = "
        begin => may have converted, downgrade 6400
        N1 has owner 1
        N2 has owner 1";
    let refused = "
        N3 has owner 1 => has not converted, fail for a holder";
    tell(acquirer(DOWNGRADE), ScriptedAcquirer::FRESH, &[begin, refused].concat());
    let silent = "
        time is up => fail for a holder, undo 6400 on N3";
    tell(acquirer(DOWNGRADE), ScriptedAcquirer::FRESH, &[begin, silent].concat());
}

#[test]
fn a_grant_counts_only_once_a_quorum_has_accepted_the_ticket() {
    let turn = Turn { request: 1, ticket: FencingToken::new(6000), accepted: false };
    let start = Start {
        ticket: Some(TicketState { asked: Moment::default(), turn }),
        ..ScriptedAcquirer::FRESH
    };
    let story = "
        begin => note ticket 6400, ask 6400 and ticket 6400
        N1 grants
        N2 grants => note ticket 6400, undo 6401 on N1 N2 N3, note ticket 6402, ask 6464 and ticket 6402";
    tell(acquirer(Want::Whole), start, story);
}
