//! Real servers, their clients, and the locks on them.

use everlock::NodeTls;
use everlock::cluster::{Cluster, InitOptions, Limits};
use everlock_testkit::TlsFiles;

use super::prelude::*;

pub(crate) const MAX_LEASE: Duration = Duration::from_mins(2);
/// A recovered node must be used within this time.
pub(crate) const BACK: Duration = Duration::from_secs(2);

/// Servers that are initialised, and a client.
pub(crate) async fn real(nodes: usize) -> (RedisCluster, Redlock) {
    let cluster = RedisCluster::start(nodes);
    let client = client(&cluster, MAX_LEASE).await;
    (cluster, client)
}

/// Like [`real`], with a node timeout that allows for many clients on a busy machine.
pub(crate) async fn real_for_a_crowd(nodes: usize) -> (RedisCluster, Redlock) {
    let cluster = RedisCluster::start(nodes);
    let client = client_in_a_crowd(&cluster).await;
    (cluster, client)
}

/// Like [`client`], with the node timeout of [`real_for_a_crowd`].
pub(crate) async fn client_in_a_crowd(cluster: &RedisCluster) -> Redlock {
    let builder = builder(cluster).node_timeout(SLOW_STEP).initialise_new(Some(MAX_LEASE));
    builder.connect().await.unwrap()
}

/// A client's configuration for these servers.
pub(crate) fn builder(cluster: &RedisCluster) -> RedlockBuilder {
    bare().node_urls(cluster.urls())
}

/// A client of these servers, which are initialised if they were not.
pub(crate) async fn client(cluster: &RedisCluster, max_lease: Duration) -> Redlock {
    let builder = builder(cluster).initialise_new(Some(max_lease));
    builder.connect().await.unwrap()
}

/// The options for a new cluster of this format.
pub(crate) fn with_format(format: u32, max_lease: Duration) -> InitOptions {
    new_servers().format(format).limits(Limits::new().max_lease(max_lease))
}

/// Gives an initialised server the marker of format 2 that has the same cluster, times and clocks.
pub(crate) fn give_format_2(server: &RedisServer, prefix: &str) {
    let key = format!("{prefix}everlock~marker");
    let marker = server.get(&key).unwrap();
    let mut words: Vec<_> = marker.split(' ').collect();
    (words[0], words[2]) = ("2", words[13]);
    server.command(&["SET", &key, &words[..13].join(" ")]);
}

/// A proxy in front of each server, and a client that connects to the proxies.
pub(crate) async fn behind_proxies(
    cluster: &RedisCluster,
    max_lease: Duration,
) -> (Vec<FaultProxy>, Redlock) {
    let proxies = join_all(cluster.servers().iter().map(FaultProxy::in_front_of)).await;
    let urls = proxies.iter().zip(cluster.servers()).map(|(it, server)| it.url() + server.trust());
    let builder = bare().node_urls(urls);
    let client = builder.initialise_new(Some(max_lease)).connect().await;
    (proxies, client.unwrap())
}

/// The operator's view of these servers.
pub(crate) fn operator<U: Into<String>>(urls: impl IntoIterator<Item = U>) -> Cluster {
    Redlock::builder().node_urls(urls).cluster().unwrap()
}

/// The error of a client that can't connect to these URLs.
pub(crate) async fn refusal<U: Into<String>>(urls: impl IntoIterator<Item = U>) -> ConfigError {
    let connected = Redlock::builder().node_urls(urls).connect().await;
    connected.expect_err("the client must be refused")
}

/// Acquires, extends and releases a lock. None of them may fail or hang.
pub(crate) async fn full_turn(client: &Redlock, resource: &str) {
    let turn = async {
        let grant = client.acquire(resource, once()).await.unwrap();
        client.extend(&grant, SECOND).await.unwrap();
        client.release(&grant).await.unwrap();
    };
    timeout(SLOW_STEP, turn).await.expect("no request hangs");
}

/// The number of nodes that don't vote.
pub(crate) async fn missing_votes(client: &Redlock) -> usize {
    let votes = client.readiness().await.nodes;
    votes.iter().filter(|(_, vote)| *vote != Vote::Pong).count()
}

/// Waits until all nodes vote. Returns whether they do in time.
pub(crate) async fn all_vote(client: &Redlock, within: Duration) -> bool {
    eventually(within, async || missing_votes(client).await == 0).await
}

