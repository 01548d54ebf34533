//! Hazard: a process starves, since it is farther from the nodes than its rivals, or waits or ends its holds in another way.
//!
//! In a *contest*, processes take one lock in a loop, without faults. `history/fairness.rs` of the test kit has the rule.
//! `EVERLOCK_CONTESTS` is the number of seeds, and `EVERLOCK_SEED` runs one of them.

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use everlock::Error;
use everlock::internal::prelude::*;
use everlock_testkit::Dice;
use everlock_testkit::history::{
    Event, Held, Kind, Starvation, Wait, check, longest_fair_wait, starved_by_time,
    starved_by_turns,
};
use everlock_testkit::schedules::{number_in, search};
use everlock_testkit::workload::{Action, Client, Turn, Verb, Wish};
use futures_util::future::join_all;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use crate::counts::Counts;
use crate::guards::{lock_of, spec};
use crate::http::View;
use crate::plan::{Link, Plan, pick};
use crate::time::{SECOND, simulate};
use crate::world::World;
use crate::zones::WEST;

const CONTESTS: u64 = 8;
const KEY: &str = "contested";
/// In milliseconds. The longest hold takes more than two leases.
const LEASE: u64 = 2_000;
const HOLDS: [u64; 7] = [1, 5, 50, 50, 300, 1_000, 5_000];
/// The number of waiters of a process that stops polling them.
const UNPOLLED: usize = 10;
/// In microseconds: for this long, a lock stays with a waiter that is not polled.
const CLAIM: u64 = 250_000;

/// How the processes take and end their holds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Way {
    DroppedGuard,
    ReleasedGuard,
    Proxy,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Lock {
    Mutex,
    /// It has two permits.
    Semaphore,
    /// The first process writes, and the others read.
    ReadWrite,
    /// The first process reads, and the others write.
    OneReader,
    /// The last process writes, and the others are upgradable readers.
    Upgradable,
    /// The same, and each process but the last also has a loop of plain readers.
    UpgradableAndPlain,
}

/// How the first process waits. The others are always patient.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Habit {
    Patient,
    /// It waits for this many milliseconds, and then asks again.
    ShortWaits(u64),
    /// The same, but it drops its request at that time.
    Cancels(u64),
    /// It makes [`UNPOLLED`] requests while others hold the lock, and polls none of them for half of the contest.
    StopsPolling,
}

#[derive(Clone, Copy, Debug)]
struct Contest {
    nodes: usize,
    processes: usize,
    /// The loops of each process but the first, which has one.
    tasks: usize,
    lock: Lock,
    way: Way,
    habit: Habit,
    fifo: bool,
    /// In milliseconds.
    hold: u64,
    /// The round trips of the first process and of the others, in microseconds.
    far: u64,
    near: u64,
}

impl Contest {
    fn draw(seed: u64) -> Self {
        let dice = &Dice::stream(seed, 7);
        let shared = pick(dice, &[Lock::Semaphore, Lock::ReadWrite]);
        let (lock, processes) = if dice.one_in(4) {
            (shared, 3 + dice.index(2))
        } else {
            (Lock::Mutex, pick(dice, &[2, 2, 3, 11]))
        };
        let near = pick(dice, &[100, 500, 2_000]);
        let mut contest = Self {
            nodes: pick(dice, &[1, 1, 3, 3, 5]),
            processes,
            lock,
            way: pick(dice, &[Way::DroppedGuard, Way::ReleasedGuard, Way::Proxy]),
            habit: Habit::Patient,
            fifo: dice.one_in(3),
            hold: pick(dice, &HOLDS),
            far: near + pick(dice, &[0, 2_000, 2_000, 20_000, 98_000]),
            near,
            tasks: pick(dice, &[1, 1, 3]),
        };
        if lock == Lock::ReadWrite && dice.one_in(3) {
            contest.lock = Lock::OneReader;
        }
        contest
    }

