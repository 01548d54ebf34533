//! A cache of the licences from Polar.
//!
//! Licences in use are looked up in the background, one after the other. The last response counts until
//! the next one. A signed API key proves that its licence was valid once. So an unknown licence, for
//! example after a restart, counts as valid until the first response, unless `endings` knows better.
//!
//! Only a response of Polar makes a licence invalid. A licence that seems to have expired may have been
//! renewed. If look-ups fail, the licence stays valid for a grace period from the first failure.
//!
//! Invariant: requests with an API key wait for Polar only in the first [`FIRST_WAIT`] after their licence
//! was first used.

use std::collections::HashMap;
use std::hash::Hash;
use std::sync::Arc;
use std::time::Duration;

use everlock::clock::{Clock as _, Moment, SystemClock};
use parking_lot::Mutex;
use ring::digest::{SHA256, digest};
use tokio::sync::{Notify, mpsc};

use super::polar::Polar;
use super::{Licence, Unlicensed, UsageEvent};
use crate::identity::Identity;

/// The time between two look-ups: 240 per minute, of the 500 requests that Polar allows all proxies.
const LOOK_UP_EVERY: Duration = Duration::from_millis(250);
/// The time after which a failed look-up is repeated, if the licence is still in use.
const RETRY_AFTER: Duration = Duration::from_secs(1);
/// How long requests may wait for the first look-up of a licence.
const FIRST_WAIT: Duration = Duration::from_secs(2);
/// Look-ups in the queue. If it is full, a later request adds the licence.
const MAX_QUEUED: usize = 1_000;
/// Licences in memory, about 30 MB. At this number, all are dropped and looked up again.
const MAX_KNOWN: usize = 50_000;
/// Refused licence keys in memory. For a while, they are refused without a request to Polar.
const MAX_REFUSED: usize = 10_000;

/// The last responses of Polar.
pub(crate) struct Cache {
    polar: Polar,
    refresh: Duration,
    grace: Duration,
    known: Mutex<HashMap<String, Known>>,
    /// References of licences to look up.
    queue: mpsc::Sender<String>,
    /// Notified after each look-up.
    looked_up: Notify,
    /// When licence keys were refused, by their hashes.
    refused: Mutex<HashMap<Vec<u8>, Moment>>,
}

struct Known {
    /// `None` if Polar refused it.
    licence: Option<Arc<Licence>>,
    /// When to look it up again. `None` while it is in the queue.
    look_up_at: Option<Moment>,
    /// The times of the first and the last failed look-up since the last response.
    failed: Option<(Moment, Moment)>,
    /// Until when requests wait for the first look-up. `None` after it.
    awaited_until: Option<Moment>,
}

impl Cache {
    /// Creates the cache, and starts the task that looks licences up. A licence is looked up again after
    /// `refresh`. If Polar does not respond, it stays valid for `grace`. Needs a runtime.
    pub(crate) fn start(polar: Polar, refresh: Duration, grace: Duration) -> Arc<Self> {
        let (queue, references) = mpsc::channel(MAX_QUEUED);
        let licences = Arc::new(Self {
            polar,
            refresh,
            grace,
            known: Mutex::default(),
            queue,
            looked_up: Notify::new(),
            refused: Mutex::default(),
        });
        tokio::spawn(Arc::clone(&licences).look_up(references));
        licences
    }

    /// The licence with this key. Waits for Polar.
    pub(crate) async fn validate(&self, key: &str) -> Result<Arc<Licence>, Unlicensed> {
        let hash = digest(&SHA256, key.as_bytes()).as_ref().to_vec();
        let now = SystemClock.now();
        let refused = self.refused.lock().get(&hash).copied();
        if refused.is_some_and(|at| now.saturating_since(at) < self.refresh) {
            return Err(Unlicensed::Refused);
        }
        let validated = self.polar.validate(key).await;
        if validated == Err(Unlicensed::Refused) {
            insert(&mut self.refused.lock(), MAX_REFUSED, hash, now);
        }
        let licence = Arc::new(validated?);
        let reference = licence.reference.clone();
        let known = self.known(Some(Arc::clone(&licence)), now);
        insert(&mut self.known.lock(), MAX_KNOWN, reference, known);
        Ok(licence)
    }

