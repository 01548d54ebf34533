//! Turns the events of a client into warnings that are whole sentences.

use std::time::Duration;

use everlock::LossReason;
use everlock::internal::prelude::*;
use everlock::internal::{MAY_HAVE_LOST, Reported, Warning};
use everlock::observer::{Event, Observer};
use everlock::protocol::Fault;

/// The observer of one client, which passes each warning to a function.
pub struct Warnings<F> {
    reported: Reported,
    write: F,
}

impl<F: Fn(String) + Send + Sync> Warnings<F> {
    /// `write` must not block.
    pub fn new(write: F) -> Self {
        Self { reported: Reported::default(), write }
    }
}

impl<F: Fn(String) + Send + Sync> Observer for Warnings<F> {
    fn event(&self, event: &Event<'_>) {
        if let Some(warning) = self.reported.warning(event) {
            (self.write)(sentence(warning));
        }
    }
}

fn sentence(warning: Warning<'_>) -> String {
    match warning {
        Warning::LockLost { name, reason, held, is_in_failover } => {
            let why = match reason {
                LossReason::Expired if is_in_failover => {
                    "Redis has failed over, so it could not be renewed"
                }
                LossReason::Expired => "it has expired before it was renewed",
                LossReason::Gone => "it is gone from the servers, or was revoked",
                LossReason::HeldTooLong => "it was held for its maximum time",
            };
            format!("the lock {name:?} is lost after {}: {why}", rounded(held))
        }
        Warning::ForceReleasing { acquisition } => {
            let which = acquisition.map_or_default(|it| format!(", with the acquisition {it}"));
            format!("this client releases a lock by force{which}")
        }
        Warning::Revoking { acquisition, held } => format!(
            "this client revokes the acquisition {acquisition}, which has had its lock for {}",
            rounded(held)
        ),
        Warning::Notice { node: Some(node), text } => format!("Redis at {node}: {text}"),
        Warning::Notice { node: None, text } => text.to_owned(),
        // A server that answers is not down, and nobody must wait for it to return.
        Warning::NodeDown { node, fault } if fault.is_of_settings() => {
            format!("Redis at {node} {}", fault.explained())
        }
        Warning::CommandFailed { node, fault } if fault.is_of_settings() => {
            format!("Redis at {node} {}", fault.cause())
        }
        Warning::NodeDown { node, fault } => {
            format!("Redis at {node} is down: it {}", fault.explained())
        }
        Warning::CommandFailed { node, fault } => {
            format!("Redis at {node} is down ({})", kind(fault))
        }
        Warning::NodeGuarded { node, effect, cause } => {
            let why = cause.map_or_default(|cause| format!(": {cause}"));
            format!("{effect}, because Redis at {node} {MAY_HAVE_LOST}{why}")
        }
        Warning::RebuildFailed { node, fault } => {
            format!(
                "the rebuild of Redis at {node} has failed ({}), and is tried again",
                kind(fault)
            )
        }
        Warning::CleanUpGivenUp { node, operation, fault } => format!(
            "the clean-up `{operation}` on Redis at {node} was given up ({}), so what it has left there must expire",
            kind(fault)
        ),
    }
}

fn kind(fault: &Fault) -> String {
    <&str>::from(fault.kind).replace('_', " ")
}

/// Such as `1.2 s` or `20.0 ms`.
fn rounded(time: Duration) -> String {
    let seconds = time.as_secs_f64();
    if seconds < 1.0 { format!("{:.1} ms", seconds * 1_000.0) } else { format!("{seconds:.1} s") }
}
