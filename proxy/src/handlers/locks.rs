//! The operations on a client's locks. A lock has one name, unless the client's licence has two identities.

use everlock::internal::prelude::*;
use everlock::internal::{NewLease, Presence};
use everlock::operator::LockStatus;
use everlock::protocol::Step;
use everlock::{AcquireOptions, Error, Extension, LockRef};
use futures_util::future::{Either, TryFutureExt as _, join_all};

use super::linked;
use super::names::{Ended, Granted, Names, after};
use crate::api::{Config, Held, receipt};
use crate::app::App;
use crate::identity::{Caller, Namespaces};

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
        Namespaces::Two { customer, user } => Either::Right(Box::pin(linked::acquire(
            own.under(customer),
            own.under(user),
            options,
            config.step.as_ref(),
            config.longest_wait(),
        ))),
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
            Box::pin(linked::extend(own.under(&customer), own.under(&user), held, lease)).await
        }
    }
}

/// Releases a lock under each name that it has.
pub(super) async fn release(app: &App, caller: &Caller, held: &Held) -> Result<Ended, Error> {
    let own = Names::of_held(app, &caller.identity, held);
    match app.authenticator.namespaces(caller).await {
        Namespaces::One => own.release(held, held.step.as_ref()).await,
        Namespaces::Two { customer, user } => {
            Box::pin(linked::release(own.under(&customer), own.under(&user), held)).await
        }
    }
}

/// A lock under each name that it has.
pub(super) async fn references(app: &App, caller: &Caller, held: &Held) -> Vec<LockRef> {
    let own = Names::of_held(app, &caller.identity, held);
    match app.authenticator.namespaces(caller).await {
        Namespaces::One => vec![own.lock(held, held.step.as_ref())],
        Namespaces::Two { customer, user } => {
            linked::locks(own.under(&customer), own.under(&user), held)
        }
    }
}

/// What the nodes have of a lock, under any of its names.
pub(super) async fn presence(
    app: &App,
    caller: &Caller,
    held: &Held,
    is_thorough: bool,
) -> Presence {
    let locks = references(app, caller, held).await;
    let found = join_all(locks.iter().map(|lock| app.redlock.presence(lock, is_thorough))).await;
    [Presence::Owned, Presence::Other]
        .into_iter()
        .find(|it| found.contains(it))
        .unwrap_or(Presence::Unused)
}

/// The state of a lock.
pub(super) async fn status(app: &App, caller: &Caller, key: &str) -> Result<LockStatus, Error> {
    let own = Names { app, identity: &caller.identity, key, also: &[] };
    match app.authenticator.namespaces(caller).await {
        Namespaces::One => own.status().await,
        Namespaces::Two { customer, user } => {
            Box::pin(linked::status(own.under(&customer), own.under(&user))).await
        }
    }
}
