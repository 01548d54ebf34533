//! Lock operations for all API keys of a licence, also if these have two identities.
//!
//! API keys of the first release have Polar's `user_id` as their identity, and later ones have its
//! `customer_id`. If these differ, one key of a client has two names on the nodes. Every acquire takes the
//! customer's name first, so waiters, permits and fencing tokens are in one place. Then it takes the user's name,
//! under which earlier releases may have granted the lock. Only an acquire shows that a name is free: a node that
//! has lost its data reports a free lock, but does not vote.
//!
//! Invariant: a client holds a lock under its own identity, so proxies of earlier releases can extend and
//! release it. A request that gets only one name undoes its own call there, and releases nothing: the owner may hold
//! the lock by another request.

use std::cmp::min_by_key;
use std::collections::BTreeSet;
use std::time::Duration;

use everlock::clock::{Clock as _, SystemClock};
use everlock::internal::prelude::*;
use everlock::internal::{MIN_LEASE, NewLease, Presence, Tentative};
use everlock::operator::LockStatus;
use everlock::protocol::Step;
use everlock::{AcquireOptions, Error, Extension, Grant, LockRef, Receipt, Released};
use futures_util::future::{Either, TryFutureExt as _, join_all};

use crate::api::{Config, Held, receipt};
use crate::app::App;
use crate::identity::{Caller, Identity, Namespaces};

/// How long a request waits for the user's name before it releases the customer's name and starts again.
const TURN: Duration = Duration::from_millis(500);

/// The names of a lock under one identity.
#[derive(Clone, Copy)]
struct Names<'a> {
    app: &'a App,
    identity: &'a Identity,
    key: &'a str,
    also: &'a [String],
}

impl<'a> Names<'a> {
    fn of_held(app: &'a App, identity: &'a Identity, held: &'a Held) -> Self {
        Self { app, identity, key: &held.key, also: &held.also }
    }

    const fn under(self, identity: &'a Identity) -> Self {
        Self { identity, ..self }
    }

    fn resources(self) -> Vec<everlock::Resource> {
        let keys = std::iter::once(self.key).chain(self.also.iter().map(String::as_str));
        keys.map(|key| self.app.resource(self.identity, key)).collect()
    }

    /// The number of different keys.
    fn count(self) -> usize {
        self.also.iter().map(String::as_str).chain([self.key]).collect::<BTreeSet<_>>().len()
    }

    fn acquire(self, options: AcquireOptions) -> impl Future<Output = Result<Grant, Error>> {
        let redlock = &self.app.redlock;
        if self.also.is_empty() {
            Either::Left(redlock.acquire(self.app.resource(self.identity, self.key), options))
        } else {
            Either::Right(Box::pin(redlock.acquire_all(self.resources(), options)))
        }
    }

    async fn acquire_tentatively(
        self,
        options: AcquireOptions,
        step: Option<&Step>,
    ) -> Result<Tentative, Error> {
        let (redlock, options) = (&self.app.redlock, after(options, step));
        if self.also.is_empty() {
            redlock.acquire_tentatively(self.app.resource(self.identity, self.key), options).await
        } else {
            redlock.acquire_all_tentatively(self.resources(), options).await
        }
    }

    fn lock(self, held: &Held, step: Option<&Step>) -> LockRef {
        let lock = held.holding(|key| self.app.resource(self.identity, key));
        match step {
            Some(step) => lock.after(step),
            None => lock,
        }
    }

    async fn extend(
        self,
        held: &Held,
        (step, receipt): (Option<&Step>, Option<&Receipt>),
        lease: NewLease,
    ) -> Result<Extension, Error> {
        let lock = receipt.into_iter().fold(self.lock(held, step), LockRef::with_receipt);
        match lease {
            NewLease::AtLeast(lease) => self.app.redlock.extend(lock, lease).await,
            NewLease::LongerBy(by) => self.app.redlock.extend_by(lock, by).await,
        }
    }

    async fn release(self, held: &Held, step: Option<&Step>) -> Result<Ended, Error> {
        self.app.redlock.release_step(self.lock(held, step)).await
    }

    /// The parts of a step for the customer's name and the user's name.
    fn split(self, step: Option<&Step>) -> [Option<Step>; 2] {
        step.map_or([None, None], |step| step.split(self.count()).map(Some))
    }
}

/// A release that has succeeded, and the step of what a minority of nodes has kept.
pub(super) type Ended = (Released, Option<Step>);

/// A grant, its step and its receipt.
type Granted = (Grant, Step, Option<String>);

