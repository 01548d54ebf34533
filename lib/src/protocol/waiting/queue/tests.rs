//! The wait queue's behaviour, as tables: the time in milliseconds, an event, and the actions.

use super::Deadline::{Ahead, Overdue, Reached};
use super::table::Input::{
    Abandon, Called, Fail, Heard, Join, JoinWithTicket, Leave, PassOn, Poll, Publish, Release,
    Tick, Win, WinLeaving,
};
use super::table::{HELD, Row, check, check_with};
use crate::protocol::quorum::Failure;
use crate::protocol::waiting::list::ListView;
use crate::protocol::want::Want::{self, Read, UpgradableRead, Whole};

const fn permits(count: u32) -> Want {
    Want::Permits { count, total: 7 }
}

/// Checks rows that follow after these waiters have joined at the time zero.
#[track_caller]
fn with_waiters(wants: &[Want], rows: &[Row]) {
    let joins = (1..).zip(wants).map(|(id, want)| (0, Join(id, *want), "task"));
    check(&joins.chain(rows.iter().copied()).collect::<Vec<_>>());
}

#[test]
fn only_the_first_waiter_tries_while_others_hold_the_lock() {
    for want in [Whole, Read, permits(1)] {
        let rows = [
            (1, Tick, "sleep 200"),
            (200, Tick, "try 1, sleep 450"),
            (201, Tick, "sleep 451"),
            (210, Fail(1, HELD), "wake 1"),
            (210, Poll(1, Ahead), ""),
            (210, Tick, "sleep 410"),
            (410, Tick, "try 1, sleep 660"),
        ];
        with_waiters(&[want; 3], &rows);
    }
}

#[test]
fn a_release_wakes_the_first_waiter_once_a_quorum_has_published_it() {
    let rows = [
        (5, Publish(0, 7), ""),
        (6, Publish(1, 7), "task"),
        (6, Tick, "try 1, sleep 256"),
        (7, Publish(2, 7), ""),
        (8, Win(1), "wake 1"),
        (8, Poll(1, Ahead), "take 1"),
        (8, Tick, "sleep 208"),
    ];
    with_waiters(&[Whole; 2], &rows);
}

#[test]
fn a_release_during_an_attempt_causes_another_one() {
    let rows = [
        (200, Tick, "try 1, sleep 450"),
        (201, Publish(0, 7), ""),
        (201, Publish(1, 7), "task"),
        (201, Tick, "sleep 451"),
        (202, Fail(1, HELD), "wake 1"),
        (202, Tick, "try 1, sleep 452"),
    ];
    with_waiters(&[Whole], &rows);
}

#[test]
fn an_own_release_is_published_only_if_the_attempt_behind_it_fails() {
    let rows = [
        (5, Release(7), "withhold, try 1"),
        (6, Win(1), "wake 1"),
        (6, Poll(1, Ahead), "take 1"),
        (7, Release(8), "withhold, try 2"),
        (8, Fail(2, HELD), "wake 2, publish"),
    ];
    with_waiters(&[Whole; 2], &rows);
}

#[test]
fn a_release_is_published_if_others_may_get_the_lock_too() {
    with_waiters(&[], &[(5, Release(7), "")]);
    with_waiters(&[Read], &[(5, Release(7), "try 1")]);
    with_waiters(&[permits(1)], &[(5, Release(7), "try 1")]);
    check(&[(0, JoinWithTicket(1, 1), "task"), (5, Release(7), "try 1")]);
}

#[test]
fn a_waiter_with_a_distant_ticket_does_not_try_after_each_release() {
    check(&[
        (0, JoinWithTicket(1, 4), "task"),
        (5, Release(7), "next at 45"),
        (6, Release(8), "next at 26"),
        (7, Release(9), "try 1"),
    ]);
}

#[test]
fn other_processes_get_a_chance_after_eight_holders() {
    let wakes = ["wake 1", "wake 2", "wake 3", "wake 4", "wake 5", "wake 6", "wake 7", "wake 8"];
    let mut rows: Vec<_> = (1..).zip(wakes).map(|(id, wake)| (id * 10, PassOn, wake)).collect();
    rows.extend([
        (90, PassOn, ""),
        (90, Release(7), "next at 90"),
        (90, Tick, "sleep 92"),
        (92, Tick, "try 9, sleep 260"),
    ]);
    with_waiters(&[Whole; 9], &rows);
}

#[test]
fn a_lock_is_not_passed_on_to_a_reader_nor_during_an_attempt() {
    with_waiters(&[Read], &[(5, PassOn, "")]);
    with_waiters(&[Whole; 2], &[(200, Tick, "try 1, sleep 450"), (201, PassOn, "")]);
}

