//! Records the acquires and holds of this proxy, for the console and `everlock tune`.
//!
//! It keeps totals for the busiest keys, and the advisor's samples for the busiest groups of keys. It does not
//! know the requests of other proxies. Without an admin listener it records nothing.
//!
//! [`Insights`] guards the `Recording`. For `/events`, that has the `Activity` of the last minute and the last
//! `Troubles`. `LongWaits` joins the requests of one wait before they are recorded.
//!
//! Invariant: memory is bounded, whatever clients send. Each request locks one mutex, for a few
//! microseconds on average.

pub(crate) mod advisor;
mod busiest;
mod groups;
mod samples;

use std::collections::{BTreeMap, BTreeSet, HashMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use everlock::NodeId;
use everlock::clock::{Clock as _, Moment, SystemClock};
use everlock::internal::AttemptCounter;
use everlock::observer::Event;
use everlock::protocol::Vote;
use everlock_http_api::{Code, millis};
use hyper::StatusCode;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

use self::advisor::{Group, Histogram, Setting};
use self::busiest::Busiest;
use self::groups::{Groups, Occupancy, group_of};
use self::samples::Window;
pub use self::samples::{Highest, KeySamples};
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

const SECONDS: u64 = 60;

const MAX_TROUBLES: usize = 100;
/// An event that is repeated within this time is listed once, with a count.
const REPEATED_WITHIN_MS: u64 = 30_000;

/// An identity and a key.
type Name = (Arc<str>, Arc<str>);

/// Records how locks are used. By default, it records nothing.
#[derive(Debug, Default)]
pub struct Insights(Option<Mutex<Recording>>);

// These methods record acquires and holds, and report them for `/insights`.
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

// This method reports the recent requests, for `/events`.
impl Insights {
    /// The recent requests; `None` if nothing is recorded.
    pub(crate) fn recent(&self) -> Option<Recent> {
        let state = &mut *self.0.as_ref()?.lock();
        let now = SystemClock.now();
        state.end_long_waits(now);
        let keys = state.keys.highest(REPORTED_KEYS, |weight, _| weight).into_iter();
        let keys = keys.map(|(name, weight, key)| HotKey {
            identity: name.0.to_string(),
            key: name.1.to_string(),
            weight,
            waiting: state.waiters.get(name).map_or(0, BTreeMap::len),
            counts: key.counts,
        });
        let identities = state.activity.identities.sorted().into_iter().take(REPORTED_KEYS);
        let usage = identities
            .map(|(name, _, counts)| Usage { identity: name.to_string(), counts: *counts });
        let oldest = state.waiting.values().next();
        Some(Recent {
            hot_keys: keys.collect(),
            usage: usage.collect(),
            minute: state.activity.minute(now),
            waiters: state.waiting.len(),
            oldest_waiter_ms: oldest.map(|since| millis(now.saturating_since(*since))),
            keys_replaced: state.keys.replaced,
            troubles: state.troubles.newest(),
        })
    }
}

// These methods keep the troubles and the latency of each node, for `/events`.
impl Insights {
    pub(crate) fn trouble(&self, kind: TroubleKind, about: &str, what: &str) {
        if let Some(state) = &self.0 {
            state.lock().troubles.add(kind, about.to_owned(), what.to_owned());
        }
    }

    pub(crate) fn latency(&self, node: &str) -> Option<Duration> {
        self.0.as_ref()?.lock().troubles.latencies.get(&NodeId::new(node)).copied()
    }

    /// Records the change of a node's state, or its response to a health check. Other events are ignored.
    pub(crate) fn node_event(&self, event: &Event<'_>) {
        let Some(state) = &self.0 else { return };
        let (node, kind, what) = match event {
            Event::NodeUp { node, .. } => (node, TroubleKind::NodeUp, "is up again".to_owned()),
            Event::NodeDown { node, fault, .. } => (node, TroubleKind::NodeDown, fault.to_string()),
            Event::NodeGuarded { node, cause, .. } => {
                let why = cause.map_or_default(|cause| format!(": {cause}"));
                (node, TroubleKind::NodeGuarded, format!("waits before it votes{why}"))
            }
            Event::Rebuilt { node, locks, .. } => (
                node,
                TroubleKind::NodeUp,
                format!("was rebuilt with {locks} locks, and votes again"),
            ),
            Event::RebuildFailed { node, fault, .. } => {
                let what = format!("could not be rebuilt: {fault}");
                return self.trouble(TroubleKind::RebuildFailed, node.as_str(), &what);
            }
            Event::Answered { node, vote: Vote::Pong | Vote::Guarded { .. }, took, .. } => {
                state.lock().troubles.latencies.insert((*node).clone(), *took);
                return;
            }
            _ => return,
        };
        let troubles = &mut state.lock().troubles;
        let before = troubles.nodes.insert((*node).clone(), kind);
        if before.unwrap_or(TroubleKind::NodeUp) != kind {
            troubles.add(kind, node.to_string(), what);
        }
    }
}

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

impl EndedAcquire {
    /// This request and the earlier ones of its wait, as one acquire.
    fn after(self, earlier: Option<&Self>) -> Self {
        let Some(earlier) = earlier else { return self };
        Self {
            attempts: earlier.attempts.saturating_add(self.attempts),
            took: earlier.took + self.took,
            free_after: earlier.free_after.or_else(|| Some(earlier.took + self.free_after?)),
            waiters: earlier.waiters.max(self.waiters),
            ..self
        }
    }
}

/// Acquires by their outcome, and their attempts.
#[derive(Clone, Copy, Debug, Default, derive_more::AddAssign, Serialize)]
struct AcquireCounts {
    acquired: u64,
    contended: u64,
    unavailable: u64,
    cancelled: u64,
    overloaded: u64,
    rejected: u64,
    attempts: u64,
}

impl AcquireCounts {
    fn count(&mut self, end: &EndedAcquire) {
        self.attempts += u64::from(end.attempts);
        self.count_outcome(end.outcome);
    }

    const fn count_outcome(&mut self, outcome: Outcome) {
        *match outcome {
            Outcome::Acquired => &mut self.acquired,
            Outcome::Contended => &mut self.contended,
            Outcome::Unavailable => &mut self.unavailable,
            Outcome::Cancelled => &mut self.cancelled,
            Outcome::Overloaded => &mut self.overloaded,
            Outcome::Rejected => &mut self.rejected,
        } += 1;
    }
}

/// Counts the acquires of the last minute by second, and those of the busiest identities, for `/events`.
#[derive(Debug)]
struct Activity {
    /// The seconds in which an acquire ended, the oldest first.
    seconds: VecDeque<Second>,
    identities: Busiest<Arc<str>, AcquireCounts>,
}

impl Activity {
    fn new() -> Self {
        Self { seconds: VecDeque::new(), identities: Busiest::new(MAX_GROUPS) }
    }

    fn acquire_ended(&mut self, identity: &Arc<str>, end: &EndedAcquire, now: Moment) {
        self.identities.count(identity, 1, AcquireCounts::default).count(end);
        let second = self.count_in_second(now);
        second.counts.count(end);
        let micros = u64::try_from(end.took.as_micros()).unwrap_or(u64::MAX);
        second.took.record(micros, (end.outcome == Outcome::Acquired).into());
    }

    fn refused(&mut self, outcome: Outcome, now: Moment) {
        self.count_in_second(now).counts.count_outcome(outcome);
    }

    /// Counts an acquire in the present second, and returns that.
    fn count_in_second(&mut self, now: Moment) -> &mut Second {
        let number = second_of(now);
        if self.seconds.back().is_none_or(|last| last.number < number) {
            self.seconds.retain(|second| second.number + SECONDS >= number);
            self.seconds.push_back(Second { number, ..Second::default() });
        }
        let second = self.seconds.back_mut().expect("the present second was added");
        second.acquires += 1;
        second
    }

    fn minute(&self, now: Moment) -> Minute {
        let (mut minute, mut took) = (Minute::default(), Histogram::default());
        for ago in (1..=SECONDS).rev() {
            let second = self.seconds.iter().find(|second| second.number + ago == second_of(now));
            minute.acquires.push(second.map_or(0, |second| second.acquires));
            minute.seconds.push(second.map_or_else(ChartPoint::default, |second| ChartPoint {
                counts: second.counts,
                p50_micros: second.took.quantile(0.5),
                p99_micros: second.took.quantile(0.99),
            }));
            if let Some(second) = second {
                minute.counts += second.counts;
                took += &second.took;
            }
        }
        Minute { p50_micros: took.quantile(0.5), p99_micros: took.quantile(0.99), ..minute }
    }
}

#[derive(Debug, Default)]
struct Second {
    number: u64,
    acquires: u64,
    counts: AcquireCounts,
    /// The durations of the acquires that got their lock, in microseconds.
    took: Histogram,
}

/// The last 60 whole seconds.
#[derive(Debug, Default, Serialize)]
#[serde(rename_all = "camelCase")]
struct Minute {
    counts: AcquireCounts,
    /// For each second, the oldest first.
    acquires: Vec<u64>,
    /// The details of each second, the oldest first, for the charts of the console.
    seconds: Vec<ChartPoint>,
    p50_micros: Option<u64>,
    p99_micros: Option<u64>,
}

#[derive(Debug, Default, Serialize)]
#[serde(rename_all = "camelCase")]
struct ChartPoint {
    #[serde(flatten)]
    counts: AcquireCounts,
    p50_micros: Option<u64>,
    p99_micros: Option<u64>,
}

fn second_of(moment: Moment) -> u64 {
    moment.saturating_since(Moment::default()).as_secs()
}

/// The recent requests of this proxy.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Recent {
    minute: Minute,
    /// Acquires that have not ended.
    waiters: usize,
    oldest_waiter_ms: Option<u64>,
    hot_keys: Vec<HotKey>,
    /// How often a key had to make room for another one.
    keys_replaced: u64,
    usage: Vec<Usage>,
    /// The newest first.
    troubles: Vec<Trouble>,
}

