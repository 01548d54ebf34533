//! Access to a node's server for other data than locks. The proxy keeps API keys and usage there.

use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use redis::aio::MultiplexedConnection;
use redis::{RedisResult, Script};

use super::codec::Keys;
use super::connect::connection::load_into;
use super::connect::{Connect, Link};
use super::dns::timeout_beside_dns;
use super::look_up::sentinel::Sentinels;
use crate::protocol::members::marker::Marker;

/// A node, for data of its user.
#[derive(Clone, derive_more::Debug)]
#[debug("DataNode")]
pub struct DataNode {
    connect: Connect,
    keys: Keys,
    fails_over: bool,
    node_timeout: Duration,
    sentinels: Option<Arc<Sentinels>>,
    sessions: Arc<AtomicU64>,
    epoch: Arc<AtomicU64>,
}

impl DataNode {
    pub(super) fn new(
        connect: Connect,
        keys: Keys,
        fails_over: bool,
        node_timeout: Duration,
    ) -> Self {
        Self {
            connect,
            keys,
            fails_over,
            node_timeout,
            sentinels: None,
            sessions: Arc::default(),
            epoch: Arc::default(),
        }
    }

    pub(super) fn under(self, sentinels: Option<Arc<Sentinels>>) -> Self {
        Self { sentinels, ..self }
    }

    pub(super) const fn has_sentinels(&self) -> bool {
        self.sentinels.is_some()
    }

    /// The problem if locks depend on Sentinels, and this node has or lists too few.
    pub fn sentinel_warning(&self, has_short_wait: bool) -> Option<String> {
        self.sentinels.as_ref()?.warning(has_short_wait)
    }

    /// Whether the URL lists so many Sentinels that clients leave an old primary at once.
    pub fn has_full_sentinel_list(&self) -> bool {
        self.sentinels.as_ref().is_some_and(|it| it.is_full_list())
    }

    /// Whether Sentinel or a Redis Cluster may put a replica in the place of its server.
    pub const fn fails_over(&self) -> bool {
        self.fails_over
    }

    /// The client's timeout for each response.
    pub const fn node_timeout(&self) -> Duration {
        self.node_timeout
    }

    pub(super) fn count_session(&self) {
        self.sessions.fetch_add(1, Ordering::Relaxed);
    }

    /// How often the client has connected to the node. An older connection may lead to a server that was replaced.
    pub fn sessions(&self) -> u64 {
        self.sessions.load(Ordering::Relaxed)
    }

    /// Notes the marker that the maintenance has read.
    pub(super) fn note_marker(&self, marker: Option<&Marker>) {
        let mut hasher = DefaultHasher::new();
        marker
            .map(|it| (&it.cluster.id, it.voting_from.as_micros(), it.floor_base))
            .hash(&mut hasher);
        self.epoch.store(hasher.finish(), Ordering::Relaxed);
    }

    /// A number that changes within five seconds after the node has lost data, also without a new connection.
    pub fn epoch(&self) -> u64 {
        self.epoch.load(Ordering::Relaxed)
    }

    /// The key on the server. All keys of a node are in one hash slot.
    pub fn key(&self, name: &str) -> String {
        self.keys.of(name).into_owned()
    }

    /// Gives `work` this much time, apart from the time that [`connect`](Self::connect) waits for DNS.
    pub async fn within<T>(time: Duration, work: impl Future<Output = T>) -> Option<T> {
        timeout_beside_dns(time, work).await.ok()
    }

    /// Loads a script, also if the server is full and refuses `SCRIPT LOAD`.
    pub async fn load(connection: &mut MultiplexedConnection, script: &Script) -> RedisResult<()> {
        load_into(connection, &[script]).await
    }

    /// Opens a connection to the node's present server, without a timeout. After an error, the node may have
    /// another server, so the caller must connect again.
    pub async fn connect(&self) -> RedisResult<MultiplexedConnection> {
        let link = (self.connect)().await;
        let Link { mut redis, naming, .. } =
            link.map_err(|fault| std::io::Error::other(fault.to_string()))?;
        if let Some(mut naming) = naming {
            // A server that forbids names still works, so the answer is not worth a round trip.
            redis.send_packed_command(naming.set_no_response(true)).await?;
        }
        Ok(redis)
    }
}
