//! How a node finds its server: at a fixed address, in a pool, through Sentinels or in a Redis Cluster.

use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use deadpool::managed::{Manager, Object, Pool, PoolError, TimeoutType, Timeouts};
use futures_util::future::FutureExt;
use futures_util::stream::{self, FuturesOrdered, StreamExt};
use redis::aio::{ConnectionLike, MultiplexedConnection};
use redis::{Cmd, Pipeline, RedisError};
use tokio::runtime::Handle;

use super::Moves;
use super::sentinel::Sentinels;
use crate::names::NodeId;
use crate::node::redis::access::Addressing;
use crate::node::redis::codec;
use crate::node::redis::connect::pub_sub::{Listener, PubSubConnection};
use crate::node::redis::connect::{Connect, ConnectAt, Link, SharedRoute};
use crate::node::redis::dns::PreviousAnswer;
use crate::protocol::members::statements::Statements;
use crate::protocol::members::succession::Place;
use crate::protocol::vote::{Fault, FaultKind};
use crate::runtime::Scope;
use crate::runtime::thread::{is_library_thread, on_blocking_thread};

/// This many messages can arrive at once on a connection of a pool. Further ones are lost.
const OPEN_READS: usize = 128;

#[derive(Clone)]
pub(crate) struct Endpoint {
    pub(crate) id: NodeId,
    /// The beginning of all keys.
    pub(crate) prefix: String,
    pub(crate) connect: Connect,
    /// Replaces `connect` for locks and look-ups, if the node shares its connection with others.
    pub(crate) route: Option<Arc<dyn SharedRoute>>,
    /// For look-ups, if they have a cheaper way.
    pub(crate) look_up: Option<Connect>,
    pub(crate) can_subscribe: bool,
    /// Whether the node's own connections are known to use TLS.
    pub(crate) has_tls: bool,
    pub(crate) statements: Statements,
    pub(crate) addressing: Addressing,
    pub(crate) previous_answer: PreviousAnswer,
    pub(crate) moves: Moves,
    /// The node's task listens for their failovers.
    pub(crate) sentinels: Option<Arc<Sentinels>>,
    /// `None` unless the library itself connects to a single address.
    pub(crate) connect_at: Option<ConnectAt>,
}

impl Endpoint {
    pub(crate) fn new(id: NodeId, connect: Connect) -> Self {
        let (prefix, moves) = (String::new(), Moves::default());
        Self {
            id,
            prefix,
            connect,
            route: None,
            look_up: None,
            can_subscribe: true,
            has_tls: false,
            statements: Statements::default(),
            addressing: Addressing::Name,
            previous_answer: PreviousAnswer::default(),
            moves,
            sentinels: None,
            connect_at: None,
        }
    }

    pub(crate) const fn id(&self) -> &NodeId {
        &self.id
    }

    /// For connections that can't subscribe.
    pub(crate) fn without_subscriptions(self) -> Self {
        Self { can_subscribe: false, ..self }
    }
}

/// Makes nodes from the pools of deadpool-redis.
///
/// Invariant: each connection is new. An idle one of the pool may lead to another server than its address does now, and
/// the application may have kept a clone of it.
impl Endpoint {
    pub(crate) fn of_pool(id: NodeId, pool: deadpool_redis::Pool) -> Self {
        Pooled { pool, take: deadpool_redis::Connection::take, scope: Scope::current() }
            .endpoint(id)
    }

    #[cfg(feature = "sentinel")]
    pub(crate) fn of_sentinel_pool(id: NodeId, pool: deadpool_redis::sentinel::Pool) -> Self {
        Pooled { pool, take: deadpool_redis::sentinel::Connection::take, scope: Scope::current() }
            .endpoint(id)
    }
}

/// An application's pool of connections to one server.
struct Pooled<M: Manager, W: From<Object<M>>> {
    pool: Pool<M, W>,
    /// Removes a connection from the pool.
    take: fn(W) -> MultiplexedConnection,
    /// For its hooks.
    scope: Scope,
}