#[derive(Debug, Serialize)]
struct HotKey {
    identity: String,
    key: String,
    /// Its requests. Older ones count less.
    weight: u64,
    waiting: usize,
    #[serde(flatten)]
    counts: AcquireCounts,
}

#[derive(Debug, Serialize)]
struct Usage {
    identity: String,
    #[serde(flatten)]
    counts: AcquireCounts,
}

#[derive(Clone, Debug, Serialize)]
struct Trouble {
    /// Its last occurrence, in milliseconds since 1970.
    at: u64,
    kind: TroubleKind,
    /// A node, an identity, or an identity and a key or a group.
    about: String,
    /// For people.
    what: String,
    times: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) enum TroubleKind {
    NodeUp,
    NodeDown,
    NodeGuarded,
    RebuildFailed,
    Unavailable,
    /// A lease had ended before its release or extension.
    Lapsed,
    /// An operator released a lock.
    Forced,
    Revoked,
}

/// Keeps the last events that operators may want to know, and the latency of each node, for `/events`.
#[derive(Debug, Default)]
struct Troubles {
    /// The newest first.
    list: VecDeque<Trouble>,
    /// The last state of each node. Only changes are listed.
    nodes: HashMap<NodeId, TroubleKind>,
    /// The time that each node needed for the last health check.
    latencies: HashMap<NodeId, Duration>,
}

