//! Reads who is connected to a server.

use redis::Pipeline;

use super::Server;
use crate::node::redis::codec::values;
use crate::node::redis::connect::PRODUCT;

/// A connection that is everlock's, or has no name.
#[derive(Clone, Debug, PartialEq, Eq)]
#[cfg_attr(
    not(feature = "internal"),
    allow(unnameable_types, reason = "no public signature has it")
)]
pub struct Connected {
    /// The version of everlock; `None` without a name, as with most other programs.
    pub version: Option<String>,
    /// The client's address without its port, or the path of the server's socket.
    pub host: String,
}

impl Connected {
    /// Whether this client would refuse a server of format 5. Releases before 0.10.0 give their connections no name.
    pub fn refuses_format_5(&self) -> bool {
        self.version.as_ref().is_some_and(|it| it.starts_with("0.10."))
    }
}

impl Server {
    /// Whether a client is connected that would refuse format 5; `None` if the server does not show its clients.
    pub(crate) async fn has_client_of_format_4(&mut self) -> Option<bool> {
        Some(self.clients().await?.iter().any(Connected::refuses_format_5))
    }

    /// The connections of this server; `None` if it does not show them.
    pub(crate) async fn clients(&mut self) -> Option<Vec<Connected>> {
        let answer = self.0.send(Pipeline::new().cmd("CLIENT").arg("LIST")).await.ok()?.pop()?;
        Some(values::decode::<String>(answer).ok()?.lines().filter_map(connected).collect())
    }
}

/// Reads a line of `CLIENT LIST`. `None` for replication, and for programs that have another name.
fn connected(line: &str) -> Option<Connected> {
    let field = |start: &str| line.split(' ').find_map(|field| field.strip_prefix(start));
    let version = match field("name=")? {
        "" => None,
        name => Some(name.strip_prefix(PRODUCT)?.to_owned()),
    };
    let (host, _) = field("addr=")?.rsplit_once(':')?;
    (!field("flags=")?.contains(['S', 'M'])).then(|| Connected { version, host: host.to_owned() })
}
