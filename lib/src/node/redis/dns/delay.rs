//! Measures how long an attempt to connect waits for DNS, and keeps that time out of its timeout.
//!
//! If the first of two name servers is dead, the system still finds each address, but only after 5 s. A timeout for
//! the whole attempt would have to be that long, and a dead Redis server would then be noticed late. So a timeout stands
//! still while its attempt waits for DNS.
//!
//! Safety does not depend on this file: a look-up counts from its start, however long it takes.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::sleep;

use crate::clock::{Clock, Moment, RuntimeClock};
use crate::protocol::vote::look_up_faults::slow_dns;
use crate::protocol::vote::{Fault, FaultKind};

/// The most time that DNS can add to a timeout. It is enough for two names of 5 s each, such as those of a Sentinel and
/// of its primary.
pub(crate) const LONGEST_DNS_DELAY: Duration = Duration::from_secs(12);
/// How often a late attempt looks whether it waits for DNS.
pub(crate) const POLL_INTERVAL: Duration = Duration::from_millis(100);

tokio::task_local! {
    /// That of the innermost attempt. The resolver is called from within the redis crate, so this can't be an argument.
    static MEASURED: DnsDelay;
}

/// Follows tokio's time, as the timeouts do.
pub(super) struct Stopwatch(RuntimeClock, Moment);

impl Stopwatch {
    pub(super) fn start() -> Self {
        let clock = RuntimeClock::current();
        let started = clock.now();
        Self(clock, started)
    }

    pub(super) fn time(&self) -> Duration {
        self.0.now().saturating_since(self.1)
    }
}

/// A stopwatch that runs while an attempt waits for at least one name. Clones share it.
#[derive(Clone, Default)]
pub(crate) struct DnsDelay(Arc<Mutex<State>>);

#[derive(Default)]
struct State {
    waits: usize,
    running: Option<Stopwatch>,
    /// The time of the waits that are over. `None` before the first one has ended.
    past: Option<Duration>,
    /// The stopwatch of the attempt that this one is a part of.
    outer: Option<DnsDelay>,
}

impl DnsDelay {
    /// Runs an attempt. Tasks that outlive it delay no outer attempt.
    pub(crate) async fn measure<T>(&self, attempt: impl Future<Output = T>) -> T {
        struct Detach<'a>(&'a DnsDelay);
        impl Drop for Detach<'_> {
            fn drop(&mut self) {
                let mut state = self.0.0.lock();
                if let Some(outer) = state.outer.take().filter(|_| state.waits > 0) {
                    outer.stop();
                }
            }
        }
        // With waits from an earlier attempt, the outer stopwatch would be stopped without having been started.
        let outer = MEASURED.try_with(Self::clone).ok().filter(|_| !self.is_running());
        self.0.lock().outer = outer;
        let _detach = Detach(self);
        MEASURED.scope(self.clone(), attempt).await
    }

    pub(crate) fn is_running(&self) -> bool {
        self.0.lock().waits > 0
    }

    /// Whether the attempt has needed DNS at all.
    pub(crate) fn has_run(&self) -> bool {
        let state = self.0.lock();
        state.waits > 0 || state.past.is_some()
    }

    fn total(&self) -> Duration {
        let state = self.0.lock();
        state.past.unwrap_or_default()
            + state.running.as_ref().map_or(Duration::ZERO, Stopwatch::time)
    }

    /// Returns once this `time` is over, and the attempt still waits for DNS, as it has for at least half of that time.
    pub(crate) async fn until_slow(&self, time: Duration) {
        sleep(time).await;
        while !self.is_running() || self.total() < time / 2 {
            sleep(POLL_INTERVAL).await;
        }
    }

    fn start(&self) {
        let mut state = self.0.lock();
        state.waits += 1;
        if state.waits == 1 {
            state.running = Some(Stopwatch::start());
            state.outer.iter().for_each(Self::start);
        }
    }

    fn stop(&self) {
        let mut state = self.0.lock();
        state.waits -= 1;
        if state.waits == 0 {
            let time = state.running.take().map_or(Duration::ZERO, |it| it.time());
            *state.past.get_or_insert_default() += time;
            state.outer.iter().for_each(Self::stop);
        }
    }
}

/// The present attempt waits for DNS until this is dropped.
pub(crate) struct DnsWait(Option<DnsDelay>);

impl DnsWait {
    pub(crate) fn begin() -> Self {
        Self(MEASURED.try_with(DnsDelay::clone).ok().inspect(DnsDelay::start))
    }
}

impl Drop for DnsWait {
    fn drop(&mut self) {
        self.0.iter().for_each(DnsDelay::stop);
    }
}

/// Gives an attempt this `time`, and up to [`LONGEST_DNS_DELAY`] more for its waits for DNS.
pub(crate) async fn timeout_beside_dns<T>(
    time: Duration,
    attempt: impl Future<Output = T>,
) -> Result<T, Fault> {
    let delay = DnsDelay::default();
    let expired = async {
        sleep(time).await;
        let mut added = Duration::ZERO;
        loop {
            let left = delay.total().min(LONGEST_DNS_DELAY).saturating_sub(added);
            let next = match (left.is_zero(), delay.is_running()) {
                (true, true) => return slow_dns(),
                (true, false) => return Fault::unsent(FaultKind::Timeout, "no connection in time"),
                (false, true) => left.max(POLL_INTERVAL),
                (false, false) => left,
            };
            sleep(next).await;
            added += next;
        }
    };
    tokio::select! {
        biased;
        result = delay.measure(Box::pin(attempt)) => Ok(result),
        fault = expired => Err(fault),
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;
    use tokio::time::Instant;

    use super::*;
    use crate::protocol::vote::look_up_faults::is_slow_dns;

    const SECOND: Duration = Duration::from_secs(1);

    async fn resolve(seconds: u32) {
        let _wait = DnsWait::begin();
        sleep(SECOND * seconds).await;
    }

    #[tokio::test(start_paused = true)]
    async fn only_the_time_for_dns_prolongs_a_timeout() {
        // The seconds for DNS and for the server, then when the attempt ends, and whether a failure names DNS.
        for (dns, server, ends, failure) in [
            (0, 1, 1, None),
            (5, 1, 6, None),
            (0, 60, 2, Some(false)),
            (5, 60, 7, Some(false)),
            (60, 1, 14, Some(true)),
        ] {
            let started = Instant::now();
            let attempt = async {
                // Two names at once count once, and so does an attempt within the attempt.
                let names = async { tokio::join!(resolve(dns), resolve(dns / 2)) };
                DnsDelay::default().measure(names).await;
                sleep(SECOND * server).await;
            };
            let result = timeout_beside_dns(2 * SECOND, attempt).await;
            let seen = (started.elapsed().as_secs(), result.err().map(|it| is_slow_dns(&it)));
            assert_eq!(seen, (ends, failure), "{dns} s for DNS, {server} s for the server");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_wait_that_outlives_its_attempt_delays_no_other() {
        let started = Instant::now();
        let attempt = async {
            let leave_behind = async {
                let mut name = resolve(60).boxed();
                assert!((&mut name).now_or_never().is_none());
                tokio::spawn(name);
            };
            DnsDelay::default().measure(leave_behind).await;
            sleep(60 * SECOND).await;
        };
        assert!(timeout_beside_dns(2 * SECOND, attempt).await.is_err());
        assert_eq!(started.elapsed().as_secs(), 2);
    }
}
