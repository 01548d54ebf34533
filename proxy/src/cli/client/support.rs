//! Checks that a proxy has granted the lock that was asked for.
//!
//! Proxies ignore fields that they don't know. Release b389d16 grants a plain lock on one key, whatever the options.
//! Release bc491ef grants one permit in spite of `take`, an ordinary read lock in spite of `upgradable`, and for
//! `upgrade` a lock that ignores the readers.

use serde_json::Value;

use super::{Failure, Result};

/// Fails unless the `config` of a grant shows each option of its request.
pub(super) fn check(request: &Value, config: &Value) -> Result<()> {
    let Some(flag) = ignored(request, config) else {
        return Ok(());
    };
    let message = format!(
        "the proxy has ignored --{flag}, and granted another lock than was asked for: upgrade all \
         proxies, or don't use --{flag}"
    );
    Err(Failure::new("unsupported", message))
}

/// The first field of the request that has had no effect.
fn ignored(request: &Value, config: &Value) -> Option<&'static str> {
    let keys = |object: &Value| object["also"].as_array().map_or(0, Vec::len);
    let taken = |object: &Value| object["take"].as_u64().unwrap_or(1);
    // No field of a response shows a conversion. But all proxies that know conversions also return `take`.
    let lacks_conversion = |field: &str| request[field] == true && config["take"].is_null();
    let fields = [
        ("also", keys(request) > keys(config)),
        ("permits", !request["permits"].is_null() && request["permits"] != config["permits"]),
        ("take", taken(request) != taken(config)),
        ("upgradable", lacks_conversion("upgradable")),
        ("upgrade", lacks_conversion("upgrade")),
        ("downgrade", lacks_conversion("downgrade")),
        ("shared", request["shared"] == true && config["permits"].is_null()),
        ("exclusive", request["exclusive"] == true && config["exclusive"] != true),
    ];
    fields.into_iter().find_map(|(field, is_ignored)| is_ignored.then_some(field))
}
