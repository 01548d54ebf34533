//! The state that all nodes of one client share.
//!
//! Invariant: the client's cluster is the one that a quorum of its nodes named last. The first node to answer may
//! belong to another cluster, and its grants must not count together with those of the others.

use std::sync::atomic::AtomicBool;
use std::sync::{Arc, Weak};

use parking_lot::Mutex;

use crate::clock::WallTime;
use crate::config::scope::Sign;
use crate::environment::Environment;
use crate::protocol::members::generation::SeenGenerations;
use crate::protocol::members::marker::change::Change;
use crate::protocol::members::marker::{ClusterInfo, StoredMarker};
use crate::protocol::members::moving::Retirement;
use crate::protocol::members::settings::ClusterSettings;
use crate::protocol::token::TokenClock;
use crate::protocol::vote::majority;

/// Shared by all nodes of one client.
pub(crate) struct ClientContext {
    pub(super) environment: Arc<Environment>,
    /// Exists as long as the client.
    tokens: Weak<Mutex<TokenClock>>,
    /// It changes only if the nodes are initialised again.
    cluster: Mutex<Option<Arc<Named>>>,
    /// That of the client's cluster.
    retirement: Mutex<Retirement>,
    servers: Mutex<Vec<ConnectedServer>>,
    /// The highest generations, if the client has several nodes.
    generations: Mutex<SeenGenerations>,
    /// Whether the client has warned that its short pause does not outlast an old primary.
    pub(super) has_warned_of_old_primary: AtomicBool,
}

/// The server that a node's connection leads to.
#[derive(Clone, Default)]
struct ConnectedServer {
    run_id: Option<String>,
    named: Option<Named>,
}

/// The cluster that a marker names.
#[derive(Clone, PartialEq, Eq)]
pub(super) struct Named {
    pub(super) cluster: ClusterInfo,
    pub(super) settings: ClusterSettings,
}

impl ClientContext {
    pub(crate) fn new(
        nodes: usize,
        environment: &Arc<Environment>,
        tokens: &Arc<Mutex<TokenClock>>,
    ) -> Arc<Self> {
        Arc::new(Self {
            environment: Arc::clone(environment),
            tokens: Arc::downgrade(tokens),
            cluster: Mutex::default(),
            retirement: Mutex::default(),
            servers: Mutex::new(vec![ConnectedServer::default(); nodes]),
            generations: Mutex::default(),
            has_warned_of_old_primary: AtomicBool::new(false),
        })
    }

    /// The number of nodes that the client was given.
    pub(super) fn nodes(&self) -> usize {
        self.servers.lock().len()
    }

    /// The client's cluster, once a quorum of nodes has named it.
    pub(super) fn cluster(&self) -> Option<Arc<Named>> {
        self.cluster.lock().clone()
    }

    /// The sign that a node must not have. It only concerns a client that has never had a quorum, so a running client
    /// loses no lock to it. The sign is on a majority of the nodes, so the others are no quorum.
    pub(super) fn sign(&self) -> Option<&Sign> {
        self.environment.sign.as_deref().filter(|_| self.cluster.lock().is_none())
    }

    /// Notes the generations in the marker of one of several nodes. If this client has seen a successor of that server,
    /// returns the change that tells the server so. It then counts only after a rebuild or its wait.
    pub(super) fn note_generations(&self, stored: &StoredMarker) -> Option<Change> {
        let cluster = &stored.marker.cluster;
        self.cluster().filter(|own| own.cluster == *cluster && cluster.nodes > 1)?;
        let known = self.generations.lock().note(&cluster.id, stored.generations()?)?;
        Some(Change::Announce { known, settings: stored.settings()?.clone(), were_lost: false })
    }

    /// The median of the nodes' clocks, if it is known.
    pub(super) fn nodes_time(&self) -> Option<WallTime> {
        let tokens = self.tokens.upgrade()?;
        let tokens = tokens.lock();
        tokens.nodes_time(self.environment.clock.now())
    }

    /// Whether the client was dropped. Then only its clean-up is left.
    pub(super) fn is_dropped(&self) -> bool {
        self.tokens.strong_count() == 0
    }

    /// Notes the cluster that a node's server belongs to, by its marker.
    pub(super) fn set_cluster(&self, node: usize, stored: Option<&StoredMarker>) {
        let mut servers = self.servers.lock();
        let nodes = servers.len();
        let stored =
            stored.filter(|it| it.marker.nonce.is_none() && it.marker.cluster.nodes == nodes);
        servers[node].named = stored.and_then(|stored| {
            Some(Named {
                cluster: stored.marker.cluster.clone(),
                settings: stored.settings()?.clone(),
            })
        });
        let Some(cluster) = stored.map(|stored| &stored.marker.cluster) else { return };
        let mut own = self.cluster.lock();
        let is_same = |named: &&Named| named.cluster == *cluster;
        let before = own.as_deref().filter(is_same);
        let named = servers.iter().filter_map(|server| server.named.as_ref()).filter(is_same);
        if before.is_some() || named.clone().count() >= majority(nodes) {
            if before.is_none() {
                *self.retirement.lock() = Retirement::default();
            }
            let newest = named.chain(before).max_by_key(|named| &named.settings).cloned();
            self.environment.note_settings(newest.as_ref().map(|named| &named.settings));
            *own = newest.map(Arc::new);
        }
    }

    /// Notes why the marker of a node was refused.
    pub(super) fn note_refusal(&self, node: usize, problem: &str) {
        self.retirement.lock().note(node, problem);
    }

    /// The problem of a server that has lost its retirement: it is empty, or has a marker from before the move. An
    /// operator's commands may use it.
    pub(super) fn forgotten_move(&self, stored: Option<&StoredMarker>) -> Option<&'static str> {
        let (nodes, own) = (self.nodes(), self.cluster());
        let is_own = |it: &StoredMarker| own.is_some_and(|own| own.cluster == it.marker.cluster);
        let problem = self.retirement.lock().problem(nodes);
        problem.filter(|_| !self.is_dropped() && stored.is_none_or(is_own))
    }

    /// Notes the server that a node's connection leads to. Returns a problem if another node has it already.
    pub(super) fn register_run_id(&self, node: usize, run_id: &str) -> Option<String> {
        let mut servers = self.servers.lock();
        let other = servers.iter().position(|server| server.run_id.as_deref() == Some(run_id));
        if let Some(other) = other.filter(|other| *other != node) {
            return Some(format!("it is the same server as node {}", other + 1));
        }
        servers[node].run_id = Some(run_id.to_owned());
        None
    }

    /// Forgets a node's server. The next connection may lead to another one.
    pub(super) fn disconnected(&self, node: usize) {
        self.servers.lock()[node] = ConnectedServer::default();
    }
}
