//! A client process. Its workers take locks and update the registers. Sometimes they pause for long, drop an
//! acquire, or don't release the lock.

mod free_names;
mod holder;
mod http;
mod kinds;
mod library;
mod places;

#[cfg(test)]
pub(crate) use http::Http;
use std::io;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::pin::pin;
use std::process::ExitCode;
use std::time::Duration;

use everlock_testkit::history::Hold;
use futures_util::future::join_all;
use serde::{Deserialize, Serialize};
use tokio::time::sleep;

use self::kinds::Kind;
use crate::pauses::Wait;
use crate::record::{Note, Notes, Stay, Waited};
use crate::{LEASE, now, register};
use everlock_testkit::Dice;

/// The number of workers in one process.
const WORKERS: usize = 3;

/// A worker picks one of these keys at random. All requests for key 0 use FIFO, and half of those for key 1.
const KEY_CHOICES: [usize; 10] =
    [0, 0, 0, 1, 2, 3, KEY_WITH_PERMITS, KEY_WITH_READERS, FIRST_PAIR, FIRST_PAIR + 1];
/// This lock has two permits. Sometimes an owner takes it exclusively.
const KEY_WITH_PERMITS: usize = 4;
const PERMITS: u32 = 2;
/// This key and the two after it are locked in pairs.
const FIRST_PAIR: usize = 5;
/// This lock has readers. Sometimes a writer takes it.
const KEY_WITH_READERS: usize = 8;

/// A request that fails leaves the queue up to this many microseconds before the call returns.
const LEFT_BEFORE: u64 = 100_000;

/// The longest pause within a critical section, in milliseconds: more than two leases.
const LONGEST_PAUSE: u64 = 5_000;

/// The settings of a client process.
#[derive(Deserialize, Serialize)]
pub(crate) struct Config {
    pub(crate) api: Api,
    /// Its number, unique within the run.
    pub(crate) id: usize,
    pub(crate) seed: u64,
    /// The file for its records.
    pub(crate) notes: PathBuf,
    /// The registers' address.
    pub(crate) register: SocketAddr,
    /// The nodes' URLs, or the proxies' addresses.
    pub(crate) to: Vec<String>,
    /// The longest rest between two locks, in milliseconds.
    pub(crate) rest: u64,
    /// `None` for the default.
    pub(crate) node_timeout: Option<Duration>,
    /// The lease of long holds.
    pub(crate) long_lease: Duration,
    /// Whether it asks with a short lease before a long hold.
    pub(crate) short_rivals: bool,
    /// Whether it also acquires free names.
    pub(crate) takes_free_names: bool,
}

/// Whether a client uses the library or HTTP.
#[derive(Clone, Copy, Deserialize, Serialize)]
pub(crate) enum Api {
    Library,
    Http,
}

/// The data of a grant.
#[derive(Clone, Copy)]
pub(crate) struct GrantData {
    pub(crate) token: u64,
    pub(crate) valid_until: u64,
    /// The number of the permit, if the lock has several.
    pub(crate) permit: Option<u32>,
    /// The token of the next key, if both were locked together.
    pub(crate) next: Option<u64>,
}

impl GrantData {
    /// Each key of the grant with its token.
    fn tokens(&self, key: usize) -> impl Iterator<Item = (usize, u64)> {
        (key..).zip([self.token].into_iter().chain(self.next))
    }
}

/// Why an acquire failed, in one word.
pub(crate) type Miss = &'static str;

/// Why a renewal failed, with the message.
pub(crate) enum Refusal {
    /// The nodes say that the owner does not have the lock.
    Gone(String),
    Unavailable(String),
    /// None of the proxies has answered.
    NoAnswer,
}

/// The options of an acquire.
pub(crate) struct AcquireRequest<'a> {
    worker: usize,
    key: usize,
    owner: &'a str,
    lease: Duration,
    retries: u32,
    /// Whether the owner is only a name for the checker. Then the client chooses the owner id.
    is_unnamed: bool,
    /// Whether it uses FIFO.
    fifo: bool,
    kind: Kind,
}

/// A client API: the library or HTTP.
pub(crate) trait Locks {
    type Grant;