fn after(options: AcquireOptions, step: Option<&Step>) -> AcquireOptions {
    match step {
        Some(step) => options.after(step),
        None => options,
    }
}

const fn is_free(status: &LockStatus) -> bool {
    status.holder.is_none() && status.permits_held == 0 && !status.is_blocked
}

/// Acquires a lock. If it has two names, the grant is that of the customer's name, and the rest that of both.
pub(super) fn acquire<'a>(
    app: &'a App,
    caller: &'a Caller,
    namespaces: &'a Namespaces,
    config: &'a Config,
    options: AcquireOptions,
) -> impl Future<Output = Result<Granted, Error>> {
    let own = Names { app, identity: &caller.identity, key: &config.key, also: &config.also };
    // The boxes keep the future of other clients small.
    match namespaces {
        Namespaces::One => {
            Either::Left(own.acquire(after(options, config.step.as_ref())).map_ok(|grant| {
                let (step, receipt) = (grant.step(), receipt(&app.redlock, || grant.receipt()));
                (grant, step, receipt)
            }))
        }
        Namespaces::Two { customer, user } => Either::Right(Box::pin(acquire_both(
            own.under(customer),
            own.under(user),
            options,
            config,
        ))),
    }
}

/// Acquires the customer's name, and then the user's name.
async fn acquire_both(
    customer: Names<'_>,
    user: Names<'_>,
    mut options: AcquireOptions,
    config: &Config,
) -> Result<Granted, Error> {
    let deadline = SystemClock.now() + config.longest_wait();
    let left = || deadline.saturating_since(SystemClock.now());
    let (steps, count) = (customer.split(config.step.as_ref()), customer.count());
    let acquire = async |half: usize, options| {
        let acquired =
            [customer, user][half].acquire_tentatively(options, steps[half].as_ref()).await;
        acquired.map_err(|error| match (error, &steps) {
            (Error::StepOutdated { step }, [Some(first), Some(second)]) => {
                let halves = if half == 0 { [&step, second] } else { [first, &step] };
                Error::StepOutdated { step: Step::join(halves, count) }
            }
            (error, _) => error,
        })
    };
    let take = |first: Tentative, second: Tentative| {
        let (first, second) = (first.take(), second.take());
        let step = Step::join([&first.step(), &second.step()], count);
        let both =
            receipt(&customer.app.redlock, || Some(first.receipt()?.join(second.receipt()?)));
        (first, step, both)
    };
    loop {
        let first = acquire(0, options.clone()).await?;
        let error = match acquire(1, options.clone().wait(left().min(TURN))).await {
            Ok(second) if second.grant().attempts() == 1 && first.grant().is_valid() => {
                return Ok(take(first, second));
            }
            // The wait has used a part of the first lease, or all of it.
            Ok(second) => match acquire(0, options.clone().wait(Duration::ZERO)).await {
                Ok(renewed) => return Ok(take(renewed, second)),
                Err(error) => error,
            },
            Err(error) => error,
        };
        if left().is_zero() || !matches!(error, Error::Contended { .. }) {
            return Err(error);
        }
        options = options.wait(left());
    }
}

/// Extends a lock under each name that it has.
pub(super) async fn extend(
    app: &App,
    caller: &Caller,
    namespaces: Namespaces,
    held: &Held,
    lease: NewLease,
) -> Result<(Extension, Step), Error> {
    let own = Names::of_held(app, &caller.identity, held);
    match namespaces {
        Namespaces::One => {
            let extension =
                own.extend(held, (held.step.as_ref(), held.receipt.as_ref()), lease).await?;
            let step = extension.step().clone();
            Ok((extension, step))
        }
        Namespaces::Two { customer, user } => {
            Box::pin(extend_both(own.under(&customer), own.under(&user), held, lease)).await
        }
    }
}