    /// A contest with upgradable readers, or one whose first process is not patient.
    fn draw_unusual(seed: u64) -> Self {
        let (dice, usual) = (&Dice::stream(seed, 8), Self::draw(seed));
        let mutex = Self { lock: Lock::Mutex, fifo: false, ..usual };
        // A wait has time for the round trips of one acquisition.
        let wait = usual.hold * pick(dice, &[3, 11, 25]) / 10 + 10 * usual.far / 1_000 + 20;
        let way = pick(dice, &[Way::DroppedGuard, Way::ReleasedGuard]);
        let lock = pick(dice, &[Lock::Upgradable, Lock::UpgradableAndPlain]);
        match seed % 4 {
            0 => Self { habit: Habit::ShortWaits(wait), ..mutex },
            1 => Self { lock, processes: 3 + dice.index(2), ..usual },
            2 => Self { habit: Habit::StopsPolling, way, ..mutex },
            _ => Self { habit: Habit::Cancels(wait), way, ..mutex },
        }
    }

    const fn round_trip(self, process: usize) -> u64 {
        if process == 0 { self.far } else { self.near }
    }

    const fn longest_wait(self) -> u64 {
        longest_fair_wait(self.processes as u64 - 1, self.hold * 1_000, self.far)
    }

    /// In microseconds: enough for a process that gets no lock to starve.
    fn length(self) -> u64 {
        match self.lock {
            Lock::Mutex => (6_000 * self.hold * self.processes as u64).max(8_000_000),
            _ => self.longest_wait() * 5 / 4,
        }
    }

    async fn play(self) -> Vec<Wait> {
        let mut plan = Plan::quiet(&vec![WEST; self.nodes], &vec![WEST; self.processes]);
        for (link, delay) in &mut plan.delays {
            *delay = match *link {
                Link::Node { proxy, .. } => self.round_trip(proxy) / 2,
                Link::Client { .. } => 50,
            };
        }
        let world = World::open(&plan).await;
        let mut loops = JoinSet::new();
        for process in 0..self.processes {
            for (task, kind) in self.kinds(process).into_iter().enumerate() {
                loops.spawn(self.contend(Arc::clone(&world), (process, task), kind));
            }
        }
        let waits = loops.join_all().await.concat();
        let mut holds = world.notes.events.lock();
        holds.retain(|it| matches!(it, Event::Held(_) | Event::Lost { .. } | Event::Denied { .. }));
        assert_eq!(check(&holds), [], "{self:?}");
        waits
    }

    /// What each loop of a process asks for.
    fn kinds(self, process: usize) -> Vec<Kind> {
        let is_last = process + 1 == self.processes;
        let kind = match self.lock {
            Lock::Semaphore => Kind::Permits { of: 2, take: 1 },
            Lock::ReadWrite if process > 0 => Kind::Read,
            Lock::OneReader if process == 0 => Kind::Read,
            Lock::Upgradable | Lock::UpgradableAndPlain if !is_last => Kind::Upgradable,
            _ => Kind::Write,
        };
        let mut kinds = vec![kind; if process == 0 { 1 } else { self.tasks }];
        kinds.extend((self.lock == Lock::UpgradableAndPlain && !is_last).then_some(Kind::Read));
        kinds
    }

