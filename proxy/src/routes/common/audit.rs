//! Writes the results of requests to the audit log, if the proxy has one.

use std::time::Duration;

use everlock::operator::ListedHolder;
use everlock::{Error, Grant, OwnerId};
use everlock_http_api::{AcquireConfig, Code, Held, millis};

use crate::app::App;
use crate::audit::{Entry, Event};
use crate::identity::Identity;

pub(in crate::routes) fn acquire(
    app: &App,
    identity: &Identity,
    config: &AcquireConfig,
    result: Result<&Grant, &Error>,
) {
    let Some(log) = app.audit.get() else { return };
    let (name, key, also) = (identity.as_str(), &config.key, &config.also);
    let entry = Entry { identity: Some(name), key, also, ..Entry::default() };
    match result {
        Ok(grant) => {
            let (note, token) = (grant.owner().note(), Some(grant.token().as_u64()));
            log.holders.add((name, key, &config.uuid));
            log.write(&Entry { event: Event::Acquired, note, token, ..entry });
        }
        Err(error) => {
            let owner = OwnerId::new(&*config.uuid).ok();
            let (note, holder) = (owner.as_ref().and_then(OwnerId::note), error.holder());
            log.write(&Entry {
                event: Event::Refused,
                note,
                holder,
                reason: Some(reason(error)),
                ..entry
            });
        }
    }
}

/// `result` has the time for which the lock was held, if the nodes had it.
///
/// Only a holder gets a line. A release of any other owner fails or, during the pause, succeeds in just the same way.
pub(in crate::routes) fn release(
    app: &App,
    identity: &Identity,
    held: &Held,
    result: Result<Option<Duration>, &Error>,
) {
    let Some(log) = app.audit.get() else { return };
    let (holder, held_for) =
        ((identity.as_str(), &*held.key, held.owner.as_str()), result.ok().flatten());
    let is_known = log.holders.remove(holder);
    // Only the response to a holder has a step.
    if !is_known && held.step.is_none() && held_for.is_none() {
        return;
    }
    if matches!(result, Err(Error::Unavailable { .. })) {
        // The client may repeat the release.
        log.holders.add(holder);
    }
    log.write(&Entry {
        event: if result.is_ok() { Event::Released } else { Event::ReleaseRefused },
        held_for: held_for.map(millis),
        reason: result.err().map(reason),
        ..of_holder(identity, held)
    });
}

/// A renewal has no line.
pub(in crate::routes) fn renewed(app: &App, identity: &Identity, held: &Held) {
    let Some(log) = app.audit.get() else { return };
    log.holders.add((identity.as_str(), &held.key, held.owner.as_str()));
}

pub(in crate::routes) fn refused_renewal(
    app: &App,
    identity: &Identity,
    held: &Held,
    error: &Error,
) {
    let Some(log) = app.audit.get() else { return };
    let (event, reason) = (Event::RenewalRefused, Some(reason(error)));
    log.write(&Entry { event, reason, ..of_holder(identity, held) });
}

/// One line for each of the `holders` that an operator has ended, or one without a holder.
pub(in crate::routes) fn ending(
    app: &App,
    event: Event,
    (identity, key): (&Identity, &str),
    holders: &[ListedHolder],
) {
    let Some(log) = app.audit.get() else { return };
    let entry = || Entry { event, identity: Some(identity.as_str()), key, ..Entry::default() };
    for holder in holders {
        let (note, held_for) = (holder.note.as_deref(), holder.held_for.map(millis));
        log.write(&Entry { note, held_for, ..entry() });
    }
    if holders.is_empty() {
        log.write(&entry());
    }
}

fn of_holder<'a>(identity: &'a Identity, held: &'a Held) -> Entry<'a> {
    let (identity, note) = (Some(identity.as_str()), held.owner.note());
    Entry { identity, key: &held.key, also: &held.also, note, ..Entry::default() }
}

fn reason(error: &Error) -> &'static str {
    if error.is_overloaded() { Code::TooManyRequests } else { Code::of(error) }.name()
}
