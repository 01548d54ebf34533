//! The locks of a licence from Polar whose `user_id` and `customer_id` differ. No other request comes here.
//!
//! Stored API keys may have either as their identity, so one key of a client has two names on the nodes. Every acquire
//! takes the customer's name first, so waiters, permits and fencing tokens are in one place. Then it takes the user's
//! name, under which a proxy of 0.10.0 may have renewed the lock alone. Only an acquire shows that a name is free: a
//! node that has lost its data reports a free lock, but does not vote.
//!
//! This proxy refuses each acquire and extension that does not get the customer's name. That includes those of an API
//! key with the `user_id` while neither Polar nor the nodes have named the `customer_id`. (The nodes keep both
//! identities with the licence's usage, for proxies that start while Polar is down.) It also accepts a step or a
//! receipt of one name, which is then the customer's.
//!
//! So a release that never runs beside 0.10.0 can take the customer's name alone, and remove this module. Its upgrade
//! step is to wait for the longest lease or minimum hold after the last proxy of 0.10.0 has stopped. It must still read
//! the `customer_id` of old API keys from Polar or the nodes.
//!
//! Invariant: a client holds a lock under its own identity, so a proxy that does not know the other one can extend and
//! release it. A request that gets only one name undoes its own call there, and releases nothing: the owner may hold
//! the lock by another request.

use std::cmp::min_by_key;
use std::time::Duration;

use everlock::clock::{Clock as _, SystemClock};
use everlock::internal::prelude::*;
use everlock::internal::{AcquireState, MIN_LEASE, NewLease, Spec, Tentative, Wait, Want};
use everlock::operator::LockStatus;
use everlock::protocol::Step;
use everlock::{Error, Extension, LockRef};
use everlock_http_api::{AcquireConfig, Held, receipt};

use super::names::{Ended, NamedGrant, Names};

/// How long a request waits for the user's name before it releases the customer's name and starts again.
const TURN: Duration = Duration::from_millis(500);

const fn is_free(status: &LockStatus) -> bool {
    status.holder.is_none() && status.permits_held == 0 && !status.is_blocked
}

/// Acquires the customer's name, and then the user's name.
pub(in crate::routes) async fn acquire(
    customer: Names<'_>,
    user: Names<'_>,
    spec: Spec,
    state: AcquireState,
    config: &AcquireConfig,
) -> Result<NamedGrant, Error> {
    let (step, deadline) = (config.step.as_ref(), SystemClock.now() + config.longest_wait());
    let left = || deadline.saturating_since(SystemClock.now());
    let (steps, count) = (customer.split(step), customer.count());
    let acquire = async |half: usize, wait| {
        let mut spec = spec.clone();
        spec.wait = wait;
        let acquired =
            [customer, user][half].acquire(spec, state.clone(), steps[half].as_ref()).await;
        acquired.map_err(|error| match (error, &steps) {
            (Error::StepOutdated { step }, [Some(first), Some(second)]) => {
                let halves = if half == 0 { [&step, second] } else { [first, &step] };
                Error::StepOutdated { step: Step::join(halves, count) }
            }
            (error, _) => error,
        })
    };
    let take = async |first: Tentative, second: Tentative| {
        config.begin_run(&customer.app.redlock, &first).await?;
        let (first, second) = (first.take(), second.take());
        let step = Step::join([&first.step(), &second.step()], count);
        let both =
            receipt(&customer.app.redlock, || Some(first.receipt()?.join(second.receipt()?)));
        Ok((first, step, both))
    };
    let mut wait = spec.wait;
    loop {
        let first = acquire(0, wait).await?;
        let error = match acquire(1, wait.with_time(left().min(TURN))).await {
            Ok(second) if second.grant().attempts() == 1 && first.grant().is_valid() => {
                return take(first, second).await;
            }
            // The wait has used a part of the first lease, or all of it.
            Ok(second) => match acquire(0, wait.with_time(Duration::ZERO)).await {
                Ok(renewed) => return take(renewed, second).await,
                Err(error) => error,
            },
            Err(error) => error,
        };
        if left().is_zero() || !matches!(error, Error::Contended { .. }) {
            return Err(error);
        }
        wait = wait.with_time(left());
    }
}

