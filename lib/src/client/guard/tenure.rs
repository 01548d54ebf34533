//! The options that a guard keeps of its request, and the changes that it makes to that request before it is sent.

use std::time::Duration;

use super::renewal::Renewer;
use crate::client::spec::{Minimum, Spec};
use crate::config::MIN_LEASE;
use crate::error::ConfigError;
use crate::protocol::hold::default_lease::within_max_hold;
use crate::protocol::want::Want;

/// How the caller wants the lock to be held. These options also apply after a conversion.
#[derive(Clone, Copy)]
pub(super) struct GuardOptions {
    /// The lease of each renewal. The first one may be longer, to cover the minimum hold.
    pub(super) lease: Duration,
    /// Whether the lease is the deployment's default, because the caller has chosen none.
    pub(super) has_default_lease: bool,
    pub(super) is_renewed: bool,
    pub(super) min_hold: Duration,
    pub(super) max_hold: Option<Duration>,
    /// The time limit of the request, and the lease that it asks for.
    pub(super) time_limit: Option<(Duration, Duration)>,
    /// The longest wait of the request, and so of an upgrade.
    pub(super) max_wait: Duration,
    /// Whether the request was that of an upgradable reader.
    pub(super) is_upgradable: bool,
}

impl GuardOptions {
    /// Gives the lock the default lease, unless the caller has chosen one. A client that has started in an outage knows
    /// that default only after its grant.
    pub(super) fn follow_default(&mut self, renewer: &Renewer) {
        if self.has_default_lease {
            let lease = renewer.group.default_lease();
            self.lease = self.max_hold.map_or(lease, |most| within_max_hold(lease, most));
        }
    }
}

impl Renewer {
    /// Prepares a request for a guard, and returns the options that the guard keeps. The request may get the note of
    /// this process and a longer default lease, and its lease is adjusted to its time limit and its minimum hold.
    pub(super) fn prepare_guard(&self, spec: &mut Spec) -> Result<GuardOptions, ConfigError> {
        // The nodes keep no minimum hold for a shared lock. If its guard ends within the minimum, it stays until its
        // lease ends, so a longer default lease would keep others out for longer.
        let may_stay_for_lease = spec.minimum != Minimum::None && !spec.is_plain();
        let mut options = GuardOptions {
            lease: spec.lease,
            has_default_lease: spec.has_default_lease && spec.is_renewed && !may_stay_for_lease,
            is_renewed: spec.is_renewed,
            min_hold: spec.minimum.time(),
            max_hold: spec.max_hold,
            time_limit: None,
            max_wait: spec.wait.longest(),
            is_upgradable: spec.want == Want::UpgradableRead,
        };
        options.follow_default(self);
        spec.lease = options.lease;
        if spec.owner.is_none() && spec.note.is_none() {
            spec.note =
                self.group.env.process_note.as_ref().and_then(|it| it.for_guard_of(spec.caller));
        }
        self.secure_minimum(spec)?;
        if let Some(time) = spec.time_limit {
            check_time_limit(time, options.min_hold, options.max_hold)?;
            spec.lease = spec.lease.min(time);
            options.time_limit = Some((time, spec.lease));
        }
        Ok(options)
    }

    /// Decides what enforces the minimum hold. The nodes do so for a plain lock. For any other lock, the first lease is
    /// lengthened to cover it.
    fn secure_minimum(&self, spec: &mut Spec) -> Result<(), ConfigError> {
        if spec.minimum == Minimum::None || spec.is_plain() {
            spec.minimum = spec.minimum.on_nodes();
            // Without renewals, the holder itself has the lock only for its first lease.
            if !spec.is_renewed && spec.minimum.time() <= self.group.max_lease() {
                spec.lease = spec.lease.max(spec.minimum.time());
            }
            return Ok(());
        }
        let (field, time) = ("min_hold with permits, shared or exclusive", spec.minimum.time());
        ConfigError::check_lease(field, time, Duration::ZERO..=self.group.max_lease())?;
        spec.lease = spec.lease.max(time);
        Ok(())
    }
}

/// Checks a time limit for a lock that must stay for `min_hold` from now.
pub(super) fn check_time_limit(
    time: Duration,
    min_hold: Duration,
    max_hold: Option<Duration>,
) -> Result<(), ConfigError> {
    let bounds = if max_hold.is_some() {
        "no value if max_hold is set, too; remove max_hold".to_owned()
    } else if time < MIN_LEASE {
        format!("at least {} ms; for a lock without a limit, leave it out", MIN_LEASE.as_millis())
    } else if time < min_hold {
        format!("at least the {} ms for which min_hold keeps the lock", min_hold.as_millis())
    } else {
        return Ok(());
    };
    Err(ConfigError::out_of_bounds("time_limit", &format!("{} ms", time.as_millis()), bounds))
}
