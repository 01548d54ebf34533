//! Clocks. No other module reads the time, so that tests can replace it.
//!
//! Validity is measured on a clock that counts the time during which the machine is suspended:
//! `CLOCK_BOOTTIME` on Linux, `CLOCK_MONOTONIC` on macOS, the performance counter on Windows. The wall
//! clock is only used to propose tokens.

use std::any::Any;
use std::fmt;
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant, UNIX_EPOCH};

use tokio::runtime::{Handle, Id};

pub use crate::time::{Moment, WallTime};

/// A source of time.
pub trait Clock: Any + Send + Sync + fmt::Debug {
    /// The present moment on a monotonic clock that counts suspended time.
    fn now(&self) -> Moment;
    /// The time of the wall clock, which may be wrong and may jump.
    fn wall(&self) -> WallTime;
}

impl dyn Clock {
    /// Whether this is [`SystemClock`]. Other clocks may be paused, or wrong on another thread.
    pub(crate) fn is_system_clock(&self) -> bool {
        (self as &dyn Any).is::<SystemClock>()
    }
}

/// The clocks of the machine.
#[derive(Clone, Copy, Debug, Default)]
pub struct SystemClock;

impl Clock for SystemClock {
    fn now(&self) -> Moment {
        #[cfg(unix)]
        let time = since_boot();
        #[cfg(not(unix))]
        let time = since_first_call();
        Moment::from_origin(time)
    }

    #[allow(clippy::disallowed_methods, reason = "this is the clock that the ban points to")]
    fn wall(&self) -> WallTime {
        let since_epoch = std::time::SystemTime::now().duration_since(UNIX_EPOCH);
        let micros = since_epoch.map_or(0, |elapsed| elapsed.as_micros());
        WallTime::from_micros(u64::try_from(micros).unwrap_or(u64::MAX))
    }
}

/// The time of one tokio runtime, which a test may pause and advance. Outside of that runtime, also after its end, time
/// goes on from the last reading at the speed of the machine's clock.
///
/// It stops while the machine is suspended. So it is only for nodes in memory, which use the same clock as their client,
/// and for times that no lock depends on.
#[derive(Debug)]
pub(crate) struct RuntimeClock {
    runtime: Id,
    origin: (Moment, WallTime, Instant),
    readings: Mutex<Readings>,
}

#[derive(Debug)]
struct Readings {
    /// The last reading within the runtime, and the machine's time then.
    within: (Instant, Instant),
    /// The highest reading, below which the clock never falls.
    highest: Instant,
}

#[allow(clippy::disallowed_methods, reason = "like tokio's time, it must stop during a suspension")]
impl RuntimeClock {
    /// The clock of the present runtime. It begins with the readings of [`SystemClock`].
    pub(crate) fn current() -> Self {
        let now = tokio::time::Instant::now().into_std();
        Self {
            runtime: Handle::current().id(),
            origin: (SystemClock.now(), SystemClock.wall(), now),
            readings: Mutex::new(Readings { within: (now, Instant::now()), highest: now }),
        }
    }

    fn passed(&self) -> Duration {
        let is_within = Handle::try_current().is_ok_and(|current| current.id() == self.runtime);
        let mut readings = self.readings.lock().unwrap_or_else(PoisonError::into_inner);
        let machine = Instant::now();
        if is_within {
            readings.within = (tokio::time::Instant::now().into_std(), machine);
        }
        let (last, then) = readings.within;
        readings.highest = readings.highest.max(last + machine.duration_since(then));
        readings.highest.duration_since(self.origin.2)
    }
}

impl Clock for RuntimeClock {
    fn now(&self) -> Moment {
        self.origin.0 + self.passed()
    }

    fn wall(&self) -> WallTime {
        self.origin.1.plus(self.passed())
    }
}

/// Whether a test has paused the time of the present runtime: it stands still while that of the machine goes on.
#[allow(clippy::disallowed_methods, reason = "tokio's time follows this clock")]
pub(crate) fn is_runtime_paused() -> bool {
    /// Enough for one tick of a coarse clock.
    const READINGS: usize = 1_000;
    let (before, machine) = (tokio::time::Instant::now(), Instant::now());
    (0..READINGS).any(|_| Instant::now() > machine) && tokio::time::Instant::now() == before
}

#[cfg(unix)]
fn since_boot() -> Duration {
    use rustix::time::{ClockId, clock_gettime};

    #[cfg(any(target_os = "linux", target_os = "android"))]
    let id = ClockId::Boottime;
    // It counts suspended time on Apple's systems. Other systems have no such clock.
    #[cfg(not(any(target_os = "linux", target_os = "android")))]
    let id = ClockId::Monotonic;
    let time = clock_gettime(id);
    let seconds = u64::try_from(time.tv_sec).unwrap_or(0);
    let nanos = u32::try_from(time.tv_nsec).unwrap_or(0);
    Duration::new(seconds, nanos)
}

/// On Windows, [`Instant`] reads the performance counter, which counts
/// suspended time.
#[cfg(any(not(unix), test))]
#[allow(
    clippy::disallowed_methods,
    reason = "it is banned because it stops during a suspension, but not on Windows"
)]
fn since_first_call() -> Duration {
    use std::sync::LazyLock;

    static ORIGIN: LazyLock<Instant> = LazyLock::new(Instant::now);
    ORIGIN.elapsed()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_system_clock_goes_forward() {
        let first = SystemClock.now();
        assert!(SystemClock.now() >= first);
        assert!(SystemClock.wall() > WallTime::from_micros(1_700_000_000_000_000));
    }

    #[test]
    fn the_clock_of_other_systems_counts_the_time_that_passes() {
        let (first, before) = (since_first_call(), SystemClock.now());
        std::thread::sleep(Duration::from_millis(20));
        let passed = since_first_call().saturating_sub(first);
        let most = SystemClock.now().saturating_since(before);
        assert!(passed >= Duration::from_millis(20) && passed <= most + Duration::from_secs(1));
    }
}
