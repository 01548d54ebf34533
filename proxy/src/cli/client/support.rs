//! Checks that a proxy has granted the lock that was asked for.
//!
//! Proxies ignore fields that they don't know. Release 0.1.0 grants a plain lock on one key, whatever the options.
//! Release 0.2.0 grants one permit in spite of `take`, an ordinary read lock in spite of `upgradable`, and for
//! `upgrade` a lock that ignores the readers.

use everlock::internal::MAX_PERMITS;

use super::{Failure, Lock, Result, RetryArgs};
use crate::api::Config;

/// Fails unless the `config` of a grant shows each option of its request.
pub(super) fn check(lock: &Lock, asked: &RetryArgs, config: &Config) -> Result<()> {
    let Some(flag) = ignored(lock, asked, config) else {
        return Ok(());
    };
    let message = format!(
        "the proxy has ignored --{flag}, and granted another lock than was asked for: upgrade all \
         proxies, or don't use --{flag}"
    );
    Err(Failure::new("unsupported", message))
}

/// The first field of the request that has had no effect.
fn ignored(lock: &Lock, asked: &RetryArgs, config: &Config) -> Option<&'static str> {
    let is_reader = lock.permits == Some(MAX_PERMITS);
    let fields = [
        ("also", lock.also.len() > config.also.len()),
        ("permits", !is_reader && lock.permits.is_some() && lock.permits != config.permits),
        ("take", asked.take.unwrap_or(1) != config.take.unwrap_or(1)),
        // No field of a response shows a conversion. But all proxies that know conversions also return `take`.
        (asked.conversion.unwrap_or_default(), asked.conversion.is_some() && config.take.is_none()),
        ("shared", is_reader && config.permits.is_none()),
        ("exclusive", asked.exclusive && !config.exclusive),
    ];
    fields.into_iter().find_map(|(field, is_ignored)| is_ignored.then_some(field))
}
