//! Runs scripts on the Redis nodes, for deleted API keys and usage. It has its own connections.
//!
//! Invariant: each call to a node ends within [`CALL_TIME`]. While a node does not respond, one caller
//! at a time tries to connect, and all others get an error at once. So calls to a node that hangs don't
//! pile up.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use everlock::cluster::FORMAT;
use everlock::{ConfigError, NodeTls, majority};
use redis::aio::MultiplexedConnection;
use redis::{AsyncConnectionConfig, Client, FromRedisValue, RedisError, Script, ScriptInvocation};
use tokio::sync::{Mutex, Notify, mpsc};
use tokio::time::timeout;

/// The time to connect to a node and to get its response.
const CALL_TIME: Duration = Duration::from_secs(1);
/// How long to wait for the other nodes after a majority has responded.
const GRACE: Duration = Duration::from_millis(250);

/// A script that fails on nodes of a newer format, where its keys may have another meaning.
pub(super) fn script(code: &str) -> Script {
    let head = include_str!("scripts/format.lua").replace("FORMAT", &FORMAT.to_string());
    Script::new(&(head + code))
}

/// The node did not respond in time, or no majority did. The command may have been executed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Unavailable;

/// All nodes. Without nodes, nothing is stored. Clones share the connections.
#[derive(Clone)]
pub(crate) struct Store(Arc<[Arc<Node>]>);

/// One node.
pub(super) struct Node {
    client: Client,
    connection: Mutex<Option<MultiplexedConnection>>,
    /// Whether the last call failed.
    is_down: AtomicBool,
    /// Notified when the node has got the deleted API keys again. It may lack other data, too.
    pub(super) was_incomplete: Notify,
}

impl Store {
    /// Creates a store on the nodes at these URLs. It connects at the first call.
    pub(crate) fn new(urls: &[String], tls: &NodeTls) -> Result<Self, ConfigError> {
        let open = |(index, url): (usize, &String)| {
            let index = index + 1;
            let client = tls.client(url);
            Ok(Arc::new(Node {
                client: client.map_err(|problem| ConfigError::BadUrl { index, problem })?,
                connection: Mutex::default(),
                is_down: AtomicBool::new(false),
                was_incomplete: Notify::new(),
            }))
        };
        let nodes: Result<_, ConfigError> = urls.iter().enumerate().map(open).collect();
        Ok(Self(nodes?))
    }

    pub(super) fn nodes(&self) -> &[Arc<Node>] {
        &self.0
    }

    /// Runs a script on all nodes, and returns the responses of at least a majority. If the future is
    /// dropped, the nodes still execute the script.
    pub(super) async fn call<T: FromRedisValue + Send + 'static>(
        &self,
        script: ScriptInvocation<'static>,
    ) -> Result<Vec<T>, Unavailable> {
        if self.0.is_empty() {
            return Ok(Vec::new());
        }
        let script = Arc::new(script);
        let (sender, mut responses) = mpsc::channel(self.0.len());
        for node in &*self.0 {
            let (node, script, sender) = (Arc::clone(node), Arc::clone(&script), sender.clone());
            tokio::spawn(async move {
                if let Ok(response) = node.call(&script).await {
                    let _ = sender.send(response).await;
                }
            });
        }
        drop(sender);
        let mut received = Vec::new();
        while received.len() < majority(self.0.len()) {
            received.push(responses.recv().await.ok_or(Unavailable)?);
        }
        let others = async {
            while let Some(response) = responses.recv().await {
                received.push(response);
            }
        };
        let _ = timeout(GRACE, others).await;
        Ok(received)
    }
}

impl Node {
    pub(super) async fn call<T: FromRedisValue>(
        &self,
        script: &ScriptInvocation<'_>,
    ) -> Result<T, Unavailable> {
        if self.is_down.load(Ordering::Relaxed) && self.connection.try_lock().is_err() {
            // Another caller tries to connect.
            return Err(Unavailable);
        }
        let called = timeout(CALL_TIME, async {
            let mut connection = self.connect().await?;
            script.invoke_async(&mut connection).await
        });
        let response = called.await.ok().and_then(Result::ok);
        self.is_down.store(response.is_none(), Ordering::Relaxed);
        if response.is_none()
            && let Ok(mut connection) = self.connection.try_lock()
        {
            // The connection may be half-open. Other calls on it can still complete.
            *connection = None;
        }
        response.ok_or(Unavailable)
    }

    async fn connect(&self) -> Result<MultiplexedConnection, RedisError> {
        let mut connection = self.connection.lock().await;
        if let Some(connection) = &*connection {
            return Ok(connection.clone());
        }
        // `CALL_TIME` limits the whole call.
        let config =
            AsyncConnectionConfig::new().set_connection_timeout(None).set_response_timeout(None);
        let client = &self.client;
        let mut opened = client.get_multiplexed_async_connection_with_config(&config).await?;
        // A server that hangs still accepts connections.
        redis::cmd("HELLO").exec_async(&mut opened).await?;
        Ok(connection.insert(opened).clone())
    }
}

#[cfg(test)]
mod tests {
    use std::sync::LazyLock;

    use everlock_testkit::{RedisCluster, SETTLED, eventually};

    use super::*;

    static SCRIPT: LazyLock<Script> = LazyLock::new(|| Script::new("return 1"));

    #[tokio::test]
    async fn calls_to_a_node_that_hangs_do_not_pile_up_and_delay_no_one() {
        const CALLS: usize = 100;
        let servers = RedisCluster::start(3);
        let store = Store::new(&servers.urls(), &NodeTls::default()).unwrap();
        let call = async || {
            let responses: Vec<u8> = store.call(SCRIPT.prepare_invoke()).await.unwrap();
            responses.len()
        };
        assert_eq!(call().await, 3);
        let tasks = tokio::runtime::Handle::current().metrics();
        let before = tasks.num_alive_tasks();
        servers.pause(0);
        let in_time = timeout(2 * SETTLED, async {
            for _ in 0..CALLS {
                assert_eq!(call().await, 2);
            }
        });
        assert!(in_time.await.is_ok(), "each call waits for a node that hangs");
        let ended = eventually(SETTLED, async || tasks.num_alive_tasks() <= before);
        assert!(ended.await, "{} tasks, {before} before", tasks.num_alive_tasks());
        servers.resume(0);
        let back = eventually(SETTLED, async || call().await == 3);
        assert!(back.await, "the node is used again");
    }
}
