//! Checks the options of a low-level method, and turns them into a [`Spec`].
//!
//! Invariant: no other code below the public methods reads [`AcquireOptions`].

use std::time::Duration;

use super::{Minimum, Role, Spec, Wait, check_count, check_total, checked_lease};
use crate::config::{AcquireOptions, Conversion};
use crate::error::ConfigError;
use crate::protocol::want::Want;

impl Spec {
    /// The request that these options describe, for a client with this maximum lease. The error names the first option
    /// that is out of its bounds.
    pub(crate) fn of(options: AcquireOptions, max_lease: Duration) -> Result<Self, ConfigError> {
        let minimum = Minimum::checked(options.min_hold)?;
        let lease = checked_lease(options.lease, max_lease)?;
        let limits = Wait::checked(options.wait, options.retries, options.delay, options.jitter)?;
        let want = want_of(&options)?;
        let is_writer = options.exclusive && want == Want::Whole;
        check_min_validity(options.min_validity, lease, want == Want::Whole && !is_writer)?;
        Ok(Self {
            want,
            is_writer,
            owner: options.owner,
            note: options.note,
            lease,
            has_default_lease: options.lease.is_none(),
            min_validity: options.min_validity,
            minimum: if options.is_kept_by_nodes { minimum.on_nodes() } else { minimum },
            max_hold: options.max_hold,
            time_limit: options.time_limit,
            cut: None,
            wait: limits,
            fifo: options.fifo,
            place: options.place,
            caller: options.caller,
            role: Role::Alone,
            counter: options.counter,
            has_waited: None,
        })
    }
}

/// The kind of lock. Fails if the options for readers, writers, permits and conversions contradict each other.
fn want_of(options: &AcquireOptions) -> Result<Want, ConfigError> {
    let &AcquireOptions { permits, take, exclusive, upgradable, conversion, follows, .. } = options;
    let total = permits.unwrap_or(1);
    check_total(total)?;
    // The error names the conversion, if there is one.
    let option = match conversion {
        Some(Conversion::Upgrade) => "upgrade",
        Some(Conversion::Downgrade) => "downgrade",
        None if exclusive => "exclusive",
        None => "upgradable",
    };
    let refuse = |bounds: &str| Err(ConfigError::out_of_bounds(option, &true, bounds));
    let share = permits.map(|total| Want::permits(take, total));
    let want = match (conversion, share) {
        (Some(_), _) if options.owner.is_none() => {
            return refuse("false without the owner id of the lock that is held");
        }
        (Some(_), _) if options.fifo || upgradable => {
            return refuse("false with fifo or upgradable");
        }
        (_, Some(_)) if exclusive => return refuse("false with permits or shared"),
        (Some(Conversion::Upgrade), _) => Want::Upgrade { follows, replaces_reader: true },
        (Some(Conversion::Downgrade), Some(Want::Read)) => Want::Downgrade { follows },
        (None, Some(Want::Read)) if upgradable => Want::UpgradableRead,
        (None, Some(share)) if !upgradable => share,
        (None, None) => Want::Whole,
        (Some(Conversion::Downgrade), _) | (None, Some(_)) => {
            return refuse("false with permits or take");
        }
    };
    check_count(take, total)?;
    Ok(want)
}

fn check_min_validity(time: Duration, lease: Duration, is_plain: bool) -> Result<(), ConfigError> {
    let bounds = if time >= lease {
        format!("less than the lease of {} ms", lease.as_millis())
    } else if !time.is_zero() && !is_plain {
        "0 ms with permits, shared or exclusive".to_owned()
    } else {
        return Ok(());
    };
    let value = format!("{} ms", time.as_millis());
    Err(ConfigError::out_of_bounds("min_validity", &value, bounds))
}
