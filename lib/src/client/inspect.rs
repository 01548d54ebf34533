//! What others than the holder do: they look at locks, list them, revoke them and release them by force.

pub(crate) mod force;
pub(crate) mod list;
pub(crate) mod pause;
pub(crate) mod revoke;
pub(crate) mod status;

use super::group::{Group, PerGroup};
use crate::names::{InvalidName, Resource};

/// The group that has the lock with this name, and its key there.
fn find<'a>(
    groups: &'a PerGroup<Group>,
    name: &Resource,
) -> Result<(&'a Group, Resource), InvalidName> {
    let key = groups.first().namespace.key(name)?;
    Ok((groups.of(&key), key))
}
