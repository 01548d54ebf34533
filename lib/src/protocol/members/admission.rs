//! Whether a server may be a node of this cluster.
//!
//! Clients check that on each new connection, and every few seconds after that, from the server's own
//! answers and its marker. An unsuitable server is refused. One that may have lost data is guarded.
//!
//! An admitted node may still not vote: [`marker`](super::marker) lists all reasons.

use super::marker::{ClusterInfo, DataLoss, Marked, MarkerCommand, MarkerState, NotVoting};
use crate::protocol::vote::Fault;
use crate::time::WallTime;

/// The problem of a server that may be the primary soon, or whose address may lead to it soon.
pub const IS_REPLICA: &str =
    "it is a replica: give the address of its primary, or wait for the end of a failover";

/// The problem of a server whose failover may change nothing that a client can see.
pub(crate) const UNCHECKED_REPLICA: &str = "it has a replica, but its INFO response has no replication id, so a \
    failover could go unnoticed and give a lock a second holder: use a server without a replica, or three servers. \
    If you have tested a failover as in docs/reference/redis.md#testing-a-failover, add replica=unchecked to the URL";

/// A server's description of itself.
#[derive(Clone, Debug, PartialEq, Eq, Default)]
#[allow(clippy::struct_excessive_bools, reason = "they are independent")]
pub struct ServerFacts {
    /// The random id of this run of the server.
    pub run_id: String,
    /// The server's version.
    pub version: String,
    /// `redis`, `valkey` or the like.
    pub product: String,
    /// Whether it replicates another server.
    pub replica: bool,
    /// Whether it runs in cluster mode.
    pub cluster_mode: bool,
    /// How long it has run, in whole seconds, rounded down.
    pub uptime_secs: u64,
    /// The eviction policy; `None` if it can't be read.
    pub eviction: Option<String>,
    /// Whether it writes everything to disk before it answers, and has loaded all of that at its start; `None` if that
    /// can't be read.
    pub durable: Option<bool>,
    /// Whether it has an append-only file, however often it syncs that.
    pub appends: bool,
    /// How many replicas it has.
    pub replicas: u64,
    /// Whether it was a replica once, in this run or an earlier one.
    pub promoted: bool,
}

impl ServerFacts {
    /// The facts as they count for one slot of the server. Its data may have come from another server at any time, like
    /// those of a former replica.
    pub(crate) fn of_slot(&self) -> Self {
        Self { cluster_mode: false, promoted: true, ..self.clone() }
    }

    /// Whether all writes that this server has confirmed survive a restart.
    pub fn survives_restart(&self) -> bool {
        self.durable == Some(true) && !self.promoted
    }

    /// The eviction policy, if the server may evict locks when its memory is full. With each policy but
    /// `noeviction` it may: locks have an expiry, so the `volatile-` policies evict them, too.
    pub fn evicts(&self) -> Option<&str> {
        self.eviction.as_deref().filter(|policy| *policy != "noeviction")
    }

    /// The eviction policy, if the server may also evict keys that never expire, such as its marker.
    pub fn evicts_any_key(&self) -> Option<&str> {
        self.evicts().filter(|policy| !policy.starts_with("volatile-"))
    }

    /// Problems that an operator should know of, but that don't stop the server from being a node.
    pub fn warnings(&self) -> Vec<String> {
        let eviction = match &self.eviction {
            Some(_) => self.evicts().map(|policy| {
                let holders = self.evicts_any_key().map_or("", |_| "holders, ");
                format!(
                    "maxmemory-policy is {policy}: each eviction and each restart is a loss of data; \
                     a full server grants no locks, and may lose {holders}revocations and minimum holds; \
                     noeviction avoids that"
                )
            }),
            None => Some("maxmemory-policy can't be read: it should be noeviction".to_owned()),
        };
        let replicas = (self.replicas > 0).then(|| {
            let replicas = self.replicas;
            format!("{replicas} replica(s) follow this node: a failover or a restart may lose its latest locks")
        });
        eviction.into_iter().chain(replicas).collect()
    }

    /// Why `aof=trusted` in the server's URL has no effect, if its persistence is the reason.
    pub const fn aof_warning(&self) -> Option<&'static str> {
        match self.durable {
            Some(true) => None,
            Some(false) => Some(
                "the URL has aof=trusted, but not every write is fsynced, so a restart counts as a loss of data: \
                 set `appendonly yes` and `appendfsync always` in redis.conf, or remove that parameter",
            ),
            None => Some(
                "the URL has aof=trusted, but persistence can't be read, so a restart counts as a loss of data: \
                 allow CONFIG GET, or remove that parameter",
            ),
        }
    }
}

