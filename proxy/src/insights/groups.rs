//! Records the samples of the busiest groups of keys, for the advisor.
//!
//! The samples of a group are those of the current period and of the previous one. The time is an argument of
//! each function.
//!
//! [`Groups`] has the [`Periods`] of each group, [`group_name`] names the group of a key, and [`Occupancy`] measures
//! the time for which a key was held.

use std::collections::{HashMap, HashSet, VecDeque};
use std::hash::{BuildHasher as _, RandomState};
use std::time::Duration;

use everlock::clock::Moment;
use everlock_http_api::millis_up;
use uuid::Uuid;

use super::advisor::{Group, Histogram, Samples, Used};
use super::busiest::Busiest;
use super::{EndedAcquire, KEY_PERIOD, MAX_GROUPS, MAX_KEYS, Name, Outcome};

/// The keys of a group whose hold times are kept apart. Only the busiest one is reported.
const MAX_TIMED_KEYS: usize = 16;
/// The keys of a group that are counted.
const MAX_COUNTED_KEYS: usize = 256;
/// The acquires after which a new group may replace others. Random names form a group each, and would replace all.
const ADMITTED_AFTER: u8 = 8;
/// The locks that are remembered until their release.
const MAX_GRANTS: usize = 16_384;
/// If there is no room, older grants are forgotten.
const GRANT_LIFETIME: Duration = Duration::from_mins(10);
/// The shortest time between two searches for old grants.
const SWEEP_EVERY: Duration = Duration::from_secs(10);

#[derive(Debug)]
pub(super) struct Groups {
    pub(super) busiest: Busiest<Name, Periods>,
    /// The acquires of the groups that have found no room, by their hash.
    candidates: Busiest<u64, u8>,
    /// The time and the lease of each lock that was acquired here, by the hash of name and owner. A release
    /// that finds no lock is late only if it is in here; otherwise it may be a repeated one.
    grants: HashMap<u64, (Moment, Duration)>,
    swept: Option<Moment>,
    hasher: RandomState,
}

impl Groups {
    pub(super) fn new() -> Self {
        Self {
            busiest: Busiest::new(MAX_GROUPS),
            candidates: Busiest::new(MAX_KEYS),
            grants: HashMap::new(),
            swept: None,
            hasher: RandomState::new(),
        }
    }

    /// The hash by which the lock of an owner is remembered.
    pub(super) fn grant_id(&self, name: &Name, owner: &str) -> u64 {
        self.hasher.hash_one((name, owner))
    }

    pub(super) fn acquire_ended(&mut self, name: &Name, end: &EndedAcquire, now: Moment) {
        let group = group_of(name);
        if self.busiest.has_room_for(&group) || self.admits(&group) {
            let periods = self.busiest.count(&group, 1, || Periods::new(now - end.took));
            periods.current(now).acquire_ended(self.hasher.hash_one(name), end);
        }
        if end.outcome != Outcome::Acquired {
            return;
        }
        let may_sweep = self.swept.is_none_or(|last| now.saturating_since(last) >= SWEEP_EVERY);
        if self.grants.len() >= MAX_GRANTS && may_sweep {
            self.grants.retain(|_, (since, _)| now.saturating_since(*since) < GRANT_LIFETIME);
            self.swept = Some(now);
        }
        if self.grants.len() < MAX_GRANTS {
            self.grants.insert(end.grant_id, (now, Duration::from_millis(end.setting.lease_ms)));
        }
    }

    /// Counts an acquire of a group that has found no room. Returns whether it may replace others now.
    fn admits(&mut self, group: &Name) -> bool {
        let acquires = self.candidates.count(&self.hasher.hash_one(group), 1, || 0);
        *acquires = (*acquires + 1) % ADMITTED_AFTER;
        *acquires == 0
    }

    pub(super) fn extended(&mut self, name: &Name, now: Moment) {
        if let Some(periods) = self.busiest.get(&group_of(name)) {
            periods.current(now).samples.extensions += 1;
        }
    }

