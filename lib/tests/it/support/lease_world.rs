//! One random schedule of contenders for one lease. The seed determines all of it.
//!
//! The leases are the real ones. Time is tokio's, and paused.

use std::collections::BTreeMap;
use std::sync::Weak;

use everlock::lease::memory::MemoryLeases;
use everlock::lease::{Lease, LeaseOptions, LeaseToken, ManagedLease};
use everlock::testing::NodeState;
use everlock_testkit::leases::faulty::{Faults, FaultyBackend, Mishap as CallMishap};

use super::prelude::*;

pub(crate) const TTL: Duration = Duration::from_millis(600);
const MAX_LEASE: Duration = Duration::from_secs(2);
/// The highest drift of a clock, in parts per million. The margin of a lease over a quorum covers it.
const DRIFT: i64 = 4_500;
/// Makes clocks so slow that two leases are alive at once.
const TOO_MUCH_DRIFT: i64 = 400_000;
/// Longer than any call.
const PATIENCE: u64 = 600_000;

/// The storage of the lease.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Kept {
    InMemory,
    OverAQuorum,
}

/// The result of a schedule.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Outcome {
    pub(crate) tally: BTreeMap<&'static str, u64>,
    pub(crate) wrong: Vec<String>,
    pub(crate) trace: Vec<String>,
}

/// The records of a running schedule.
struct Notes {
    origin: Instant,
    outcome: Mutex<Outcome>,
    /// The tokens, and when each was returned.
    tokens: Mutex<Vec<(Duration, LeaseToken)>>,
    /// The leases of all running processes.
    running: Mutex<BTreeMap<usize, Weak<dyn Lease>>>,
}

impl Notes {
    fn count(&self, what: &'static str) {
        *self.outcome.lock().unwrap().tally.entry(what).or_default() += 1;
    }

    fn trace(&self, line: &str) {
        let line = format!("{:>9} {line}", self.origin.elapsed().as_micros());
        self.outcome.lock().unwrap().trace.push(line);
    }

    fn wrong(&self, line: String) {
        self.trace(&format!("WRONG: {line}"));
        self.outcome.lock().unwrap().wrong.push(line);
    }

    /// Checks a token that was returned for a request from `asked`. It must be later than all tokens that
    /// were returned before that, unless it is the same term.
    fn answered(&self, who: usize, asked: Duration, token: &LeaseToken, same: bool) {
        let mut tokens = self.tokens.lock().unwrap();
        let before = tokens.iter().filter(|(at, _)| *at < asked);
        let latest = before.map(|(_, token)| token).max();
        if latest.is_some_and(|latest| latest > token || (latest == token && !same)) {
            self.wrong(format!("{who} gets {token}, which is not the latest token"));
        }
        tokens.push((self.origin.elapsed(), token.clone()));
    }

    /// Checks that at most one lease is alive.
    fn look(&self) {
        let running = self.running.lock().unwrap().clone();
        let is_alive = |lease: &Weak<dyn Lease>| lease.upgrade().is_some_and(|it| it.check_alive());
        let alive = running.iter().filter(|(_, lease)| is_alive(lease));
        let alive: Vec<_> = alive.map(|(who, _)| who).collect();
        if alive.len() > 1 {
            self.wrong(format!("alive at once: {alive:?}"));
        }
    }
}

/// One process of a contender.
struct Process {
    lease: Arc<dyn Lease>,
    clock: Arc<TokioClock>,
    connection: Connection,
}

/// The connection of a process to the backend.
#[derive(Clone)]
struct Connection {
    faults: Faults,
    seed: u64,
    /// The percentage of calls with a fault.
    odds: u64,
}

impl Connection {
    fn breaks(&self) {
        self.faults.plan(|_| Some(CallMishap::RequestLost(TTL / 3)));
    }

    fn works(&self) {
        let (dice, odds) = (Dice::new(self.seed), self.odds);
        self.faults.plan(move |_| {
            let late = ms(dice.below(250));
            (dice.below(100) < odds).then(|| match dice.below(4) {
                0 => CallMishap::RequestLost(late),
                1 => CallMishap::ReplyLost(late),
                2 => CallMishap::RequestDelayed(late),
                _ => CallMishap::ReplyDelayed(late),
            })
        });
    }
}