impl Troubles {
    fn add(&mut self, kind: TroubleKind, about: String, what: String) {
        let at = SystemClock.wall().as_micros() / 1_000;
        self.push(Trouble { at, kind, about, what, times: 1 });
    }

    fn push(&mut self, mut new: Trouble) {
        let recent = |old: &&Trouble| new.at.saturating_sub(old.at) < REPEATED_WITHIN_MS;
        let same =
            |old: &Trouble| (old.kind, &old.about, &old.what) == (new.kind, &new.about, &new.what);
        let repeated = self.list.iter().take_while(recent).position(same);
        new.times += repeated.and_then(|index| self.list.remove(index)).map_or(0, |old| old.times);
        self.list.push_front(new);
        self.list.truncate(MAX_TROUBLES);
    }

    fn newest(&self) -> Vec<Trouble> {
        self.list.iter().cloned().collect()
    }
}

/// A shorter request is no part of a long wait.
const SHORTEST_PART: Duration = Duration::from_millis(500);
/// A waiter that has sent no further request within this time has given up.
const CONTINUED_WITHIN: Duration = Duration::from_secs(3);
const MAX_PAUSED: usize = 10_000;

/// The requests that have ended as contended, and that their waiters may continue. This joins the requests of one long
/// wait. The commands and the SDK split a wait into requests with one uuid, and all but the last of these end as
/// contended.
///
/// Invariant: each request is recorded once, alone or as a part of a later one.
#[derive(Debug, Default)]
struct LongWaits {
    /// By their end, and the hash of name and owner.
    paused: BTreeMap<(Moment, u64), (Name, EndedAcquire)>,
    ends: HashMap<u64, Moment>,
}