/// Extends both names. If only the user's name is held, it must acquire the customer's name, too.
pub(in crate::routes) async fn extend(
    customer: Names<'_>,
    user: Names<'_>,
    held: &Held,
    lease: NewLease,
) -> Result<(Extension, Step), Error> {
    let [first, second] = customer.split(held.step.as_ref());
    let halves = held.receipt.as_ref().and_then(|both| both.split(customer.count()));
    let (customers_receipt, users_receipt) = match &halves {
        Some([first, second]) => (Some(first), Some(second)),
        None => (held.receipt.as_ref(), None),
    };
    let has_one_name = customers_receipt.is_some() && users_receipt.is_none();
    let (of_user, of_customer) = tokio::join!(
        user.extend(held, (second.as_ref(), users_receipt), lease),
        customer.extend(held, (first.as_ref(), customers_receipt), lease)
    );
    let step =
        |of: &Result<Extension, _>| of.as_ref().map_or(Step::unknown(), |it| it.step().clone());
    let (mut first, second) = (step(&of_customer), step(&of_user));
    let extension = match (of_user, of_customer) {
        (Ok(extension), Err(not_held @ Error::NotHeld { .. })) => {
            let want = held.permits.map_or(Want::Whole, |total| Want::permits(1, total));
            let mut spec = Spec::new(want).with_lease(Some(extension.remaining().max(MIN_LEASE)));
            (spec.owner, spec.wait) = (Some(held.owner.clone()), Wait::up_to(Duration::ZERO));
            match customer.acquire(spec, AcquireState::default(), None).await {
                Ok(locks) => {
                    first = locks.take().step();
                    Ok(extension)
                }
                Err(error @ Error::Unavailable { .. }) => Err(error),
                Err(_) => Err(not_held),
            }
        }
        // A rival that does not know the user's name relies on the customer's name.
        (Ok(one), Ok(other)) => Ok(min_by_key(one, other, Extension::valid_until)),
        (Ok(_), Err(error)) | (_, Err(error @ Error::Revoked { .. })) => Err(error),
        // After a restart of the server, only a name with a receipt can be extended.
        (Err(Error::Unavailable { .. }), Ok(extension)) if has_one_name => Ok(extension),
        (of_user, of_customer) => either(of_user, of_customer),
    };
    Ok((extension?, Step::join([&first, &second], customer.count())))
}

/// Releases both names.
pub(in crate::routes) async fn release(
    customer: Names<'_>,
    user: Names<'_>,
    held: &Held,
) -> Result<Ended, Error> {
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

/// The lock under both names.
pub(in crate::routes) fn locks(customer: Names<'_>, user: Names<'_>, held: &Held) -> Vec<LockRef> {
    let [first, second] = customer.split(held.step.as_ref());
    vec![customer.lock(held, first.as_ref()), user.lock(held, second.as_ref())]
}

/// The state of the customer's name, unless only the user's name is held.
pub(in crate::routes) async fn status(
    customer: Names<'_>,
    user: Names<'_>,
) -> Result<LockStatus, Error> {
    let (of_customer, of_user) = tokio::try_join!(customer.status(), user.status())?;
    Ok(if is_free(&of_customer) && !is_free(&of_user) { of_user } else { of_customer })
}

/// The first result, unless there is no lock under that name, and the second name has one.
fn either<T>(first: Result<T, Error>, second: Result<T, Error>) -> Result<T, Error> {
    match (first, second) {
        (Err(Error::NotHeld { .. }), second @ (Ok(_) | Err(Error::HeldByAnother { .. }))) => second,
        (first, _) => first,
    }
}
