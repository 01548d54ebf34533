//! What all parts of a client share, from its connections to its guards: the settings, the clock, the random numbers, the
//! observer, the runner of its background tasks, and a few facts that one part learns for the others.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::Notify;

use crate::clock::Clock;
use crate::config::scope::Sign;
use crate::config::{ProcessNote, Settings};
use crate::entropy::Entropy;
use crate::names::OwnerId;
use crate::observe::lock_events::OnEvent;
use crate::observer::{Event, Observer, Trace};
use crate::protocol::members::settings::{ClusterSettings, short_wait};
use crate::protocol::validity::LossReason;
use crate::protocol::waiting::retry::{Backlog, Freezes};
use crate::runtime::Background;
use crate::time::micros;

/// Clones share all that changes.
#[derive(Clone)]
pub(crate) struct Environment {
    pub(crate) settings: Settings,
    pub(crate) process_note: Option<ProcessNote>,
    pub(crate) clock: Arc<dyn Clock>,
    pub(crate) entropy: Arc<dyn Entropy>,
    pub(crate) observer: Option<Arc<dyn Observer>>,
    pub(crate) on_event: Option<OnEvent>,
    pub(crate) background: Arc<Background>,
    /// Notified when the markers of all nodes should be compared soon.
    pub(crate) maintenance_due: Arc<Notify>,
    /// The node's [`short_wait`] in microseconds; zero if it has none.
    pub(crate) short_wait: Arc<AtomicU64>,
    /// The recovery wait and the maximum lease of the Redis nodes, once they are known.
    pub(crate) limits: Arc<Mutex<Option<(Duration, Duration)>>>,
    pub(crate) freezes: Arc<Mutex<Freezes>>,
    pub(crate) backlog: Arc<Mutex<Backlog>>,
    /// Whether the client has warned of a server without a replication id.
    pub(crate) has_warned_of_hidden_failover: Arc<AtomicBool>,
    /// Until the client has had a quorum, it refuses the nodes that have this sign.
    pub(crate) sign: Option<Arc<Sign>>,
}

impl Environment {
    /// Passes an event to the observer, if there is one.
    pub(crate) fn event(&self, event: &Event<'_>) {
        if let Some(observer) = &self.observer {
            observer.event(event);
        }
    }

    /// Notes the newest settings of the nodes. Each connection does so before its first grant. The next round of
    /// maintenance would be too late for a client that has started during an outage.
    pub(crate) fn note_settings(&self, settings: Option<&ClusterSettings>) {
        self.short_wait.store(settings.and_then(short_wait).map_or(0, micros), Ordering::Relaxed);
        *self.limits.lock() = settings.map(|it| (it.recovery_wait, it.max_lease));
    }

    /// The recovery wait, if holders must reclaim their locks within it.
    pub(crate) fn short_wait(&self) -> Option<Duration> {
        let wait = self.short_wait.load(Ordering::Relaxed);
        (wait > 0).then(|| Duration::from_micros(wait))
    }

    /// A new owner id with this note, whose length has been checked.
    pub(crate) fn new_owner_id(&self, note: Option<&str>) -> OwnerId {
        let id = OwnerId::random(&*self.entropy, self.clock.wall());
        let Some(note) = note else { return id };
        id.with_note(note).expect("the length of the note was checked")
    }

    /// Begins to trace an operation.
    pub(crate) fn follow(&self) -> Option<Arc<dyn Trace>> {
        self.observer.as_ref()?.follow()
    }

    /// Tells the observer that a guard or a lease has lost its lock.
    pub(crate) fn report_loss(
        &self,
        name: &str,
        reason: LossReason,
        held: Duration,
        is_in_failover: bool,
    ) {
        self.event(&Event::Lost { reason, held });
        self.event(&Event::LockLost { name, reason, held, is_in_failover });
    }
}
