//! Tries whether a script can return a text, as that of a release does.
//!
//! fakeredis sends such a text as a status, so it would grant locks, but each release would fail. Only a server whose
//! `INFO` says nothing of evictions is asked, which saves Redis and Valkey a round trip.

use redis::{Pipeline, Script, Value};

use crate::node::redis::connect::connection::Connection;
use crate::protocol::members::admission::ServerFacts;
use crate::protocol::vote::Fault;

const CODE: &str = "return 'text'";
const PROBLEM: &str = "it lacks scripts that answer as those of Redis do, so no lock could be released: use \
     Redis 6.2 or later, or Valkey, also in tests, since imitations such as fakeredis are not supported";

/// The problem, if the server sends the text of a script as a status.
pub(super) async fn lacking_texts(
    connection: &mut Connection,
    facts: &ServerFacts,
) -> Result<Option<String>, Fault> {
    if facts.eviction.is_some() || connection.latest().may_evict {
        return Ok(None);
    }
    let mut write = Pipeline::new();
    write.cmd("SCRIPT").arg("LOAD").arg(CODE);
    write.cmd("EVALSHA").arg(Script::new(CODE).get_hash()).arg(0);
    let is_status = matches!(connection.send(&write).await?.last(), Some(Value::SimpleString(_)));
    Ok(is_status.then(|| PROBLEM.to_owned()))
}
