//! Estimates and limits what the requests of each identity to this proxy have stored on the nodes.
//!
//! Nodes keep the token of each key for an hour after its last use, an entry for each reader and each holder of
//! permits, a record of each release that has found nothing, and the last run of each job.
//!
//! [`Storage`] has an [`Account`] for each identity, and [`StorageLimit`] chooses the limit.
//!
//! Invariant: without a limit, the memory for an identity is constant. With one, it is a fraction of the limit, and of
//! what the identity holds.

use std::collections::HashMap;
use std::hash::{BuildHasher as _, Hash, RandomState};
use std::time::Duration;

use everlock::Redlock;
use everlock::clock::Moment;
use everlock::internal::prelude::*;
use everlock_http_api::Code;
use hyper::header::RETRY_AFTER;
use parking_lot::Mutex;

use super::{Caller, Identity};
use crate::problem::Problem;
use crate::settings::{MIN_MAX_STORED, MaxStored};

/// How long nodes keep tokens and records.
const KEPT: Duration = Duration::from_hours(1);
/// The bytes of a record without its texts, and those of each permit without its owner.
const RECORD_BYTES: usize = 400;
const PERMIT_BYTES: usize = 100;
/// The most that the words and the note of a run, or the owner of a try, add to that.
const RUN_BYTES: usize = 200;
/// Releases of keys that nobody holds may store this much in an hour. Further ones are not recorded.
const MAX_MISSED_BYTES: usize = 1 << 20;
/// Expired records are forgotten this often.
const SWEEP_EVERY: Duration = Duration::from_secs(2);
/// An identity that has used this many percent of the limit is logged, and again after this time.
const WARN_AT: usize = 80;
const WARN_EVERY: Duration = Duration::from_mins(10);