    /// Records a release, and for how long the lock was held if that is known.
    pub(super) fn released(
        &mut self,
        name: &Name,
        owner: &str,
        held: Option<Duration>,
        now: Moment,
    ) {
        self.grants.remove(&self.grant_id(name, owner));
        if let (Some(held), Some(periods)) = (held, self.busiest.get(&group_of(name))) {
            let period = periods.current(now);
            period.samples.holds.record(millis_up(held), 1);
            period.hold(self.hasher.hash_one(name), held);
        }
    }

    /// Records a release or an extension that found no lock. Returns whether the owner had held it.
    pub(super) fn not_held(&mut self, name: &Name, owner: &str, now: Moment) -> bool {
        let Some((_, lease)) = self.grants.remove(&self.grant_id(name, owner)) else {
            return false;
        };
        if let Some(periods) = self.busiest.get(&group_of(name)) {
            let period = periods.current(now);
            period.samples.lapsed += 1;
            period.hold(self.hasher.hash_one(name), lease);
        }
        true
    }

    /// All groups without their advice, the busiest first.
    pub(super) fn samples(&mut self, now: Moment) -> Vec<Group> {
        let groups =
            self.busiest.sorted().into_iter().map(|((identity, name), _, periods)| Group {
                identity: identity.to_string(),
                name: name.to_string(),
                samples: periods.samples(now),
                ..Group::default()
            });
        groups.collect()
    }
}

pub(super) fn group_of((identity, key): &Name) -> Name {
    (identity.clone(), group_name(key).into())
}

#[derive(Debug)]
pub(super) struct Periods {
    /// The start of the previous period, or of the current one if there is no other.
    since: Moment,
    current_since: Moment,
    current: SampledPeriod,
    previous: SampledPeriod,
}

impl Periods {
    fn new(since: Moment) -> Self {
        Self {
            since,
            current_since: since,
            current: SampledPeriod::new(),
            previous: SampledPeriod::new(),
        }
    }

    fn current(&mut self, now: Moment) -> &mut SampledPeriod {
        let age = now.saturating_since(self.current_since);
        if age >= 2 * KEY_PERIOD {
            *self = Self::new(now);
        } else if age >= KEY_PERIOD {
            self.previous = std::mem::replace(&mut self.current, SampledPeriod::new());
            self.since = std::mem::replace(&mut self.current_since, now);
        }
        &mut self.current
    }

    fn samples(&mut self, now: Moment) -> Samples {
        let mut all = self.current(now).samples.clone();
        let Self { current, previous, .. } = self;
        all += &previous.samples;
        all.keys = current.keys.union(&previous.keys).count() as u64;
        all.held_ms = millis_up(current.held + previous.held);
        let mut round_trips = Histogram::default();
        let mut held_by_key: HashMap<u64, u64> = HashMap::new();
        for period in [current, previous] {
            round_trips += &period.round_trips;
            for (key, micros, ()) in period.held_by_key.sorted() {
                *held_by_key.entry(*key).or_default() += micros;
            }
        }
        all.busiest_held_ms = held_by_key.into_values().max().unwrap_or(0).div_ceil(1_000);
        all.round_trip_p99_ms = round_trips.quantile(0.99).unwrap_or(0);
        all.window_ms = millis_up(now.saturating_since(self.since));
        all
    }
}

#[derive(Debug)]
struct SampledPeriod {
    samples: Samples,
    /// The durations of acquires that found the lock free.
    round_trips: Histogram,
    held: Duration,
    /// Microseconds, by the hash of the key.
    held_by_key: Busiest<u64, ()>,
    keys: HashSet<u64>,
}

impl SampledPeriod {
    fn new() -> Self {
        Self {
            samples: Samples::default(),
            round_trips: Histogram::default(),
            held: Duration::ZERO,
            held_by_key: Busiest::new(MAX_TIMED_KEYS),
            keys: HashSet::new(),
        }
    }

