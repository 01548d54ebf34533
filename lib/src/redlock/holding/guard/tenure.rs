//! What a guard keeps of its request, and what it changes in that request before it is made.

use std::time::Duration;

use crate::core::want::Want;
use crate::error::ConfigError;
use crate::redlock::Client;
use crate::redlock::spec::Spec;

/// The times that the caller has asked for. They also apply after a conversion.
#[derive(Clone, Copy)]
pub(super) struct Tenure {
    /// The lease of each renewal. The first one may be longer, to cover the minimum hold.
    pub(super) lease: Duration,
    pub(super) min_hold: Duration,
    pub(super) max_hold: Option<Duration>,
    /// The longest wait of the request, and so of an upgrade.
    pub(super) max_wait: Duration,
    /// Whether the request was that of an upgradable reader.
    pub(super) is_upgradable: bool,
}

impl Client {
    /// Makes a request that of a guard: it may get the note of this process, and its minimum hold takes effect.
    pub(super) fn prepare_guard(&self, spec: &mut Spec) -> Result<Tenure, ConfigError> {
        let tenure = Tenure {
            lease: spec.lease,
            min_hold: spec.minimum.time(),
            max_hold: spec.max_hold,
            max_wait: spec.wait.longest(),
            is_upgradable: spec.want == Want::UpgradableRead,
        };
        if spec.owner.is_none() && spec.note.is_none() {
            spec.note =
                self.inner.process_note.as_ref().and_then(|it| it.for_guard_of(spec.caller));
        }
        self.secure_minimum(spec)?;
        Ok(tenure)
    }
}
