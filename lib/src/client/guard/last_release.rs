//! Releases a lost lock at its time limit, if a revocation or a minimum hold keeps it on the nodes until then. Without
//! this release, a request that the nodes have executed late would keep the lock beyond the limit.
//!
//! Invariant: the grant has expired, so its release ends no later acquisition of its owner.

use std::sync::Arc;

use parking_lot::Mutex;

use super::renewal::Renewer;
use crate::client::grant::Grant;
use crate::client::grant::lock_ref::LockRef;
use crate::clock::Moment;
use crate::runtime::alarms::{Alarm, Sleeper};
use crate::runtime::callbacks::let_go;

struct LastRelease {
    renewer: Arc<Renewer>,
    grant: Grant,
    alarm: Mutex<Option<Alarm>>,
}

impl Sleeper for LastRelease {
    fn wake(self: Arc<Self>) {
        if let Some(alarm) = self.alarm.lock().take() {
            self.renewer.alarms.cancel(alarm);
        }
        // If the grant has several locks, each has its own validity, which has not ended yet.
        for held in LockRef::from(&self.grant).take_apart() {
            held.end(0);
        }
        self.renewer.releaser.release_in_background(&self.grant);
    }

    fn expire(self: Arc<Self>, _: Moment) -> Option<Moment> {
        let_go(self);
        None
    }
}

impl Renewer {
    /// Releases an expired grant at this time, even if its guard is dropped before.
    pub(super) fn release_at(self: &Arc<Self>, time: Moment, grant: &Grant) {
        let (renewer, grant) = (Arc::clone(self), grant.clone());
        let release = Arc::new(LastRelease { renewer, grant, alarm: Mutex::default() });
        // The alarm may ring on another thread at once.
        let mut alarm = release.alarm.lock();
        *alarm = Some(self.alarms.set(self.group.now(), time, Arc::<LastRelease>::clone(&release)));
    }
}
