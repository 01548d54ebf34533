//! Records the acquires and holds of this proxy, for the console and `everlock tune`.
//!
//! It keeps totals for the busiest keys, and the advisor's samples for the busiest groups of keys. It does not
//! know the requests of other proxies. Without an admin listener it records nothing.
//!
//! Invariant: memory is bounded, whatever clients send. Each request locks one mutex, for a few
//! microseconds on average.

mod activity;
pub(crate) mod advisor;
mod busiest;
mod group_name;
mod groups;
mod long_waits;
mod occupancy;
mod samples;
mod troubles;

pub use self::samples::{Highest, KeySamples};
pub(crate) use self::troubles::TroubleKind;

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;
use std::time::Duration;

use everlock::clock::{Clock as _, Moment, SystemClock};
use everlock::internal::AttemptCounter;
use everlock_http_api::{Code, millis};
use hyper::StatusCode;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

use self::activity::{AcquireCounts, Activity};
use self::advisor::{Group, Setting};
use self::busiest::Busiest;
use self::groups::{Groups, group_of};
use self::long_waits::LongWaits;
use self::occupancy::Occupancy;
use self::samples::Window;
use self::troubles::Troubles;
use crate::problem;

/// The load is that of the last one or two of these periods.
const LOAD_PERIOD: Duration = Duration::from_secs(30);
/// The samples of a key are those of the last one or two of these periods.
const KEY_PERIOD: Duration = Duration::from_mins(30);
/// The number of keys that are recorded. One with a thousandth of the requests is always among them.
const MAX_KEYS: usize = 2_048;
/// The number of groups that are recorded, and of identities.
const MAX_GROUPS: usize = 64;
/// All counts are halved this often, so that keys that are no longer busy are replaced.
const HALVE_EVERY: Duration = Duration::from_mins(5);
/// The keys in a report.
const REPORTED_KEYS: usize = 20;

/// An identity and a key.
type Name = (Arc<str>, Arc<str>);

/// Records how locks are used. By default, it records nothing.
#[derive(Debug, Default)]
pub struct Insights(Option<Mutex<Recording>>);

#[derive(Debug)]
struct Recording {
    load: Window,
    keys: Busiest<Name, Box<Key>>,
    long_waits: LongWaits,
    groups: Groups,
    activity: Activity,
    troubles: Troubles,
    /// When the counts were last halved.
    halved: Moment,
    /// The start of each acquire that has not ended, by its number.
    waiting: BTreeMap<u64, Moment>,
    /// The acquires that have not ended, by key. Each has the time of the first release since its start.
    waiters: HashMap<Name, BTreeMap<u64, Option<Moment>>>,
    /// Those of them that continue a long wait: the key, the start of the whole wait, and the number.
    continued: BTreeSet<(Name, Moment, u64)>,
    next_number: u64,
}

/// The records of a busy key.
#[derive(Debug)]
struct Key {
    window: Window,
    counts: AcquireCounts,
    occupancy: Occupancy,
}

impl Key {
    /// Records that the key has been held for this time, until `now`.
    fn occupy(&mut self, held: Duration, now: Moment) {
        let from = (now - held).max(self.window.start(now));
        self.window.occupy(self.occupancy.add(from, now), now);
    }
}

/// The response to `/insights`.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct InsightsReport {
    version: &'static str,
    /// Acquires that have not ended.
    pub waiting: usize,
    /// How long the oldest of them has waited, in milliseconds.
    pub longest_wait_ms: u64,
    /// All requests of the last minute.
    pub load: KeySamples,
    /// The busiest keys.
    pub keys: Vec<BusyKey>,
}

/// A key, and the requests for it.
#[derive(Debug, Serialize, Deserialize)]
pub struct BusyKey {
    /// The identity of the clients.
    pub identity: String,
    /// The key, as clients send it.
    pub key: String,
    /// Acquires that have not ended.
    pub waiting: usize,
    /// The requests.
    #[serde(flatten)]
    pub samples: KeySamples,
}

/// How an acquire ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Outcome {
    Acquired,
    Contended,
    Unavailable,
    Cancelled,
    /// A limit has refused it, with status 429.
    Overloaded,
    /// It was refused for another reason before its first attempt, such as a wrong field or API key.
    Rejected,
}

/// An acquire in progress. Dropping this records its end.
#[derive(Debug)]
pub(crate) struct PendingAcquire<'a> {
    state: &'a Mutex<Recording>,
    number: u64,
    name: Name,
    grant_id: u64,
    setting: Setting,
    attempts: AttemptCounter,
    /// The earlier requests of the same wait.
    earlier: Option<Box<EndedAcquire>>,
    pub(crate) outcome: Outcome,
}