    async fn acquire(&self, request: &AcquireRequest<'_>)
    -> Result<(Self::Grant, GrantData), Miss>;

    /// Acquires a name that no other client uses, with the default options.
    async fn acquire_free(&self, name: &str, kind: Kind) -> Result<Self::Grant, String>;

    /// Called before a worker begins an acquire with FIFO.
    fn asks(&self, _worker: usize, _at: u64) {}

    /// The nodes that are known to have had the ticket of this acquire.
    fn stood(&self, _worker: usize) -> Vec<Stay> {
        Vec::new()
    }

    /// The latest requests of this owner that a proxy answered late, or not at all.
    fn waits(&self, _owner: &str) -> Vec<Wait> {
        Vec::new()
    }

    /// Extends the lock by one lease. Returns the end of its validity.
    async fn extend(&self, grant: &Self::Grant) -> Option<u64>;

    /// Lets the lock last for this lease from now. Takes the end of its validity, and returns the new one.
    async fn renew(&self, grant: &Self::Grant, lease: Duration, until: u64)
    -> Result<u64, Refusal>;

    async fn release(&self, grant: Self::Grant);

    /// A release ends the grants of the owner up to this token.
    fn released_up_to(grant: &Self::Grant) -> u64;
}

pub(crate) async fn run(config: Config) -> ExitCode {
    let notes = Notes::create(&config.notes);
    let ended = match config.api {
        Api::Library => work(&config, &notes, &library::Library::connect(&config).await).await,
        Api::Http => work(&config, &notes, &http::Http::new(&config)).await,
    };
    // An error means that the registers are closed, so the run is over.
    ended.map_or(ExitCode::SUCCESS, |()| ExitCode::FAILURE)
}

async fn work(config: &Config, notes: &Notes, locks: &impl Locks) -> io::Result<()> {
    let workers = (0..WORKERS).map(async |number| -> io::Result<()> {
        let mut worker = Worker {
            config,
            notes,
            locks,
            dice: Dice::new(config.seed.wrapping_mul(WORKERS as u64) + number as u64),
            number,
            sections: 0,
            registers: register::Client::connect(config.register).await?,
        };
        loop {
            worker.section().await?;
        }
    });
    let holders = (0..holder::HOLDS.len())
        .map(|number| holder::Holder { config, notes, locks, number }.run());
    tokio::select! {
        ended = join_all(workers) => ended.into_iter().collect(),
        _ = join_all(holders) => Ok(()),
        () = free_names::take(config, notes, locks), if config.takes_free_names => Ok(()),
    }
}

struct Worker<'a, L> {
    config: &'a Config,
    notes: &'a Notes,
    locks: &'a L,
    dice: Dice,
    number: usize,
    sections: u64,
    registers: register::Client,
}

