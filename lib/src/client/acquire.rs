//! The entrance of every acquire. It finds the keys, tells the observer, and chooses how to acquire the keys.
//!
//! Invariant: each call of an acquire passes [`Acquirer::enter`] once. So the observer hears of it once, however many keys
//! it needs.
//!
//! If the future is dropped, each part cleans up after itself. An attempt undoes a round that has no result,
//! `PlaceInQueue` leaves the queue, `Acquired` undoes a lock that was not taken, and `Ticket` leaves the nodes' queues.
//! An attempt that the queue has begun for the request ends first, and is undone if it was won.

mod entries;
mod reported;
mod several;
mod tentative;

use std::collections::HashSet;

use self::reported::Reported;
pub use self::tentative::Tentative;
use super::group::{Group, PerGroup};
use super::hold::Releaser;
use super::spec::AcquireState;
use super::wait::Waiters;
use crate::client::attempt::Acquired;
use crate::client::attempt::request::Names;
use crate::client::spec::{Locks, Spec};
use crate::config::MAX_TOGETHER;
use crate::error::{ConfigError, Error};
use crate::names::Resource;
use crate::protocol::want::Want;

/// Acquires the keys of a request, which may be in several groups of nodes. Clones share all state.
#[derive(Clone)]
pub(crate) struct Acquirer {
    waiters: PerGroup<Waiters>,
    /// Needed because a conversion ends the lock that it replaces.
    releaser: Releaser,
}

impl Acquirer {
    pub(crate) const fn new(waiters: PerGroup<Waiters>, releaser: Releaser) -> Self {
        Self { waiters, releaser }
    }

    /// The first group, from which to read what all groups share: the settings, the clock and the names.
    fn first(&self) -> &Group {
        self.waiters.first().group()
    }

    /// Acquires what `spec` describes. If the future or its result is dropped, that is undone.
    pub(crate) async fn enter(
        &self,
        locks: Locks,
        spec: Box<Spec>,
        mut state: AcquireState,
    ) -> Result<Tentative, Error> {
        let locks = self.with_keys(locks, &spec)?;
        let reported = Reported::begin(&self.first().env, &mut state);
        if !matches!((&locks, spec.want), (Locks::One(_), Want::Whole)) {
            // Any other kind of acquire may need several requests, which then share this flag.
            state.has_waited.get_or_insert_default();
        }
        // The boxes keep the future of a plain lock small.
        let result = match locks {
            Locks::Several(all) => Box::pin(self.acquire_several(all, spec, state)).await,
            Locks::One(names) if spec.want == Want::Whole => {
                self.acquire_key(names, spec, state).await.map(Tentative::from)
            }
            Locks::One(names) => Box::pin(self.acquire_entry(names, spec, state)).await,
        };
        if let Some(reported) = reported {
            reported.end(&result);
        }
        result
    }

    /// Acquires a whole lock by its key, for a job whose own request has passed [`Self::enter`].
    pub(crate) async fn enter_for_job(
        &self,
        key: Resource,
        spec: Box<Spec>,
    ) -> Result<Tentative, Error> {
        self.acquire_key((key.clone(), key), spec, AcquireState::default())
            .await
            .map(Tentative::from)
    }

    /// Fails if [`Self::enter`] would refuse the request without asking the nodes.
    pub(crate) fn check(&self, locks: &Locks, spec: &Spec) -> Result<(), Error> {
        self.with_keys(locks.clone(), spec).map(drop)
    }

    /// Acquires one key on the nodes, or an entry of it. Each way from [`Self::enter`] ends here, once for each key.
    fn acquire_key(
        &self,
        names: Names,
        spec: Box<Spec>,
        state: AcquireState,
    ) -> impl Future<Output = Result<Acquired, Error>> {
        self.waiters.of(&names.1).acquire(names, spec, state)
    }

    /// Gives each name its key. Fails for an invalid name, and for locks that can't be acquired together.
    fn with_keys(&self, locks: Locks, spec: &Spec) -> Result<Locks<Names>, Error> {
        let with_key = |name: Resource| self.first().namespace.key(&name).map(|key| (name, key));
        let several = match locks {
            Locks::One(name) => return Ok(Locks::One(with_key(name)?)),
            Locks::Several(names) => names,
        };
        let mut seen = HashSet::new();
        let distinct: Vec<_> = several.iter().filter(|name| seen.insert(*name)).collect();
        let field = "the number of locks";
        ConfigError::check_number(field, distinct.len(), 1..=MAX_TOGETHER)?;
        let all = distinct.into_iter().cloned().map(with_key).collect::<Result<Vec<_>, _>>()?;
        if spec.fifo || !spec.is_plain() {
            let bounds = "1 with fifo, exclusive, shared or permits";
            return Err(ConfigError::out_of_bounds(field, &all.len(), bounds).into());
        }
        Ok(Locks::Several(all))
    }
}
