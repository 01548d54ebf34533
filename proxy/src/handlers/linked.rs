//! Lock operations for all API keys of a licence, also if these have two identities.
//!
//! API keys of the first release have Polar's `user_id` as their identity, and later ones have its
//! `customer_id`. If these differ, one key of a client has two names on the nodes. Every acquire takes the
//! customer's name first, so waiters, permits and fencing tokens are in one place. Then it takes the user's name,
//! under which earlier releases may have granted the lock. Only an acquire shows that a name is free: a node that
//! has lost its data reports a free lock, but does not vote.
//!
//! Invariant: a client holds a lock under its own identity, so proxies of earlier releases can extend and
//! release it. If a future is dropped or the nodes fail between the two names, the first stays locked until its
//! lease ends.

use std::cmp::min_by_key;
use std::time::Duration;

use everlock::clock::{Clock as _, SystemClock};
use everlock::config::MIN_LEASE;
use everlock::protocol::NewLease;
use everlock::{AcquireOptions, Error, Extension, Grant, LockStatus, Released};
use futures_util::future::Either;

use crate::api::{Config, Held};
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

    fn acquire(self, options: AcquireOptions) -> impl Future<Output = Result<Grant, Error>> {
        let redlock = &self.app.redlock;
        if self.also.is_empty() {
            Either::Left(redlock.acquire(self.app.resource(self.identity, self.key), options))
        } else {
            Either::Right(Box::pin(redlock.acquire_all(self.resources(), options)))
        }
    }

    async fn extend(self, held: &Held, lease: NewLease) -> Result<Extension, Error> {
        let lock = held.holding(|key| self.app.resource(self.identity, key));
        match lease {
            NewLease::AtLeast(lease) => self.app.redlock.extend(lock, lease).await,
            NewLease::LongerBy(by) => self.app.redlock.extend_by(lock, by).await,
        }
    }

    async fn release(self, held: &Held) -> Result<Released, Error> {
        self.app.redlock.release(held.holding(|key| self.app.resource(self.identity, key))).await
    }
}

const fn is_free(status: &LockStatus) -> bool {
    status.holder.is_none() && status.permits_held == 0
}

/// Acquires a lock. If it has two names, the grant is that of the customer's name.
pub(super) fn acquire<'a>(
    app: &'a App,
    caller: &'a Caller,
    namespaces: &'a Namespaces,
    config: &'a Config,
    options: AcquireOptions,
) -> impl Future<Output = Result<Grant, Error>> {
    let own = Names { app, identity: &caller.identity, key: &config.key, also: &config.also };
    // The boxes keep the future of other clients small.
    match namespaces {
        Namespaces::One => Either::Left(own.acquire(options)),
        Namespaces::Two { customer, user } => {
            let wait = config.longest_wait();
            Either::Right(Box::pin(acquire_both(
                own.under(customer),
                own.under(user),
                options,
                wait,
            )))
        }
    }
}

/// Acquires the customer's name, and then the user's name.
async fn acquire_both(
    customer: Names<'_>,
    user: Names<'_>,
    mut options: AcquireOptions,
    wait: Duration,
) -> Result<Grant, Error> {
    let redlock = &customer.app.redlock;
    let deadline = SystemClock.now() + wait;
    let left = || deadline.saturating_since(SystemClock.now());
    loop {
        let first = customer.acquire(options.clone()).await?;
        let error = match user.acquire(options.clone().wait(left().min(TURN))).await {
            Ok(second) if second.attempts() == 1 && first.is_valid() => return Ok(first),
            // The wait has used a part of the first lease, or all of it.
            Ok(second) => match customer.acquire(options.clone().wait(Duration::ZERO)).await {
                Ok(renewed) => return Ok(renewed),
                Err(error @ Error::Contended { .. }) => {
                    let _ = redlock.release(&second).await;
                    error
                }
                Err(error) => return Err(error),
            },
            Err(error @ Error::Contended { .. }) => error,
            // The owner may hold the lock from an earlier request, so it is not released.
            Err(error) => return Err(error),
        };
        // If this fails, the lease ends the lock.
        let _ = redlock.release(&first).await;
        if left().is_zero() {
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
) -> Result<Extension, Error> {
    let own = Names::of_held(app, &caller.identity, held);
    match namespaces {
        Namespaces::One => own.extend(held, lease).await,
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
) -> Result<Extension, Error> {
    match tokio::join!(user.extend(held, lease), customer.extend(held, lease)) {
        (Ok(extension), Err(Error::NotHeld { .. })) => {
            let once = AcquireOptions::new().wait(Duration::ZERO).owner(held.owner.clone());
            let mut options = once.lease(extension.remaining().max(MIN_LEASE));
            if let Some(permits) = held.permits {
                options = options.permits(permits);
            }
            // If this fails, the user's name still keeps others out, and the next extension tries again.
            let _ = customer.acquire(options).await;
            Ok(extension)
        }
        // A rival that does not know the user's name relies on the customer's name.
        (Ok(one), Ok(other)) => Ok(min_by_key(one, other, Extension::valid_until)),
        (Ok(_), Err(error @ Error::Unavailable { .. }))
        | (_, Err(error @ Error::Revoked { .. })) => Err(error),
        (of_user, of_customer) => either(of_user, of_customer),
    }
}

/// Releases a lock under each name that it has.
pub(super) async fn release(app: &App, caller: &Caller, held: &Held) -> Result<Released, Error> {
    let own = Names::of_held(app, &caller.identity, held);
    let Namespaces::Two { customer, user } = app.authenticator.namespaces(caller).await else {
        return own.release(held).await;
    };
    let (customer, user) = (own.under(&customer), own.under(&user));
    let both = Box::pin(async { tokio::join!(user.release(held), customer.release(held)) });
    let (of_user, of_customer) = both.await;
    // A waiter may have the customer's name of a lock that an earlier release has granted.
    of_user.or_else(|error| either(of_customer, Err(error)))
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
