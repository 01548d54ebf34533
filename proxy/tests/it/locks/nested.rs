//! Hazard: a command waits in silence for a lock that is held for it.

use super::{Bench, MODES, Mode};
use crate::support::{BINARY, SOON, words};

const WARNING: &str = "waits for itself";

#[tokio::test]
async fn a_wait_for_the_own_lock_is_reported() {
    for mode in MODES {
        let bench = Bench::start(mode).await;
        // Another lock lies between the two.
        let script = format!("exec {BINARY} lock other -- {BINARY} lock k -- true");
        let mut process = bench.lock(&[], &script);
        let line = process.wait_for_line(|line| line.contains(WARNING), SOON).await;
        assert!(line.contains(r#""k""#), "{mode:?}: {line}");
    }
}

#[tokio::test]
async fn a_wait_for_another_owner_is_not_reported() {
    let bench = Bench::start(Mode::Nodes).await;
    let (code, ..) = bench.run(&words("acquire other:k --lease 60s")).await;
    assert_eq!(code, Some(0));
    let mut process = bench.lock(&[], &format!("{BINARY} lock k --prefix other --wait 1s -- true"));
    assert_eq!(process.wait_exit(SOON).await.code(), Some(75));
    assert!(!process.output().contains(WARNING), "{}", process.output());
}