    /// One loop of one process. Its short waits up to a lock count as one wait.
    async fn contend(
        self,
        world: Arc<World>,
        (process, task): (usize, usize),
        kind: Kind,
    ) -> Vec<Wait> {
        let habit = if process == 0 { self.habit } else { Habit::Patient };
        if habit == Habit::StopsPolling {
            return self.stop_polling(&world).await;
        }
        let (notes, mut waits) = (&world.notes, Vec::new());
        let (mut asked, mut requests, end) = (notes.now(), 0, notes.now() + self.length());
        while notes.now() < end {
            let owner = format!("p{process}-{task}-{requests}");
            requests += 1;
            // A proxy lets a request wait for five minutes.
            let longest = if let Habit::ShortWaits(wait) = habit { wait } else { 300_000 };
            let wait = (end - notes.now()).div_ceil(1_000).min(longest);
            let wish = Wish { kind, lease: LEASE, wait, fifo: self.fifo, min_hold: 0 };
            let held = match self.way {
                Way::Proxy => self.hold_by_proxy(&world, process, owner, wish).await,
                _ => self.hold_by_guard(&world, process, owner, &wish).await,
            };
            if held.is_some() || habit == Habit::Patient || notes.now() >= end {
                // The check would take a plain reader's lock for the turn of its process.
                if kind != Kind::Read || self.lock != Lock::UpgradableAndPlain {
                    waits.push(self.wait(process, asked..notes.now(), held));
                }
                asked = notes.now();
            }
        }
        waits
    }

    /// The record of a request that has taken this time, with its hold if it has got the lock.
    fn wait(self, process: usize, time: Range<u64>, held: Option<Held>) -> Wait {
        let time = time.start..held.as_ref().map_or(time.end, |held| held.from);
        let released = held.map(|held| held.until);
        Wait { process, round_trip: self.round_trip(process), time, released }
    }

    /// The requests of a process with [`Habit::StopsPolling`]. Their waits count from when it polls them again.
    async fn stop_polling(self, world: &World) -> Vec<Wait> {
        let (notes, resumes) = (&world.notes, world.notes.now() + self.length() / 2);
        let wish =
            Wish { kind: Kind::Write, lease: LEASE, wait: 1 << 30, fifo: false, min_hold: 0 };
        // With the lock in its own hands, each of its requests is sure to wait.
        let (asked, client) = (notes.now(), world.client(0));
        let guard = client.acquire_guard(lock_of(KEY), spec(&wish)).await.unwrap();
        let from = notes.now();
        let hold = async |task| {
            let held = self.hold_by_guard(world, 0, format!("p0-{task}"), &wish).await;
            let held = held.expect("a waiter goes on when it is polled again");
            self.wait(0, resumes..notes.now(), Some(held))
        };
        let mut requests = Box::pin(join_all((0..UNPOLLED).map(hold)));
        assert!(timeout(SECOND, &mut requests).await.is_err());
        let (time, released) = (asked..from, Some(notes.now()));
        let first = Wait { process: 0, round_trip: self.far, time, released };
        drop(guard);
        notes.wait_until(|| resumes).await;
        [vec![first], requests.await].concat()
    }

    async fn hold_by_guard(
        self,
        world: &World,
        process: usize,
        owner: String,
        wish: &Wish,
    ) -> Option<Held> {
        let (notes, asked, kind) = (&world.notes, world.notes.now(), wish.kind);
        let is_writer = self.lock != Lock::Mutex && kind == Kind::Write;
        let mut spec = spec(wish);
        spec.is_writer = is_writer;
        let patience = match self.habit {
            Habit::Cancels(wait) if process == 0 => Duration::from_millis(wait),
            _ => Duration::MAX,
        };
        let client = world.client(process);
        let guard = match timeout(patience, client.acquire_guard(lock_of(KEY), spec)).await.ok()? {
            Err(Error::Contended { .. }) => return None,
            result => result.unwrap_or_else(|error| panic!("{self:?}: {error}")),
        };
        let (from, token, permits) = (notes.now(), Some(guard.token().as_u64()), guard.permits());
        sleep(Duration::from_millis(self.hold)).await;
        assert!(guard.is_valid(), "{self:?}");
        let (key, until) = (KEY.to_owned(), notes.now());
        let held = Held { key, owner, kind, token, asked, from, until, renewed: 0, permits };
        notes.record(Event::Held(held.clone()));
        if self.way == Way::ReleasedGuard {
            guard.release().await.unwrap();
        }
        Some(held)
    }

