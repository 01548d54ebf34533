//! Renews the lock of a command: [`HeldLock`] makes the renewals, and [`Schedule`] says when.

use std::cell::{Cell, RefCell};
use std::future::poll_fn;
use std::pin::{Pin, pin};
use std::task::Poll;
use std::time::Duration;

use everlock::clock::{Clock as _, Moment, SystemClock};
use everlock::internal::{Renewal, Renewed};
use everlock::{LossReason, StopReason};
use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;

use super::audit::Audit;
use super::warden::READ_CLOCK_EVERY;
use crate::audit::Event;
use crate::client::{Acquired, LockClient};
use crate::settings::shown;
use crate::terminal::output::Failure;

/// The longest timeout of a renewal, which is also at most half of the remaining validity.
const LONGEST_RENEWAL: Duration = Duration::from_secs(3);
/// How long the release waits for a renewal in progress.
const FINISH_RENEWAL_WITHIN: Duration = Duration::from_millis(500);

/// A lock that is renewed while its command runs. Its validity follows from the last successful renewal. A
/// failed renewal does not end it, and a renewal that succeeds after its end does not restore it.
pub(super) struct HeldLock<'a> {
    client: &'a LockClient,
    audit: Option<&'a Audit>,
    lease: Duration,
    min_hold: Duration,
    /// `--max-hold`, and its end.
    max_hold: Option<(Duration, Moment)>,
    renewal: Renewal,
    schedule: Cell<Schedule>,
    /// The time of the next renewal. It counts from the last request, since a slow response leaves less of the lease.
    due: Cell<Moment>,
    /// The failure of the last renewal.
    failure: RefCell<Option<Failure>>,
    is_renewing: Cell<bool>,
    has_started: Cell<bool>,
    has_reached_max_hold: Cell<bool>,
}

impl<'a> HeldLock<'a> {
    pub(super) fn new(
        client: &'a LockClient,
        acquired: &Acquired,
        max_hold: Option<Duration>,
        kill_after: Duration,
        audit: Option<&'a Audit>,
    ) -> Self {
        let max_hold = max_hold.map(|time| (time, SystemClock.now() + time));
        // The first lease may cover a minimum hold. That must not delay the news of a revocation or a loss.
        let usable = acquired.lease.saturating_sub(kill_after);
        let within = acquired.answer.known.renew_within.map(Duration::from_millis);
        let schedule = Schedule { usable, within };
        let renewal = Renewal::new(acquired.valid_until)
            .not_after(max_hold.map(|(_, end)| end))
            .interval(Duration::ZERO)
            .retry_within(schedule.longest_retry());
        let now = SystemClock.now();
        let used = acquired.lease.saturating_sub(acquired.valid_until.saturating_since(now));
        Self {
            client,
            audit,
            lease: acquired.lease,
            min_hold: acquired.min_hold,
            max_hold,
            renewal,
            schedule: Cell::new(schedule),
            due: Cell::new(now + schedule.interval().saturating_sub(used)),
            failure: RefCell::default(),
            is_renewing: Cell::new(false),
            has_started: Cell::new(false),
            has_reached_max_hold: Cell::new(false),
        }
    }

    /// The time after which a request that begins now is slow.
    fn slow_after(&self) -> Duration {
        self.schedule.get().in_silence(self.valid_until().saturating_since(SystemClock.now()))
    }

    pub(super) fn valid_until(&self) -> Moment {
        self.renewal.valid_until()
    }

    pub(super) fn note_start(&self) {
        self.has_started.set(true);
    }

    /// Whether the command was started.
    pub(super) fn has_started(&self) -> bool {
        self.has_started.get()
    }

    /// Whether the last renewal has found the lock revoked.
    pub(super) fn is_revoked(&self) -> bool {
        self.failure.borrow().as_ref().is_some_and(|it| it.code() == "revoked")
    }

    /// Why the command was ended, for the record of its run.
    pub(super) fn stop_reason(&self) -> StopReason {
        if self.has_reached_max_hold.get() {
            StopReason::HeldTooLong
        } else if self.is_revoked() {
            StopReason::Revoked
        } else {
            StopReason::Lost
        }
    }

    /// Renews the lock until it is lost.
    pub(super) async fn until_lost(&self) -> LossReason {
        self.renewal.until_lost(&SystemClock, || self.renew()).await
    }

    /// A proxy that hangs must not use up the time. So a slow request stays open, while the next one may reach another
    /// proxy behind the load balancer.
    async fn renew(&self) -> Renewed {
        self.until_due().await;
        self.is_renewing.set(true);
        let mut open = FuturesUnordered::from_iter([self.request()]);
        let mut next = pin!(tokio::time::sleep(self.slow_after()));
        let renewed = loop {
            tokio::select! {
                biased;
                renewed = open.next() => match renewed {
                    Some(Renewed::Unknown) => {}
                    renewed => break renewed.unwrap_or(Renewed::Unknown),
                },
                () = &mut next, if self.client.uses_proxy() => {
                    open.push(self.request());
                    next.set(tokio::time::sleep(self.slow_after()));
                }
            }
        };
        self.is_renewing.set(false);
        renewed
    }

    /// Timers don't run while the machine is suspended, so this reads the clock.
    async fn until_due(&self) {
        let left = || self.due.get().saturating_since(SystemClock.now());
        while !left().is_zero() {
            tokio::time::sleep(left().min(READ_CLOCK_EVERY)).await;
        }
    }

