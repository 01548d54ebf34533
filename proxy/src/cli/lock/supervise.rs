//! Runs the command, and ends it if the lock can't be renewed.
//!
//! Invariant: the command never runs after the validity of the lock. Its processes get SIGTERM when the
//! remaining validity is `kill_after`, and SIGKILL when the validity ends. After a signal, the lock is kept
//! until all of them have ended.

use std::cell::{Cell, RefCell};
use std::future::poll_fn;
use std::pin::Pin;
use std::process::ExitStatus;
use std::task::Poll;
use std::time::Duration;

use everlock::LossReason;
use everlock::clock::{Clock as _, Moment, SystemClock};
use everlock::renewing::{Renewal, Renewed};
use rustix::process::Signal;

use super::job::Job;
use super::leftovers::Leftovers;
use super::processes::{Processes, Program, TERMINATE};
use super::warden::{KILL_EVERY, KILLED_WITHIN, READ_CLOCK_EVERY};
use crate::cli::client::{Acquired, LockClient};
use crate::cli::output::{Failure, Result};
use crate::cli::signals::{ENDING, OF_COMMAND, Signals};
use crate::config::shown;

/// After a longer time between two readings, everlock or the machine was suspended.
const SUSPENDED: Duration = Duration::from_secs(1);

/// The longest timeout of a renewal, which is also at most half of the remaining validity. The next
/// renewal may reach another proxy behind the load balancer.
const LONGEST_RENEWAL: Duration = Duration::from_secs(3);
/// The command is ended `kill_after` before the end of the validity. The lock is renewed this often within the rest of
/// the lease, so that an outage may take most of it.
const RENEWALS: u32 = 5;
/// After a failure, it is tried this often within that time.
const RETRIES: u32 = 40;
/// How long the release waits for a renewal in progress.
const FINISH_RENEWAL_WITHIN: Duration = Duration::from_millis(500);

/// A lock that is renewed while its command runs. Its validity follows from the last successful renewal. A
/// failed renewal does not end it, and a renewal that succeeds after its end does not restore it.
pub(super) struct HeldLock<'a> {
    client: &'a LockClient,
    lease: Duration,
    min_hold: Duration,
    /// `--max-hold`, and its end.
    max_hold: Option<(Duration, Moment)>,
    renewal: Renewal,
    /// The failure of the last renewal.
    failure: RefCell<Option<Failure>>,
    is_renewing: Cell<bool>,
    has_started: Cell<bool>,
}

impl<'a> HeldLock<'a> {
    pub(super) fn new(
        client: &'a LockClient,
        acquired: &Acquired,
        max_hold: Option<Duration>,
        kill_after: Duration,
    ) -> Self {
        let max_hold = max_hold.map(|time| (time, SystemClock.now() + time));
        // The first lease may cover a minimum hold. That must not delay the news of a revocation or a loss.
        let usable = acquired.lease.saturating_sub(kill_after);
        let renewal = Renewal::new(acquired.valid_until)
            .not_after(max_hold.map(|(_, end)| end))
            .interval(usable / RENEWALS)
            .retry_within(usable / RETRIES);
        Self {
            client,
            lease: acquired.lease,
            min_hold: acquired.min_hold,
            max_hold,
            renewal,
            failure: RefCell::default(),
            is_renewing: Cell::new(false),
            has_started: Cell::new(false),
        }
    }

    fn valid_until(&self) -> Moment {
        self.renewal.valid_until()
    }

    /// Whether the command was started.
    pub(super) fn has_started(&self) -> bool {
        self.has_started.get()
    }

    /// Whether the last renewal has found the lock revoked.
    pub(super) fn is_revoked(&self) -> bool {
        self.failure.borrow().as_ref().is_some_and(|it| it.code() == "revoked")
    }

    /// Renews the lock until it is lost.
    async fn until_lost(&self) -> LossReason {
        self.renewal.until_lost(&SystemClock, || self.renew()).await
    }

    async fn renew(&self) -> Renewed {
        let end = self.valid_until();
        let within = LONGEST_RENEWAL.min(end.saturating_since(SystemClock.now()) / 2);
        self.is_renewing.set(true);
        let extended = self.client.renew(self.lease, self.min_hold, Some(end), within).await;
        self.is_renewing.set(false);
        let renewed = match &extended {
            Ok(extended) => Renewed::Until(extended.valid_until),
            Err(failure) if failure.is_not_held() => Renewed::Gone,
            Err(_) => Renewed::Unknown,
        };
        self.failure.replace(extended.err());
        renewed
    }

    /// Gives a renewal in progress a moment to end, so that the release follows it and names its step.
    async fn finish_renewal(&self, mut renewing: Pin<&mut impl Future<Output = LossReason>>) {
        let finished = poll_fn(|context| {
            let waits = self.is_renewing.get()
                && renewing.as_mut().poll(context).is_pending()
                && self.is_renewing.get();
            if waits { Poll::Pending } else { Poll::Ready(()) }
        });
        let _ = tokio::time::timeout(FINISH_RENEWAL_WITHIN, finished).await;
    }

    /// The reason to end the command now, if there is one. Ending it takes up to `kill_after`.
    fn why_to_stop(&self, kill_after: Duration, lost: Option<LossReason>) -> Option<String> {
        let now = SystemClock.now();
        let why = if lost == Some(LossReason::Gone) {
            let why = if self.is_revoked() { "it was revoked" } else { "it is not held any more" };
            return Some(why.to_owned());
        } else if let Some((time, _)) = self.max_hold.filter(|(_, end)| now >= *end) {
            return Some(format!("it was held for --max-hold, {}", shown(time)));
        } else if now >= self.valid_until() {
            "its validity ended"
        } else if now + kill_after >= self.valid_until() {
            "it can't be renewed"
        } else {
            return None;
        };
        let failure = self.failure.borrow();
        let cause = failure.as_ref().map(|failure| format!(" ({failure})"));
        Some(format!("{why}{}", cause.unwrap_or_default()))
    }
}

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
    held.has_started.set(true);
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