    async fn hold_by_proxy(
        self,
        world: &Arc<World>,
        proxy: usize,
        owner: String,
        wish: Wish,
    ) -> Option<Held> {
        let turn = Turn {
            owner,
            is_single_use: true,
            names_steps: true,
            home: Some(proxy),
            keys: vec![KEY.to_owned()],
            wish: Some(wish),
            actions: vec![Action { verb: Verb::Work(self.hold), seed: 0 }],
            aborts: 0,
            seed: world.notes.now(),
        };
        Client::default().take(&View { world: Arc::clone(world), client: 0 }, &turn).await;
        world.notes.events.lock().iter().rev().find_map(|event| match event {
            Event::Held(held) if held.owner == turn.owner => Some(held.clone()),
            _ => None,
        })
    }

    /// The number of locks of each process.
    fn locks(self, waits: &[Wait]) -> Vec<u64> {
        let mut locks = vec![0; self.processes];
        waits.iter().filter(|it| it.released.is_some()).for_each(|it| locks[it.process] += 1);
        locks
    }

    fn longest_starvation(self, waits: &[Wait]) -> Option<Starvation> {
        let all = match self.lock {
            Lock::Mutex => starved_by_turns(waits),
            _ => starved_by_time(waits, self.longest_wait()),
        };
        all.into_iter().max_by_key(|it| it.time.end - it.time.start)
    }

    /// The times for which the lock has stayed with a waiter that was not polled.
    fn unclaimed(self, waits: &[Wait]) -> Vec<u64> {
        if self.habit != Habit::StopsPolling {
            return Vec::new();
        }
        let hold = |it: &Wait| Some((it.time.end, it.released?, it.process));
        let mut holds: Vec<_> = waits.iter().filter_map(hold).collect();
        holds.sort_unstable();
        // The holds up to the one with which the first process goes on. Later gaps are its round trips.
        let resumed = (0..holds.len()).filter(|it| holds[*it].2 == 0).nth(1);
        let gaps =
            holds[..resumed.unwrap_or(holds.len())].windows(2).map(|pair| pair[1].0 - pair[0].1);
        gaps.filter(|gap| *gap >= CLAIM).collect()
    }

    /// Plays the contest. Returns what was unfair, if anything.
    fn judge(self) -> Option<String> {
        let waits = simulate(self.play());
        let (locks, unclaimed) = (self.locks(&waits), self.unclaimed(&waits));
        println!("{self:?} has {locks:?} locks");
        if unclaimed.len() > 1 {
            return Some(format!("{self:?} leaves the lock unused for {unclaimed:?}"));
        }
        // The lock is busy: a hand-over takes no more than five round trips and 20 ms on average. A process that stops
        // polling has one hold of a second, and leaves the lock unused once.
        let busy = self.length() - if self.habit == Habit::StopsPolling { 2_000_000 } else { 0 };
        let least = busy / (self.hold * 1_000 + 5 * self.far + 20_000);
        assert!(locks.iter().sum::<u64>() >= least, "{self:?} has only {locks:?} locks");
        self.longest_starvation(&waits).map(|it| format!("{self:?} has {locks:?} locks, and {it}"))
    }
}

/// Plays the contest of each seed.
fn play_seeds(draw: fn(u64) -> Contest) {
    let all = (0, number_in("EVERLOCK_CONTESTS").unwrap_or(CONTESTS));
    let (first, seeds) = number_in("EVERLOCK_SEED").map_or(all, |seed| (seed, 1));
    let (unfair, _) = search(seeds, false, |index| (draw(first + index).judge(), Counts::new()));
    for (index, text) in &unfair {
        println!("EVERLOCK_SEED={}: {text}", first + index);
    }
    println!("{} of {seeds} contests are unfair", unfair.len());
    assert_eq!(unfair, [] as [(u64, String); 0]);
}

#[test]
fn unequal_processes_contend_for_one_lock() {
    play_seeds(Contest::draw);
}

