//! Messages name the real cause, with the flags and units of the command line.

use futures_util::future::join_all;

use super::{Bench, MODES, Mode};
use crate::support::words;

/// Runs each command, and compares its exit code and a part of its output.
async fn expect(bench: &Bench, commands: &[(&str, i32, &str)]) {
    for (line, expected, text) in commands {
        let (code, out, err) = bench.run(&words(line)).await;
        let output = out + &err;
        assert!(code == Some(*expected) && output.contains(text), "{line}: {code:?} {output}");
    }
}

async fn in_each_mode(commands: &[(&str, i32, &str)]) {
    join_all(MODES.map(async |mode| expect(&Bench::start(mode).await, commands).await)).await;
}

#[tokio::test]
async fn a_missing_note_is_named_and_can_be_given() {
    in_each_mode(&[
        ("acquire k --uuid u --note n --lease 4m", 0, "uuid u#n"),
        ("release k --uuid u", 76, "has the note \"n\". A note is a part of the uuid"),
        ("extend k --uuid u --lease 4m", 76, "--note"),
        ("extend k --uuid u#n --note n --lease 4m", 0, "extended"),
        ("release k --uuid u --note n", 0, "released"),
        ("acquire p --uuid u --note n --shared --lease 4m", 0, "uuid u#n"),
        ("release p --uuid u --shared", 76, "--note"),
    ])
    .await;
}

#[tokio::test]
async fn times_above_the_maximum_lease_are_shown_as_they_are_typed() {
    let bench = Bench::start(Mode::Proxy).await;
    let extensions = [
        ("extend k --uuid u --lease 10m", 2, "--lease is 10m: it takes 10ms to 5m"),
        ("extend k --uuid u --by 1h", 2, "--by is 1h: it takes 1ms to 5m"),
    ];
    expect(&bench, &extensions).await;
    in_each_mode(&[
        ("lock k --lease 10m -- true", 2, "--lease is 10m: it takes 10ms to 5m; ask for less"),
        (
            "lock k --shared --min-hold 1h -- true",
            2,
            "--shared or --exclusive is 1h: it takes 0s to 5m",
        ),
    ])
    .await;
}

#[tokio::test]
async fn a_time_that_cannot_be_added_names_the_flag_that_keeps_the_lock() {
    in_each_mode(&[
        ("acquire k --uuid u --lease 4m", 0, "uuid"),
        ("extend k --uuid u --by 4m", 2, "still held as before: extend it with --lease instead"),
        ("extend k --uuid u --lease 5m", 0, "extended"),
    ])
    .await;
}

#[tokio::test]
async fn a_time_that_could_be_misread_is_refused_with_its_right_forms() {
    let commands = [
        ("acquire k --lease 60.000ms", 2, "write 60000ms or 60ms;"),
        ("acquire k --lease 30S", 2, "write 30s;"),
        ("acquire k --lease 60000ms", 0, "uuid"),
    ];
    expect(&Bench::start(Mode::Proxy).await, &commands).await;
}

#[tokio::test]
async fn the_status_shows_a_revocation() {
    in_each_mode(&[
        ("acquire k --uuid u --lease 4m", 0, "uuid"),
        ("status k", 0, "unless it is extended"),
        ("revoke k", 0, "revoked"),
        ("status k", 0, ", revoked, free in"),
        ("status k --json", 0, "\"revoked\":true"),
        ("acquire p --permits 2 --lease 4m", 0, "uuid"),
        ("revoke p", 0, "revoked"),
        ("status p", 0, ", revoked"),
    ])
    .await;
}

#[tokio::test]
async fn a_capital_m_is_no_unit() {
    let commands = [
        ("lock k --min-hold 1M -- true", 2, "the units d, h, m, s and ms"),
        ("lock other --lease 30s --if-held Skip -- echo ran", 0, "ran"),
    ];
    expect(&Bench::start(Mode::Nodes).await, &commands).await;
}
