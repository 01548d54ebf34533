//! Notices that a server has evicted keys, by the statistics in its answer to `INFO`.
//!
//! `CONFIG RESETSTAT` sets the number of evictions to zero. The marker also records two counters that never fall
//! otherwise, so such a reset shows, too.
//!
//! Invariant: once the statistics show a loss, only a new generation changes the recorded counters.

use std::fmt;
use std::time::Duration;

use crate::time::WallTime;

/// A client that allows eviction records that in the marker, and the record lasts this long. Idle clients renew it once
/// a minute.
const ALLOWED_FOR: Duration = Duration::from_mins(3);

/// The reason why a node does not vote after an eviction.
pub(crate) const EVICTED: &str = "it has evicted keys, so it may have lost locks; it never votes \
     while it keeps evicting: give it more memory, or set maxmemory-policy noeviction";
/// The reason why a node does not vote if its statistics were reset, and count no eviction.
pub(crate) const RESET: &str = "its statistics were reset, which may hide an eviction of locks: \
     don't run CONFIG RESETSTAT, or set maxmemory-policy noeviction, with which that is harmless";

/// A server's totals since its start, or since the last reset of its statistics.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Counters {
    pub(crate) evicted_keys: u64,
    pub(crate) commands: u64,
    pub(crate) connections: u64,
}

/// The statistics of a server. They must have been read after its marker.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Statistics {
    pub(crate) counters: Counters,
    /// Whether its policy may evict keys; `None` unless the same answer had the policy.
    pub(crate) may_evict: Option<bool>,
    /// Whether the client that has read them allows eviction.
    pub(crate) is_allowed: bool,
}

/// The part of a marker about evictions.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct EvictionRecord {
    pub(crate) counters: Counters,
    /// Whether the server may evict keys, so that no answer counts without its statistics.
    pub(crate) is_watched: bool,
    /// Whether the last loss of data was an eviction.
    pub(crate) is_cause: bool,
    /// Until this time, clients that allow eviction use the server. Other clients must not guard it meanwhile, because
    /// those clients would lose its vote.
    pub(crate) allowed_until: WallTime,
}

impl EvictionRecord {
    /// Whether keys may have been evicted since the counters were recorded.
    pub(crate) const fn shows_loss(&self, now: Counters) -> bool {
        let before = self.counters;
        let has_changed = now.evicted_keys != before.evicted_keys
            || now.commands < before.commands
            || now.connections < before.connections;
        // A reset is harmless on a server that never evicts.
        has_changed && (self.is_watched || now.evicted_keys > 0)
    }

    /// Begins again with these statistics, for a new generation.
    pub(super) fn begin(&mut self, statistics: Option<Statistics>) {
        self.is_cause = false;
        if let Some(statistics) = statistics {
            self.record(statistics);
        }
    }

    fn record(&mut self, Statistics { counters, may_evict, .. }: Statistics) {
        self.is_watched = may_evict.unwrap_or(self.is_watched);
        let is_needed = self.is_watched || counters.evicted_keys > 0;
        self.counters = if is_needed { counters } else { Counters::default() };
    }

    /// Follows the statistics of the same run of the server, unless they show a loss.
    pub(super) fn follow(&mut self, statistics: Statistics, now: WallTime) {
        if statistics.is_allowed && statistics.may_evict == Some(true) {
            self.allowed_until = now.plus(ALLOWED_FOR);
        }
        if !self.shows_loss(statistics.counters) {
            self.record(statistics);
        }
    }

    /// Whether it is worth a write of the marker to follow these statistics.
    pub(super) fn is_behind(&self, statistics: Statistics, now: WallTime) -> bool {
        let mut new = *self;
        new.follow(statistics, now);
        new.is_watched != self.is_watched
            || new.counters.evicted_keys != self.counters.evicted_keys
            || new.allowed_until > self.allowed_until.plus(ALLOWED_FOR * 2 / 3)
    }

    /// Reads the word in a marker.
    pub(super) fn parse(word: &str) -> Option<Self> {
        let numbers: Vec<u64> = word.split(':').map(|it| it.parse().ok()).collect::<Option<_>>()?;
        let [evicted_keys, commands, connections, is_watched, is_cause, until] = numbers[..] else {
            return None;
        };
        Some(Self {
            counters: Counters { evicted_keys, commands, connections },
            is_watched: is_watched == 1,
            is_cause: is_cause == 1,
            allowed_until: WallTime::from_micros(until),
        })
    }
}

impl fmt::Display for EvictionRecord {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Counters { evicted_keys, commands, connections } = self.counters;
        let (is_watched, is_cause) = (u8::from(self.is_watched), u8::from(self.is_cause));
        let until = self.allowed_until.as_micros();
        write!(f, "{evicted_keys}:{commands}:{connections}:{is_watched}:{is_cause}:{until}")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: WallTime = WallTime::from_micros(1_000_000_000_000);

    fn seen([evicted_keys, commands, connections]: [u64; 3], may_evict: bool) -> Statistics {
        let counters = Counters { evicted_keys, commands, connections };
        Statistics { counters, may_evict: Some(may_evict), is_allowed: false }
    }

    fn recorded(counters: [u64; 3], may_evict: bool) -> EvictionRecord {
        let mut record = EvictionRecord::default();
        record.begin(Some(seen(counters, may_evict)));
        record
    }

    #[test]
    fn a_reset_is_a_loss_unless_the_server_never_evicts() {
        for (may_evict, now, is_loss) in [
            (true, [5, 200, 20], false),
            (true, [6, 200, 20], true),
            (true, [0, 200, 20], true),
            (true, [5, 99, 20], true),
            (true, [5, 200, 9], true),
            (false, [5, 200, 20], false),
            (false, [0, 1, 1], false),
            (false, [6, 200, 20], true),
            (false, [5, 1, 1], true),
        ] {
            let shows = recorded([5, 100, 10], may_evict).shows_loss(seen(now, true).counters);
            assert_eq!(shows, is_loss, "{may_evict} {now:?}");
        }
    }

    #[test]
    fn neither_another_policy_nor_another_client_hides_a_loss() {
        let mut record = recorded([0, 100, 10], true);
        record.follow(seen([0, 1, 1], false), NOW);
        record.follow(Statistics { is_allowed: true, ..seen([3, 200, 20], true) }, NOW);
        let expected = recorded([0, 100, 10], true);
        assert_eq!(record, EvictionRecord { allowed_until: NOW.plus(ALLOWED_FOR), ..expected });
    }

    #[test]
    fn only_another_policy_is_worth_a_write() {
        let record = recorded([0, 100, 10], true);
        assert!(!record.is_behind(seen([0, 200, 20], true), NOW));
        assert!(record.is_behind(seen([0, 200, 20], false), NOW));
    }
}
