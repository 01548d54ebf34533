//! Tries whether a server has the commands that locks need.

use redis::{Pipeline, Value};

use crate::clock::WallTime;
use crate::node::redis::codec::errors::{REMEDY, is_unknown};
use crate::node::redis::codec::keys::Keys;
use crate::node::redis::connect::connection::Connection;
use crate::node::redis::ops::commands;
use crate::protocol::members::admission::ServerFacts;
use crate::protocol::vote::{Fault, FaultKind};

/// The problem, if the server lacks a command that each lock needs. Versions don't show that, since other
/// products report any version, and operators rename commands.
pub(super) async fn lacking_command(
    connection: &mut Connection,
    facts: &ServerFacts,
) -> Result<Option<String>, Fault> {
    Ok(lacking_in(connection.send(&try_commands(&connection.keys)).await?, facts))
}

/// Tries the commands that each lock needs.
pub(super) fn try_commands(keys: &Keys) -> Pipeline {
    // No marker has this text, and no lock has an empty name, so this changes nothing.
    let mut write = commands::mark(keys, "-", "-", WallTime::default());
    write.cmd("ZADD").arg(keys.tokens()).arg(&["XX", "GT", "0", ""]).cmd("TIME");
    write
}

/// The problem, by the answers to [`try_commands`].
pub(super) fn lacking_in(answers: Vec<Value>, facts: &ServerFacts) -> Option<String> {
    let lacks = |(name, answer): (&str, Value)| {
        let Value::ServerError(error) = answer else { return None };
        let Fault { kind, detail, .. } = error.into();
        if kind == FaultKind::NoPermission {
            return Some(format!("no permission for {name}: {detail}"));
        }
        let ServerFacts { product, version, .. } = facts;
        is_unknown(&detail)
            .then(|| format!("it lacks {name}: {REMEDY} ({product} {version}: {detail})"))
    };
    // A script that calls a missing command fails, too. So it comes last.
    ["scripts", "ZADD GT", "TIME"].into_iter().zip(answers).rev().find_map(lacks)
}