#[derive(Debug)]
struct EndedAcquire {
    outcome: Outcome,
    setting: Setting,
    attempts: u32,
    took: Duration,
    /// The time from its start to the first release of the lock through this proxy.
    free_after: Option<Duration>,
    /// The acquires in progress for its key, including itself.
    waiters: usize,
    grant_id: u64,
}

impl Drop for PendingAcquire<'_> {
    fn drop(&mut self) {
        let state = &mut *self.state.lock();
        let now = SystemClock.now();
        let (Some(since), Some(waiters)) =
            (state.waiting.remove(&self.number), state.waiters.get_mut(&self.name))
        else {
            return;
        };
        let freed = waiters.remove(&self.number).flatten();
        if let Some(earlier) = &self.earlier {
            state.continued.remove(&(self.name.clone(), since - earlier.took, self.number));
        }
        let end = EndedAcquire {
            outcome: self.outcome,
            setting: self.setting,
            attempts: self.attempts.made(),
            took: now.saturating_since(since),
            free_after: freed.map(|freed| freed.saturating_since(since)),
            waiters: waiters.len() + 1,
            grant_id: self.grant_id,
        };
        if waiters.is_empty() {
            state.waiters.remove(&self.name);
        }
        state.activity.acquire_ended(&self.name.0, &end, now);
        let end = end.after(self.earlier.as_deref());
        if let Some(end) = state.long_waits.pause(&self.name, end, now) {
            state.acquire_ended(&self.name, &end, now);
        }
    }
}

impl Insights {
    /// Records from now on.
    pub fn on() -> Arc<Self> {
        Arc::new(Self(Some(Mutex::new(Recording {
            load: Window::new(LOAD_PERIOD, SystemClock.now()),
            keys: Busiest::new(MAX_KEYS),
            long_waits: LongWaits::default(),
            groups: Groups::new(),
            activity: Activity::new(),
            troubles: Troubles::default(),
            halved: SystemClock.now(),
            waiting: BTreeMap::new(),
            waiters: HashMap::new(),
            continued: BTreeSet::new(),
            next_number: 0,
        }))))
    }

