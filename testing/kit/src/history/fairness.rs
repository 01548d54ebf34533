//! Checks that no process starves while it waits for a lock. The promise holds without faults, and with pub/sub.
//!
//! A process is *known to wait* five round trips after its request. From then on, no rival process begins more than
//! three turns before that process is served. A *turn* is the consecutive holds of one process, up to its first release
//! after 1 s. For example, a rival with holds of 50 ms may finish its present turn, and then take about 60 more locks.
//!
//! Try-locks must not be passed to this check. Times are in microseconds.

use std::collections::BTreeMap;
use std::fmt;
use std::ops::Range;

const KNOWN_AFTER_ROUND_TRIPS: u64 = 5;
const MOST_TURNS: u64 = 3;
const TURN: u64 = 1_000_000;

/// One request that waits for the lock.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Wait {
    /// The process that has the connections to the nodes. For a client of a proxy, that is the proxy.
    pub process: usize,
    /// The round trip from that process to its farthest node.
    pub round_trip: u64,
    /// From the request to its grant, or until it was given up.
    pub time: Range<u64>,
    /// When its release began. `None` if it never got the lock.
    pub released: Option<u64>,
}

impl Wait {
    /// The time from when its process is known to wait, until any request of that process is served.
    fn unserved(&self, grants: &[&Self]) -> Range<u64> {
        let known = self.time.start + KNOWN_AFTER_ROUND_TRIPS * self.round_trip;
        let later = grants[grants.partition_point(|it| it.time.end < known)..].iter();
        let mut during = later.take_while(|it| it.time.end < self.time.end);
        known..during.find(|it| it.process == self.process).unwrap_or(&self).time.end
    }
}

/// A process that has waited for too long.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Starvation {
    /// The process.
    pub process: usize,
    /// The time in which it was known to wait.
    pub time: Range<u64>,
    /// Which limit was exceeded.
    pub reason: String,
}

impl fmt::Display for Starvation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { process, time: Range { start, end }, reason } = self;
        write!(f, "process {process} waits from {start} to {end}: {reason}")
    }
}

/// The waits for a mutex in which a rival has begun more than three turns.
pub fn starved_by_turns(waits: &[Wait]) -> Vec<Starvation> {
    let grants = grants(waits);
    let turns = turns(&grants);
    let judge = |wait: &Wait| {
        let (time, mut begun) = (wait.unserved(&grants), BTreeMap::<_, u64>::new());
        let later = &turns[turns.partition_point(|(began, _)| *began < time.start)..];
        for (_, rival) in later.iter().take_while(|(began, _)| *began < time.end) {
            *begun.entry(rival).or_default() += 1;
        }
        let (rival, turns) = begun.into_iter().find(|(_, turns)| *turns > MOST_TURNS)?;
        let reason = format!("process {rival} begins {turns} turns");
        Some(Starvation { process: wait.process, time, reason })
    };
    waits.iter().filter_map(judge).collect()
}

/// The longest wait for permits, or among readers and writers. Their holds overlap, so they have no turns.
///
/// The bound is what the rule for a mutex allows: the present turn, and three of each rival. A turn takes at most 1 s
/// and one more hold, and its successor gets five round trips. With two rivals, holds of 50 ms and round trips of 10 ms,
/// that is 7 × 1.1 s.
pub const fn longest_fair_wait(rivals: u64, hold: u64, round_trip: u64) -> u64 {
    (1 + MOST_TURNS * rivals) * (TURN + hold + KNOWN_AFTER_ROUND_TRIPS * round_trip)
}

/// The waits in which a process was known to wait for more than the `longest` time.
pub fn starved_by_time(waits: &[Wait], longest: u64) -> Vec<Starvation> {
    let grants = grants(waits);
    let judge = |wait: &Wait| {
        let time = wait.unserved(&grants);
        (time.end > time.start + longest).then(|| Starvation {
            process: wait.process,
            time,
            reason: format!("the bound is {longest}"),
        })
    };
    waits.iter().filter_map(judge).collect()
}

/// The requests that got the lock, in that order.
fn grants(waits: &[Wait]) -> Vec<&Wait> {
    let mut grants: Vec<_> = waits.iter().filter(|wait| wait.released.is_some()).collect();
    grants.sort_by_key(|wait| wait.time.end);
    grants
}

/// The beginning and the process of each turn.
fn turns(grants: &[&Wait]) -> Vec<(u64, usize)> {
    let (mut turns, mut last_release) = (Vec::new(), None);
    for grant in grants {
        let goes_on = turns.last().is_some_and(|&(began, process): &(u64, usize)| {
            process == grant.process && last_release < Some(began + TURN)
        });
        if !goes_on {
            turns.push((grant.time.end, grant.process));
        }
        last_release = grant.released;
    }
    turns
}

#[cfg(test)]
mod tests {
    use super::*;

    /// These processes hold the lock one after the other. Process 9 waits in vain all the time, and is known to after 5 ms.
    fn history(holders: &[usize], hold: u64) -> Vec<Wait> {
        let wait = |process, time, released| Wait { process, round_trip: 1_000, time, released };
        let holds = (0..).zip(holders).map(|(index, process)| {
            wait(*process, index * hold..index * hold, Some((index + 1) * hold))
        });
        holds.chain([wait(9, 0..holders.len() as u64 * hold, None)]).collect()
    }

    #[test]
    fn a_rival_may_finish_its_turn_and_begin_three_more() {
        for (holders, hold, starved) in [
            (&[0; 80][..], 50_000, 0),
            (&[0; 81], 50_000, 1),
            (&[0; 4], 5_000_000, 0),
            (&[0; 5], 5_000_000, 1),
            (&[0, 1, 0, 1, 0, 1, 0], 50_000, 0),
            (&[0, 1, 0, 1, 0, 1, 0, 1], 50_000, 1),
            // Most of these turns begin before the process is known to wait.
            (&[0, 1, 0, 1, 0, 1, 0, 1], 1_000, 0),
            // Another request of the same process is served.
            (&[0, 0, 0, 9, 0, 0, 0], 5_000_000, 0),
        ] {
            assert_eq!(starved_by_turns(&history(holders, hold)).len(), starved, "{holders:?}");
        }
    }

    #[test]
    fn a_wait_for_a_shared_lock_has_a_bound() {
        let longest = longest_fair_wait(2, 50_000, 10_000);
        assert_eq!(starved_by_time(&history(&[0; 154], 50_000), longest), []);
        assert_eq!(starved_by_time(&history(&[0; 155], 50_000), longest).len(), 1);
    }
}
