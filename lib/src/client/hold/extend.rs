//! Extends locks, and joins the outcomes of several. `protocol/locks/hold/extend.rs` decides for each.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::try_join_all;

use super::{HoldContext, HoldHost, HoldPurpose, Resolver};
use crate::client::grant::{LockRef, Validity};
use crate::client::group::Group;
use crate::client::group::concurrency::Slot;
use crate::client::group::driver::Driver;
use crate::clock::{Clock, Moment};
use crate::config::MIN_LEASE;
use crate::error::{ConfigError, Error};
use crate::observer::Event;
use crate::protocol::locks::hold::extend::{Extend, Outcome};
use crate::protocol::op::NewLease;
use crate::protocol::quorum::HoldOutcome;
use crate::protocol::step::Step;
use crate::protocol::token::FencingToken;
use crate::protocol::waiting::window::Rank;

/// A lease that was extended.
#[derive(Clone, Debug)]
pub struct Extension {
    valid_until: Moment,
    token: Option<FencingToken>,
    step: Step,
    clock: Arc<dyn Clock>,
}

impl Extension {
    /// The step of this extension. This is for the proxy.
    pub(crate) const fn step(&self) -> &Step {
        &self.step
    }

    /// The fencing token, which an extension does not change. `None` if the lock was given only by its name
    /// and owner: the nodes don't report tokens.
    pub const fn token(&self) -> Option<FencingToken> {
        self.token
    }

    /// The new end of the validity.
    pub const fn valid_until(&self) -> Moment {
        self.valid_until
    }

    /// The remaining validity; zero once it is over.
    pub fn remaining(&self) -> Duration {
        self.valid_until.saturating_since(self.clock.now())
    }
}

/// Extends the locks of one client. Clones share all state.
#[derive(Clone)]
pub(crate) struct Extender {
    resolver: Resolver,
}

impl Extender {
    pub(crate) const fn new(resolver: Resolver) -> Self {
        Self { resolver }
    }

    pub(crate) async fn extend_to(
        &self,
        held: LockRef,
        lease: NewLease,
    ) -> Result<Extension, Error> {
        let group = self.resolver.first();
        let (field, time, shortest) = match lease {
            NewLease::AtLeast(lease) => ("lease", lease, MIN_LEASE),
            NewLease::LongerBy(by) => ("extension", by, Duration::from_millis(1)),
        };
        let max_lease = group.max_lease();
        ConfigError::check_lease(field, time, shortest..=max_lease)?;
        let named = held.is_named().then(|| held.clone());
        let found = self.resolver.resolve(held, HoldPurpose::Extend).await?;
        let (error, named) = match (self.extend_found(&found, lease).await, named) {
            (Err(error), Some(named)) => (error, named),
            (extended, _) => return extended,
        };
        let extend = |other: LockRef| async move { self.extend_found(&other, lease).await };
        Box::pin(self.resolver.retry_elsewhere(named, &found, error, HoldPurpose::Extend, extend))
            .await
    }

    async fn extend_found(&self, held: &LockRef, lease: NewLease) -> Result<Extension, Error> {
        let group = self.resolver.first();
        if held.has_expired(group.now()) {
            return Err(Error::Lost);
        }
        if !held.is_one() {
            return self.extend_all(held, lease).await;
        }
        let extend = || extend_key(self.resolver.context(&held.resource), held, lease);
        match extend().await {
            Err(error) if matches!(lease, NewLease::AtLeast(_)) && group.is_cut_off(&error) => {}
            result => return result,
        }
        Box::pin(group.repeat(extend)).await
    }

    /// Extends locks that are held together. All of them must succeed.
    async fn extend_all(&self, held: &LockRef, lease: NewLease) -> Result<Extension, Error> {
        let all = held.parts().iter().map(|part| {
            let mut lock = part.held.clone();
            lock.stated.valid_until = held.stated.valid_until;
            Box::pin(self.extend_to(lock, lease))
        });
        let extensions = try_join_all(all).await?;
        let ends = extensions.iter().map(Extension::valid_until);
        let own = held.parts().iter().zip(&extensions);
        let step = Step::of_all(own.map(|(part, it)| (&part.held.resource, it.step.only_number())));
        extended(self.resolver.first(), held, ends.min().unwrap_or_default(), step)
    }
}

async fn extend_key(
    context: &Arc<HoldContext>,
    held: &LockRef,
    lease: NewLease,
) -> Result<Extension, Error> {
    let (NewLease::AtLeast(renews_for) | NewLease::LongerBy(renews_for)) = lease;
    // If time is added to the present lease, only the nodes know the result, so assume the maximum.
    let longest =
        if matches!(lease, NewLease::LongerBy(_)) { context.group.max_lease() } else { renews_for };
    if let Some(look_ups) = context.group.due_look_ups(Some(longest)) {
        look_ups.await;
    }
    let slot = if held.validity().is_none() { slot_to_extend(context, held).await } else { None };
    let (started, floor) = (context.group.now(), held.validity().map_or(0, Validity::number));
    let machine = Extend::new(held.follows, lease, floor, context.group.env.settings.drift);
    let mut driver = Driver::new(HoldHost::new(context, held.clone()), machine);
    driver.begin_round(started);
    let (outcome, now) = driver.finish().await;
    if let Some(slot) = slot {
        // A reclaim has two rounds. The concurrency limit would mistake the second for a delay by load, and let
        // fewer holders through.
        let rounds = if context.group.nodes.len() == 1 { driver.rounds } else { 1 };
        slot.end_after(now.saturating_since(started) / rounds);
    }
    let report = |outcome| {
        context.group.env.event(&Event::Extended { outcome, took: now.saturating_since(started) });
    };
    match outcome {
        Outcome::Extended { valid_until, step } => {
            report(HoldOutcome::Done);
            extended(&context.group, held, valid_until, Step::one(step))
        }
        Outcome::Failed { why, replies } => {
            report(why);
            Err(context.hold_error(why, &replies))
        }
        Outcome::TooLong(remaining) => {
            let (by, max_lease) = (renews_for, context.group.cluster_max_lease());
            Err(ConfigError::ExtensionTooLong { by, remaining, max_lease }.into())
        }
        Outcome::Expired => {
            report(HoldOutcome::Unavailable);
            Err(Error::Lost)
        }
    }
}

/// With a short pause, the holders that can reclaim their locks go first.
async fn slot_to_extend(context: &HoldContext, held: &LockRef) -> Option<Slot> {
    let is_urgent = held.stated.receipt.is_some() && context.group.env.short_wait().is_some();
    context
        .group
        .concurrency
        .extensions
        .slot_as(if is_urgent { Rank::Urgent } else { Rank::Ordinary })
        .await
}

/// Extends the validity, unless the lock was lost, released or passed on meanwhile.
fn extended(
    group: &Group,
    held: &LockRef,
    valid_until: Moment,
    step: Step,
) -> Result<Extension, Error> {
    let clock = Arc::clone(&group.env.clock);
    let now = clock.now();
    if let Some(validity) = held.validity() {
        validity.extend(valid_until, now);
    }
    if valid_until <= now || held.has_expired(now) {
        return Err(Error::Lost);
    }
    // A time limit may end the validity before the lease.
    let valid_until = held.validity().map_or(valid_until, |it| it.until().min(valid_until));
    Ok(Extension { valid_until, token: held.token, step, clock })
}
