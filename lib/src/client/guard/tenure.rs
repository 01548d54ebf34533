//! What a guard keeps of its request, and what it changes in that request before it is made.

use std::time::Duration;

use super::renewal::Renewer;
use crate::client::spec::{Minimum, Spec};
use crate::config::MIN_LEASE;
use crate::error::ConfigError;
use crate::protocol::hold::default_lease::within_max_hold;
use crate::protocol::want::Want;

/// The times that the caller has asked for. They also apply after a conversion.
#[derive(Clone, Copy)]
pub(super) struct Tenure {
    /// The lease of each renewal. The first one may be longer, to cover the minimum hold.
    pub(super) lease: Duration,
    /// Whether that is the default of the set-up.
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

impl Tenure {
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
    /// Makes a request that of a guard: it may get the note of this process and a longer default lease, and its time limit
    /// and its minimum hold take effect.
    pub(super) fn prepare_guard(&self, spec: &mut Spec) -> Result<Tenure, ConfigError> {
        // Such a lock gets no release within its minimum hold, so a longer lease would keep others out for longer.
        let may_stay_for_lease = spec.minimum != Minimum::None && !spec.is_plain();
        let mut tenure = Tenure {
            lease: spec.lease,
            has_default_lease: spec.has_default_lease && spec.is_renewed && !may_stay_for_lease,
            is_renewed: spec.is_renewed,
            min_hold: spec.minimum.time(),
            max_hold: spec.max_hold,
            time_limit: None,
            max_wait: spec.wait.longest(),
            is_upgradable: spec.want == Want::UpgradableRead,
        };
        tenure.follow_default(self);
        spec.lease = tenure.lease;
        if spec.owner.is_none() && spec.note.is_none() {
            spec.note =
                self.group.env.process_note.as_ref().and_then(|it| it.for_guard_of(spec.caller));
        }
        self.secure_minimum(spec)?;
        if let Some(time) = spec.time_limit {
            check_time_limit(time, tenure.min_hold, tenure.max_hold)?;
            spec.lease = spec.lease.min(time);
            tenure.time_limit = Some((time, spec.lease));
        }
        Ok(tenure)
    }

    /// Leaves the minimum hold of a guard's request to the nodes if they keep it, and otherwise to its first lease.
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