/// The faults of nodes 0 and 1. No node may report that the lock is held.
#[track_caller]
pub(crate) fn faults(error: &Error) -> [Fault; 2] {
    assert!(matches!(error, Error::Unavailable { .. }), "{error}");
    let report = error.report().unwrap();
    let held = |(_, vote): &(NodeId, Option<Vote>)| matches!(vote, Some(Vote::Held { .. }));
    assert!(!report.nodes.iter().any(held), "{report}");
    [0, 1].map(|node| match &report.nodes[node].1 {
        Some(Vote::Failed(fault)) => fault.clone(),
        other => panic!("node {node} has no fault but {other:?}: {report}"),
    })
}

/// Waits until all servers have the lock of this grant.
pub(crate) async fn held_everywhere(cluster: &RedisCluster, grant: &Grant) {
    let (key, owner) = (grant.resource().as_str(), grant.owner().as_str());
    let held = async || cluster.count(key, owner) == cluster.len();
    assert!(eventually(SETTLED, held).await, "{:?}", cluster.get(key));
}

/// The keys of locks and of their queues on one server, without tokens and the marker. A server that is down
/// has none.
pub(crate) fn locks_on(server: &RedisServer) -> Vec<String> {
    let mut keys = server.pid().map_or_default(|_| server.keys());
    keys.retain(|key| !key.contains('~') || key.contains("~queue") || key.contains("~beats"));
    keys
}

/// The keys of locks on all servers.
pub(crate) fn locks_left(cluster: &RedisCluster) -> Vec<String> {
    cluster.servers().iter().flat_map(locks_on).collect()
}

/// Waits until no lock is left on any server.
pub(crate) async fn nothing_left(cluster: &RedisCluster) {
    let cleared = eventually(SLOW_STEP, async || locks_left(cluster).is_empty());
    assert!(cleared.await, "{:?}", locks_left(cluster));
}

/// Servers with TLS. `clients` says whether clients need a certificate.
pub(crate) fn with_tls(nodes: usize, files: &TlsFiles, clients: &str) -> RedisCluster {
    RedisCluster::start_with(nodes, |_, server| {
        let server = server.tls(&files.certificate(), &files.key(), &files.ca());
        server.config("tls-auth-clients", clients)
    })
}

pub(crate) fn trusting(files: &TlsFiles) -> NodeTls {
    NodeTls::default().ca(std::fs::read(files.ca()).unwrap())
}

/// Checks that a client with this configuration can use all servers.
pub(crate) async fn works(builder: RedlockBuilder, cluster: &RedisCluster) {
    let builder = builder.global_prefix("").initialise_new(Some(MAX_LEASE));
    let client = builder.connect().await.unwrap();
    let grant = client.acquire("r", once()).await.unwrap();
    held_everywhere(cluster, &grant).await;
    client.extend(&grant, SECOND).await.unwrap();
    client.release(&grant).await.unwrap();
    nothing_left(cluster).await;
}

/// Whether a client listens for releases of the lock `r` on this server.
pub(crate) fn has_listener(server: &RedisServer) -> bool {
    let channels = server.command(&["PUBSUB", "CHANNELS"]);
    channels.contains("everlock~free:r")
}

/// Waits until clients listen for releases of the lock `r` on this many servers.
pub(crate) async fn listened_for(cluster: &RedisCluster, nodes: usize) -> bool {
    let listening = || cluster.servers().iter().filter(|server| has_listener(server));
    eventually(SETTLED, async || listening().count() == nodes).await
}

/// Checks that a release of one client wakes a waiter of the other.
pub(crate) async fn wakes(holder: &Redlock, waiter: &Redlock, cluster: &RedisCluster) {
    let held = holder.acquire("r", patient()).await.unwrap();
    let waiting = acquiring(waiter, patient());
    assert!(listened_for(cluster, cluster.len()).await);
    // A new subscription causes one more attempt.
    sleep(ms(200)).await;
    holder.release(&held).await.unwrap();
    waiter.release(&woken(waiting).await).await.unwrap();
}

/// How often the server has executed the commands whose names begin like this, also in scripts.
pub(crate) fn calls(server: &RedisServer, name: &str) -> u64 {
    let (info, prefix) = (server.command(&["INFO", "commandstats"]), format!("cmdstat_{name}"));
    let count = |line: &str| {
        line.strip_prefix(&prefix)?.split_once("calls=")?.1.split(',').next()?.parse::<u64>().ok()
    };
    info.lines().filter_map(count).sum()
}