    /// The licence with this reference, from which an API key of this identity was made.
    pub(crate) fn get(
        &self,
        reference: &str,
        identity: &Identity,
    ) -> Result<Arc<Licence>, Unlicensed> {
        let now = SystemClock.now();
        let mut all = self.known.lock();
        if !all.contains_key(reference) {
            let licence = Licence::undescribed(reference, identity);
            let known = Known {
                licence: Some(Arc::new(Licence { period: self.polar.period, ..licence })),
                look_up_at: Some(now),
                failed: None,
                awaited_until: Some(now + FIRST_WAIT),
            };
            insert(&mut all, MAX_KNOWN, reference.to_owned(), known);
        }
        let known = all.get_mut(reference).ok_or(Unlicensed::Unavailable)?;
        let is_due = known.look_up_at.is_some_and(|at| at <= now);
        if is_due && self.queue.try_send(reference.to_owned()).is_ok() {
            known.look_up_at = None;
        }
        let licence = known.licence.as_ref().ok_or(Unlicensed::Refused)?;
        let is_over = |(first, last): (Moment, Moment)| last.saturating_since(first) >= self.grace;
        if known.failed.is_some_and(is_over) {
            return Err(Unlicensed::Unavailable);
        }
        Ok(Arc::clone(licence))
    }

    /// Waits until the first look-up of a licence has ended, or takes too long.
    pub(crate) async fn first_look_up(&self, reference: &str) {
        loop {
            let looked_up = self.looked_up.notified();
            let until = self.known.lock().get(reference).and_then(|known| known.awaited_until);
            let left = until.map(|until| until.saturating_since(SystemClock.now()));
            let Some(left) = left.filter(|left| !left.is_zero()) else {
                return;
            };
            let _ = tokio::time::timeout(left, looked_up).await;
        }
    }

    /// Reports usage, and returns the events that need not be reported again.
    pub(crate) async fn report(&self, events: Vec<UsageEvent>) -> Vec<UsageEvent> {
        self.polar.report(events).await
    }

    async fn look_up(self: Arc<Self>, mut references: mpsc::Receiver<String>) {
        while let Some(reference) = references.recv().await {
            let asked = SystemClock.now();
            let response = self.polar.look_up(&reference).await;
            if let Some(known) = self.known.lock().get_mut(&reference) {
                match response {
                    Ok(licence) => *known = self.known(Some(Arc::new(licence)), asked),
                    Err(Unlicensed::Refused) => *known = self.known(None, asked),
                    Err(Unlicensed::Unavailable) => known.note_failure(self.grace),
                }
            }
            self.looked_up.notify_waiters();
            tokio::time::sleep(LOOK_UP_EVERY).await;
        }
    }

    /// The entry for a licence that Polar has described or refused. `asked` is the time of the request.
    fn known(&self, licence: Option<Arc<Licence>>, asked: Moment) -> Known {
        let expires_in = licence.as_ref().and_then(|licence| licence.expires_in());
        let refresh = expires_in.map_or(self.refresh, |left| left.min(self.refresh));
        Known { licence, look_up_at: Some(asked + refresh), failed: None, awaited_until: None }
    }
}

impl Known {
    fn note_failure(&mut self, grace: Duration) {
        let now = SystemClock.now();
        // After a long time without look-ups, the grace period starts again.
        let recent = self.failed.filter(|(_, last)| now.saturating_since(*last) < grace);
        self.failed = Some((recent.map_or(now, |(first, _)| first), now));
        self.look_up_at = Some(now + RETRY_AFTER);
        self.awaited_until = None;
    }
}

fn insert<K: Eq + Hash, V>(map: &mut HashMap<K, V>, most: usize, key: K, value: V) {
    if map.len() >= most && !map.contains_key(&key) {
        map.clear();
    }
    map.insert(key, value);
}
