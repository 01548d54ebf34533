//! What others than the holder do: they look at locks, list them, revoke them and release them by force.

pub(crate) mod force;
pub(crate) mod list;
pub(crate) mod pause;
pub(crate) mod presence;
pub(crate) mod revoke;
pub(crate) mod status;
pub(crate) mod survey;

use super::group::{Group, PerGroup};
use super::hold::Holds;
use crate::names::{InvalidName, Resource};

/// Reads locks for operators, and ends those that are stuck.
pub(crate) struct Inspector {
    groups: PerGroup<Group>,
    holds: Holds,
}

impl Inspector {
    pub(crate) const fn new(groups: PerGroup<Group>, holds: Holds) -> Self {
        Self { groups, holds }
    }

    /// The group that has the lock with this name, and its key there.
    fn find(&self, name: &Resource) -> Result<(&Group, Resource), InvalidName> {
        let key = self.groups.first().namespace.key(name)?;
        Ok((self.groups.of(&key), key))
    }
}
