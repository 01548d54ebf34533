//! Sends commands to a node over a connection of its own, which no check of a client has to admit.

use redis::{FromRedisValue, Pipeline, Script};

use crate::node::redis::codec::values::{self, decode};
use crate::node::redis::format::unreadable;
use crate::node::redis::scripts::assemble_text;
use crate::node::redis::server::Connection;
use crate::protocol::vote::Fault;
use crate::time::WallTime;

/// About this many keys are read at once, so that neither the client nor the server needs much memory or time.
pub(super) const PAGE: usize = 1_000;

/// The data that an upgrade converts.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Converted {
    /// Locks that are held.
    pub(crate) locks: u64,
    /// Locks with a highest token.
    pub(crate) tokens: u64,
}

/// The server's clock.
pub(super) async fn time(connection: &mut Connection) -> Result<WallTime, Fault> {
    values::time(&last_answer(connection, Pipeline::new().cmd("TIME")).await?)
        .ok_or_else(unreadable)
}

/// Fails if the user may not search the keys and the tokens.
pub(super) async fn try_scans(connection: &mut Connection) -> Result<(), Fault> {
    let mut scans = Pipeline::new();
    scans.cmd("SCAN").arg(&["0", "COUNT", "1"]);
    scans.cmd("ZSCAN").arg(&[connection.keys.tokens(), "0", "COUNT", "1"]);
    for answer in connection.send(&scans).await? {
        answer.extract_error()?;
    }
    Ok(())
}

/// Loads and calls a script. Nodes' users may call scripts by their hashes only.
pub(super) async fn call<T: FromRedisValue>(
    connection: &mut Connection,
    text: &str,
    keys: &[&str],
    args: &[&str],
) -> Result<T, Fault> {
    let (code, mut call) = (assemble_text(text), Pipeline::new());
    call.cmd("SCRIPT").arg("LOAD").arg(&code);
    call.cmd("EVALSHA").arg(Script::new(&code).get_hash()).arg(keys.len()).arg(keys).arg(args);
    last_answer(connection, &call).await
}

pub(super) async fn last_answer<T: FromRedisValue>(
    connection: &mut Connection,
    commands: &Pipeline,
) -> Result<T, Fault> {
    decode(connection.send(commands).await?.pop().ok_or_else(unreadable)?)
}
