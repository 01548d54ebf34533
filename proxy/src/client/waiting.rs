//! Waits for a lock until a signal arrives, and shows on a terminal who holds it.

use std::convert::Infallible;
use std::io::{IsTerminal as _, stderr};
use std::time::Duration;

use rustix::process::Signal;

use super::{Acquired, LockClient, Options};
use crate::terminal::locks::describe_status;
use crate::terminal::output::{Result, print_stderr};
use crate::terminal::signals::Signals;

/// A shorter wait is not shown.
const SHOW_AFTER: Duration = Duration::from_millis(700);
/// While a wait is shown, the holder is read this often. It is shown without one if that takes too long.
const LOOK_EVERY: Duration = Duration::from_secs(5);
const LOOK_WITHIN: Duration = Duration::from_secs(1);

/// Waits for the lock. The outer error is the signal that ended the wait. In that case the lock is released.
pub(crate) async fn wait_for(
    client: &LockClient,
    options: &Options,
    signals: &mut Signals,
) -> Result<Result<Acquired>, Signal> {
    let signal = tokio::select! {
        biased;
        signal = signals.next_ending() => signal,
        acquired = client.acquire(options) => return Ok(acquired),
        never = show_wait(client) => match never {},
    };
    client.abandon().await;
    Err(signal)
}

/// Shows on a terminal that the command waits. A wait for itself is shown everywhere.
async fn show_wait(client: &LockClient) -> Infallible {
    let lock = &client.lock;
    tokio::time::sleep(SHOW_AFTER).await;
    // The quotes escape characters that control terminals.
    if let Some(key) = super::nesting::conflict(lock) {
        print_stderr(&format!(
            "warning: this command runs under `everlock lock` with the key {key:?}. If that is the \
             same lock, it waits for itself: remove one of the two, or set --wait"
        ));
    } else if stderr().is_terminal() {
        show_holders(client).await;
    }
    std::future::pending().await
}

/// Shows who holds the lock, and again when another holder has it.
async fn show_holders(client: &LockClient) -> Infallible {
    let waiting = format!("waiting for the lock {:?}", client.lock.key);
    let (mut is_first, mut last) = (true, None);
    loop {
        let status = tokio::time::timeout(LOOK_WITHIN, client.status()).await;
        let status = status.ok().and_then(Result::ok);
        if let Some(status) = status.filter(|it| it.locked || it.permits_held > 0) {
            let holder = (status.note.clone(), status.finished);
            let is_same = last
                .as_ref()
                .is_some_and(|(known, held_for)| *known == holder && status.held_for >= *held_for);
            if !is_same {
                let state = describe_status(&status);
                print_stderr(&format!("{waiting}: {}", state.lines().next().unwrap_or_default()));
            }
            last = Some((holder, status.held_for));
        } else if is_first {
            print_stderr(&waiting);
        }
        is_first = false;
        tokio::time::sleep(LOOK_EVERY).await;
    }
}
