//! Contention for every kind of lock, on one key or on skewed keys, through the library or a proxy.
//!
//! Each section checks that its key has no more holders than its kind allows, and that its token is above those of
//! all grants before its request. A writer's token must be above all others.

use std::net::SocketAddr;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use everlock::{AcquireOptions, Held, Redlock};
use everlock_testkit::Dice;
use serde_json::json;
use tokio::task::{JoinSet, yield_now};
use tokio::time::Instant;

use crate::{Connection, LEASE};

/// The number of skewed keys.
const KEYS: usize = 100;
const PERMITS: u32 = 4;
/// Among readers and writers, one of so many requests writes.
const WRITE_EVERY: u64 = 10;
/// The keys of a request for several.
const TOGETHER: usize = 3;
/// A request that waits for longer fails the run.
const WAIT: Duration = Duration::from_mins(1);
const SEED: u64 = 1;

/// A kind of lock.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// Without options.
    Plain,
    /// With the option `fifo`.
    Fifo,
    /// With `with_lock`. Only the library has it.
    WithLock,
    /// Nine of ten requests read, and the others write.
    ReadersAndWriters,
    /// One of four permits.
    Permits,
    /// Three keys at once.
    Several,
}

/// How a request chooses its keys.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Keys {
    /// All requests want the same.
    Same,
    /// From 100 keys by Zipf's law: the nth key is chosen 1/n times as often as the first.
    Skewed,
}

/// Where the requests go.
#[derive(Clone, Debug)]
pub enum Route {
    /// All tasks share this client.
    Library(Redlock),
    /// Each task has a connection to the proxy at this address.
    Proxy(SocketAddr),
}

/// The load of a run.
#[derive(Clone, Copy, Debug)]
pub struct Mix {
    /// The kind of all locks.
    pub kind: Kind,
    /// Their keys.
    pub keys: Keys,
    /// The number of tasks.
    pub tasks: u64,
}

impl Mix {
    /// Runs this many cycles on each task, and returns the duration. Each run has the same requests.
    pub async fn run(self, route: &Route, cycles: u64) -> Duration {
        let mut clients = Vec::new();
        for _ in 0..self.tasks {
            clients.push(match route {
                Route::Library(redlock) => Client::Library(redlock.clone()),
                Route::Proxy(addr) => Client::Proxy(Connection::open(*addr).await),
            });
        }
        let (witness, zipf) = (Arc::new(Witness::new()), Arc::new(Zipf::new()));
        let started = Instant::now();
        let mut running = JoinSet::new();
        for (task, mut client) in (0..).zip(clients) {
            let (witness, zipf) = (Arc::clone(&witness), Arc::clone(&zipf));
            running.spawn(async move {
                let dice = Dice::stream(SEED, task);
                for _ in 0..cycles {
                    client.cycle(&self.draw(&dice, &zipf, &witness)).await;
                }
            });
        }
        running.join_all().await;
        started.elapsed()
    }

    fn draw<'a>(self, dice: &Dice, zipf: &Zipf, witness: &'a Witness) -> Request<'a> {
        let mut keys = Vec::new();
        while keys.len() < if self.kind == Kind::Several { TOGETHER } else { 1 } {
            let key = if self.keys == Keys::Same { keys.len() } else { zipf.draw(dice) };
            if !keys.contains(&key) {
                keys.push(key);
            }
        }
        let reads = self.kind == Kind::ReadersAndWriters && !dice.one_in(WRITE_EVERY);
        let floors = keys.iter().map(|key| witness.of(*key).highest_token).collect();
        Request { kind: self.kind, reads, keys, floors, witness }
    }
}

/// The sums of the weights of the skewed keys.
struct Zipf(Vec<u64>);

impl Zipf {
    fn new() -> Self {
        let sums = (1..=KEYS as u64).scan(0, |sum, rank| {
            *sum += 1_000_000 / rank;
            Some(*sum)
        });
        Self(sums.collect())
    }

    fn draw(&self, dice: &Dice) -> usize {
        let drawn = dice.below(self.0[KEYS - 1]);
        self.0.partition_point(|sum| *sum <= drawn)
    }
}

/// The sections of each key.
struct Witness(Vec<Mutex<Sections>>);

#[derive(Default)]
struct Sections {
    holders: u32,
    has_writer: bool,
    highest_token: u64,
}

impl Witness {
    fn new() -> Self {
        Self((0..KEYS).map(|_| Mutex::default()).collect())
    }

    fn of(&self, key: usize) -> MutexGuard<'_, Sections> {
        self.0[key].lock().expect("no check has failed")
    }
}