/// Whether a server is used as a node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Admission {
    /// It is used. It may still be guarded, so that it does not vote yet.
    Admitted(ClusterInfo),
    /// It was not initialised, and no cluster is known that it could belong to.
    Uninitialised,
    /// It can't be a node of this cluster, for this reason.
    Refused(String),
    /// It did not answer.
    Unreachable(Fault),
}

impl Admission {
    /// The cluster of a server that is used.
    pub(crate) const fn cluster(&self) -> Option<&ClusterInfo> {
        match self {
            Self::Admitted(cluster) => Some(cluster),
            _ => None,
        }
    }
}

/// Why a server can't be a node, independent of its marker. `None` if it can.
///
/// Eviction matters even if the server has no memory limit now: one may be set at any time.
pub(crate) fn unfit(facts: &ServerFacts, allow_eviction: bool) -> Option<String> {
    let problem = if facts.run_id.is_empty() {
        "its INFO response has no run id, or a fixed one such as 0, so a restart or a failover could \
         not be noticed: use a server that reports a random one, such as Redis or Valkey"
    } else if facts.replica {
        IS_REPLICA
    } else if facts.cluster_mode {
        "it runs in cluster mode: give its Redis Cluster as the only node, with redis+cluster://"
    } else {
        let policy = facts.evicts_any_key().filter(|_| !allow_eviction)?;
        return Some(format!(
            "maxmemory-policy is {policy}, which may evict any key: set noeviction or volatile-lru; a \
             single server can keep its policy if all URLs have the parameter init, as in redis://HOST?init=30s"
        ));
    };
    Some(problem.to_owned())
}

/// Why a client with `init` in its URL can't use a server that may evict any key. `None` if it can: an evicted marker
/// then looks like a flush.
pub(crate) fn unfit_as_cache(
    facts: &ServerFacts,
    state: &Marked,
    stores_identities: bool,
) -> Option<String> {
    let policy = facts.evicts_any_key()?;
    let problem = if stores_identities {
        "which may evict deleted API keys and usage: set noeviction or volatile-lru, or use no API keys"
    } else {
        state.stored.as_ref().filter(|it| it.marker.nonce.is_none() && !it.has_reclaims())?;
        "which needs format 4: set volatile-lru, at least until `everlock cluster upgrade` has run"
    };
    Some(format!("maxmemory-policy is {policy}, {problem}"))
}

/// Why a client that does not allow eviction can't use a server that may evict locks. `None` if it can.
/// `is_counted` says whether the server reports its evictions.
pub(crate) fn unfit_by_eviction(
    facts: &ServerFacts,
    state: &Marked,
    is_counted: bool,
) -> Option<String> {
    if facts.eviction.is_none() && !is_counted {
        let problem = "its INFO response has neither its eviction policy nor its evictions, so an \
                       evicted lock could not be noticed: use a server that reports them, or allow \
                       eviction if you know that it never evicts";
        return Some(problem.to_owned());
    }
    if let Some(policy) = facts.evicts().filter(|_| !is_counted) {
        return Some(format!(
            "maxmemory-policy is {policy}, and its INFO response does not count evictions: set \
             noeviction, or allow eviction"
        ));
    }
    let is_allowed = state.recovery()?.evictions.allowed_until > state.time;
    let problem = "it has evicted keys, which other clients allow: allow eviction here too, or stop \
                   those clients and wait for three minutes";
    (is_allowed && state.stored.as_ref()?.has_evicted(&state.run)).then(|| problem.to_owned())
}

/// Decides whether a server is used, by its marker. `known` is the client's cluster, if a quorum of nodes
/// has named it, and `nodes` the number of nodes that the client was given.
///
/// If a command is returned, it must be executed before the server is used. It guards a node that may have
/// lost data.
pub fn admit(
    facts: &ServerFacts,
    state: &MarkerState,
    known: Option<&ClusterInfo>,
    nodes: usize,
    nodes_time: Option<WallTime>,
) -> (Admission, Option<MarkerCommand>) {
    let (admission, loss) = admit_marked(facts, &state.clone().into(), known, nodes, nodes_time);
    (admission, loss.map(MarkerCommand::Guard))
}

