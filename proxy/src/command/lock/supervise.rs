//! Runs the command, and ends it if the lock can't be renewed.
//!
//! Invariant: the command never runs after the validity of the lock. Its processes get SIGTERM when the
//! remaining validity is `kill_after`, and SIGKILL when the validity ends. After a signal, the lock is kept
//! until all of them have ended.

use std::process::ExitStatus;
use std::time::Duration;

use everlock::clock::{Clock as _, Moment, SystemClock};
use rustix::process::Signal;

use super::held::HeldLock;
use super::job::Job;
use super::processes::{Leftovers, Processes, Program, TERMINATE};
use super::warden::{KILL_EVERY, KILLED_WITHIN, READ_CLOCK_EVERY};
use crate::terminal::output::{Failure, Result};
use crate::terminal::signals::{ENDING, OF_COMMAND, Signals};

/// After a longer time between two readings, everlock or the machine was suspended.
const SUSPENDED: Duration = Duration::from_secs(1);

/// Runs the command, and ends it if the lock is lost. Dropping the future kills the command.
pub(super) async fn supervise(
    program: Program,
    held: &HeldLock<'_>,
    kill_after: Duration,
    signals: &mut Signals,
) -> Result<ExitStatus> {
    if let Some(why) = held.why_to_stop(kill_after, None) {
        return Err(Failure::new("lost", format!("the lock is lost: {why}")));
    }
    signals.add(&OF_COMMAND)?;
    let renewing = held.until_lost();
    tokio::pin!(renewing);
    let (mut lost, mut signal) = (None, None);
    let starting = Job::start(program, held.valid_until());
    tokio::pin!(starting);
    let mut job = loop {
        tokio::select! {
            job = &mut starting => break job?,
            reason = &mut renewing, if lost.is_none() => lost = Some(reason),
        }
    };
    held.note_start();
    let (mut was_signalled, mut was_terminated, mut leftovers) = (false, false, None);
    let grace = kill_after;
    let (mut checked, mut renews_until) = (SystemClock.now(), Moment::default());
    let why = loop {
        // This comes before reading the clock, since everlock may be stopped in here together with the
        // command.
        job.collect();
        job.processes.allow_until(held.valid_until());
        if job.processes.has_expired {
            let why = held.why_to_stop(Duration::ZERO, lost);
            break why.unwrap_or_else(|| "its validity ended".to_owned());
        }
        let now = SystemClock.now();
        if now.saturating_since(checked) >= SUSPENDED {
            // The lock was not renewed meanwhile. There is time for that, and less to end the command.
            renews_until = now + held.valid_until().saturating_since(now) / 2;
        }
        checked = now;
        let kill_after = if now < renews_until { Duration::ZERO } else { kill_after };
        if let Some(status) = job.processes.status
            && now < held.valid_until()
        {
            // A signal for all processes of a service may end the command before everlock has read its own.
            signal = signal.or_else(|| signals.pending_ending());
            was_signalled |= signal.is_some_and(|signal| ENDING.contains(&signal));
            if job.processes.is_empty || !(was_signalled || is_by_signal(status)) {
                job.give_back_terminal();
                job.processes.leave().await;
                if lost.is_none() {
                    held.finish_renewal(renewing).await;
                }
                return Ok(status);
            }
            let grace = (!was_terminated).then_some(grace);
            let leftovers = leftovers.get_or_insert_with(|| Leftovers::new(now, grace));
            leftovers.terminate(&job.processes, now);
        }
        if let Some(why) = held.why_to_stop(kill_after, lost) {
            break why;
        }
        if let Some(signal) = signal.take() {
            was_signalled |= ENDING.contains(&signal);
            was_terminated |= signal == Signal::TERM;
            job.forward(signal);
        }
        let stop_in = (held.valid_until() - kill_after).saturating_since(now);
        tokio::select! {
            biased;
            reason = &mut renewing, if lost.is_none() => lost = Some(reason),
            received = signals.next() => signal = Some(received),
            () = job.processes.changed() => {}
            () = tokio::time::sleep(stop_in.min(READ_CLOCK_EVERY)) => {}
        }
    };
    let outcome = if stop(&mut job.processes, held, kill_after).await {
        "the command was ended"
    } else {
        "processes of the command could not be ended, and run without the lock"
    };
    job.give_back_terminal();
    Err(Failure::new("lost", format!("the lock is lost: {why}; {outcome}")))
}

/// Whether a signal has ended the command. Shells and other wrappers report that as 128 plus its number.
fn is_by_signal(status: ExitStatus) -> bool {
    let is_reported = |code| ENDING.iter().any(|signal| code == 128 + signal.as_raw());
    status.code().is_none_or(is_reported)
}

/// Ends all processes of the command. Returns whether they have ended.
async fn stop(processes: &mut Processes, held: &HeldLock<'_>, kill_after: Duration) -> bool {
    let now = SystemClock.now();
    let kill_at = held.valid_until().min(now + kill_after);
    if now < kill_at {
        processes.signal_all(&TERMINATE);
    }
    let ended = async {
        loop {
            while processes.update().is_some() {}
            if processes.is_empty {
                break;
            }
            if SystemClock.now() >= kill_at {
                processes.signal_all(&[Signal::KILL]);
            }
            tokio::time::sleep(KILL_EVERY).await;
        }
    };
    tokio::time::timeout(kill_after + KILLED_WITHIN, ended).await.is_ok()
}
