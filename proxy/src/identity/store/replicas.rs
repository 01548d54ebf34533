//! Waits until the replicas of a node have its writes, so that no failover loses them.
//!
//! Invariant: each `WAIT` follows a write on its connection. Newer servers wait only for the connection's own writes,
//! and a script that is repeated may write nothing.

use everlock::internal::DataNode;
use redis::aio::MultiplexedConnection;
use redis::{InfoDict, RedisError, RedisResult};

/// How long to wait. It is a part of the time for a call.
const WAIT_MILLIS: u64 = 600;
/// The lock client writes this key, too, to see whether a node takes writes. Nothing reads it.
const SCRATCH_KEY: &str = "everlock~ping";
const SCRATCH_MILLIS: u64 = 1_000;

/// Whether all replicas have all that the server has stored so far. Also `true` if it does not allow `WAIT`.
pub(super) async fn have_all_writes(
    node: &DataNode,
    connection: &mut MultiplexedConnection,
) -> RedisResult<bool> {
    let info: InfoDict = redis::cmd("INFO").query_async(connection).await?;
    // It has become a replica since the write, and may have dropped that.
    if info.get::<String>("role").is_some_and(|role| role != "master") {
        return Ok(false);
    }
    let needed = needed(&info, node.fails_over());
    if needed == 0 {
        return Ok(true);
    }
    let mut write = redis::cmd("SET");
    write.arg(node.key(SCRATCH_KEY)).arg("").arg("PX").arg(SCRATCH_MILLIS);
    write.exec_async(connection).await?;
    match redis::cmd("WAIT").arg(needed).arg(WAIT_MILLIS).query_async::<u64>(connection).await {
        Err(error) if is_not_allowed(&error) => Ok(true),
        confirmed => Ok(confirmed? >= needed),
    }
}

/// The number of replicas that must confirm. A failover may choose any, also one that the server has disconnected.
fn needed(info: &InfoDict, fails_over: bool) -> u64 {
    let number = |name| info.get::<u64>(name).unwrap_or(0);
    // The server keeps its backlog for an hour after the last replica has gone. A backup with `redis-cli --rdb` looks
    // the same, so this counts only where failovers are expected.
    let has_fed_one = number("sync_full") + number("sync_partial_ok") > 0;
    let awaits_one = fails_over && has_fed_one && number("repl_backlog_active") == 1;
    number("connected_slaves").max(awaits_one.into())
}

/// Whether `WAIT` is forbidden or missing. Services word that differently. Other errors mean that the server has
/// become a replica meanwhile, or is busy.
fn is_not_allowed(error: &RedisError) -> bool {
    let is_replica = error.detail().is_some_and(|it| it.contains("replica instances"));
    matches!(error.code(), Some("NOPERM" | "ERR")) && !is_replica
}