impl LongWaits {
    /// Keeps a request that may be continued. Returns any other.
    fn pause(&mut self, name: &Name, end: EndedAcquire, now: Moment) -> Option<EndedAcquire> {
        let may_continue = end.outcome == Outcome::Contended && end.took >= SHORTEST_PART;
        if !may_continue || self.ends.len() >= MAX_PAUSED || self.ends.contains_key(&end.grant_id) {
            return Some(end);
        }
        self.ends.insert(end.grant_id, now);
        self.paused.insert((now, end.grant_id), (name.clone(), end));
        None
    }

    /// The earlier requests of the wait that this owner continues.
    fn resume(&mut self, grant_id: u64) -> Option<EndedAcquire> {
        let ended = self.ends.remove(&grant_id)?;
        self.paused.remove(&(ended, grant_id)).map(|(_, end)| end)
    }

    /// Removes a wait that was not continued in time.
    fn next_given_up(&mut self, now: Moment) -> Option<(Name, EndedAcquire)> {
        let first = self.paused.first_entry();
        let (name, end) = first.filter(|first| first.key().0 + CONTINUED_WITHIN <= now)?.remove();
        self.ends.remove(&end.grant_id);
        Some((name, end))
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use everlock_http_api::Code;

    use super::advisor::Setting;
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

    #[test]
    fn the_minute_has_the_last_sixty_whole_seconds() {
        let end = EndedAcquire {
            outcome: Outcome::Acquired,
            setting: Setting::default(),
            attempts: 2,
            took: Duration::from_micros(40),
            free_after: None,
            waiters: 1,
            grant_id: 0,
        };
        let at = |second| Moment::default() + Duration::from_secs(second);
        let mut activity = Activity::new();
        for second in [39, 40, 99, 99, 100] {
            activity.acquire_ended(&"a".into(), &end, at(second));
        }
        let Minute { counts, acquires, seconds, p99_micros, .. } = activity.minute(at(100));
        assert_eq!((seconds[58].p50_micros, seconds[59].p50_micros), (None, Some(40)));
        assert_eq!((acquires.len(), acquires[0], acquires[59]), (60, 1, 2));
        assert_eq!((counts.acquired, counts.attempts, p99_micros), (3, 6, Some(40)));
        assert_eq!(activity.seconds.len(), 3);
    }

    #[test]
    fn refusals_count_as_acquires_without_attempts() {
        let insights = Insights::on();
        for code in [Code::TooManyRequests, Code::AllowanceUsed, Code::Draining] {
            insights.refused(code);
        }
        let report = insights.report().unwrap();
        assert_eq!((report.load.acquires, report.load.refused, report.keys.len()), (3, 3, 0));
        let later = SystemClock.now() + Duration::from_secs(1);
        let Minute { counts, .. } = insights.0.as_ref().unwrap().lock().activity.minute(later);
        assert_eq!((counts.overloaded, counts.rejected, counts.attempts), (2, 1, 0));
    }

    #[test]
    fn the_list_is_bounded_and_counts_repeated_events() {
        let mut troubles = Troubles::default();
        let mut add = |at, about: u64| {
            let (about, what) = (about.to_string(), String::new());
            troubles.push(Trouble { at, kind: TroubleKind::Lapsed, about, what, times: 1 });
        };
        (0..2_000).for_each(|at| add(at, at / 10));
        add(1_999 + REPEATED_WITHIN_MS, 199);
        let newest = troubles.newest();
        assert_eq!((newest.len(), newest[0].times, newest[1].times), (MAX_TROUBLES, 1, 10));
    }
}