struct Schedule {
    seed: u64,
    /// The highest drift of a clock.
    drift: i64,
    notes: Arc<Notes>,
    leases: MemoryLeases,
    quorum: Option<World>,
    /// The percentage of calls with a fault.
    odds: AtomicU64,
}

impl Schedule {
    /// Starts a process of this contender.
    async fn process(&self, who: usize, number: u64) -> Process {
        let seed = self.seed ^ (number << 32) ^ ((who as u64) << 48);
        let (dice, odds) = (Dice::new(seed), self.odds.load(Ordering::Relaxed));
        let options = LeaseOptions::builder("lease", format!("owner-{who}")).ttl(TTL);
        let options = options.acquire_retries(1 + u32::try_from(dice.below(3)).unwrap());
        let options = options.build().unwrap();
        let connection = Connection { faults: Faults::none(), seed, odds };
        connection.works();
        let faults = connection.faults.clone();
        let fast = dice.either_way(self.drift);
        let clock = Arc::new(TokioClock::drifting(self.notes.origin, fast));
        let lease: Arc<dyn Lease> = if let Some(world) = &self.quorum {
            let client = world.builder().node_timeout(TTL / 4).clock(clock.clone());
            let client = client.entropy(Arc::new(Dice::new(seed ^ 2))).connect();
            let backend = client.await.unwrap().lease_backend(&options).unwrap();
            Arc::new(ManagedLease::new(FaultyBackend::new(backend, faults), options))
        } else {
            let backend = FaultyBackend::new(self.leases.backend(&options), faults);
            Arc::new(ManagedLease::new(backend.with_clock(clock.clone()), options))
        };
        self.watch_losses(who, &lease);
        Process { lease, clock, connection }
    }

    fn watch_losses(&self, who: usize, lease: &Arc<dyn Lease>) {
        let (notes, weak) = (Arc::clone(&self.notes), Arc::downgrade(lease));
        let subscription = lease.on_lost(Box::new(move |reason| {
            notes.count("lost");
            notes.trace(&format!("{who} loses: {reason:?}"));
            if weak.upgrade().is_some_and(|lease| lease.check_alive()) {
                notes.wrong(format!("{who} has lost the lease and is alive"));
            }
        }));
        subscription.detach();
        let mut running = self.notes.running.lock().unwrap();
        running.insert(who, Arc::downgrade(lease));
    }

    /// The work of one contender.
    async fn contend(self: Arc<Self>, who: usize) {
        let dice = Dice::new(self.seed ^ ((who as u64 + 1) << 40));
        let mut processes = 0;
        let mut process = self.process(who, processes).await;
        for _ in 0..3 + dice.below(4) {
            sleep(ms(dice.below(400))).await;
            if self.acquires(who, &process, &dice).await && self.holds(who, &process, &dice).await {
                processes += 1;
                process.connection.breaks();
                drop(process);
                process = self.process(who, processes).await;
            }
        }
        process.connection.works();
        let _ = process.lease.release().await;
    }

    async fn acquires(&self, who: usize, process: &Process, dice: &Dice) -> bool {
        let notes = &self.notes;
        let (asked, had) = (notes.origin.elapsed(), process.lease.token());
        notes.count("asked");
        let gives_up = dice.below(8) == 0;
        let patience = if gives_up { dice.below(60) } else { PATIENCE };
        let acquired = timeout(ms(patience), process.lease.acquire_with_token()).await;
        notes.count(match acquired {
            Err(_) => "given up",
            Ok(Err(_)) => "not known",
            Ok(Ok(None)) => {
                if process.lease.check_alive() {
                    notes.wrong(format!("{who} is denied and alive"));
                }
                "denied"
            }
            Ok(Ok(Some(token))) => {
                notes.look();
                notes.trace(&format!("{who} has {token}"));
                notes.answered(who, asked, &token, had.as_ref() == Some(&token));
                notes.count("acquired");
                return true;
            }
        });
        false
    }

