//! Callbacks for released locks on one node.
//!
//! They only shorten the wait. Messages can be lost, so waiters also try again after their retry delays.

use std::collections::HashMap;
use std::sync::Arc;

use parking_lot::Mutex;

use super::Subscription;
use crate::names::Resource;

/// Called with the sequence number of each release of a lock on a node, and with `None` if a release may have been
/// missed. It must not block.
pub type OnRelease = Arc<dyn Fn(Option<u64>) + Send + Sync>;

/// The callbacks for each lock. Clones share them.
#[derive(Clone, Default)]
pub(crate) struct Subscribers(Arc<Mutex<HashMap<Resource, Vec<OnRelease>>>>);

impl Subscribers {
    /// Adds a callback until the subscription is dropped. `changed` is called after it was added, and after
    /// it was removed.
    pub(crate) fn add(
        &self,
        resource: &Resource,
        on_release: OnRelease,
        changed: impl Fn(Resource) + Send + Sync + 'static,
    ) -> Subscription {
        let (subscribers, resource) = (self.clone(), resource.clone());
        let callback = Arc::clone(&on_release);
        subscribers.0.lock().entry(resource.clone()).or_default().push(callback);
        changed(resource.clone());
        Subscription::new(move || {
            let mut locks = subscribers.0.lock();
            let callbacks = locks.entry(resource.clone()).or_default();
            callbacks.retain(|other| !Arc::ptr_eq(other, &on_release));
            if callbacks.is_empty() {
                locks.remove(&resource);
            }
            drop(locks);
            changed(resource);
        })
    }

    /// Calls the callbacks for a lock. Returns how many there are.
    pub(crate) fn notify(&self, resource: &str, release: Option<u64>) -> usize {
        let callbacks = self.0.lock().get(resource).cloned().unwrap_or_default();
        for on_release in &callbacks {
            on_release(release);
        }
        callbacks.len()
    }

    /// The locks that have subscribers. They are sorted, so that a simulation sends the same commands in each run.
    pub(crate) fn locks(&self) -> Vec<Resource> {
        let mut locks: Vec<_> = self.0.lock().keys().cloned().collect();
        locks.sort_unstable();
        locks
    }

    pub(crate) fn count(&self, resource: &Resource) -> u32 {
        self.0.lock().get(resource).map_or(0, Vec::len).try_into().unwrap_or(u32::MAX)
    }

    pub(crate) fn has(&self, resource: &Resource) -> bool {
        self.0.lock().contains_key(resource)
    }
}