    fn acquire_ended(&mut self, key: u64, end: &EndedAcquire) {
        if self.keys.len() < MAX_COUNTED_KEYS {
            self.keys.insert(key);
        }
        let (samples, took) = (&mut self.samples, millis_up(end.took));
        samples.attempts += u64::from(end.attempts);
        samples.most_waiters = samples.most_waiters.max(end.waiters as u64);
        samples.count_setting(Used { setting: end.setting, count: 1 });
        let has_waited = end.attempts > 1;
        let mut free_after = end.free_after.filter(|_| has_waited);
        match end.outcome {
            Outcome::Acquired if has_waited => {
                samples.acquired += 1;
                samples.waits.record(took, 1);
                // The release may have gone to another proxy.
                free_after = free_after.or(Some(end.took));
            }
            Outcome::Acquired => {
                samples.acquired += 1;
                self.round_trips.record(took, 1);
            }
            Outcome::Contended => {
                samples.contended += 1;
                samples.gave_up.record(took, 1);
                free_after = end.free_after;
            }
            Outcome::Unavailable => samples.unavailable += 1,
            Outcome::Cancelled | Outcome::Overloaded | Outcome::Rejected => samples.cancelled += 1,
        }
        if let Some(after) = free_after {
            samples.time_to_free.record(millis_up(after), 1);
        }
    }

    fn hold(&mut self, key: u64, held: Duration) {
        // A lock that was renewed may have been held since before both periods.
        let held = held.min(2 * KEY_PERIOD);
        self.held += held;
        self.held_by_key.count(&key, u64::try_from(held.as_micros()).unwrap_or(0), || ());
    }
}

/// Longer names are cut off, and end with `…`.
const MAX_BYTES: usize = 96;
const UUID_BYTES: usize = 36;
const MIN_HEX_DIGITS: usize = 16;

/// Names the group of a key, by replacing the parts that count or identify.
///
/// A UUID becomes `{uuid}`, a hexadecimal word of 16 or more digits `{hex}`, and any other number `#`. So
/// `order:1041:pay` and `order:7:pay` are in the group `order:#:pay`.
fn group_name(key: &str) -> String {
    let mut name = String::new();
    let (mut rest, mut is_in_word) = (key, false);
    while let Some(first) = rest.chars().next().filter(|_| name.len() <= MAX_BYTES) {
        let id = if is_in_word { None } else { identifier(rest) };
        let digits = rest.bytes().take_while(u8::is_ascii_digit).count();
        let (text, length) = match id {
            Some(id) => id,
            None if digits > 0 => ("#", digits),
            None => (&rest[..first.len_utf8()], first.len_utf8()),
        };
        name.push_str(text);
        (rest, is_in_word) = (&rest[length..], first.is_ascii_alphanumeric());
    }
    if name.len() > MAX_BYTES {
        name.truncate(name.floor_char_boundary(MAX_BYTES));
        name.push('…');
    }
    name
}

/// The replacement and the length of the id at the start of a text.
fn identifier(text: &str) -> Option<(&'static str, usize)> {
    let continues = |rest: &str| rest.starts_with(|next: char| next.is_ascii_alphanumeric());
    if let Some((uuid, rest)) = text.split_at_checked(UUID_BYTES)
        && !continues(rest)
        && Uuid::try_parse(uuid).is_ok()
    {
        return Some(("{uuid}", UUID_BYTES));
    }
    let (word, rest) = text.split_at(text.bytes().take_while(u8::is_ascii_hexdigit).count());
    let digits = word.bytes().filter(u8::is_ascii_digit).count();
    let is_id = word.len() >= MIN_HEX_DIGITS && (1..word.len()).contains(&digits);
    (is_id && !continues(rest)).then_some(("{hex}", word.len()))
}

/// A hold that covers more of the earlier ones counts some time twice.
const MAX_SPANS: usize = 64;

/// The latest spans of time in which a key was held. They don't overlap, and the last one is the latest. So holds that
/// overlap, such as those of readers, count once in the time for which the key was held.
#[derive(Debug, Default)]
pub(super) struct Occupancy(VecDeque<(Moment, Moment)>);

