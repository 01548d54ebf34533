//! Runs scripts on the Redis nodes, for deleted API keys and usage. It has its own connections.
//!
//! A node's server may change. So a connection is replaced after each error, and whenever the lock client has
//! connected anew: a replaced primary may still answer.
//!
//! [`Store`] has all nodes, and each [`Node`] has its connection. The last functions wait for the replicas of a node.
//!
//! Invariant: once the first attempt to connect is over, each call to a node ends within a few seconds. While a node
//! does not respond, one attempt at a time tries to connect, and all other calls get an error at once. So calls to a
//! node that hangs don't pile up. An attempt that waits for DNS goes on without its caller, and serves the next call.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use everlock::internal::mistakes::unknown_authority;
use everlock::internal::{DataNode, majority};
use redis::aio::MultiplexedConnection;
use redis::{FromRedisValue, InfoDict, RedisError, RedisResult};
use tokio::sync::{Mutex, Notify, OnceCell, mpsc, watch};
use tokio::time::timeout;

use super::script::Call;
use crate::problem::OF_UNKNOWN_AUTHORITY;

/// The time to connect to a node and to get its response: three node timeouts, within these bounds.
const CALL_TIME: (Duration, Duration) = (Duration::from_secs(1), Duration::from_secs(3));
/// How long to wait for the other nodes after a majority has responded.
const GRACE: Duration = Duration::from_millis(250);
const OF_HANDSHAKE: &str = "Redis failed the TLS handshake with the proxy: `everlock cluster status` with the \
                            proxy's certificates shows an operator the details";

/// The node did not respond in time, or no majority did. The command may have been executed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Unavailable;

/// The servers that have not confirmed a write. It may have been executed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Unconfirmed {
    ByNodes,
    ByReplicas,
}

/// All nodes. Without nodes, nothing is stored. Clones share the connections.
#[derive(Clone)]
pub(crate) struct Store {
    nodes: Arc<[Arc<Node>]>,
    losses: watch::Sender<()>,
}

impl Store {
    /// Creates a store on these nodes. It connects at the first call.
    pub(crate) fn new(nodes: Vec<DataNode>) -> Self {
        let open = |data| {
            Arc::new(Node {
                data,
                connection: Arc::default(),
                first_attempt: OnceCell::new(),
                is_down: AtomicBool::new(false),
                certificate_problem: parking_lot::Mutex::default(),
                was_incomplete: Notify::new(),
            })
        };
        Self { nodes: nodes.into_iter().map(open).collect(), losses: watch::Sender::new(()) }
    }

    pub(super) fn nodes(&self) -> &[Arc<Node>] {
        &self.nodes
    }

