//! Turns the options of a low-level method into a [`Spec`].
//!
//! Invariant: no other code below the public methods reads [`AcquireOptions`].

use super::{Minimum, Spec, Wait};
use crate::config::{AcquireOptions, KindOptions};
use crate::error::ConfigError;
use crate::names::OwnerId;
use crate::protocol::want::Want;

impl Spec {
    /// The request that these options describe. Fails if they contradict each other.
    pub fn of(options: AcquireOptions) -> Result<Self, ConfigError> {
        let kind = options.kind();
        Ok(Self {
            min_validity: options.min_validity,
            minimum: Minimum::of(options.min_hold),
            max_hold: options.max_hold,
            wait: Wait::new(options.wait, options.retries, options.delay, options.jitter),
            ..Self::of_kind(kind, options.owner, options.fifo)?.with_lease(options.lease)
        })
    }

    /// A request for the kind of lock that these options describe. Fails if they contradict each other.
    pub fn of_kind(
        kind: KindOptions,
        owner: Option<OwnerId>,
        fifo: bool,
    ) -> Result<Self, ConfigError> {
        let want = kind.want(owner.is_some(), fifo)?;
        Ok(Self {
            is_writer: kind.exclusive && want == Want::Whole,
            owner,
            fifo,
            ..Self::new(want)
        })
    }
}