/// Like [`admit`], for a stored marker.
pub(crate) fn admit_marked(
    facts: &ServerFacts,
    state: &Marked,
    known: Option<&ClusterInfo>,
    nodes: usize,
    nodes_time: Option<WallTime>,
) -> (Admission, Option<DataLoss>) {
    // A server with a replica does not count as durable: the replica gets the marker, and if it is restarted as the
    // primary, it must not take that for a mere restart. Nor does a server that may evict keys, because a restart
    // resets the number of evictions.
    let may_evict =
        state.run.statistics.is_some_and(|it| !it.is_allowed && it.may_evict == Some(true));
    let durable = facts.survives_restart() && facts.replicas == 0 && !may_evict;
    let guard = |cluster: &ClusterInfo| {
        // The start of the server is of no use: the server from which it has its data may have granted locks long after
        // that.
        let loss = DataLoss { cluster: cluster.clone(), started: None, durable, nodes_time };
        (Admission::Admitted(cluster.clone()), Some(loss))
    };
    let Some(marker) = state.marker() else {
        return known.map_or((Admission::Uninitialised, None), guard);
    };
    if let Some(problem) = mismatch(&marker.cluster, known, nodes) {
        return (Admission::Refused(problem), None);
    }
    match state.not_voting() {
        Some(NotVoting::Prepared) => (Admission::Uninitialised, None),
        None | Some(NotVoting::Guarded(_)) if marker.durable == durable => {
            (Admission::Admitted(marker.cluster.clone()), None)
        }
        _ => guard(&marker.cluster),
    }
}

/// Returns a loss of data that must be recorded first, if a durable server has restarted and may have started from old
/// data.
///
/// The `loss` of [`admit_marked`] alone would only adopt the new run id. If it is recorded after this one, it only
/// notes that the server is durable from now on. So whether the append-only file was rewritten decides about this
/// restart, and not about the next one.
pub(crate) fn untrusted_restart(
    loss: &DataLoss,
    state: &Marked,
    may_have_old_data: bool,
) -> Option<DataLoss> {
    let is_new_run = state.marker().is_some_and(|marker| marker.run_id != *state.run.id);
    (loss.durable && is_new_run && may_have_old_data)
        .then(|| DataLoss { durable: false, ..loss.clone() })
}

/// Why a node of `cluster` can't be a node of this client. `None` if it can.
pub(crate) fn mismatch(
    cluster: &ClusterInfo,
    known: Option<&ClusterInfo>,
    configured_nodes: usize,
) -> Option<String> {
    let ClusterInfo { id, nodes, max_lease } = cluster;
    match known {
        Some(known) if known.id != *id => {
            Some(format!("it belongs to cluster {id}, the other nodes to {}", known.id))
        }
        Some(known) if known.max_lease != *max_lease => Some(format!(
            "its maximum lease is {} ms, that of the other nodes {} ms",
            max_lease.as_millis(),
            known.max_lease.as_millis()
        )),
        _ if *nodes < configured_nodes => Some(format!(
            "its cluster has {nodes} {}, but {configured_nodes} are configured: give only the nodes of that cluster. \
             To add servers, stop all clients, and run `everlock cluster move --node OLD --to NEW`; a server that \
             stays needs another ?prefix= in NEW",
            if *nodes == 1 { "node" } else { "nodes" }
        )),
        _ if *nodes != configured_nodes => Some(format!(
            "its cluster has {nodes} nodes, but {configured_nodes} are configured: every client must \
             be given all nodes of the cluster"
        )),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn facts(eviction: Option<&str>) -> ServerFacts {
        ServerFacts {
            run_id: "run".into(),
            eviction: eviction.map(Into::into),
            ..ServerFacts::default()
        }
    }

    #[test]
    fn policies_that_evict_any_key_must_be_allowed() {
        for policy in [
            "allkeys-lru",
            "allkeys-lfu",
            "allkeys-random",
            "allkeys-lrm",
            "volatile-lru",
            "volatile-lfu",
            "volatile-random",
            "volatile-ttl",
        ] {
            let facts = facts(Some(policy));
            assert_eq!(unfit(&facts, false).is_none(), policy.starts_with("volatile"));
            let names_both = |it: String| it.contains(policy) && it.contains("noeviction");
            assert!(unfit(&facts, false).is_none_or(names_both));
            assert_eq!(unfit(&facts, true), None);
            assert!(facts.warnings()[0].contains(policy), "allowed, with a warning");
        }
        assert_eq!(unfit(&facts(Some("noeviction")), false), None);
        // If it can't be read, the operator gets a warning.
        assert_eq!(unfit(&facts(None), false), None);
        assert!(facts(None).warnings()[0].contains("noeviction"));
    }

    #[test]
    fn a_server_that_hides_its_run_id_or_its_evictions_is_unfit() {
        let volatile = facts(Some("volatile-lru"));
        let empty = MarkerState { time: WallTime::default(), run_id: "run".into(), marker: None };
        let problem = |is_counted| unfit_by_eviction(&volatile, &empty.clone().into(), is_counted);
        assert_eq!(problem(true), None);
        assert!(problem(false).unwrap().contains("does not count evictions"));
        assert!(unfit(&ServerFacts::default(), true).unwrap().contains("no run id"));
    }

    #[test]
    fn replicas_are_unfit_even_if_eviction_is_allowed() {
        let replica = ServerFacts { replica: true, ..facts(Some("allkeys-lru")) };
        assert!(unfit(&replica, true).unwrap().contains("replica"));
    }
}
