//! Old events, and old names of the observer's module.

use std::sync::Arc;

use crate::observer::{Event, Observer, Trace};
use crate::{LossReason, Report};

/// How a guard ended.
#[deprecated(note = "use `Event::Released` and `Event::Lost`")]
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum GuardEnd {
    /// It was released or dropped while the lock was held.
    Released,
    /// The lock was lost.
    Lost(LossReason),
}

/// Ignores all events.
#[deprecated(note = "a client needs no observer")]
#[derive(Clone, Copy, Debug, Default)]
pub struct NoObserver;

impl Observer for NoObserver {}

/// The event for a guard that was released or dropped after this time.
pub(crate) const fn guard_released(held: std::time::Duration) -> Event<'static> {
    Event::GuardEnded { end: GuardEnd::Released, held }
}

/// The event for a release or an extension without a quorum.
pub(crate) const fn unavailable<'a>(operation: &'static str, report: &'a Report) -> Event<'a> {
    Event::Unavailable { operation, report }
}

/// Makes an observer also receive the old form of renamed events.
pub(crate) fn with_old_events(observer: Arc<dyn Observer>) -> Arc<dyn Observer> {
    Arc::new(WithOldEvents(observer))
}

struct WithOldEvents(Arc<dyn Observer>);

impl Observer for WithOldEvents {
    fn event(&self, event: &Event<'_>) {
        self.0.event(event);
        match *event {
            Event::Queued { took } => self.0.event(&Event::InLine { took }),
            Event::Lost { reason, held } => {
                self.0.event(&Event::GuardEnded { end: GuardEnd::Lost(reason), held });
            }
            _ => {}
        }
    }

    fn follow(&self) -> Option<Arc<dyn Trace>> {
        self.0.follow()
    }
}
