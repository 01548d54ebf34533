//! The observations that this process has made of another holder's lease. That holder may have the same owner.
//!
//! Invariant: that lease has expired only when this process has seen it unchanged for its whole duration. The
//! times in the object come from another machine's clock, so they only decide whether an acquire waits for that.

use std::time::Duration;

use k8s_openapi::api::coordination::v1::{Lease as Object, LeaseSpec};

use crate::clock::{Clock, Moment, WallTime};
use crate::lease::LeaseOptions;

/// The time between two reads of a lease that looks abandoned.
const LOOK_EVERY: Duration = Duration::from_secs(1);

pub(super) struct RecordSighting {
    spec: LeaseSpec,
    /// The end of the lease, unless the object changes.
    expires: Moment,
    /// The start of the last read.
    asked: Moment,
    /// Whether nothing shows that the holder has renewed the lease within its duration. If it has the name of this
    /// owner, the times in the object don't count, since this process may have replaced it just now.
    looks_abandoned: bool,
}

impl RecordSighting {
    /// The sighting after a read that began at `asked`. `None` if the object names no holder.
    pub(super) fn after(
        last: Option<Self>,
        object: &Object,
        options: &LeaseOptions,
        asked: Moment,
        clock: &dyn Clock,
    ) -> Option<Self> {
        let spec = object.spec.clone()?;
        let holder = spec.holder_identity.as_deref()?;
        if holder.is_empty() {
            return None;
        }
        let seconds = spec.lease_duration_seconds.map(|it| it.max(1).unsigned_abs().into());
        let duration = seconds.map_or(options.ttl(), Duration::from_secs);
        let now = clock.now();
        let has_just_changed = match last {
            Some(last) if last.spec == spec => return Some(Self { asked, ..last }),
            Some(last) => now < last.asked + duration,
            None => false,
        };
        let looks_abandoned = !has_just_changed
            && (holder == options.owner() || !is_recent(&spec, duration, clock.wall()));
        // It may have been renewed just now.
        Some(Self { spec, expires: now + duration, asked, looks_abandoned })
    }

    /// The time until the lease has certainly expired.
    pub(super) fn left(&self, now: Moment) -> Duration {
        self.expires.saturating_since(now)
    }

    /// The time until an acquire reads the object again. `None` if it answers that the lease is held.
    pub(super) fn next_look(&self, now: Moment) -> Option<Duration> {
        self.looks_abandoned.then(|| self.left(now).min(LOOK_EVERY))
    }
}

/// Whether the time of the last renewal is within `duration` of this machine's time. One that is far ahead says
/// nothing about the holder.
fn is_recent(spec: &LeaseSpec, duration: Duration, wall: WallTime) -> bool {
    spec.renew_time.as_ref().is_some_and(|time| {
        let distance = i128::from(time.0.as_microsecond()).abs_diff(wall.as_micros().into());
        distance < duration.as_micros()
    })
}