    /// Records an acquire, until the returned value is dropped.
    pub(crate) fn begin_acquire(
        &self,
        identity: &str,
        key: &str,
        owner: &str,
        setting: Setting,
        attempts: &AttemptCounter,
    ) -> Option<PendingAcquire<'_>> {
        let state = self.0.as_ref()?;
        let name: Name = (identity.into(), key.into());
        let mut locked = state.lock();
        let number = locked.next_number;
        locked.next_number += 1;
        let since = SystemClock.now();
        locked.waiting.insert(number, since);
        locked.waiters.entry(name.clone()).or_default().insert(number, None);
        let grant_id = locked.groups.grant_id(&name, owner);
        locked.end_long_waits(SystemClock.now());
        let earlier = locked.long_waits.resume(grant_id).map(Box::new);
        if let Some(earlier) = &earlier {
            locked.continued.insert((name.clone(), since - earlier.took, number));
        }
        let (attempts, outcome) = (attempts.clone(), Outcome::Cancelled);
        Some(PendingAcquire { state, number, name, grant_id, setting, attempts, earlier, outcome })
    }

    /// Records an acquire that was refused without [`Insights::begin_acquire`]. It counts for no key, since most limits
    /// apply before the body is read.
    pub(crate) fn refused(&self, code: Code) {
        let Some(state) = &self.0 else { return };
        let is_limit = problem::status(code) == StatusCode::TOO_MANY_REQUESTS;
        let outcome = if is_limit { Outcome::Overloaded } else { Outcome::Rejected };
        let state = &mut *state.lock();
        let now = SystemClock.now();
        state.activity.refused(outcome, now);
        *state.load.present(now) += KeySamples { acquires: 1, refused: 1, ..KeySamples::default() };
    }

    /// Records a release, and for how long the lock was held if that is known.
    pub(crate) fn released(&self, identity: &str, key: &str, owner: &str, held: Option<Duration>) {
        self.update(identity, key, |state, name, now| {
            let waiters = state.waiters.get_mut(name).into_iter().flat_map(BTreeMap::values_mut);
            // Only the newest waiters have not seen a release.
            waiters.rev().take_while(|freed| freed.is_none()).for_each(|freed| *freed = Some(now));
            state.groups.released(name, owner, held, now);
            if let Some(held) = held {
                let held_ms = millis(held);
                let longest_hold_ms = Highest(held_ms);
                let samples =
                    KeySamples { holds: 1, held_ms, longest_hold_ms, ..KeySamples::default() };
                state.record(name, samples, now).occupy(held, now);
            }
        });
    }

    /// Records a release that did not find the lock.
    pub(crate) fn late_release(&self, identity: &str, key: &str, owner: &str) {
        self.update(identity, key, |state, name, now| {
            state.record(name, KeySamples { late: 1, ..KeySamples::default() }, now);
            state.not_held(name, owner, now);
        });
    }

    /// Records that the nodes show a holder of the key, which has had it for `held`. Returns for how long the key
    /// was held within the window of its samples.
    pub(crate) fn occupied(&self, identity: &str, key: &str, held: Option<Duration>) -> Duration {
        let mut total = Duration::ZERO;
        self.update(identity, key, |state, name, now| {
            if let Some(key) = state.keys.get(name) {
                key.occupy(held.unwrap_or_default(), now);
                total = key.window.occupied(now);
            }
        });
        total
    }

    pub(crate) fn extended(&self, identity: &str, key: &str) {
        self.update(identity, key, |state, name, now| state.groups.extended(name, now));
    }

    /// Records an extension that did not find the lock.
    pub(crate) fn late_extension(&self, identity: &str, key: &str, owner: &str) {
        self.update(identity, key, |state, name, now| state.not_held(name, owner, now));
    }

    fn update(
        &self,
        identity: &str,
        key: &str,
        update: impl FnOnce(&mut Recording, &Name, Moment),
    ) {
        if let Some(state) = &self.0 {
            let name = (identity.into(), key.into());
            update(&mut state.lock(), &name, SystemClock.now());
        }
    }

    /// The number of acquires for a key that have not ended.
    pub(crate) fn waiting_for(&self, identity: &str, key: &str) -> u32 {
        let mut count = 0;
        self.update(identity, key, |state, name, _| {
            count = state.waiters.get(name).map_or(0, BTreeMap::len);
        });
        count.try_into().unwrap_or(u32::MAX)
    }

    /// How long the earliest waiter for a key has waited, with the earlier requests of a long wait. `None` if no
    /// acquire for it is in progress.
    pub(crate) fn waited_for(&self, identity: &str, key: &str) -> Option<Duration> {
        let mut waited = None;
        self.update(identity, key, |state, name, now| {
            let first = state.waiters.get(name).and_then(|waiters| waiters.keys().next());
            let first = first.and_then(|number| state.waiting.get(number));
            let continued = state.continued.range((name.clone(), Moment::default(), 0)..).next();
            let continued = continued.filter(|(of, ..)| of == name).map(|(_, since, _)| since);
            waited = first.into_iter().chain(continued).min().map(|it| now.saturating_since(*it));
        });
        waited
    }

    /// Like [`Insights::waited_for`], for all keys.
    pub(crate) fn waited(&self) -> Option<Duration> {
        let state = self.0.as_ref()?.lock();
        let continued = state.continued.iter().map(|(_, since, _)| since);
        let since = state.waiting.values().take(1).chain(continued).min()?;
        Some(SystemClock.now().saturating_since(*since))
    }

    /// The recorded requests; `None` if nothing is recorded.
    pub fn report(&self) -> Option<InsightsReport> {
        let state = &mut *self.0.as_ref()?.lock();
        let now = SystemClock.now();
        state.end_long_waits(now);
        let keys = state.keys.highest(REPORTED_KEYS, |_, key| key.window.samples(now).acquires);
        let keys = keys.into_iter().map(|(name, _, key)| BusyKey {
            identity: name.0.to_string(),
            key: name.1.to_string(),
            waiting: state.waiters.get(name).map_or(0, BTreeMap::len),
            samples: key.window.samples(now),
        });
        let keys = keys.collect();
        let oldest = state.waiting.values().next();
        Some(InsightsReport {
            version: env!("CARGO_PKG_VERSION"),
            waiting: state.waiting.len(),
            longest_wait_ms: oldest.map_or(0, |since| millis(now.saturating_since(*since))),
            load: state.load.samples(now),
            keys,
        })
    }

    /// The busiest groups without their advice, and how often a group was replaced by another one.
    pub(crate) fn groups(&self) -> Option<(Vec<Group>, u64)> {
        let state = &mut *self.0.as_ref()?.lock();
        let now = SystemClock.now();
        state.end_long_waits(now);
        let mut occupied = HashMap::new();
        for (name, held, _) in state.keys.highest(MAX_GROUPS, |_, key| key.window.occupied(now)) {
            occupied.entry(group_of(name)).or_insert(held);
        }
        let mut groups = state.groups.samples(now);
        for Group { identity, name, samples, .. } in &mut groups {
            // The group has only the holds that were released.
            let most = occupied.get(&(identity.as_str().into(), name.as_str().into()));
            let most = most.map_or(0, |most| millis(*most)).min(samples.window_ms);
            samples.busiest_held_ms = samples.busiest_held_ms.max(most);
        }
        Some((groups, state.groups.busiest.replaced))
    }
}

