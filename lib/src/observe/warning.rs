//! Decides which events of a client are worth a warning. The logs of Rust, Python and Node.js give them their words.

use std::collections::HashMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use super::observer::Event;
use super::observer::health::{ClusterMonitor, NodeHealth};
use crate::error::paused;
use crate::names::NodeId;
use crate::protocol::locks::inspect::Acquisition;
use crate::protocol::members::marker::Cause;
use crate::protocol::validity::LossReason;
use crate::protocol::vote::{Fault, Vote};

/// A pause whose rest has grown by more than this has begun again.
const PAUSE_GROWS_BY: Duration = Duration::from_secs(1);

/// What a log must tell. The fault of a command is shown by its kind only, since its text may quote the command.
#[allow(missing_docs, reason = "the events of the same names explain the variants and fields")]
pub enum Warning<'a> {
    LockLost {
        name: &'a str,
        reason: LossReason,
        held: Duration,
        is_in_failover: bool,
    },
    ForceReleasing {
        acquisition: Option<Acquisition>,
    },
    Revoking {
        acquisition: Acquisition,
        held: Duration,
    },
    /// A whole sentence, which may be about one node.
    Notice {
        node: Option<&'a NodeId>,
        text: &'a str,
    },
    NodeDown {
        node: &'a NodeId,
        fault: &'a Fault,
    },
    /// A command has shown that the node can't grant locks.
    CommandFailed {
        node: &'a NodeId,
        fault: &'a Fault,
    },
    /// The node may have lost locks. It has a `cause` if more is known than that.
    NodeGuarded {
        node: &'a NodeId,
        effect: String,
        cause: Option<Cause>,
    },
    RebuildFailed {
        node: &'a NodeId,
        fault: &'a Fault,
    },
    CleanUpGivenUp {
        node: &'a NodeId,
        operation: &'static str,
        fault: &'a Fault,
    },
}

/// Remembers what one client has reported, since many events are repeated until something changes.
#[derive(Default)]
pub struct Reported {
    monitor: ClusterMonitor,
    has_one_node: AtomicBool,
    /// The last rest of each pause that was reported. This kind of mutex keeps the type unwind safe.
    pauses: Mutex<HashMap<NodeId, Option<Duration>>>,
}

impl Reported {
    /// The warning for this event, unless it needs none or repeats an earlier one. It must get all events of its client.
    pub fn warning<'a>(&self, event: &Event<'a>) -> Option<Warning<'a>> {
        if let Event::Opened { quorum, .. } = *event {
            self.has_one_node.store(quorum == 1, Ordering::Relaxed);
        }
        let is_news = self.is_news(event);
        let notice = |text| Warning::Notice { node: None, text };
        Some(match *event {
            Event::LockLost { name, reason, held, is_in_failover } => {
                Warning::LockLost { name, reason, held, is_in_failover }
            }
            Event::ForceReleasing { acquisition } => Warning::ForceReleasing { acquisition },
            Event::Revoking { acquisition, held } => Warning::Revoking { acquisition, held },
            Event::MinHoldLost => notice("a minimum hold is lost, so its job can run again"),
            Event::CertificateProblem { notice: text } => notice(text),
            Event::ClocksSeen { disagree: true, .. } if is_news => {
                notice("the clocks of the nodes disagree")
            }
            Event::Initialised { node, notice: text }
            | Event::UnsafeSetting { node, notice: text }
            | Event::PauseShortened { node, notice: text }
            | Event::ClockJumped { node, notice: text } => {
                Warning::Notice { node: Some(node), text }
            }
            Event::NodeDown { node, fault } if is_news => Warning::NodeDown { node, fault },
            Event::Answered { node, vote: Vote::Failed(fault), .. } if is_news => {
                Warning::CommandFailed { node, fault }
            }
            Event::NodeGuarded { node, remaining, cause } if is_news => {
                let effect = if self.has_one_node.load(Ordering::Relaxed) {
                    paused(remaining)
                } else {
                    "a node waits for its rebuild".to_owned()
                };
                Warning::NodeGuarded { node, effect, cause: cause.filter(|it| *it != Cause::Lost) }
            }
            Event::RebuildFailed { node, fault } => Warning::RebuildFailed { node, fault },
            Event::CleanedUp { node, operation, vote: Vote::Failed(fault) } => {
                Warning::CleanUpGivenUp { node, operation, fault }
            }
            _ => return None,
        })
    }

    /// Whether the health of a node or of the cluster has changed, or a pause has begun. Each check of a node repeats its
    /// pause, and other events may have changed its health before the first one.
    fn is_news(&self, event: &Event<'_>) -> bool {
        let has_changed = self.monitor.event(event);
        let pauses = || self.pauses.lock().unwrap_or_else(PoisonError::into_inner);
        if let Event::NodeGuarded { node, remaining, .. } = *event {
            let last = pauses().insert(node.clone(), remaining);
            return last.is_none_or(|last| remaining > last.map(|rest| rest + PAUSE_GROWS_BY));
        }
        if has_changed
            && let Some(node) = event.node()
            && self.monitor.health(node) == NodeHealth::Up
        {
            pauses().remove(node);
        }
        has_changed
    }
}
