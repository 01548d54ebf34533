//! The names that the keys of a request have under one identity, and the library's calls for them.

use std::collections::BTreeSet;

use everlock::internal::prelude::*;
use everlock::internal::{AcquireState, NewLease, Spec, Tentative, Want};
use everlock::operator::LockStatus;
use everlock::protocol::Step;
use everlock::{Error, Extension, Grant, LockRef, Receipt, Released};
use everlock_http_api::Held;

use crate::app::App;
use crate::identity::Identity;

/// The names of a lock under one identity.
#[derive(Clone, Copy)]
pub(in crate::routes) struct Names<'a> {
    pub(in crate::routes) app: &'a App,
    pub(in crate::routes) identity: &'a Identity,
    pub(in crate::routes) key: &'a str,
    pub(in crate::routes) also: &'a [String],
}

impl<'a> Names<'a> {
    pub(in crate::routes) fn of_held(app: &'a App, identity: &'a Identity, held: &'a Held) -> Self {
        Self { app, identity, key: &held.key, also: &held.also }
    }

    pub(in crate::routes) fn resources(self) -> Vec<everlock::Resource> {
        let keys = std::iter::once(self.key).chain(self.also.iter().map(String::as_str));
        keys.map(|key| self.app.resource(self.identity, key)).collect()
    }

    /// The name of the first key.
    pub(in crate::routes) fn first(self) -> everlock::Resource {
        self.app.resource(self.identity, self.key)
    }

    /// Acquires all names, or none. A conversion follows this `step`.
    pub(in crate::routes) fn acquire(
        self,
        mut spec: Spec,
        state: AcquireState,
        step: Option<&Step>,
    ) -> impl Future<Output = Result<Tentative, Error>> + use<'a> {
        spec.want = step.into_iter().fold(spec.want, Want::after);
        self.app.redlock.acquire_tentatively(self.resources().into(), spec, state)
    }

    pub(in crate::routes) fn lock(self, held: &Held, step: Option<&Step>) -> LockRef {
        held.lock(|key| self.app.resource(self.identity, key), step)
    }

    pub(in crate::routes) async fn extend(
        self,
        held: &Held,
        (step, receipt): (Option<&Step>, Option<&Receipt>),
        lease: NewLease,
    ) -> Result<Extension, Error> {
        everlock_http_api::extend(&self.app.redlock, self.lock(held, step), receipt, lease).await
    }

    pub(in crate::routes) async fn release(
        self,
        held: &Held,
        step: Option<&Step>,
    ) -> Result<Ended, Error> {
        let is_lost = held.end_run(&self.app.redlock, || self.first()).await?;
        let (mut released, rest) = self.app.redlock.release_step(self.lock(held, step)).await?;
        released.min_hold_lost |= is_lost;
        Ok((released, rest))
    }

    /// The state of the first key.
    pub(in crate::routes) async fn status(self) -> Result<LockStatus, Error> {
        self.app.redlock.status(self.first()).await
    }

    pub(in crate::routes) const fn under(self, identity: &'a Identity) -> Self {
        Self { identity, ..self }
    }

    /// The number of different keys.
    pub(in crate::routes) fn count(self) -> usize {
        self.also.iter().map(String::as_str).chain([self.key]).collect::<BTreeSet<_>>().len()
    }

    /// The parts of a step for the customer's name and the user's name. A step of one name is the customer's.
    pub(in crate::routes) fn split(self, step: Option<&Step>) -> [Option<Step>; 2] {
        let Some(step) = step else { return [None, None] };
        let (count, unknown) = (self.count(), Step::unknown());
        let mut halves = step.split(count);
        if halves == unknown.split(count) {
            halves = Step::join([step, &unknown], count).split(count);
        }
        halves.map(Some)
    }
}

/// A release that has succeeded, and the step of what a minority of nodes has kept.
pub(in crate::routes) type Ended = (Released, Option<Step>);

/// A grant, its step and its receipt.
pub(in crate::routes) type NamedGrant = (Grant, Step, Option<String>);
