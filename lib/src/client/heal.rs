//! Repairs what requests leave on the nodes: it repeats undos and releases, copies held locks to the nodes that lack them, and
//! deletes the values of owners that are gone.
//!
//! This work outlives the request that has caused it. Only undos and releases also outlive the client.

pub(crate) mod cleanup;
pub(crate) mod copies;
mod leftovers;
mod missed;
pub(crate) mod overdue;
mod sweep;

use std::sync::{Arc, Weak};

use self::cleanup::Cleanup;
use self::copies::Copies;
use self::leftovers::Leftovers;
use self::missed::Searches;
use self::overdue::Overdue;
use super::group::Group;
use crate::names::Resource;

/// The repairs on one group of nodes.
pub(crate) struct Healer {
    pub(crate) group: Arc<Group>,
    pub(crate) cleanup: Cleanup,
    pub(crate) copies: Copies,
    leftovers: Leftovers,
    overdue: Overdue,
    pub(crate) searches: Searches,
    listener: Weak<dyn ReleaseListener>,
}

/// Learns from the replies to releases that other processes wait for a lock.
pub(crate) trait ReleaseListener: Send + Sync {
    /// This node has published a release of the client to so many subscribers.
    fn published_to(self: Arc<Self>, key: &Resource, node: usize, subscribers: u32);
}

impl Healer {
    pub(crate) fn new(group: &Arc<Group>, listener: Weak<dyn ReleaseListener>) -> Arc<Self> {
        Arc::new_cyclic(|healer| Self {
            group: Arc::clone(group),
            cleanup: Cleanup::new(&group.nodes, group.environment(), healer),
            copies: Copies::default(),
            leftovers: Leftovers::default(),
            overdue: Overdue::default(),
            searches: Searches::default(),
            listener,
        })
    }

    /// Whether a copy or an urgent search is in its first tries, which the end of a program waits for.
    pub(crate) fn is_busy(&self) -> bool {
        self.copies.is_busy() || self.leftovers.is_busy()
    }
}