impl Recording {
    /// Records the waits that were not continued.
    fn end_long_waits(&mut self, now: Moment) {
        while let Some((name, end)) = self.long_waits.next_given_up(now) {
            self.acquire_ended(&name, &end, now);
        }
    }

    fn acquire_ended(&mut self, name: &Name, end: &EndedAcquire, now: Moment) {
        let samples = KeySamples {
            acquires: 1,
            acquired: (end.outcome == Outcome::Acquired).into(),
            contended: (end.outcome == Outcome::Contended).into(),
            attempts: end.attempts.into(),
            wait_ms: millis(end.took),
            lease_ms: Highest(end.setting.lease_ms),
            ..KeySamples::default()
        };
        self.record(name, samples, now).counts.count(end);
        self.groups.acquire_ended(name, end, now);
    }

    fn not_held(&mut self, name: &Name, owner: &str, now: Moment) {
        if self.groups.not_held(name, owner, now) {
            let (identity, group) = group_of(name);
            let what = "a lease ended before its release or extension".to_owned();
            self.troubles.add(TroubleKind::Lapsed, format!("{identity} {group}"), what);
        }
    }

    /// Adds to the samples of a key and of the whole load. Returns the records of the key.
    fn record(&mut self, name: &Name, samples: KeySamples, now: Moment) -> &mut Key {
        if now.saturating_since(self.halved) >= HALVE_EVERY {
            self.halved = now;
            self.keys.halve();
            self.groups.busiest.halve();
            self.activity.identities.halve();
        }
        // A key is recorded from the start of its first request, so that no hold is longer than the window.
        let began = now - Duration::from_millis(samples.wait_ms + samples.held_ms);
        *self.load.present(now) += samples;
        let new = || {
            Box::new(Key {
                window: Window::new(KEY_PERIOD, began),
                counts: AcquireCounts::default(),
                occupancy: Occupancy::default(),
            })
        };
        let key = self.keys.count(name, 1, new);
        *key.window.present(now) += samples;
        key
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SETTING: Setting =
        Setting { lease_ms: 10_000, delay_ms: 500, jitter_ms: 0, retries: 10, fifo: false };

    #[test]
    fn a_wait_includes_its_earlier_requests_until_it_ends() {
        let (insights, attempts) = (Insights::on(), AttemptCounter::default());
        let begin =
            |key, owner| insights.begin_acquire("a", key, owner, SETTING, &attempts).unwrap();
        let part = Duration::from_millis(600);
        let mut first = begin("long", "u");
        std::thread::sleep(part);
        first.outcome = Outcome::Contended;
        drop(first);
        let between = SystemClock.now();
        let (later, second, other) = (begin("long", "v"), begin("long", "u"), begin("brief", "u"));
        let is_recent = |key| {
            insights.waited_for("a", key).unwrap() <= SystemClock.now().saturating_since(between)
        };
        assert!(insights.waited_for("a", "long") >= Some(part) && insights.waited() >= Some(part));
        assert!(is_recent("brief"));
        drop(second);
        assert!(is_recent("long"));
        drop((later, other));
        assert_eq!((insights.waited_for("a", "long"), insights.waited()), (None, None));
    }

    #[test]
    fn busy_keys_and_their_groups_stay_among_100_000_names_that_are_used_once() {
        let (insights, attempts) = (Insights::on(), AttemptCounter::default());
        let acquire = |key: &str| drop(insights.begin_acquire("a", key, "u", SETTING, &attempts));
        (0..300).for_each(|_| acquire("early"));
        for number in 0..100_000 {
            // Without digits, each name is a group of its own.
            let name = number
                .to_string()
                .bytes()
                .map(|it| char::from(it - b'0' + b'g'))
                .collect::<String>();
            acquire(&name);
            if number % 500 == 499 {
                acquire("steady");
            }
        }
        let InsightsReport { keys, .. } = insights.report().unwrap();
        let first: Vec<_> = keys.iter().map(|it| (it.key.as_str(), it.samples.acquires)).collect();
        assert_eq!(first[..2], [("early", 300), ("steady", 200)]);
        assert_eq!((keys.len(), first[2].1), (REPORTED_KEYS, 1));
        let (groups, _) = insights.groups().unwrap();
        assert_eq!([&groups[0].name, &groups[1].name], ["early", "steady"]);
        assert!(groups[1].samples.cancelled > 190 && groups.len() <= MAX_GROUPS);
        let kept = insights.0.as_ref().unwrap().lock().keys.highest(usize::MAX, |_, _| 0).len();
        assert!(kept <= MAX_KEYS + 1, "{kept}");
    }
}