#[test]
fn unequal_processes_contend_with_short_waits_upgradable_readers_or_unpolled_waiters() {
    play_seeds(Contest::draw_unusual);
}

/// Two processes take a mutex, and one of them is 2 ms farther away.
const PAIR: Contest = Contest {
    nodes: 1,
    processes: 2,
    tasks: 1,
    lock: Lock::Mutex,
    way: Way::DroppedGuard,
    habit: Habit::Patient,
    fifo: false,
    hold: 50,
    far: 2_100,
    near: 100,
};

/// The longest hold outlasts the five seconds for which a client keeps an idle queue.
#[test]
fn a_farther_process_gets_half_of_the_average_however_a_hold_ends_and_however_long_it_is() {
    for way in [Way::DroppedGuard, Way::ReleasedGuard, Way::Proxy] {
        for contest in [
            Contest { way, ..PAIR },
            Contest { way, hold: 1_000, nodes: 3, ..PAIR },
            Contest { way, hold: 8_000, ..PAIR },
            Contest { way, hold: 200, lock: Lock::Semaphore, processes: 3, ..PAIR },
            Contest { way, hold: 200, lock: Lock::ReadWrite, ..PAIR },
            Contest { way, hold: 200, lock: Lock::OneReader, ..PAIR },
        ] {
            let locks = contest.locks(&simulate(contest.play()));
            let least = locks.iter().sum::<u64>() / (2 * locks.len() as u64);
            assert!(least >= 2 && locks.iter().all(|it| *it >= least), "{contest:?}: {locks:?}");
        }
    }
}

#[test]
fn a_distant_waiter_with_fifo_joins_a_busy_queue() {
    let contest = Contest { processes: 11, fifo: true, hold: 5, far: 20_000, ..PAIR };
    let waits = simulate(contest.play());
    assert_eq!(contest.longest_starvation(&waits), None);
    assert!(contest.locks(&waits)[0] >= 30, "{:?}", contest.locks(&waits));
}

#[test]
fn a_process_that_repeats_a_short_wait_gets_half_of_the_average() {
    let five = Contest { processes: 5, hold: 400, habit: Habit::ShortWaits(1_000), ..PAIR };
    for contest in [
        five,
        Contest { way: Way::Proxy, nodes: 3, ..five },
        Contest { habit: Habit::ShortWaits(100), ..five },
        Contest { habit: Habit::Cancels(1_000), nodes: 3, ..five },
        Contest { habit: Habit::ShortWaits(300), lock: Lock::Semaphore, processes: 7, ..five },
        Contest { lock: Lock::OneReader, ..five },
        Contest { habit: Habit::ShortWaits(100), hold: 5, processes: 50, ..five },
    ] {
        let locks = contest.locks(&simulate(contest.play()));
        let least = locks.iter().sum::<u64>() / (2 * locks.len() as u64);
        assert!(least >= 2 && locks.iter().all(|it| *it >= least), "{contest:?}: {locks:?}");
    }
}

#[test]
fn upgradable_readers_and_a_writer_all_get_turns() {
    for lock in [Lock::Upgradable, Lock::UpgradableAndPlain] {
        for way in [Way::DroppedGuard, Way::Proxy] {
            assert_eq!(Contest { lock, way, processes: 3, tasks: 3, ..PAIR }.judge(), None);
        }
    }
}

#[test]
fn a_process_that_stops_polling_leaves_the_lock_unused_once() {
    let contest = Contest { habit: Habit::StopsPolling, processes: 3, ..PAIR };
    let waits = simulate(contest.play());
    assert_eq!(contest.unclaimed(&waits).len(), 1, "{:?}", contest.unclaimed(&waits));
    assert_eq!(contest.locks(&waits)[0], 1 + UNPOLLED as u64);
}

#[test]
fn a_seed_always_has_the_same_contest() {
    for contest in (0..4).map(Contest::draw) {
        assert!(simulate(contest.play()) == simulate(contest.play()), "{contest:?}");
    }
}
