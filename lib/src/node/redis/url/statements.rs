//! The parameters with which a URL states what no client can check.

use std::collections::HashMap;

use super::parameters::{is_zero, mistyped};
use crate::config::duration::parse_duration;
use crate::protocol::members::statements::{DEFAULT_STALE_TIME, LONGEST_STALE_TIME, Statements};

pub(super) const FAILOVER: &str = "the URL's failover is not known: it takes fenced, if no client can write to \
     the old primary after a failover (DNS does not ensure that)";
pub(super) const STALE: &str = "the URL's stale can't be used: it takes the time for which the address may still lead to an old \
     server, with a unit and up to 24h, such as 45s; join further parameters with &";
pub(super) const AOF: &str = "the URL's aof is not known: it takes trusted, if the server syncs every write, and never starts \
     from an old copy of its disk";
pub(super) const REPLICA: &str = "the URL's replica is not known: it takes unchecked, if you have tested that everlock notices \
     a failover of this server";
pub(super) const IN_A_CLUSTER: &str =
    "aof has no effect in a Redis Cluster: remove it from the URL";

pub(super) fn read(all: &HashMap<String, String>) -> Result<Statements, String> {
    let has = |name: &str, word: &str, problem| match all.get(name) {
        Some(value) if value != word => Err(problem),
        value => Ok(value.is_some()),
    };
    let time = |value: &str| parse_duration(value).filter(|it| *it <= LONGEST_STALE_TIME);
    let stale_time = all.get("stale").map_or(Ok(DEFAULT_STALE_TIME), |value| {
        time(value).ok_or_else(|| {
            mistyped(("stale", value.as_str()), |form| time(form).is_some(), STALE, "")
                .unwrap_or_else(|| STALE.to_owned())
        })
    })?;
    Ok(Statements {
        is_fenced: has("failover", "fenced", FAILOVER)?,
        stale_time,
        trusts_aof: has("aof", "trusted", AOF)?,
        allows_unchecked_replica: has("replica", "unchecked", REPLICA)?,
        allows_no_pause: all.get("pause").is_some_and(|it| is_zero(it))
            || all.get("init").is_some_and(|it| it == "test"),
    })
}

/// Refuses what has no effect in a Redis Cluster.
pub(super) const fn for_cluster(statements: Statements) -> Result<(), &'static str> {
    if statements.trusts_aof { Err(IN_A_CLUSTER) } else { Ok(()) }
}