impl Occupancy {
    /// Adds a hold that has lasted until `now`. Returns the part of it that no earlier one has covered.
    pub(super) fn add(&mut self, mut from: Moment, now: Moment) -> Duration {
        let mut covered = Duration::ZERO;
        while let Some(&(start, end)) = self.0.back().filter(|(_, end)| *end >= from) {
            covered += end.saturating_since(start);
            from = from.min(start);
            self.0.pop_back();
        }
        if self.0.len() == MAX_SPANS {
            self.0.pop_front();
        }
        self.0.push_back((from, now));
        now.saturating_since(from).saturating_sub(covered)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::insights::advisor::Setting;

    fn name(key: &str) -> Name {
        ("a".into(), key.into())
    }

    fn acquire(groups: &mut Groups, key: &str, now: Moment) {
        let end = EndedAcquire {
            outcome: Outcome::Acquired,
            setting: Setting { lease_ms: 1_000, ..Setting::default() },
            attempts: 1,
            took: Duration::ZERO,
            free_after: None,
            waiters: 1,
            grant_id: groups.grant_id(&name(key), "owner"),
        };
        groups.acquire_ended(&name(key), &end, now);
    }

    #[test]
    fn samples_are_forgotten_after_two_periods() {
        let (mut groups, start) = (Groups::new(), Moment::default());
        acquire(&mut groups, "k1", start);
        acquire(&mut groups, "k2", start + KEY_PERIOD);
        let mut after = |time| groups.samples(start + time).remove(0).samples;
        let both = after(KEY_PERIOD * 3 / 2);
        assert_eq!((both.acquired, both.keys, both.window_ms), (2, 2, 45 * 60_000));
        assert_eq!(after(KEY_PERIOD * 2).acquired, 1);
        assert_eq!(after(KEY_PERIOD * 4).acquired, 0);
    }

    #[test]
    fn the_busiest_key_is_timed_apart_from_its_group() {
        let (mut groups, now) = (Groups::new(), Moment::default());
        acquire(&mut groups, "k0", now);
        for (number, seconds) in (0..100).map(|number| (number, 1)).chain([(200, 600)]) {
            let held = Some(Duration::from_secs(seconds));
            groups.released(&name(&format!("k{number}")), "owner", held, now);
        }
        let samples = groups.samples(now).remove(0).samples;
        assert_eq!((samples.held_ms, samples.busiest_held_ms), (700_000, 600_000));
    }

    #[test]
    fn grants_without_a_release_take_bounded_memory() {
        let (mut groups, start) = (Groups::new(), Moment::default());
        for number in 0..MAX_GRANTS + 10 {
            acquire(&mut groups, &number.to_string(), start);
        }
        assert_eq!(groups.grants.len(), MAX_GRANTS);
        acquire(&mut groups, "new", start + GRANT_LIFETIME);
        assert_eq!(groups.grants.len(), 1);
    }

    #[test]
    fn numbers_and_ids_are_replaced() {
        for (key, expected) in [
            ("order:1041:pay", "order:#:pay"),
            ("a1b22", "a#b#"),
            ("u/0195b2a4-7c1e-7d7e-8f2a-1d0c5b6a7e8f/x", "u/{uuid}/x"),
            ("0195B2A4-7C1E-7D7E-8F2A-1D0C5B6A7E8F", "{uuid}"),
            ("blob:9f86d081884c7d659a2feaa0c55ad015", "blob:{hex}"),
            ("12345678901234567890", "#"),
            ("deadbeefdeadbeef", "deadbeefdeadbeef"),
            ("größe-12", "größe-#"),
            ("0195b2a4-7c1e", "#b#a#-#c#e"),
            (&"锁".repeat(100), &format!("{}…", "锁".repeat(32))),
        ] {
            assert_eq!(group_name(key), expected, "{key}");
        }
    }

    #[test]
    fn time_counts_once() {
        let at = |second| Moment::default() + Duration::from_secs(second);
        let mut occupancy = Occupancy::default();
        let holds = [(1, 2), (4, 6), (5, 7), (7, 7), (0, 10), (0, 12)];
        let added = holds.map(|(from, now)| occupancy.add(at(from), at(now)).as_secs());
        assert_eq!(added, [1, 2, 1, 0, 6, 2]);
    }
}