/// Something that nodes keep.
#[derive(Clone, Copy, Hash)]
pub(crate) enum Stored<'a> {
    /// A lock, and its token.
    Key(&'a str),
    /// The entry of an owner with this many permits.
    Entry { key: &'a str, owner: &'a str, permits: usize },
    /// The record of an owner's release.
    Release { key: &'a str, owner: &'a str },
    /// The record of a job's last run.
    Run(&'a str),
    /// One of the tries of a job with retries, by its number.
    Try(&'a str, u32),
}

impl Stored<'_> {
    const fn bytes(self) -> usize {
        RECORD_BYTES
            + match self {
                Self::Key(key) => 2 * key.len(),
                Self::Run(key) | Self::Try(key, _) => 2 * key.len() + RUN_BYTES,
                Self::Entry { key, owner, permits } => {
                    2 * key.len() + permits * (PERMIT_BYTES + owner.len())
                }
                Self::Release { key, owner } => 2 * key.len() + owner.len(),
            }
    }

    /// How long it stays if the lock is `held` for this time.
    fn life(self, held: Duration) -> Duration {
        if matches!(self, Self::Entry { .. }) { held } else { held.max(KEPT) }
    }
}

struct Account {
    /// The bytes and the expiry of each record, by its hash.
    records: HashMap<u64, (usize, Moment)>,
    bytes: usize,
    swept: Moment,
    /// No record expires before this.
    first_expiry: Option<Moment>,
    next_warning: Moment,
    /// The bytes of the releases that have found nothing, and when their hour ends.
    missed: (usize, Moment),
}

impl Account {
    /// Forgets the records that have expired, if that is due.
    fn sweep(&mut self, now: Moment) {
        if now >= self.swept + SWEEP_EVERY {
            self.records.retain(|_, (_, expires)| *expires > now);
            self.bytes = self.records.values().map(|(bytes, _)| bytes).sum();
            self.first_expiry = self.records.values().map(|(_, expires)| *expires).min();
            self.swept = now;
        }
    }
}

pub(crate) struct Storage {
    limit: StorageLimit,
    hasher: RandomState,
    accounts: Mutex<HashMap<Identity, Account>>,
}

impl Storage {
    pub(crate) fn new(limit: StorageLimit) -> Self {
        Self { limit, hasher: RandomState::new(), accounts: Mutex::default() }
    }

    /// The most bytes that an identity may store now.
    pub(crate) fn limit(&self) -> Option<usize> {
        self.limit.bytes()
    }

    pub(crate) fn has_limit(&self) -> bool {
        self.limit().is_some()
    }

    /// The bytes of the identity that has the most.
    pub(crate) fn most_bytes(&self, now: Moment) -> usize {
        let bytes = |account: &mut Account| {
            account.sweep(now);
            account.bytes
        };
        self.accounts.lock().values_mut().map(bytes).max().unwrap_or(0)
    }

    fn id(&self, stored: Stored<'_>) -> u64 {
        // Extensions and releases don't name the number of permits.
        self.hasher.hash_one(match stored {
            Stored::Entry { key, owner, .. } => Stored::Entry { key, owner, permits: 0 },
            stored => stored,
        })
    }

    fn with<T>(&self, caller: &Caller, now: Moment, work: impl FnOnce(&mut Account) -> T) -> T {
        let new = || Account {
            records: HashMap::new(),
            bytes: 0,
            swept: now,
            first_expiry: None,
            next_warning: now,
            missed: (0, now),
        };
        let limit = self.limit();
        let mut accounts = self.accounts.lock();
        let account = accounts.entry(caller.account().clone()).or_insert_with(new);
        account.sweep(now);
        if now >= account.missed.1 {
            account.missed = (0, now + KEPT);
        }
        let result = work(account);
        if let Some(limit) = limit
            && account.bytes > limit / 100 * WARN_AT
            && now >= account.next_warning
        {
            account.next_warning = now + WARN_EVERY;
            tracing::warn!(
                identity = caller.account().as_str(),
                bytes = account.bytes,
                limit,
                "an identity is close to {}",
                self.limit.warning()
            );
        }
        result
    }

    fn insert(&self, account: &mut Account, all: &[Stored<'_>], now: Moment, held: Duration) {
        for stored in all {
            let (bytes, expires) = account.records.entry(self.id(*stored)).or_insert((0, now));
            account.bytes += stored.bytes().saturating_sub(*bytes);
            (*bytes, *expires) =
                (stored.bytes().max(*bytes), (now + stored.life(held)).max(*expires));
            account.first_expiry = account.first_expiry.into_iter().chain([*expires]).min();
        }
    }

    /// Counts what an acquire will store, unless that exceeds the limit. What is counted already always fits.
    pub(crate) fn reserve(
        &self,
        caller: &Caller,
        all: &[Stored<'_>],
        now: Moment,
        held: Duration,
    ) -> Result<(), Problem> {
        let Some(limit) = self.limit() else { return Ok(()) };
        self.with(caller, now, |account| {
            let new = all.iter().filter(|it| !account.records.contains_key(&self.id(**it)));
            let added: usize = new.map(|it| it.bytes()).sum();
            if added > 0 && account.bytes + added > limit {
                let wait = account.first_expiry.unwrap_or(now).saturating_since(now) + SWEEP_EVERY;
                let header = Some(Box::new((RETRY_AFTER, wait.as_secs().into())));
                return Err(Problem { header, ..self.full(limit) });
            }
            self.insert(account, all, now, held);
            Ok(())
        })
    }

    /// Counts what is stored already, also beyond the limit.
    pub(crate) fn add(&self, caller: &Caller, all: &[Stored<'_>], now: Moment, held: Duration) {
        if self.has_limit() {
            self.with(caller, now, |account| self.insert(account, all, now, held));
        }
    }

    pub(crate) fn remove(&self, caller: &Caller, stored: Stored<'_>, now: Moment) {
        if self.has_limit() {
            self.with(caller, now, |account| {
                account.bytes -= account.records.remove(&self.id(stored)).map_or(0, |it| it.0);
            });
        }
    }

    /// Whether a release may store these records if it finds nothing. The error is that of the limit.
    pub(crate) fn may_record(
        &self,
        caller: &Caller,
        all: &[Stored<'_>],
        now: Moment,
    ) -> Result<bool, Problem> {
        let added: usize = all.iter().map(|it| it.bytes()).sum();
        let limit = self.limit();
        self.with(caller, now, |account| match limit {
            Some(limit) if account.bytes + added > limit => Err(self.full(limit)),
            _ => Ok(account.missed.0 < MAX_MISSED_BYTES),
        })
    }

    /// Counts the records of a release whose keys nobody holds.
    pub(crate) fn missed(&self, caller: &Caller, all: &[Stored<'_>], now: Moment) {
        let added: usize = all.iter().map(|it| it.bytes()).sum();
        self.with(caller, now, |account| account.missed.0 += added);
    }

    fn full(&self, limit: usize) -> Problem {
        let message = format!(
            "this identity would store more than {} KiB on the nodes, which is {}: each key \
             counts for an hour after its last use. Such keys still work, and so do held locks",
            limit / 1024,
            self.limit.source()
        );
        Problem::new(Code::TooManyRequests, message)
    }
}

/// Chooses the most that one identity may store on each node through this proxy.
pub(crate) enum StorageLimit {
    /// That of `--identity-max-stored`, or none.
    Fixed(Option<usize>),
    /// A quarter of the lowest `maxmemory` of these nodes. There is no limit while none of them has one.
    Quarter(Redlock),
}

impl StorageLimit {
    /// Without API keys there is only one identity, which needs no default.
    pub(crate) fn new(given: Option<MaxStored>, has_keys: bool, redlock: &Redlock) -> Self {
        match given {
            Some(MaxStored::Bytes(bytes)) => Self::Fixed(Some(bytes)),
            None if has_keys => Self::Quarter(redlock.clone()),
            Some(MaxStored::Unlimited) | None => Self::Fixed(None),
        }
    }

    /// The present limit.
    fn bytes(&self) -> Option<usize> {
        match self {
            Self::Fixed(bytes) => *bytes,
            Self::Quarter(redlock) => {
                let quarter = usize::try_from(redlock.max_memory()? / 4).unwrap_or(usize::MAX);
                Some(quarter.max(MIN_MAX_STORED))
            }
        }
    }

    /// The limit and the remedy, for the log.
    const fn warning(&self) -> &'static str {
        match self {
            Self::Fixed(_) => "--identity-max-stored: raise it, or use fewer new keys",
            Self::Quarter(_) => {
                "a quarter of the nodes' maxmemory: raise that, set --identity-max-stored, or use \
                 fewer new keys"
            }
        }
    }

    /// Where the limit comes from, for messages.
    const fn source(&self) -> &'static str {
        match self {
            Self::Fixed(_) => "--identity-max-stored",
            Self::Quarter(_) => {
                "a quarter of their maxmemory, unless an operator sets --identity-max-stored"
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use everlock::clock::{Clock as _, SystemClock};

    use super::*;

    #[test]
    fn a_key_counts_for_an_hour_or_while_it_is_held_and_an_entry_until_it_ends() {
        let (caller, start) = (Caller::without_key(Identity::anonymous()), SystemClock.now());
        let entry = |permits| Stored::Entry { key: "k", owner: "u", permits };
        for (first, held, frees_after) in [
            (Stored::Key("k"), Duration::ZERO, KEPT),
            (Stored::Key("k"), 24 * KEPT, 24 * KEPT),
            (entry(1), KEPT / 60, KEPT / 60),
        ] {
            let storage = Storage::new(StorageLimit::Fixed(Some(600)));
            let fits =
                |stored, after| storage.reserve(&caller, &[stored], start + after, held).is_ok();
            assert!(!fits(entry(5), Duration::ZERO));
            assert!(fits(first, Duration::ZERO) && fits(first, Duration::ZERO));
            assert!(!fits(Stored::Key("l"), frees_after / 2));
            assert!(fits(Stored::Key("l"), frees_after));
        }
    }
}
