//! Looks for the sign of a proxy that requires API keys. The question shares its round trip with those of the check.

use redis::{Pipeline, Value};

use crate::config::scope::Sign;
use crate::node::redis::codec::keys::Keys;
use crate::node::redis::connect::connection::Connection;
use crate::protocol::vote::Fault;

pub(super) fn ask_for_sign(write: &mut Pipeline, keys: &Keys, sign: &Sign) {
    write.cmd("GET").arg(&*keys.of(&sign.key));
}

/// An error counts as no sign, since a user that may only read its own locks is limited to their identity.
pub(super) const fn shows_sign(answer: Option<&Value>) -> bool {
    matches!(answer, Some(Value::BulkString(_)))
}

pub(super) async fn has_sign(mut connection: Connection, sign: &Sign) -> Result<bool, Fault> {
    let mut read = Pipeline::new();
    ask_for_sign(&mut read, &connection.keys, sign);
    Ok(shows_sign(connection.send(&read).await?.first()))
}