#[test]
fn a_lock_that_is_not_taken_in_time_goes_to_the_next_waiter_that_is_polled() {
    let rows = [
        (5, PassOn, "wake 1"),
        (100, Tick, "sleep 205"),
        (255, Tick, "undo 1, wake 2, wake 3, sleep 505"),
        (256, Poll(3, Ahead), "rejoin"),
        (256, Join(3, Whole), "task"),
        (256, Tick, "try 3, sleep 506"),
        (300, Poll(1, Ahead), "dismissed"),
    ];
    with_waiters(&[Whole; 3], &rows);
}

#[test]
fn a_waiter_that_is_trying_when_a_lock_is_not_taken_must_be_polled_too() {
    let rows = [
        (5, PassOn, "wake 1"),
        (254, Tick, "try 2, sleep 255"),
        (255, Tick, "undo 1, sleep 505"),
        (256, Fail(2, HELD), "wake 2"),
        (256, Tick, "wake 2, sleep 506"),
        (900, Poll(2, Ahead), "rejoin"),
    ];
    with_waiters(&[Whole; 2], &rows);
}

#[test]
fn plain_readers_try_beside_an_upgradable_one_but_no_other_upgradable_one_does() {
    let rows = [(5, Release(7), "try 1"), (6, Win(1), "wake 1, try 2, try 3")];
    with_waiters(&[UpgradableRead, Read, Read, UpgradableRead], &rows);
    let rows = [(5, Release(7), "try 1"), (6, Win(1), "wake 1"), (6, Tick, "sleep 206")];
    with_waiters(&[UpgradableRead; 2], &rows);
    with_rank(UpgradableRead, 1, &[(300, Tick, "sleep 500")]);
}

#[test]
fn a_waiter_may_leave_in_each_phase() {
    let rows = [
        (1, Leave(1), "task"),
        (5, Release(7), "withhold, try 2"),
        (6, Leave(2), "task"),
        (6, Tick, "sleep 256"),
        (7, Win(2), "undo 2"),
        (7, Tick, "try 3, sleep 257"),
        (8, Win(3), "wake 3"),
        (9, Leave(3), "undo 3, task"),
        (9, Tick, "try 4, sleep 259"),
    ];
    with_waiters(&[Whole; 4], &rows);
}

#[test]
fn an_attempt_that_was_dropped_is_made_again() {
    let rows = [
        (200, Tick, "try 1, sleep 450"),
        (201, Abandon(1), "task"),
        (201, Tick, "try 1, sleep 451"),
    ];
    with_waiters(&[Whole; 2], &rows);
}

#[test]
fn only_the_first_waiter_makes_the_last_attempt_of_its_plan() {
    let rows = [
        (1_000, Poll(1, Reached), ""),
        (1_000, Poll(2, Reached), "task, refused"),
        (1_000, Tick, "try 1, sleep 1250"),
        (1_001, Poll(1, Reached), ""),
        (1_002, Fail(1, HELD), "wake 1"),
        (1_002, Tick, "wake 1, wake 3, sleep 1252"),
        (1_003, Poll(1, Reached), "dismissed"),
    ];
    with_waiters(&[Whole; 3], &rows);
}

#[test]
fn a_waiter_does_not_depend_on_the_task_to_give_up() {
    with_waiters(&[Whole], &[(3_000, Poll(1, Overdue), "task, refused")]);
    let rows = [(5, PassOn, "wake 1"), (3_000, Poll(1, Overdue), "take 1")];
    with_waiters(&[Whole], &rows);
}

#[test]
fn a_lease_that_is_too_short_does_not_hold_up_the_others() {
    let rows = [
        (200, Tick, "try 1, sleep 450"),
        (220, Fail(1, Failure::Late), "wake 1"),
        (220, Tick, "try 2, sleep 470"),
        (221, Poll(1, Ahead), "dismissed"),
    ];
    with_waiters(&[Whole; 2], &rows);
}

#[test]
fn all_readers_before_the_next_writer_try_together() {
    let rows = [
        (5, Release(7), "try 1"),
        (6, Win(1), "wake 1, try 2, try 3"),
        (7, Win(3), "wake 3"),
        (7, Tick, "sleep 256"),
        (8, Win(2), "wake 2"),
        (8, Tick, "try 4, sleep 256"),
        (9, Fail(4, HELD), "wake 4"),
        (10, Poll(2, Ahead), "take 2"),
    ];
    with_waiters(&[Read, Read, Read, Whole, Read], &rows);
}

#[test]
fn readers_that_fail_together_go_back_to_one_attempt() {
    let rows = [
        (5, Release(7), "try 1"),
        (6, Win(1), "wake 1, try 2, try 3"),
        (6, Poll(1, Ahead), "take 1"),
        (7, Fail(3, HELD), "wake 3"),
        (8, Fail(2, HELD), "wake 2"),
        (8, Tick, "sleep 207"),
        (207, Tick, "try 2, sleep 457"),
    ];
    with_waiters(&[Read; 3], &rows);
}

