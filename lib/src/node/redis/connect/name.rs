//! The name of the library's connections, by which `CLIENT LIST` shows who runs which version.

use redis::Cmd;

/// The beginning of the name. The version follows.
pub(crate) const PRODUCT: &str = "everlock/";

/// The command that names a connection. Any user may send `HELLO`, but servers without RESP3 may lack it.
pub(super) fn naming(protocol: Option<u8>) -> Cmd {
    let mut command = redis::cmd(if protocol.is_some() { "HELLO" } else { "CLIENT" });
    command.arg(protocol).arg("SETNAME").arg([PRODUCT, env!("CARGO_PKG_VERSION")].concat());
    command
}