impl<M, W> Pooled<M, W>
where
    M: Manager<Type = MultiplexedConnection, Error = RedisError> + 'static,
    W: From<Object<M>> + Send + 'static,
{
    fn endpoint(self, id: NodeId) -> Endpoint {
        let pooled = Arc::new(self);
        let own = Arc::clone(&pooled);
        let connect = move || {
            let pooled = Arc::clone(&own);
            async move { Ok(pooled.link(pooled.for_locks().await?)) }.boxed()
        };
        let look_up = move || {
            let pooled = Arc::clone(&pooled);
            async move { Ok(pooled.link(pooled.for_reading().await?)) }.boxed()
        };
        Endpoint { look_up: Some(Arc::new(look_up)), ..Endpoint::new(id, Arc::new(connect)) }
    }

    fn link(self: &Arc<Self>, redis: MultiplexedConnection) -> Link {
        let pooled = Arc::clone(self);
        let open = move || {
            let pooled = Arc::clone(&pooled);
            async move { pooled.for_reading().await.ok().map(pub_sub) }.boxed()
        };
        let listener = Listener::second_connection(Box::new(open), false);
        Link { redis, listener, renewal: None, naming: None, place: Place::default() }
    }

    /// The application may hold all connections while it waits for a lock, so a full pool is no reason to wait.
    async fn for_locks(self: &Arc<Self>) -> Result<MultiplexedConnection, Fault> {
        match self.with_hooks(Some(Duration::ZERO)).await {
            Err(PoolError::Timeout(TimeoutType::Wait) | PoolError::Closed) => {
                self.for_reading().await
            }
            opened => opened.map_err(fault),
        }
    }

    /// Leaves the pool alone, unless a hook is needed to log in.
    async fn for_reading(self: &Arc<Self>) -> Result<MultiplexedConnection, Fault> {
        let Timeouts { wait, create, .. } = self.pool.timeouts();
        let created = self.pool.manager().create();
        let created = tokio::time::timeout(create.unwrap_or(Duration::MAX), created).await;
        let created = created.map_err(|_| fault(PoolError::Timeout(TimeoutType::Create)))?;
        let mut redis = created.map_err(|error| codec::fault_of_connect(&error))?;
        let answer = redis::cmd("INFO").arg("cluster").exec_async(&mut redis).await;
        match answer.map_err(|error| codec::fault_of_connect(&error).kind) {
            Err(FaultKind::NotAuthenticated | FaultKind::NoPermission) => {
                self.with_hooks(wait).await.map_err(fault)
            }
            _ => Ok(redis),
        }
    }

    /// Hooks may block, so the library's thread does not run them.
    async fn with_hooks(
        self: &Arc<Self>,
        wait: Option<Duration>,
    ) -> Result<MultiplexedConnection, PoolError<RedisError>> {
        let this = Arc::clone(self);
        let opening = Box::pin(async move { this.open_in_pool(wait).await });
        if is_library_thread() {
            on_blocking_thread(Handle::current(), self.scope.clone(), opening).await
        } else {
            opening.await
        }
    }

    /// Only the pool itself can run its hooks, and it opens a connection only if it has no idle one.
    async fn open_in_pool(
        &self,
        wait: Option<Duration>,
    ) -> Result<MultiplexedConnection, PoolError<RedisError>> {
        let timeouts = Timeouts { wait: Some(Duration::ZERO), ..self.pool.timeouts() };
        let mut redis = loop {
            self.pool.retain(|_, _| false);
            match self.pool.timeout_get(&timeouts).await {
                Err(PoolError::Timeout(TimeoutType::Wait)) if wait != timeouts.wait => {
                    // This one was in use, so it only makes room for a new one.
                    drop((self.take)(self.pool.get().await?));
                }
                opened => break (self.take)(opened?),
            }
        };
        // Otherwise a node could have two databases: one with the hooks, and one without.
        let selected = redis::cmd("SELECT").arg(redis.get_db()).exec_async(&mut redis).await;
        match selected {
            Err(error) if error.code().is_none() => Err(PoolError::Backend(error)),
            _ => Ok(redis),
        }
    }
}

fn fault(error: PoolError<RedisError>) -> Fault {
    match error {
        PoolError::Backend(error) => codec::fault_of_connect(&error),
        PoolError::Timeout(_) => Fault::unsent(FaultKind::Timeout, format!("its pool: {error}")),
        error => Fault::unsent(FaultKind::Unreachable, format!("its pool: {error}")),
    }
}

/// Receives messages on a connection that can't be given a receiver for them any more.
///
/// With RESP2, the redis crate takes a message for the reply to the oldest open request, and drops it if there is none.
/// So requests stay open: empty ones, which a server does not answer.
fn pub_sub(mut redis: MultiplexedConnection) -> PubSubConnection {
    redis.set_response_timeout(Duration::MAX);
    let request = move |command: Cmd| {
        let (mut redis, mut write) = (redis.clone(), Pipeline::new());
        write.add_command(command);
        async move { redis.send_packed_commands(&write, 0, 1).await.ok()?.pop() }
    };
    let pub_sub = PubSubConnection::new(|mut commands| {
        let mut open = FuturesOrdered::new();
        let values = stream::poll_fn(move |context| {
            while let Poll::Ready(Some(command)) = commands.poll_recv(context) {
                open.push_back(request(command));
            }
            while open.len() < OPEN_READS {
                open.push_back(request(Cmd::new()));
            }
            open.poll_next_unpin(context).map(Option::flatten)
        });
        values.boxed()
    });
    let mut hello = redis::cmd("HELLO");
    hello.arg(2);
    pub_sub.send(hello);
    pub_sub
}