#[test]
fn the_waiters_that_fit_into_the_free_permits_try_together_in_their_order() {
    let rows = [
        (5, Release(7), "try 1"),
        (6, WinLeaving(1, 5), "wake 1, try 2, try 3"),
        (7, WinLeaving(2, 3), "wake 2"),
        (7, WinLeaving(3, 2), "wake 3"),
        (7, Tick, "sleep 207"),
        (8, Release(8), "try 4"),
    ];
    with_waiters(&[permits(2), permits(2), permits(1), permits(3), permits(1)], &rows);
}

#[test]
fn attempts_double_if_the_number_of_free_permits_is_not_known() {
    let rows = [
        (5, Release(7), "try 1"),
        (6, Win(1), "wake 1, try 2, try 3"),
        (7, Win(2), "wake 2, try 4, try 5"),
        (7, Fail(3, HELD), "wake 3"),
    ];
    with_waiters(&[permits(1); 9], &rows);
    let rows = [(5, Release(7), "try 1"), (6, Win(1), "wake 1"), (6, Tick, "try 2, sleep 256")];
    with_waiters(&[permits(1), permits(5)], &rows);
}

#[test]
fn each_released_permit_has_an_attempt_right_behind_it() {
    with_waiters(&[permits(1); 3], &[(5, Release(7), "try 1"), (5, Release(8), "try 2")]);
}

#[test]
fn an_idle_queue_ends_after_five_seconds() {
    let rows = [(100, Leave(1), "task"), (5_099, Tick, "sleep 5349"), (5_100, Tick, "end")];
    with_waiters(&[Whole], &rows);
}

/// Checks rows that follow after a waiter has got this rank on the waiting lists of two of three nodes.
#[track_caller]
fn with_rank(want: Want, rank: u32, rows: &[Row]) {
    let first = [
        (0, Join(1, want), "task"),
        (0, Tick, "line up Since(1), sleep 200"),
        (1, Called(0, rank, 0), "task"),
        (1, Called(1, rank, 0), "task"),
    ];
    check_with(ListView::new(3, 0.0), &[&first, rows].concat());
}

#[test]
fn a_process_behind_others_makes_only_the_last_attempt_of_its_plan() {
    let rows = [
        (300, Tick, "sleep 500"),
        (500, Tick, "renew, sleep 750"),
        (501, Called(0, 1, 0), "task"),
        (1_000, Tick, "renew, try 1, sleep 1250"),
        (1_001, Fail(1, HELD), "wake 1"),
        (1_001, Tick, "task, wake 1, sleep 1251"),
        (1_001, Tick, "leave list, sleep 1251"),
    ];
    with_rank(Whole, 1, &rows);
    with_rank(Read, 1, &[(300, Tick, "try 1, sleep 500")]);
}

#[test]
fn the_second_process_asks_for_a_roll_call_and_tries_when_it_is_first() {
    let rows = [
        (10, Publish(0, 7), ""),
        (10, Publish(1, 7), "task"),
        (10, Tick, "sleep 35"),
        (35, Tick, "roll call, sleep 60"),
        (40, Called(0, 0, 1), "task"),
        (40, Tick, "try 1, sleep 290"),
    ];
    with_rank(Whole, 1, &rows);
}

#[test]
fn a_key_that_one_node_lacks_causes_no_roll_call() {
    with_rank(Whole, 1, &[(2, Called(2, 1, 1), "task"), (100, Tick, "sleep 350")]);
}

#[test]
fn a_process_tries_if_permits_are_free_for_it_and_all_ahead() {
    with_rank(permits(1), 4, &[(5, Called(0, 3, 3), "task"), (5, Tick, "sleep 255")]);
    with_rank(permits(1), 4, &[(5, Called(0, 3, 4), "task"), (5, Tick, "try 1, sleep 255")]);
}

#[test]
fn a_process_that_reaches_no_quorum_leaves_the_list() {
    let rows = [
        (200, Tick, "try 1, sleep 450"),
        (201, Fail(1, Failure::Unavailable), "task, wake 1"),
        (201, Tick, "leave list, sleep 301"),
    ];
    with_rank(Whole, 0, &rows);
}

#[test]
fn a_process_that_gets_no_call_ignores_the_list() {
    let rows = [
        (0, Heard(2), ""),
        (0, Join(1, Whole), "task"),
        (0, Tick, "line up Since(1), sleep 250"),
        (500, Tick, "renew, sleep 600"),
        (600, Tick, "try 1, sleep 850"),
    ];
    check_with(ListView::new(3, 0.0), &rows);
}

#[test]
fn a_process_that_asks_again_keeps_its_order_unless_it_has_left_a_free_lock() {
    for (room, lines_up) in
        [(0, "line up Since(2) after 150, sleep 400"), (1, "line up Since(2), sleep 400")]
    {
        let rows = [
            (99, Called(0, 0, room), "task"),
            (100, Leave(1), "task"),
            (100, Tick, "leave list, sleep 350"),
            (150, Join(2, Whole), "task"),
            (150, Tick, lines_up),
        ];
        with_rank(Whole, 1, &rows);
    }
}