    /// The message for clients if a node can't be used because of its certificate, or of the proxy's.
    pub(super) fn certificate_problem(&self) -> Option<&'static str> {
        self.nodes.iter().find_map(|node| *node.certificate_problem.lock())
    }

    /// Numbers that change when the lock client notices that a node may have lost data. This sends no command.
    pub(super) fn epochs(&self) -> Vec<[u64; 2]> {
        self.nodes.iter().map(|node| [node.data.sessions(), node.data.epoch()]).collect()
    }

    /// Reports that a node has another server or other data than before.
    pub(super) fn note_loss(&self) {
        self.losses.send_replace(());
    }

    /// Changes with each [`Store::note_loss`].
    pub(super) fn losses(&self) -> watch::Receiver<()> {
        self.losses.subscribe()
    }

    /// Like [`Store::call`], for a write that a failover must not lose. No other node could restore the data of a
    /// single one, so its replicas must have the write, too.
    pub(super) async fn write(&self, script: Call) -> Result<(), Unconfirmed> {
        match &*self.nodes {
            [node] => node.write_replicated(&script).await,
            _ => {
                self.call::<u8>(script).await.map(drop).map_err(|Unavailable| Unconfirmed::ByNodes)
            }
        }
    }

    /// Runs a script on all nodes, and returns the responses of at least a majority. If the future is
    /// dropped, the nodes still execute the script.
    pub(super) async fn call<T: FromRedisValue + Send + 'static>(
        &self,
        script: Call,
    ) -> Result<Vec<T>, Unavailable> {
        if self.nodes.is_empty() {
            return Ok(Vec::new());
        }
        let script = Arc::new(script);
        let (sender, mut responses) = mpsc::channel(self.nodes.len());
        for node in &*self.nodes {
            let (node, script, sender) = (Arc::clone(node), Arc::clone(&script), sender.clone());
            tokio::spawn(async move {
                if let Ok(response) = node.call(&script).await {
                    let _ = sender.send(response).await;
                }
            });
        }
        drop(sender);
        let mut received = Vec::new();
        while received.len() < majority(self.nodes.len()) {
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

#[cfg(test)]
impl Store {
    pub(super) async fn at(urls: &[String]) -> Self {
        use everlock::internal::prelude::*;

        let cluster = everlock::Redlock::builder().node_urls(urls).cluster().unwrap();
        Self::new(cluster.data_nodes().await.unwrap())
    }
}

/// One node.
pub(super) struct Node {
    data: DataNode,
    /// With the number of the lock client's sessions when it was opened.
    connection: Arc<Mutex<Option<(u64, MultiplexedConnection)>>>,
    /// Whether the first attempt to connect has succeeded.
    first_attempt: OnceCell<bool>,
    /// Whether the last call failed.
    is_down: AtomicBool,
    /// The message for clients if the last attempt to connect has failed because of a certificate.
    certificate_problem: parking_lot::Mutex<Option<&'static str>>,
    /// Notified when the node has got the deleted API keys again. It may lack other data, too.
    pub(super) was_incomplete: Notify,
}

impl Node {
    /// Runs a script. It may be executed twice.
    pub(super) async fn call<T: FromRedisValue>(&self, script: &Call) -> Result<T, Unavailable> {
        self.run(|mut connection| async move { script.run(&self.data, &mut connection).await })
            .await
    }

    /// Like [`Node::call`], and also returns the [`history`] of the server that has run the script.
    pub(super) async fn call_with_history<T: FromRedisValue>(
        &self,
        script: &Call,
    ) -> Result<(T, String), Unavailable> {
        let called = self.run(|mut connection| async move {
            let response = script.run(&self.data, &mut connection).await?;
            // Some servers don't allow INFO in scripts, and Redis 6.2 takes one section at a time.
            let mut info = redis::pipe();
            info.cmd("INFO").arg("server").cmd("INFO").arg("replication");
            let (server, replication) = info.query_async(&mut connection).await?;
            Ok((response, history(&server, &replication)))
        });
        let (response, history) = called.await?;
        history.map(|history| (response, history)).ok_or_else(|| self.fail())
    }

    /// Runs a script, and waits for the replicas.
    async fn write_replicated(&self, script: &Call) -> Result<(), Unconfirmed> {
        let confirmed = self.run(|mut connection| async move {
            let () = script.run(&self.data, &mut connection).await?;
            have_all_writes(&self.data, &mut connection).await
        });
        let confirmed = confirmed.await.map_err(|Unavailable| Unconfirmed::ByNodes)?;
        confirmed.then_some(()).ok_or(Unconfirmed::ByReplicas)
    }

    async fn run<T, F: Future<Output = RedisResult<T>>>(
        &self,
        work: impl Fn(MultiplexedConnection) -> F,
    ) -> Result<T, Unavailable> {
        if self.is_down.load(Ordering::Relaxed) && self.connection.try_lock().is_err() {
            // Another caller tries to connect.
            return Err(Unavailable);
        }
        // A command makes only one call, so the first calls wait for slow DNS.
        let connect = async || self.connect().await.is_ok();
        if !self.first_attempt.initialized() && !*self.first_attempt.get_or_init(connect).await {
            return Err(self.fail());
        }
        let called = timeout(self.call_time(), async {
            let (connection, is_new) = self.connect().await?;
            match work(connection).await {
                Err(_) if !is_new => self.disconnect(),
                response => return response,
            }
            work(self.connect().await?.0).await
        });
        let response = called.await.ok().and_then(Result::ok).ok_or_else(|| self.fail())?;
        self.is_down.store(false, Ordering::Relaxed);
        Ok(response)
    }

    fn call_time(&self) -> Duration {
        (3 * self.data.node_timeout()).clamp(CALL_TIME.0, CALL_TIME.1)
    }

    fn fail(&self) -> Unavailable {
        self.is_down.store(true, Ordering::Relaxed);
        self.disconnect();
        Unavailable
    }

    /// The connection may be half-open. Other calls on it can still complete.
    fn disconnect(&self) {
        if let Ok(mut connection) = self.connection.try_lock() {
            *connection = None;
        }
    }

    /// The connection, and whether it was opened now.
    async fn connect(&self) -> RedisResult<(MultiplexedConnection, bool)> {
        let mut connection = Arc::clone(&self.connection).lock_owned().await;
        let sessions = self.data.sessions();
        if let Some((_, open)) = connection.as_ref().filter(|(then, _)| *then == sessions) {
            return Ok((open.clone(), false));
        }
        let (data, time) = (self.data.clone(), self.call_time());
        let attempt = tokio::spawn(DataNode::within(time, async move {
            let mut opened = data.connect().await?;
            // A server that hangs still accepts connections.
            redis::cmd("PING").exec_async(&mut opened).await?;
            *connection = Some((sessions, opened.clone()));
            Ok((opened, true))
        }));
        let timed_out = || Err(io::Error::from(io::ErrorKind::TimedOut).into());
        let opened = attempt.await.ok().flatten().unwrap_or_else(timed_out);
        *self.certificate_problem.lock() = opened.as_ref().err().and_then(certificate_problem);
        opened
    }
}

/// The message for clients if this error of a new connection is about a certificate.
fn certificate_problem(error: &RedisError) -> Option<&'static str> {
    let error = error.to_string();
    let is_of_handshake = ["peer certificate", "fatal alert"].iter().any(|it| error.contains(it));
    let of_authority = unknown_authority(&error).map(|_| OF_UNKNOWN_AUTHORITY);
    of_authority.or_else(|| is_of_handshake.then_some(OF_HANDSHAKE))
}

/// A text that changes whenever the server may have lost data, by a restart or a failover. `None` for a replica.
///
/// The marks on the nodes begin with it, so proxies of 0.10.0 must get the same text.
fn history(server: &InfoDict, replication: &InfoDict) -> Option<String> {
    let field = |name| replication.get::<String>(name).unwrap_or_default();
    // The replication id also changes when the first replica attaches, which loses nothing.
    let was_replica = field("master_replid2").bytes().any(|digit| digit != b'0');
    let promotion = if was_replica { field("master_replid") } else { String::new() };
    server.get::<String>("run_id").filter(|_| field("role") != "slave").map(|run| run + &promotion)
}

// These functions wait until the replicas of a node have its writes, so that no failover loses them.
//
// Invariant: each `WAIT` follows a write on its connection. Newer servers wait only for the connection's own writes,
// and a script that is repeated may write nothing.

/// How long to wait. It is a part of the time for a call.
const WAIT_MILLIS: u64 = 600;
/// The lock client writes this key, too, to see whether a node takes writes. Nothing reads it.
const SCRATCH_KEY: &str = "everlock~ping";
const SCRATCH_MILLIS: u64 = 1_000;

/// Whether all replicas have all that the server has stored so far. Also `true` if it does not allow `WAIT`.
async fn have_all_writes(
    node: &DataNode,
    connection: &mut MultiplexedConnection,
) -> RedisResult<bool> {
    let info: InfoDict = redis::cmd("INFO").query_async(connection).await?;
    // It has become a replica since the write, and may have dropped that.
    if info.get::<String>("role").is_some_and(|role| role != "master") {
        return Ok(false);
    }
    let needed = replicas_needed(&info, node.fails_over());
    if needed == 0 {
        return Ok(true);
    }
    let mut write = redis::cmd("SET");
    write.arg(node.key(SCRATCH_KEY)).arg("").arg("PX").arg(SCRATCH_MILLIS);
    write.exec_async(connection).await?;
    match redis::cmd("WAIT").arg(needed).arg(WAIT_MILLIS).query_async::<u64>(connection).await {
        Err(error) if is_not_allowed(&error) => Ok(true),
        confirmed => Ok(confirmed? >= needed),
    }
}

/// The number of replicas that must confirm. A failover may choose any, also one that the server has disconnected.
fn replicas_needed(info: &InfoDict, fails_over: bool) -> u64 {
    let number = |name| info.get::<u64>(name).unwrap_or(0);
    // The server keeps its backlog for an hour after the last replica has gone. A backup with `redis-cli --rdb` looks
    // the same, so this counts only where failovers are expected.
    let has_fed_one = number("sync_full") + number("sync_partial_ok") > 0;
    let awaits_one = fails_over && has_fed_one && number("repl_backlog_active") == 1;
    number("connected_slaves").max(awaits_one.into())
}

/// Whether `WAIT` is forbidden or missing. Services word that differently. Other errors mean that the server has
/// become a replica meanwhile, or is busy.
fn is_not_allowed(error: &RedisError) -> bool {
    let is_replica = error.detail().is_some_and(|it| it.contains("replica instances"));
    matches!(error.code(), Some("NOPERM" | "ERR")) && !is_replica
}

#[cfg(test)]
mod tests {
    use std::sync::LazyLock;

    use everlock_testkit::{RedisCluster, SETTLED, eventually};

    use super::super::script::{Script, script};
    use super::*;

    static SCRIPT: LazyLock<Script> = LazyLock::new(|| script("return 1"));

    #[tokio::test]
    async fn calls_to_a_node_that_hangs_do_not_pile_up_and_delay_no_one() {
        const CALLS: usize = 100;
        let servers = RedisCluster::start(3);
        let store = Store::at(&servers.urls()).await;
        let call = async || {
            let responses: Vec<u8> = store.call(SCRIPT.call()).await.unwrap();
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
