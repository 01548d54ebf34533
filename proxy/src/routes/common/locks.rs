//! The operations on a client's locks. A lock has one name, unless the client's licence has two identities.

use everlock::internal::prelude::*;
use everlock::internal::{NewLease, Presence};
use everlock::operator::LockStatus;
use everlock::protocol::Step;
use everlock::{Error, Extension, LockRef};
use everlock_http_api::Held;
use futures_util::future::join_all;

use super::linked;
use super::names::{Ended, Names};
use crate::app::App;
use crate::identity::{Caller, Identity, Namespaces};

/// The identity under which all locks of the client have their waiters, and a second one if they have two names.
pub(in crate::routes) async fn identities(
    app: &App,
    caller: &Caller,
) -> (Identity, Option<Identity>) {
    match app.authenticator.namespaces(caller).await {
        Namespaces::One => (caller.identity.clone(), None),
        Namespaces::Two { customer, user } => (customer, Some(user)),
    }
}

/// Extends a lock under each name that it has.
pub(in crate::routes) async fn extend(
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
pub(in crate::routes) async fn release(
    app: &App,
    caller: &Caller,
    held: &Held,
) -> Result<Ended, Error> {
    let own = Names::of_held(app, &caller.identity, held);
    match app.authenticator.namespaces(caller).await {
        Namespaces::One => own.release(held, held.step.as_ref()).await,
        Namespaces::Two { customer, user } => {
            Box::pin(linked::release(own.under(&customer), own.under(&user), held)).await
        }
    }
}

/// A lock under each name that it has.
pub(in crate::routes) async fn references(app: &App, caller: &Caller, held: &Held) -> Vec<LockRef> {
    let own = Names::of_held(app, &caller.identity, held);
    match app.authenticator.namespaces(caller).await {
        Namespaces::One => vec![own.lock(held, held.step.as_ref())],
        Namespaces::Two { customer, user } => {
            linked::locks(own.under(&customer), own.under(&user), held)
        }
    }
}

/// What the nodes have of a lock, under any of its names.
pub(in crate::routes) async fn presence(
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
pub(in crate::routes) async fn status(
    app: &App,
    caller: &Caller,
    key: &str,
) -> Result<LockStatus, Error> {
    let own = Names { app, identity: &caller.identity, key, also: &[] };
    match app.authenticator.namespaces(caller).await {
        Namespaces::One => own.status().await,
        Namespaces::Two { customer, user } => {
            Box::pin(linked::status(own.under(&customer), own.under(&user))).await
        }
    }
}