struct Request<'a> {
    kind: Kind,
    reads: bool,
    keys: Vec<usize>,
    /// The highest token of each key before the request.
    floors: Vec<u64>,
    witness: &'a Witness,
}

impl Request<'_> {
    fn names(&self) -> Vec<String> {
        self.keys.iter().map(|key| format!("bench:{:?}:{key}", self.kind)).collect()
    }

    /// Holds the keys while the other tasks run once. `tokens` are in the order of the keys.
    async fn section(&self, tokens: &[u64]) {
        assert_eq!(tokens.len(), self.keys.len(), "each key has a token");
        let most = match self.kind {
            Kind::Permits => PERMITS,
            _ if self.reads => u32::MAX,
            _ => 1,
        };
        for ((key, floor), token) in self.keys.iter().zip(&self.floors).zip(tokens) {
            let mut sections = self.witness.of(*key);
            assert!(sections.holders < most && !sections.has_writer, "too many holders");
            let floor = if most == 1 { sections.highest_token } else { *floor };
            assert!(*token > floor, "token {token} after {floor}");
            sections.holders += 1;
            sections.has_writer = most == 1;
            sections.highest_token = sections.highest_token.max(*token);
        }
        yield_now().await;
        for key in &self.keys {
            let mut sections = self.witness.of(*key);
            sections.holders -= 1;
            sections.has_writer = false;
        }
    }
}

/// The client of one task.
enum Client {
    Library(Redlock),
    Proxy(Connection),
}

impl Client {
    async fn cycle(&mut self, request: &Request<'_>) {
        match self {
            Self::Library(redlock) => with_library(redlock, request).await,
            Self::Proxy(connection) => with_proxy(connection, request).await,
        }
    }
}

async fn with_library(redlock: &Redlock, request: &Request<'_>) {
    let (names, options) = (request.names(), AcquireOptions::new().lease(LEASE).wait(WAIT));
    let grant = match request.kind {
        Kind::Plain => redlock.acquire(&names[0], options).await,
        Kind::Fifo => redlock.acquire(&names[0], options.fifo(true)).await,
        Kind::Permits => redlock.acquire(&names[0], options.permits(PERMITS)).await,
        Kind::ReadersAndWriters => {
            let options = if request.reads { options.shared() } else { options.exclusive() };
            redlock.acquire(&names[0], options).await
        }
        Kind::Several => redlock.acquire_all(&names, options).await,
        Kind::WithLock => {
            let work = async |held: Held| request.section(&[held.token().as_u64()]).await;
            let outcome = redlock.with_lock(names[0].clone(), options, work).await;
            let outcome = outcome.expect("the lock is acquired");
            return outcome.release.expect("the lock can be released");
        }
    };
    let grant = grant.expect("the lock is acquired");
    let granted = grant.tokens();
    let token_of = |name: &String| {
        let found = granted.iter().find(|(resource, _)| resource.as_str() == name);
        found.map(|(_, token)| token.as_u64())
    };
    let tokens: Vec<_> = names.iter().filter_map(token_of).collect();
    request.section(&tokens).await;
    redlock.release(&grant).await.expect("the lock can be released");
}

async fn with_proxy(connection: &mut Connection, request: &Request<'_>) {
    let names = request.names();
    let mut release = json!({"key": names[0]});
    let mut acquire = json!({"lease": LEASE.as_millis(), "wait": WAIT.as_millis()});
    match request.kind {
        Kind::Plain => {}
        Kind::Fifo => acquire["fifo"] = true.into(),
        Kind::Permits => release["permits"] = PERMITS.into(),
        Kind::ReadersAndWriters if request.reads => release["shared"] = true.into(),
        Kind::ReadersAndWriters => acquire["exclusive"] = true.into(),
        Kind::Several => release["also"] = names[1..].into(),
        Kind::WithLock => panic!("a proxy has no with_lock"),
    }
    for (field, value) in release.as_object().expect("it is an object") {
        acquire[field] = value.clone();
    }
    let response = connection.post("/lock/acquire", &acquire.to_string()).await;
    assert_eq!(response["acquired"], true, "{response}");
    let token_of = |name: &String| match request.kind {
        Kind::Several => response["fencingTokens"][name].as_u64(),
        _ => response["fencingToken"].as_u64(),
    };
    let tokens: Vec<_> = names.iter().filter_map(token_of).collect();
    request.section(&tokens).await;
    release["uuid"] = response["config"]["uuid"].clone();
    let response = connection.post("/lock/release", &release.to_string()).await;
    assert_eq!(response["released"], true, "{response}");
}
