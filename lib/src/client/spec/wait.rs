//! How long a request waits, and how often it tries. `protocol/wait/schedule.rs` turns that into the times of attempts.

use std::time::Duration;

use crate::clock::Moment;
use crate::config::{DEFAULT_DELAY, DEFAULT_JITTER, DEFAULT_RETRIES, MAX_DELAY, MAX_RETRIES};
use crate::error::ConfigError;
use crate::protocol::wait::schedule::{Plan, SHORTEST_DELAY};

/// A request ends at the earlier of its two limits. If it has neither, it has `DEFAULT_RETRIES`.
#[derive(Clone, Copy, Debug)]
pub struct Wait {
    time: Option<Duration>,
    retries: Option<u32>,
    pub(crate) delay: Duration,
    pub(crate) jitter: Duration,
    /// Whether the caller has asked for one attempt. The parts of its request may have other limits.
    is_single_try: bool,
    /// The number of retries that the caller has asked for, if the request really waits without that limit. It bounds
    /// the attempts that are reported.
    reported_retries: Option<u32>,
}

impl Wait {
    pub(crate) const DEFAULT: Self = Self {
        time: None,
        retries: None,
        delay: DEFAULT_DELAY,
        jitter: DEFAULT_JITTER,
        is_single_try: false,
        reported_retries: None,
    };

    /// For a caller that waits for this time, with any number of retries. With zero, it makes one attempt.
    pub const fn up_to(time: Duration) -> Self {
        Self { time: Some(time), is_single_try: time.is_zero(), ..Self::DEFAULT }
    }

    /// With the limits and the pauses that a caller has chosen.
    pub fn new(
        time: Option<Duration>,
        retries: Option<u32>,
        delay: Duration,
        jitter: Duration,
    ) -> Self {
        let wait =
            Self { time, retries, delay: delay.max(SHORTEST_DELAY), jitter, ..Self::DEFAULT };
        Self { is_single_try: wait.most_retries() == 0, ..wait }
    }

    /// Replaces the limit of its time.
    #[must_use]
    pub fn with_time(self, time: Duration) -> Self {
        Self::new(Some(time), self.retries, self.delay, self.jitter)
    }

    pub(super) fn check(&self) -> Result<(), ConfigError> {
        ConfigError::check("delay", self.delay, Duration::ZERO..=MAX_DELAY)?;
        ConfigError::check("jitter", self.jitter, Duration::ZERO..=MAX_DELAY)?;
        ConfigError::check_number("retries", self.retries.unwrap_or(0), 0..=MAX_RETRIES)
    }

    /// For a part of the request that makes one attempt.
    pub(super) const fn without_retries(self) -> Self {
        Self { retries: Some(0), ..self }
    }

    /// For a part of the request that waits for this time, with any number of retries.
    pub(crate) fn only_within(self, time: Duration) -> Self {
        let reported_retries = self.reported_retries.or(Some(self.most_retries()));
        Self { time: Some(time), retries: None, reported_retries, ..self }
    }

    /// The highest number of retries after the first attempt.
    pub(crate) const fn most_retries(&self) -> u32 {
        match (self.retries, self.time) {
            (_, Some(Duration::ZERO)) => 0,
            (Some(retries), _) => retries,
            (None, Some(_)) => u32::MAX,
            (None, None) => DEFAULT_RETRIES,
        }
    }

    /// The highest number of attempts that the caller may be told of.
    pub(crate) fn most_reported_attempts(&self) -> u32 {
        self.reported_retries.map_or(u32::MAX, |retries| retries.saturating_add(1))
    }

    /// The longest time for all attempts.
    pub(crate) fn longest(&self) -> Duration {
        match (self.retries, self.time) {
            (None, Some(time)) => time,
            (_, time) => {
                let retries = (self.delay + self.jitter).saturating_mul(self.most_retries());
                time.map_or(retries, |time| time.min(retries))
            }
        }
    }

    /// Whether the caller has asked for one attempt.
    pub(crate) const fn is_single_try(&self) -> bool {
        self.is_single_try
    }

    /// The plan of a request that begins `now`.
    pub(crate) fn plan(&self, now: Moment) -> Plan {
        Plan {
            retries: self.most_retries(),
            delay: self.delay,
            jitter: self.jitter,
            deadline: self.time.map(|time| now + time),
        }
    }
}
