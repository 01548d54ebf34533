//! Hazard: a process starves, since it is farther from the nodes than its rivals, or ends its holds in another way.
//!
//! In a *contest*, processes take one lock in a loop, without faults. `history/fairness.rs` of the test kit has the rule.
//! `EVERLOCK_CONTESTS` is the number of seeds, and `EVERLOCK_SEED` runs one of them.

use std::sync::Arc;
use std::time::Duration;

use everlock::Error;
use everlock_testkit::Dice;
use everlock_testkit::history::{
    Event, Held, Kind, Starvation, Wait, check, longest_fair_wait, starved_by_time,
    starved_by_turns,
};
use everlock_testkit::schedules::{number_in, search};
use everlock_testkit::workload::{Action, Client, Turn, Verb, Wish};
use tokio::task::JoinSet;
use tokio::time::sleep;

use crate::counts::Counts;
use crate::guards::options;
use crate::http::View;
use crate::plan::{Link, Plan, pick};
use crate::time::simulate;
use crate::world::{World, stored_name};
use crate::zones::WEST;

const CONTESTS: u64 = 8;
const KEY: &str = "contested";
/// In milliseconds. The longest hold takes more than two leases.
const LEASE: u64 = 2_000;
const HOLDS: [u64; 7] = [1, 5, 50, 50, 300, 1_000, 5_000];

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
}

#[derive(Clone, Copy, Debug)]
struct Contest {
    nodes: usize,
    processes: usize,
    /// The loops of each process but the first, which has one.
    tasks: usize,
    lock: Lock,
    way: Way,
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
        let loops = (1..self.processes)
            .flat_map(|process| (0..self.tasks).map(move |task| (process, task)));
        let loops =
            [(0, 0)].into_iter().chain(loops).map(|it| self.contend(Arc::clone(&world), it));
        let waits = loops.collect::<JoinSet<_>>().join_all().await.concat();
        let mut holds = world.notes.events.lock();
        holds.retain(|it| matches!(it, Event::Held(_) | Event::Lost { .. } | Event::Denied { .. }));
        assert_eq!(check(&holds), [], "{self:?}");
        waits
    }

    /// One loop of one process.
    async fn contend(self, world: Arc<World>, (process, task): (usize, usize)) -> Vec<Wait> {
        let kind = match self.lock {
            Lock::Semaphore => Kind::Permits { of: 2, take: 1 },
            Lock::ReadWrite if process > 0 => Kind::Read,
            Lock::OneReader if process == 0 => Kind::Read,
            _ => Kind::Write,
        };
        let (notes, mut waits) = (&world.notes, Vec::new());
        let end = notes.now() + self.length();
        while notes.now() < end {
            let (asked, owner) = (notes.now(), format!("p{process}-{task}-{}", waits.len()));
            // A proxy lets a request wait for five minutes.
            let wait = (end - asked).div_ceil(1_000).min(300_000);
            let wish = Wish { kind, lease: LEASE, wait, fifo: self.fifo, min_hold: 0 };
            let held = match self.way {
                Way::Proxy => self.hold_by_proxy(&world, process, owner, wish).await,
                _ => self.hold_by_guard(&world, process, owner, &wish).await,
            };
            let time = asked..held.as_ref().map_or(notes.now(), |held| held.from);
            let released = held.map(|held| held.until);
            waits.push(Wait { process, round_trip: self.round_trip(process), time, released });
        }
        waits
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
        let options = if is_writer { options(wish).exclusive() } else { options(wish) };
        let guard = match world.client(process).lock(stored_name(KEY), options).await {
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
}

#[test]
fn unequal_processes_contend_for_one_lock() {
    let all = (0, number_in("EVERLOCK_CONTESTS").unwrap_or(CONTESTS));
    let (first, seeds) = number_in("EVERLOCK_SEED").map_or(all, |seed| (seed, 1));
    let (starved, _) = search(seeds, false, |index| {
        let contest = Contest::draw(first + index);
        let waits = simulate(contest.play());
        let locks = contest.locks(&waits);
        println!("{}: {contest:?} has {locks:?} locks", first + index);
        // The lock is busy: a hand-over takes no more than five round trips and 20 ms on average.
        let least = contest.length() / (contest.hold * 1_000 + 5 * contest.far + 20_000);
        assert!(locks.iter().sum::<u64>() >= least, "{contest:?} has only {locks:?} locks");
        let starved = contest.longest_starvation(&waits);
        (starved.map(|it| format!("{contest:?} has {locks:?} locks, and {it}")), Counts::new())
    });
    for (index, text) in &starved {
        println!("EVERLOCK_SEED={}: {text}", first + index);
    }
    println!("a process starves in {} of {seeds} contests", starved.len());
    assert!(starved.is_empty());
}

/// Two processes take a mutex, and one of them is 2 ms farther away.
const PAIR: Contest = Contest {
    nodes: 1,
    processes: 2,
    tasks: 1,
    lock: Lock::Mutex,
    way: Way::DroppedGuard,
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
fn a_seed_always_has_the_same_contest() {
    for contest in (0..4).map(Contest::draw) {
        assert!(simulate(contest.play()) == simulate(contest.play()), "{contest:?}");
    }
}
