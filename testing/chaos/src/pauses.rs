//! The pauses that can excuse an outage: those that the run injected, and those that it measured outside the product.
//!
//! A slow response of a proxy or of the library is no pause, since a fault of the product may be its cause.

use std::fmt;
use std::ops::Range;

use serde::{Deserialize, Serialize};

/// How a pause is known.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Cause {
    /// The run stopped or killed a process.
    Injected,
    /// A thread of the run overslept, or the kernel reports that a process waited for a CPU.
    BusyMachine,
    /// A server without a fault answered late, and did not compute in that time.
    SlowServer,
}

/// The process that did not run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Target {
    All,
    Client(usize),
    Proxy(usize),
    Server(usize),
    /// A server that restarts. That delays its rebuild, but must delay no client.
    Restart,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Pause {
    pub(crate) cause: Cause,
    pub(crate) target: Target,
    pub(crate) time: Range<u64>,
}

/// The time in which a client waited for one proxy. Only then does a pause of that proxy delay the client.
#[derive(Clone, Debug, Deserialize, Serialize)]
pub(crate) struct Wait {
    pub(crate) proxy: usize,
    pub(crate) time: Range<u64>,
}

/// The parts of a time that pauses took, in microseconds. Pauses may overlap, so `all` may be below the sum.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Shares {
    whole: u64,
    all: u64,
    injected: u64,
    busy_machine: u64,
    slow_servers: u64,
}

impl Pause {
    /// The parts of this pause that delayed a client, or without one, the rebuild of a node.
    pub(crate) fn delays(&self, client: Option<usize>, waits: &[Wait]) -> Vec<Self> {
        match self.target {
            Target::Client(id) if client != Some(id) => Vec::new(),
            Target::Restart if client.is_some() => Vec::new(),
            Target::All | Target::Server(_) | Target::Client(_) | Target::Restart => {
                vec![self.clone()]
            }
            Target::Proxy(proxy) => {
                let waits = waits.iter().filter(|wait| wait.proxy == proxy);
                waits.map(|wait| Self { time: common(&self.time, &wait.time), ..*self }).collect()
            }
        }
    }
}

impl Shares {
    pub(crate) fn of(time: &Range<u64>, pauses: &[Pause]) -> Self {
        let covered = |cause: Option<Cause>| {
            let pauses = pauses.iter().filter(|it| cause.is_none_or(|cause| it.cause == cause));
            let mut parts: Vec<_> = pauses.map(|pause| common(&pause.time, time)).collect();
            parts.retain(|part| !part.is_empty());
            parts.sort_unstable_by_key(|part| part.start);
            let (mut sum, mut counted_until) = (0, time.start);
            for part in parts {
                sum += part.end.saturating_sub(part.start.max(counted_until));
                counted_until = counted_until.max(part.end);
            }
            sum
        };
        Self {
            whole: time.end - time.start,
            all: covered(None),
            injected: covered(Some(Cause::Injected)),
            busy_machine: covered(Some(Cause::BusyMachine)),
            slow_servers: covered(Some(Cause::SlowServer)),
        }
    }

    /// The time in any pause.
    pub(crate) const fn paused(self) -> u64 {
        self.all
    }

    /// Whether the pauses took more than a quarter of the time.
    pub(crate) const fn excuse(self) -> bool {
        self.all > self.whole / 4
    }
}

impl fmt::Display for Shares {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let [all, injected, busy, slow] =
            [self.all, self.injected, self.busy_machine, self.slow_servers]
                .map(|part| 100 * part / self.whole.max(1));
        write!(
            f,
            "paused for {all} % of {} ms (injected {injected} %, busy machine {busy} %, slow servers {slow} %)",
            self.whole / 1_000
        )
    }
}

/// The time in both. It is empty if they don't overlap.
fn common(one: &Range<u64>, other: &Range<u64>) -> Range<u64> {
    one.start.max(other.start)..one.end.min(other.end)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn shares_count_each_moment_once_and_name_the_causes() {
        let pause = |cause, time| Pause { cause, target: Target::All, time };
        let pauses = [
            pause(Cause::BusyMachine, 30_000..50_000),
            pause(Cause::Injected, 0..40_000),
            pause(Cause::BusyMachine, 35_000..45_000),
            pause(Cause::SlowServer, 105_000..900_000),
            pause(Cause::SlowServer, 900_000..990_000),
        ];
        assert_eq!(
            Shares::of(&(10_000..110_000), &pauses).to_string(),
            "paused for 45 % of 100 ms (injected 30 %, busy machine 20 %, slow servers 5 %)"
        );
    }
}