    async fn request(&self) -> Renewed {
        let (sent, end) = (SystemClock.now(), self.valid_until());
        let schedule = self.schedule.get();
        self.renewal.again_by(schedule.within.map(|_| sent + schedule.interval()));
        let within = LONGEST_RENEWAL.min(end.saturating_since(sent) / 2);
        let extended = self.client.renew(self.lease, self.min_hold, Some(end), within).await;
        let renewed = match &extended {
            Ok(extended) => {
                let validity = extended.valid_until.saturating_since(sent);
                let schedule = Schedule { within: extended.renew_within, ..schedule };
                self.schedule.set(schedule);
                self.due.set(sent + schedule.after_success(validity));
                Renewed::Until(extended.valid_until)
            }
            Err(failure) if failure.is_not_held() => Renewed::Gone,
            Err(_) => Renewed::Unknown,
        };
        // An outage fails many renewals in a row.
        if let (Some(audit), Err(failure)) = (self.audit, &extended)
            && self.failure.borrow().as_ref().is_none_or(|last| last.code() != failure.code())
        {
            audit.failed(Event::RenewalRefused, failure);
        }
        self.failure.replace(extended.err());
        renewed
    }

    /// Gives a renewal in progress a moment to end, so that the release follows it and names its step.
    pub(super) async fn finish_renewal(
        &self,
        mut renewing: Pin<&mut impl Future<Output = LossReason>>,
    ) {
        let finished = poll_fn(|context| {
            let waits = self.is_renewing.get()
                && renewing.as_mut().poll(context).is_pending()
                && self.is_renewing.get();
            if waits { Poll::Pending } else { Poll::Ready(()) }
        });
        let _ = tokio::time::timeout(FINISH_RENEWAL_WITHIN, finished).await;
    }

    /// The reason to end the command now, if there is one. Ending it takes up to `kill_after`.
    pub(super) fn why_to_stop(
        &self,
        kill_after: Duration,
        lost: Option<LossReason>,
    ) -> Option<String> {
        let now = SystemClock.now();
        let why = if lost == Some(LossReason::Gone) {
            let why = if self.is_revoked() { "it was revoked" } else { "it is not held any more" };
            return Some(why.to_owned());
        } else if let Some((time, _)) = self.max_hold.filter(|(_, end)| now >= *end) {
            self.has_reached_max_hold.set(true);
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

/// The lock is renewed this often within the usable part of the lease, so that an outage may take most of it.
const RENEWALS: u32 = 5;
/// After a failure, it is tried this often within that time.
const RETRIES: u32 = 40;
/// A lower `renewWithin` counts as this. No proxy sends one.
const SHORTEST_WITHIN: Duration = Duration::from_millis(100);
/// The shortest time after which a renewal is slow.
const SHORTEST_SLOW: Duration = Duration::from_millis(50);

/// Decides when the lock of a command is renewed.
///
/// The command is ended `--kill-after` before the end of the validity, so it has less time for an outage than the
/// holder of a library. It therefore renews sooner, and never later than in `testing/scenarios/renewals.json`.
#[derive(Clone, Copy, Debug)]
pub(super) struct Schedule {
    /// The lease without `--kill-after`.
    pub(super) usable: Duration,
    /// `renewWithin` of the last success.
    pub(super) within: Option<Duration>,
}

impl Schedule {
    /// The longest time from the start of one renewal to the start of the next.
    pub(super) fn interval(self) -> Duration {
        (self.usable / RENEWALS).min(self.within.unwrap_or(Duration::MAX).max(SHORTEST_WITHIN))
    }

    /// That time after a success with this validity.
    fn after_success(self, validity: Duration) -> Duration {
        self.interval().min(validity / 3)
    }

    /// That time without a response, if this much validity is left at the start.
    fn in_silence(self, left: Duration) -> Duration {
        self.interval().min((left / 3).max(SHORTEST_SLOW))
    }

    /// The longest pause after a failure. The library's rule applies, too.
    fn longest_retry(self) -> Duration {
        self.usable / RETRIES
    }
}

#[cfg(test)]
mod tests {
    use everlock_testkit::renewals::{After, table};

    use super::*;

    const fn ms(millis: u64) -> Duration {
        Duration::from_millis(millis)
    }

    #[test]
    fn no_renewal_is_later_than_in_the_table() {
        for row in table().renewals {
            let schedule = Schedule { usable: ms(row.lease), within: row.within.map(ms) };
            let interval = match row.after {
                After::Success => schedule.after_success(ms(row.left + row.took)),
                After::Silence => schedule.in_silence(ms(row.left)),
                // The library's loop follows the rows for failures, and the command has no time limit.
                After::Failure | After::SuccessAtTheLimit | After::AwaitedSilence => continue,
            };
            assert!(interval <= ms(row.took + row.next), "{row:?}: {interval:?}");
        }
    }

    #[test]
    fn the_default_lease_is_renewed_every_two_seconds() {
        let schedule = Schedule { usable: ms(10_000), within: None };
        assert_eq!(schedule.after_success(ms(14_848)), ms(2_000));
        assert_eq!(schedule.in_silence(ms(12_848)), ms(2_000));
        assert_eq!(schedule.longest_retry(), ms(250));
    }
}
