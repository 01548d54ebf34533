//! Opens a connection to a server, logs in, and receives what the server publishes.
//!
//! The [`dialer`], a pool or the application opens a [`Link`], which is a connection that is logged in. The
//! [`Connector`] turns it into a [`Connection`], which knows its server and has the scripts.

mod addresses;
pub(crate) mod connection;
pub(crate) mod dialer;
pub(crate) mod info;
pub(crate) mod login;
pub(crate) mod pub_sub;
mod twemproxy;

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{BoxFuture, FutureExt};
use redis::aio::MultiplexedConnection;
use redis::{Cmd, Pipeline, RedisResult};

use self::connection::{Connection, FirstAnswers, FirstQuestions, FoundServer};
use self::login::LoginRenewal;
use self::pub_sub::Listener;
use super::codec;
use super::dns::timeout_beside_dns;
use crate::protocol::members::succession::Place;
use crate::protocol::vote::Fault;

/// The shortest time for a connection, its TLS handshake and the first commands.
pub(crate) const SHORTEST_CONNECT_TIMEOUT: Duration = Duration::from_secs(1);
/// The shortest time after which a connection without an answer is closed.
const SHORTEST_RESPONSE_TIMEOUT: Duration = Duration::from_secs(2);

/// The nodes of a [`SharedRoute`] share a look-up that began up to this long ago. Their discovery time is shorter by as much.
pub(crate) const LOOK_UP_AGE: Duration = Duration::from_secs(1);

/// The name of the library's connections begins with this, and the version follows. So `CLIENT LIST` shows who runs
/// which version.
pub(crate) const PRODUCT: &str = "everlock/";

/// Opens a new connection to the server that a node's address leads to at present.
pub(crate) type Connect = Arc<dyn Fn() -> BoxFuture<'static, Result<Link, Fault>> + Send + Sync>;

/// Makes a [`Connect`] that goes to this peer, wherever the node's address leads.
pub(crate) type ConnectAt = Arc<dyn Fn(SocketAddr) -> Connect + Send + Sync>;

/// A connection that is logged in.
pub(crate) struct Link {
    pub(crate) redis: MultiplexedConnection,
    /// Receives the releases on the same server.
    pub(crate) listener: Listener,
    /// `None` if the credentials never change.
    pub(crate) renewal: Option<LoginRenewal>,
    /// The command that gives it its [name](naming). `None` if the connection is the application's.
    pub(crate) naming: Option<Cmd>,
    pub(crate) place: Place,
}

/// Opens connections with a function of the application. They can't subscribe.
pub(crate) fn from_function<F>(connect: impl Fn() -> F + Send + Sync + 'static) -> Connect
where
    F: Future<Output = RedisResult<MultiplexedConnection>> + Send + 'static,
{
    let link = |connected: RedisResult<MultiplexedConnection>| {
        let redis = connected.map_err(|error| codec::fault_of_connect(&error))?;
        Ok(Link {
            redis,
            listener: Listener::none(),
            renewal: None,
            naming: None,
            place: Place::default(),
        })
    };
    Arc::new(move || connect().map(link).boxed())
}

/// The command that names a connection. Any user may send `HELLO`, but servers without RESP3 may lack it.
fn naming(protocol: Option<u8>) -> Cmd {
    let mut command = redis::cmd(if protocol.is_some() { "HELLO" } else { "CLIENT" });
    command.arg(protocol).arg("SETNAME").arg([PRODUCT, env!("CARGO_PKG_VERSION")].concat());
    command
}

/// Finds the server of a node that shares its connection with other nodes.
pub(crate) trait SharedRoute: Send + Sync {
    /// The connection to the node's present server.
    fn connect(&self) -> BoxFuture<'static, Result<Connection, Fault>>;

    /// The node's present server.
    fn server(&self) -> BoxFuture<'static, Result<FoundServer, Fault>>;
}

/// Opens the connections that carry a node's locks.
///
/// Invariant: before a command is sent on a new connection, the server has closed the earlier one of this
/// client. So it can't execute unanswered commands late.
pub(crate) struct Connector {
    connect: Connect,
    route: Option<Arc<dyn SharedRoute>>,
    connect_timeout: Duration,
    /// How long the server may take to answer before the connection is closed.
    response_timeout: Duration,
    /// The run id and client id of a connection that the server may still read from.
    earlier: Option<(Arc<str>, i64)>,
}

impl Connector {
    pub(crate) fn new(connect: Connect, node_timeout: Duration) -> Self {
        Self {
            connect,
            connect_timeout: connect_timeout(node_timeout),
            response_timeout: SHORTEST_RESPONSE_TIMEOUT.max(node_timeout * 4),
            route: None,
            earlier: None,
        }
    }

    /// Leaves the connections to the route, if there is one.
    pub(crate) fn through(self, route: Option<Arc<dyn SharedRoute>>) -> Self {
        Self { route, ..self }
    }

    /// Opens a connection, closes the earlier one, and loads the scripts.
    pub(crate) async fn connect(&mut self) -> Result<Connection, Fault> {
        Ok(Box::pin(self.connect_asking(None)).await?.0)
    }

    /// Like [`Connector::connect`], with further `questions`. They are answered only on the first connection, and if
    /// the server has the scripts.
    pub(crate) async fn connect_asking(
        &mut self,
        questions: Option<FirstQuestions<'_>>,
    ) -> Result<(Connection, Option<FirstAnswers>), Fault> {
        if let Some(route) = &self.route {
            return Ok((route.connect().await?, None));
        }
        let questions = questions.filter(|_| self.earlier.is_none());
        let connected = async {
            let connect = Arc::clone(&self.connect);
            let (mut connection, answers, further) =
                Connection::open_for_locks(connect, self.response_timeout, questions).await?;
            // Client ids start again with each run of the server.
            if let Some((run_id, id)) = &self.earlier
                && *run_id == connection.run_id
            {
                connection
                    .send(Pipeline::new().cmd("CLIENT").arg("KILL").arg("ID").arg(*id))
                    .await?;
            }
            // If the server does not permit CLIENT KILL, locks that it takes late stay until their leases end.
            let id = answers.last().and_then(codec::number);
            self.earlier = id.map(|id| (Arc::clone(&connection.run_id), id));
            // A user who may not ask loads all scripts.
            let present = answers.first().and_then(redis::Value::as_sequence).unwrap_or_default();
            connection
                .load_missing_scripts(present)
                .await
                .map_err(|error| codec::lacks("scripts", error.into()))?;
            let has_scripts = !present.is_empty() && !present.contains(&redis::Value::Int(0));
            Ok((connection, further.filter(|_| has_scripts)))
        };
        timeout_beside_dns(self.connect_timeout, connected).await?
    }

    /// The time for an attempt, apart from its waits for DNS.
    pub(crate) const fn timeout(&self) -> Duration {
        self.connect_timeout
    }
}

/// The time for a connection. An attempt that still waits for DNS then counts as failing, but it runs on.
pub(crate) fn connect_timeout(node_timeout: Duration) -> Duration {
    SHORTEST_CONNECT_TIMEOUT.max(node_timeout * 4)
}