impl<L: Locks> Worker<'_, L> {
    /// Tries to acquire a lock, and runs one critical section.
    async fn section(&mut self) -> io::Result<()> {
        self.sections += 1;
        let key = KEY_CHOICES[self.dice.index(KEY_CHOICES.len())];
        let owner = format!("{}-{}-{}", self.config.id, self.number, self.sections);
        let fifo = key == 0 || key == 1 && self.dice.one_in(2);
        let retries = self.dice.below(if fifo { 40 } else { 8 });
        let kind = match key {
            KEY_WITH_PERMITS | KEY_WITH_READERS if self.dice.one_in(3) => Kind::Exclusive,
            KEY_WITH_PERMITS => Kind::Permit,
            KEY_WITH_READERS => Kind::Reader,
            FIRST_PAIR.. => Kind::Pair,
            _ => Kind::Plain,
        };
        let request = AcquireRequest {
            worker: self.number,
            key,
            owner: &owner,
            lease: LEASE,
            retries: u32::try_from(retries).unwrap(),
            is_unnamed: !fifo && self.dice.one_in(2),
            fifo,
            kind,
        };
        let asked = now();
        let acquired = self.acquire(&request, asked).await;
        let (grant, data) = match acquired {
            Ok(won) => won,
            Err(why) => {
                let why = why.to_owned();
                self.notes.add(&Note::Missed { why });
                sleep(self.dice.millis(5, 40 + self.config.rest)).await;
                return Ok(());
            }
        };
        self.use_lock(&request, asked, data, grant).await
    }

    /// Runs the critical section and releases the lock.
    async fn use_lock(
        &mut self,
        request: &AcquireRequest<'_>,
        asked: u64,
        data: GrantData,
        grant: L::Grant,
    ) -> io::Result<()> {
        self.held(request, asked, &data, true);

        let seen = match request.kind {
            Kind::Plain => Some(self.registers.read(request.key, data.token).await?),
            _ => None,
        };
        let pause = match request.kind {
            _ if self.dice.one_in(150) => LONGEST_PAUSE,
            Kind::Plain => 5,
            _ => 20,
        };
        sleep(self.dice.millis(0, pause)).await;
        // All permits share one sequence of tokens, and others may have got higher ones meanwhile.
        let asked = match request.kind {
            Kind::Plain => now(),
            _ => asked,
        };
        if self.dice.one_in(8)
            && let Some(valid_until) = self.locks.extend(&grant).await
        {
            let extended = GrantData { valid_until, ..data };
            self.held(request, asked, &extended, false);
        }
        let mut released_up_to = L::released_up_to(&grant);
        if let Some(seen) = seen {
            if self.dice.one_in(20)
                && !request.is_unnamed
                && let Some(token) = self.acquire_again(request).await
            {
                released_up_to = released_up_to.max(token);
            }
            self.registers.write(request.key, data.token, seen).await?;
        }
        if self.dice.one_in(150) {
            // Does not release the lock, so it ends with its lease.
            return Ok(());
        }
        for (resource, token) in data.tokens(request.key) {
            let (owner, token) = (request.owner.to_owned(), released_up_to.max(token));
            self.notes.add(&Note::Freed { resource, owner, token, at: now() });
        }
        self.locks.release(grant).await;
        sleep(self.dice.millis(0, self.config.rest)).await;
        Ok(())
    }

    /// Acquires a lock, and sometimes drops the acquire. With FIFO, it records the wait.
    async fn acquire(
        &self,
        request: &AcquireRequest<'_>,
        asked: u64,
    ) -> Result<(L::Grant, GrantData), Miss> {
        if request.fifo {
            self.locks.asks(request.worker, asked);
        }
        let (acquired, ended) = {
            let mut acquiring = pin!(self.locks.acquire(request));
            let quit = async {
                if self.dice.one_in(25) {
                    sleep(self.dice.millis(0, 15)).await;
                } else {
                    std::future::pending::<()>().await;
                }
            };
            let acquired = tokio::select! {
                biased;
                acquired = acquiring.as_mut() => acquired,
                () = quit => Err("dropped"),
            };
            // A dropped acquire stays in the queue until here.
            (acquired, now())
        };
        if request.fifo {
            let won = acquired.is_ok();
            let left = if won { 0 } else { LEFT_BEFORE };
            self.notes.add(&Note::Waited(Waited {
                client: self.config.id,
                resource: request.key,
                asked,
                ended: ended - left,
                won,
                stood: self.locks.stood(request.worker),
            }));
        }
        acquired
    }

    /// Repeats an acquire, as after a lost response. If the lock is still held, it gets a higher token.
    async fn acquire_again(&self, request: &AcquireRequest<'_>) -> Option<u64> {
        let asked = now();
        let again = AcquireRequest { retries: 0, ..*request };
        let (_, data) = self.locks.acquire(&again).await.ok()?;
        self.held(request, asked, &data, false);
        Some(data.token)
    }

    fn held(&self, request: &AcquireRequest<'_>, asked: u64, data: &GrantData, fresh: bool) {
        for (resource, token) in data.tokens(request.key) {
            let hold = Hold {
                client: self.config.id,
                resource,
                owner: request.owner.to_owned(),
                token,
                asked,
                acquired: now(),
                valid_until: data.valid_until,
                released: None,
            };
            self.notes.add(&Note::Held {
                hold,
                kind: request.kind.into(),
                permit: data.permit,
                fresh,
            });
        }
    }
}

/// The delay between retries. It is short so that clients notice releases soon.
const DELAY: Duration = Duration::from_millis(40);
const JITTER: Duration = Duration::from_millis(20);