/// Extends both names. If only the user's name is held, tries to acquire the customer's name, too.
async fn extend_both(
    customer: Names<'_>,
    user: Names<'_>,
    held: &Held,
    lease: NewLease,
) -> Result<(Extension, Step), Error> {
    let [first, second] = customer.split(held.step.as_ref());
    let halves = held.receipt.as_ref().and_then(|both| both.split(customer.count()));
    let receipt = |half: usize| Some(&halves.as_ref()?[half]);
    let (of_user, of_customer) = tokio::join!(
        user.extend(held, (second.as_ref(), receipt(1)), lease),
        customer.extend(held, (first.as_ref(), receipt(0)), lease)
    );
    let step =
        |of: &Result<Extension, _>| of.as_ref().map_or(Step::unknown(), |it| it.step().clone());
    let (mut first, second) = (step(&of_customer), step(&of_user));
    let extension = match (of_user, of_customer) {
        (Ok(extension), Err(Error::NotHeld { .. })) => {
            let once = AcquireOptions::new().wait(Duration::ZERO).owner(held.owner.clone());
            let mut options = once.lease(extension.remaining().max(MIN_LEASE));
            if let Some(permits) = held.permits {
                options = options.permits(permits);
            }
            // If this fails, the user's name still keeps others out, and the next extension tries again.
            first = customer.acquire(options).await.map_or(first, |grant| grant.step());
            Ok(extension)
        }
        // A rival that does not know the user's name relies on the customer's name.
        (Ok(one), Ok(other)) => Ok(min_by_key(one, other, Extension::valid_until)),
        (Ok(_), Err(error @ Error::Unavailable { .. }))
        | (_, Err(error @ Error::Revoked { .. })) => Err(error),
        (of_user, of_customer) => either(of_user, of_customer),
    };
    Ok((extension?, Step::join([&first, &second], customer.count())))
}

/// Releases a lock under each name that it has.
pub(super) async fn release(app: &App, caller: &Caller, held: &Held) -> Result<Ended, Error> {
    let own = Names::of_held(app, &caller.identity, held);
    match app.authenticator.namespaces(caller).await {
        Namespaces::One => own.release(held, held.step.as_ref()).await,
        Namespaces::Two { customer, user } => {
            Box::pin(release_both(own.under(&customer), own.under(&user), held)).await
        }
    }
}

async fn release_both(customer: Names<'_>, user: Names<'_>, held: &Held) -> Result<Ended, Error> {
    let [first, second] = customer.split(held.step.as_ref());
    let (of_user, of_customer) =
        tokio::join!(user.release(held, second.as_ref()), customer.release(held, first.as_ref()));
    let next = |of: &Result<Ended, Error>, named: Option<Step>| match of {
        Ok((_, Some(step))) | Err(Error::StepOutdated { step }) => step.clone(),
        Ok(_) => Step::released(),
        Err(_) => named.unwrap_or_else(Step::unknown),
    };
    let step = Step::join([&next(&of_customer, first), &next(&of_user, second)], customer.count());
    let both = [&of_user, &of_customer];
    if both.iter().any(|of| matches!(of, Err(Error::StepOutdated { .. }))) {
        return Err(Error::StepOutdated { step });
    }
    let rest = both.iter().any(|of| matches!(of, Ok((_, Some(_))))).then_some(step);
    // A waiter may have the customer's name of a lock that an earlier release has granted.
    let (released, _) = of_user.or_else(|error| either(of_customer, Err(error)))?;
    Ok((released, rest))
}

/// A lock under each name that it has.
pub(super) async fn locks(app: &App, caller: &Caller, held: &Held) -> Vec<LockRef> {
    let own = Names::of_held(app, &caller.identity, held);
    let Namespaces::Two { customer, user } = app.authenticator.namespaces(caller).await else {
        return vec![own.lock(held, held.step.as_ref())];
    };
    let [first, second] = own.split(held.step.as_ref());
    vec![
        own.under(&customer).lock(held, first.as_ref()),
        own.under(&user).lock(held, second.as_ref()),
    ]
}

/// What the nodes have of a lock, under any of its names.
pub(super) async fn presence(
    app: &App,
    caller: &Caller,
    held: &Held,
    is_thorough: bool,
) -> Presence {
    let locks = locks(app, caller, held).await;
    let found = join_all(locks.iter().map(|lock| app.redlock.presence(lock, is_thorough))).await;
    [Presence::Owned, Presence::Other]
        .into_iter()
        .find(|it| found.contains(it))
        .unwrap_or(Presence::Unused)
}

/// The state of a lock: that of the customer's name, unless only the user's name is held.
pub(super) async fn status(app: &App, caller: &Caller, key: &str) -> Result<LockStatus, Error> {
    let status = |identity: &Identity| app.redlock.status(app.resource(identity, key));
    let Namespaces::Two { customer, user } = app.authenticator.namespaces(caller).await else {
        return status(&caller.identity).await;
    };
    let (of_customer, of_user) = tokio::try_join!(status(&customer), status(&user))?;
    Ok(if is_free(&of_customer) && !is_free(&of_user) { of_user } else { of_customer })
}

/// The first result, unless there is no lock under that name, and the second name has one.
fn either<T>(first: Result<T, Error>, second: Result<T, Error>) -> Result<T, Error> {
    match (first, second) {
        (Err(Error::NotHeld { .. }), second @ (Ok(_) | Err(Error::HeldByAnother { .. }))) => second,
        (first, _) => first,
    }
}
