//! Extends and releases locks that are held, by their grants or by their names.

mod conversions;
mod extend;
mod host;
mod minimum;
mod release;
mod resolve;
mod under_token;

use std::sync::Arc;

pub use self::extend::Extension;
pub(crate) use self::minimum::RevocationCheck;
pub use self::release::Released;
use super::attempt::AttemptContext;
use super::attempt::freed_permits::FreedPermits;
use super::group::{Group, PerGroup};
use super::heal::Healer;
use super::wait::Waiters;
use crate::names::Resource;

/// Finds the keys of a held lock, and joins the outcomes of several. Clones share all state.
#[derive(Clone)]
pub(crate) struct Holds(PerGroup<Keeper>);

/// Extends and releases single keys on one group of nodes.
pub(crate) struct Keeper {
    pub(crate) group: Arc<Group>,
    healer: Arc<Healer>,
    /// A release lets the next waiter of this client try.
    waiters: Arc<Waiters>,
    freed_permits: Arc<FreedPermits>,
}

impl Holds {
    pub(crate) fn new(waiters: &PerGroup<Waiters>) -> Self {
        Self(waiters.map(|waiters| {
            let AttemptContext { group, healer, freed_permits, .. } = &*waiters.context;
            Arc::new(Keeper {
                group: Arc::clone(group),
                healer: Arc::clone(healer),
                waiters: Arc::clone(waiters),
                freed_permits: Arc::clone(freed_permits),
            })
        }))
    }

    pub(crate) fn keeper(&self, key: &Resource) -> &Arc<Keeper> {
        self.0.of(key)
    }

    fn group(&self, key: &Resource) -> &Group {
        &self.keeper(key).group
    }

    /// For what all groups share: the settings, the clock and the names.
    fn first(&self) -> &Group {
        &self.0.first().group
    }
}