    /// Holds the lease for a while. Returns whether the process died meanwhile.
    async fn holds(&self, who: usize, process: &Process, dice: &Dice) -> bool {
        let notes = &self.notes;
        sleep(ms(dice.below(1_500))).await;
        match dice.below(10) {
            0 => {
                notes.count("paused");
                process.clock.miss(ms(dice.below(1_200)));
                sleep(ms(dice.below(300))).await;
            }
            1 => {
                notes.count("cut off for a while");
                process.connection.breaks();
                sleep(ms(dice.below(1_500))).await;
                process.connection.works();
            }
            2 => {
                notes.count("asked again");
                self.acquires(who, process, dice).await;
            }
            3 => {
                notes.count("died");
                notes.trace(&format!("{who} dies"));
                return true;
            }
            _ => {}
        }
        if dice.below(10) < 8 {
            let releasing = process.lease.release();
            let limit = if dice.below(6) == 0 { 1 } else { PATIENCE };
            let released = timeout(ms(limit), releasing).await;
            if process.lease.check_alive() {
                notes.wrong(format!("{who} has released and is alive"));
            }
            let outcome = match released {
                Ok(Ok(())) => "released",
                Ok(Err(_)) => "not released",
                Err(_) => "release given up",
            };
            notes.count(outcome);
            notes.trace(&format!("{who}: {outcome}"));
        }
        false
    }

    /// Nodes fail, restart or lose their data.
    async fn weather(self: Arc<Self>) {
        let Some(world) = &self.quorum else { return };
        let dice = Dice::new(self.seed ^ 0xbad);
        for _ in 0..4 {
            sleep(ms(200 + dice.below(1_500))).await;
            // Always the same node loses its data, so it is a minority.
            match dice.below(4) {
                0 => {
                    self.notes.count("a node forgot");
                    world.memory[0].restart(Some(NodeState::default()));
                }
                1 => {
                    self.notes.count("a node restarted");
                    world.memory[1].restart(None);
                }
                _ => {
                    self.notes.count("a node was away");
                    world.faulty[2].always(Mishap::Stopped);
                    sleep(ms(dice.below(1_000))).await;
                    world.faulty[2].heal();
                }
            }
        }
    }

    /// Checks that a new process gets the lease after all faults have ended.
    async fn settles(&self) {
        if let Some(world) = &self.quorum {
            world.heal();
        }
        self.odds.store(0, Ordering::Relaxed);
        sleep(2 * MAX_LEASE + 4 * TTL).await;
        let process = self.process(99, 0).await;
        let acquired = process.lease.acquire().await;
        if !matches!(acquired, Ok(true)) {
            self.notes.wrong(format!("a new process gets {acquired:?}"));
        }
        let _ = process.lease.release().await;
    }
}

/// Runs the schedule of this seed.
#[tokio::main(flavor = "current_thread", start_paused = true)]
pub(crate) async fn run(kept: Kept, seed: u64, too_slow: bool) -> Outcome {
    let origin = Instant::now();
    let notes = Arc::new(Notes {
        origin,
        outcome: Mutex::default(),
        tokens: Mutex::default(),
        running: Mutex::default(),
    });
    let dice = Dice::new(seed ^ 0xfee1);
    let quorum = match kept {
        Kept::InMemory => None,
        Kept::OverAQuorum => Some(World::with_max_lease(5, MAX_LEASE).await),
    };
    let drift = match kept {
        _ if too_slow => TOO_MUCH_DRIFT,
        Kept::InMemory => 0,
        Kept::OverAQuorum => DRIFT,
    };
    let schedule = Arc::new(Schedule {
        seed,
        drift,
        notes: Arc::clone(&notes),
        leases: MemoryLeases::with_clock(Arc::new(TokioClock::new(origin))),
        quorum,
        odds: AtomicU64::new([0, 3, 10, 25][dice.index(4)]),
    });
    let watched = Arc::clone(&notes);
    let watch = tokio::spawn(async move {
        loop {
            watched.look();
            sleep(ms(23)).await;
        }
    });
    let mut work = JoinSet::new();
    for who in 0..2 + dice.index(3) {
        work.spawn(Arc::clone(&schedule).contend(who));
    }
    work.spawn(Arc::clone(&schedule).weather());
    work.join_all().await;
    watch.abort();
    schedule.settles().await;
    std::mem::take(&mut *notes.outcome.lock().unwrap())
}
