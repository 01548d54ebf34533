//! The environment of a client, which all of its parts share.

use std::sync::Arc;

use tokio::sync::Notify;

use crate::background::Background;
use crate::clock::Clock;
use crate::config::{AcquireOptions, Settings};
use crate::core::names::OwnerId;
use crate::entropy::{self, Entropy};
use crate::observer::{Event, Observer, Trace};

#[derive(Clone)]
pub(crate) struct Environment {
    pub(crate) settings: Settings,
    pub(crate) clock: Arc<dyn Clock>,
    pub(crate) entropy: Arc<dyn Entropy>,
    pub(crate) observer: Option<Arc<dyn Observer>>,
    pub(crate) background: Arc<Background>,
    /// Notified when the markers of all nodes should be compared soon.
    pub(crate) maintenance_due: Arc<Notify>,
}

impl Environment {
    /// Passes an event to the observer, if there is one.
    pub(crate) fn event(&self, event: &Event<'_>) {
        if let Some(observer) = &self.observer {
            observer.event(event);
        }
    }

    /// The owner id of these options, or a new one.
    pub(crate) fn owner_id(&self, options: &AcquireOptions) -> OwnerId {
        let new = || {
            let id = entropy::owner_id(&*self.entropy, self.clock.wall());
            let Some(note) = &options.note else { return id };
            id.with_note(note).expect("the length of the note was checked")
        };
        options.owner.clone().unwrap_or_else(new)
    }

    /// Begins to trace an operation.
    pub(crate) fn follow(&self) -> Option<Arc<dyn Trace>> {
        self.observer.as_ref()?.follow()
    }
}
