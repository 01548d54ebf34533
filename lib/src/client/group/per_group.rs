//! Finds the part of the client that serves a lock's group of nodes.

use std::ops::Deref;
use std::sync::Arc;

use crate::names::Resource;
use crate::protocol::members::groups::group_of;

/// One `T` for each group of nodes, in their order. There is at least one. Clones share them.
pub(crate) struct PerGroup<T>(Arc<[Arc<T>]>);

impl<T> PerGroup<T> {
    /// The one for the group that has the lock with this key.
    pub(crate) fn of(&self, key: &Resource) -> &Arc<T> {
        &self.0[group_of(key, self.0.len())]
    }

    /// The one for the first group. It serves for what all groups share: the settings, the clock and the names.
    pub(crate) fn first(&self) -> &Arc<T> {
        &self.0[0]
    }

    pub(crate) fn map<U>(&self, each: impl FnMut(&Arc<T>) -> Arc<U>) -> PerGroup<U> {
        self.iter().map(each).collect()
    }
}

impl<T> FromIterator<Arc<T>> for PerGroup<T> {
    fn from_iter<I: IntoIterator<Item = Arc<T>>>(all: I) -> Self {
        Self(all.into_iter().collect())
    }
}

impl<T> Clone for PerGroup<T> {
    fn clone(&self) -> Self {
        Self(Arc::clone(&self.0))
    }
}

impl<T> Deref for PerGroup<T> {
    type Target = [Arc<T>];

    fn deref(&self) -> &[Arc<T>] {
        &self.0
    }
}
