//! Says in plain words what a deployment survives, and what to change. It does no I/O.

use std::collections::BTreeMap;
use std::time::Duration;

use everlock::internal::majority;
use everlock::internal::mistakes::url_with;
use serde::Serialize;

use super::{no_wait, shortened};
use crate::settings::shown;

/// Clients need a quarter of the recovery wait, within these bounds, to notice that a server was replaced.
const DISCOVERY: (Duration, Duration) = (Duration::from_secs(5), Duration::from_secs(15));
/// With reclaims, clients need this time to notice that a server was replaced.
const SHORT_DISCOVERY: Duration = Duration::from_secs(2);
/// A longer pause is worth a hint.
const LONG_PAUSE: Duration = Duration::from_mins(2);
/// The most moves that are listed. The next run lists the rest.
const LISTED_MOVES: usize = 8;

const UPGRADE_NOTE: &str = "so that a planned failover costs seconds and no lock, run `everlock cluster upgrade` \
    once no client of 0.10.0 is left";

/// A node, or a primary of a Redis Cluster.
#[derive(Clone, Default)]
#[allow(clippy::struct_excessive_bools, reason = "they are independent")]
pub(super) struct AssessedServer {
    pub(super) name: String,
    /// `None` if it does not answer.
    pub(super) replicas: Option<u64>,
    /// Whether it votes right after a restart.
    pub(super) keeps_data: bool,
    /// Whether it restarts from an append-only file, and not from a snapshot.
    pub(super) appends: bool,
    /// Whether it has evicted keys, and may go on. It then often has no vote.
    pub(super) evicts: bool,
    /// Whether Sentinels name it.
    pub(super) has_sentinels: bool,
    /// Its URL, unless they do, or that has `failover=fenced`.
    pub(super) unfenced_url: Option<String>,
    /// For how long its address may lead to an old server; `None` if its URL rules that out.
    pub(super) stale_time: Option<Duration>,
    /// By how much its pause is longer if it must outlast such a server.
    pub(super) added_wait: Duration,
    /// Whether DNS or Sentinels can move its address.
    pub(super) has_name: bool,
    /// Whether its URL has `pause`.
    pub(super) has_pause: bool,
    /// Whether it has a replica, or was one.
    pub(super) replicates: bool,
    /// Whether Redis Cluster stops while a slot has no primary; `None` if that is not known.
    pub(super) requires_full_coverage: Option<bool>,
}

impl AssessedServer {
    /// The stale time, if clients would take some losses of data for a change of the server.
    fn outwaited(&self) -> Option<Duration> {
        self.stale_time.filter(|time| !time.is_zero() && (self.has_name || self.replicates))
    }
}

/// A slot that shares its primary with another node of its group.
#[derive(Clone, Debug)]
pub(super) struct Move {
    pub(super) group: usize,
    pub(super) slot: u16,
    pub(super) from: String,
    pub(super) to: String,
}

/// The groups in a Redis Cluster.
#[derive(Clone, Debug, Default)]
pub(super) struct HashSlots {
    pub(super) groups: usize,
    pub(super) group_size: usize,
    /// The number of primaries whose failure each group survives.
    pub(super) tolerated: usize,
    pub(super) moves: Vec<Move>,
}

#[derive(Clone, Default)]
#[allow(clippy::struct_excessive_bools, reason = "they are independent")]
pub(super) struct Deployment {
    pub(super) servers: Vec<AssessedServer>,
    pub(super) slots: Option<HashSlots>,
    pub(super) is_initialised: bool,
    /// Whether it is a single node that has format 4 or 5, or will get it.
    pub(super) has_reclaims: bool,
    /// The same for format 5.
    pub(super) takes_evidence: bool,
    pub(super) max_lease: Duration,
    pub(super) recovery_wait: Duration,
    /// How much longer nodes still wait, because an operator has shortened the recovery wait.
    pub(super) extra_wait: Duration,
    /// How many more nodes vote than a quorum needs, in the worst group. `None` without a quorum.
    pub(super) spare: Option<usize>,
    /// The nodes that don't vote.
    pub(super) missing: usize,
    /// Whether the URL has `init`, and why new clients would refuse the server then.
    pub(super) has_init: bool,
    pub(super) url_problem: Option<String>,
    /// The advice for empty nodes with these URLs.
    pub(super) if_empty: String,
}

/// These methods assess a deployment as a whole.
impl Deployment {
    pub(super) fn assess(&self) -> Assessment {
        let mut said = Assessment::default();
        if !self.is_initialised {
            let by_url = "start a client: Redis has no data of everlock, and the first client with this URL \
                          initialises it";
            said.change.push(if self.has_init { by_url } else { &self.if_empty }.to_owned());
        }
        let tolerated = match (&self.slots, &self.servers[..]) {
            (Some(slots), _) => self.redis_cluster(slots, &mut said),
            (None, [server]) => self.one_node(server, &mut said),
            (None, _) => self.nodes(&mut said),
        };
        said.pauses.extend(shortened(self.extra_wait));
        if self.is_initialised && self.missing > 0 && self.spare == Some(0) {
            let missing = counted(self.missing, "node does", "nodes do");
            let first =
                format!("{missing} not vote, so one more failure stops locks: repair this first");
            said.change.insert(0, first);
        }
        if self.recovery_wait.is_zero() {
            said.change.insert(0, no_wait(self.max_lease));
        }
        if tolerated == 0 && self.pause() > LONG_PAUSE && self.is_initialised {
            let urls =
                ". Clients with another init in their URL don't start after that: write init=30s";
            said.change.push(format!(
                "if no lease is above 30s, shorten the pause: \
                 `everlock cluster set --max-lease 30s`{}",
                if self.servers.len() == 1 { urls } else { "" }
            ));
        }
        if tolerated > 0 {
            said.change.extend(self.shared_hosts(tolerated));
        }
        if let Some(problem) = &self.url_problem {
            // Other advice would build on this URL.
            said.change =
                vec![format!("new clients with this URL get no locks, because {problem}")];
        }
        said
    }

    /// The time without locks after a loss of data that can't be rebuilt.
    fn pause(&self) -> Duration {
        let discovery = (self.recovery_wait / 4).clamp(DISCOVERY.0, DISCOVERY.1);
        let discovery = if self.has_reclaims { SHORT_DISCOVERY } else { discovery };
        let pause = self.recovery_wait + discovery;
        Duration::from_secs(pause.as_secs())
    }

    /// Whether leases can outlast the recovery wait. An empty server has no maximum lease yet.
    fn has_short_wait(&self) -> bool {
        self.is_initialised && self.recovery_wait < self.max_lease
            || self.servers.iter().any(|server| server.has_pause)
    }

    /// The pause that also outlasts an old server, and when it applies.
    fn longer_pause(&self, server: &AssessedServer, condition: &str) -> String {
        format!("for {} if {condition}", shown(self.pause() + server.added_wait))
    }

    /// Each kind of deployment returns the number of servers that may fail.
    fn nodes(&self, said: &mut Assessment) -> usize {
        let (count, pause) = (self.servers.len(), shown(self.pause()));
        let tolerated = count - majority(count).min(count);
        (said.kind, said.summary) = ("nodes", format!("{count} independent nodes"));
        let spare = self.without_evicting(tolerated, said);
        if spare > 0 {
            let nodes = counted(spare, "node", "nodes");
            said.survives.push(format!("the failure of any {nodes}, also with a loss of data"));
        }
        let needed = counted(spare + 1, "node is", "nodes are");
        said.pauses.push(format!("while {needed} down"));
        let volatile = self.servers.iter().filter(|server| !server.keeps_data).count();
        let event = if volatile > tolerated { "restart or lose" } else { "lose" };
        said.pauses
            .push(format!("for {pause} if {} of them {event} their data at once", spare + 1));
        if volatile <= tolerated {
            said.survives.push("a restart of all nodes at once, with all locks".to_owned());
        }
        if tolerated > 0 && volatile > tolerated {
            let in_turn = "holders, in that pause. Restarts in turn cause it, too, unless `everlock cluster repair \
                           --wait 5m` follows each";
            said.ends.push(in_turn.to_owned());
        }
        let movable = self.servers.iter().filter_map(|it| Some((it.outwaited()?, it)));
        if let Some((stale_time, server)) = movable.clone().min_by_key(|(time, _)| *time)
            && movable.count() > tolerated
            && !self.has_short_wait()
        {
            said.pauses.push(self.longer_pause(server, "their addresses may have moved"));
            let limit = old_server_note(stale_time);
            said.needs.push(format!(
                "servers in different zones. If a majority is replaced together, {limit}"
            ));
        }
        if count.is_multiple_of(2) {
            let fewer = count - 1;
            said.change
                .push(format!("use an odd number: {count} nodes survive no more than {fewer}"));
        }
        let alone = self.named(|server| server.has_sentinels && server.replicas == Some(0));
        said.change.extend(
            alone.map(|names| format!("add a replica to {names}: Sentinel has none to promote")),
        );
        tolerated
    }

    /// How many of the `tolerated` failures are left, since each server that evicts keys uses up one.
    fn without_evicting(&self, tolerated: usize, said: &mut Assessment) -> usize {
        said.change.extend(self.named(|server| server.evicts).map(|names| {
            format!(
                "a server that evicts keys counts as failed, since each eviction takes its vote: replace {names}, \
                 or add memory and then run CONFIG RESETSTAT there, on one server at a time"
            )
        }));
        tolerated.saturating_sub(self.servers.iter().filter(|server| server.evicts).count())
    }

    fn redis_cluster(&self, slots: &HashSlots, said: &mut Assessment) -> usize {
        let (pause, tolerated) = (shown(self.pause()), slots.tolerated);
        let primaries = counted(self.servers.len(), "primary", "primaries");
        let groups = counted(slots.groups, "group", "groups");
        let (size, verb) = (
            counted(slots.group_size, "node", "nodes"),
            if self.is_initialised { "with" } else { "which would get" },
        );
        said.kind = "redis-cluster";
        said.summary = format!("Redis Cluster of {primaries}, {verb} {groups} of {size}");
        let covering = self.named(|server| server.requires_full_coverage == Some(true));
        let alone = self.named(|server| server.replicas == Some(0));
        // Redis Cluster itself stops unless a majority of its primaries is left.
        let tolerated = tolerated.min(self.servers.len().saturating_sub(1) / 2);
        let tolerated = self.without_evicting(tolerated, said);
        let failure = format!("the failure of any {}", counted(tolerated, "primary", "primaries"));
        if tolerated == 0 {
            let which = if slots.groups > 1 && self.servers.len() > 1 { "some" } else { "all" };
            said.pauses
                .push(format!("for {pause} after a failover or a restart, for {which} names"));
        } else if covering.is_some() {
            said.survives.push("a planned failover or a moved slot, one at a time".to_owned());
            let until =
                if alone.is_some() { "it is back or replaced" } else { "a replica replaces it" };
            said.pauses.push(format!("if a primary fails: until {until}"));
        } else {
            said.survives.push(format!("{failure}, and failovers and moved slots one at a time"));
        }
        if tolerated > 0 {
            let many = majority(slots.group_size);
            said.pauses.push(format!(
                "for {pause} if {many} nodes of a group change their server at once"
            ));
        }
        if slots.group_size == 1 {
            said.change.push(
                "for locks without a pause, initialise a Redis Cluster that has three primaries"
                    .to_owned(),
            );
        }
        said.change.extend(covering.filter(|_| self.servers.len() > 1).map(|names| {
            format!("set `cluster-require-full-coverage no` on {names} and on the replicas")
        }));
        let is_unknown = |server: &AssessedServer| {
            server.requires_full_coverage.is_none() && server.replicas.is_some()
        };
        if tolerated > 0 && self.servers.iter().any(is_unknown) {
            said.change.push(
                "check that `cluster-require-full-coverage` is no: it can't be read".to_owned(),
            );
        }
        said.change.extend(alone.map(|names| {
            format!("add a replica to {names}: without one, its slots stay down until it is back")
        }));
        said.change.extend(slots.moves.iter().take(LISTED_MOVES).map(|Move { group, slot, from, to }| {
            format!("move slot {slot} from {from} to {to}: group {group} has several nodes on one primary")
        }));
        if slots.tolerated == 0 && slots.group_size > 1 && slots.moves.is_empty() {
            said.change.push("add primaries: groups have several nodes on one primary".to_owned());
        }
        tolerated
    }

    /// The names of these servers, if there are any.
    fn named(&self, is_chosen: impl Fn(&AssessedServer) -> bool) -> Option<String> {
        let chosen = self.servers.iter().filter(|server| is_chosen(server));
        let names: Vec<_> = chosen.map(|server| server.name.as_str()).collect();
        (!names.is_empty()).then(|| names.join(", "))
    }

    /// Hints for machines whose failure would end more servers than may fail.
    fn shared_hosts(&self, tolerated: usize) -> Vec<String> {
        let mut hosts = BTreeMap::<_, usize>::new();
        // The name of a node with Sentinels has their address.
        for server in self.servers.iter().filter(|server| !server.has_sentinels) {
            if let Some((host, _)) = server.name.rsplit_once(':') {
                *hosts.entry(host).or_default() += 1;
            }
        }
        let shared = hosts.into_iter().filter(|(_, servers)| *servers > tolerated);
        let hint =
            |(host, servers)| format!("use separate machines: {servers} servers are at {host}");
        shared.map(hint).collect()
    }
}

/// These methods say what a single node survives.
impl Deployment {
    fn one_node(&self, server: &AssessedServer, said: &mut Assessment) -> usize {
        if server.has_sentinels {
            (said.kind, said.summary) =
                ("sentinel", "one node, whose primary Sentinel chooses".to_owned());
            said.survives
                .push("the failure of a replica, or of a minority of the Sentinels".to_owned());
            if server.replicas == Some(0) {
                said.change.push("add a replica: Sentinel has none to promote".to_owned());
            }
        } else {
            (said.kind, said.summary) = ("server", "one server".to_owned());
            said.pauses.push("while the server is down".to_owned());
            if server.keeps_data {
                said.survives.push("a restart, with all locks".to_owned());
            }
        }
        // Without a wait, nothing protects a forgotten lock.
        if !self.recovery_wait.is_zero() {
            self.pauses(server, said);
            self.holders(server, said);
            self.long_leases(server, said);
            self.old_primary(server, said);
            let more = if server.evicts {
                "for locks without a pause, use three other servers: this one evicts keys, so it can't be one of them"
            } else {
                "for locks without a pause, keep this server and add two tiny ones, or use a Redis Cluster of three primaries"
            };
            said.change.push(more.to_owned());
        }
        0
    }

    fn pauses(&self, server: &AssessedServer, said: &mut Assessment) {
        let after = if server.has_sentinels {
            "each failover or restart, since the primary may lack locks"
        } else if server.keeps_data {
            "it has lost its data"
        } else {
            "a restart, a failover, an eviction or a loss of data"
        };
        let may_be_longer = server.outwaited().is_some() && !self.has_short_wait();
        let unless =
            if may_be_longer { ", unless an old server may still grant locks" } else { "" };
        said.pauses.push(format!("for {} after {after}{unless}", shown(self.pause())));
        if may_be_longer {
            let condition = if server.replicates && self.counts_on_evidence(server) {
                "it has failed over or restarted, and the old primary or a replica does not follow it afterwards"
            } else if server.replicates || server.has_sentinels {
                "it has failed over or restarted, since an old primary may still grant locks"
            } else {
                "its name may have moved: the name has another address, or only new clients notice the loss"
            };
            said.pauses.push(self.longer_pause(server, condition));
        }
    }

    /// Whether clients ask the servers for evidence that an old primary has stopped.
    fn counts_on_evidence(&self, server: &AssessedServer) -> bool {
        self.takes_evidence && server.unfenced_url.is_some() && !self.has_short_wait()
    }

    fn holders(&self, server: &AssessedServer, said: &mut Assessment) {
        if !self.has_reclaims {
            let upgrade =
                "so that holders keep their locks during the pause, run `everlock cluster upgrade`";
            said.change.push(upgrade.to_owned());
            return;
        }
        let when = if self.has_short_wait() { " if they renew them within the pause" } else { "" };
        let mut survives = |event: &str| {
            said.survives.push(format!("{event}: running holders keep their locks{when}"));
        };
        let Some(url) = server.unfenced_url.as_ref().filter(|_| !server.has_pause) else {
            survives("a short restart or a flush");
            return survives(match server.unfenced_url {
                Some(_) => "a short failover whose old primary has stopped",
                None => "a short failover",
            });
        };
        let ends = if self.counts_on_evidence(server) {
            if server.replicates {
                survives("a flush, or a short restart after which all replicas follow it again");
                survives("a failover in which the old primary runs on as a replica");
                said.survives.push("the command FAILOVER, without a pause".to_owned());
                "holders, in a failover after a crash, and in a restart after which a replica stays away"
            } else {
                survives("a short restart or a flush");
                "holders, in a restart if the server has served a replica or `redis-cli --rdb` before"
            }
        } else if server.appends {
            survives("a short restart or a flush");
            "holders, in a failover"
        } else if server.replicates {
            // After a restart from a snapshot with a replication id, the server looks like a promoted replica.
            survives("a flush, or a short restart that loads no snapshot");
            "holders, in a failover, and in a restart from a snapshot; `appendonly yes` avoids the latter"
        } else {
            survives("a short restart or a flush");
            "holders, in a restart from a snapshot if the server has served a replica or `redis-cli --rdb` \
             before; `appendonly yes` avoids that"
        };
        said.ends.push(ends.to_owned());
        if server.replicates && !self.takes_evidence && !self.has_short_wait() {
            said.change.push(UPGRADE_NOTE.to_owned());
        }
        said.change.push(failover_note(url, self.counts_on_evidence(server)));
    }

    fn long_leases(&self, server: &AssessedServer, said: &mut Assessment) {
        if !self.has_short_wait() {
            return;
        }
        let unprotected = |event: &str| {
            format!(
                "a lock with a lease above {} can get a second holder {event}",
                shown(self.recovery_wait)
            )
        };
        if !self.has_reclaims {
            return said.warnings.push(unprotected("after a loss of data"));
        }
        said.warnings.push(short_pause_note(self.recovery_wait));
        if server.unfenced_url.is_some() && !server.has_pause {
            said.warnings.push(unprotected(
                "in each event under `ends`, also if it is renewed: raise the recovery wait to the maximum \
                 lease, or give the URL a pause, as in ?init=30s&pause=5s",
            ));
        }
    }

    fn old_primary(&self, server: &AssessedServer, said: &mut Assessment) {
        if server.has_sentinels {
            let list = "the URL lists too few Sentinels to ask a majority, so the pause must outlast an old primary: \
                        list each Sentinel by its own address";
            let is_short_list = server.outwaited().is_some() && !self.has_short_wait();
            return said.change.extend(is_short_list.then(|| list.to_owned()));
        }
        if server.unfenced_url.is_none() {
            let fence = "no client may write to an old primary once its successor takes writes, as the URL states";
            said.needs.push(fence.to_owned());
        } else if server.has_pause {
            let risk = "if an old primary still takes writes after a failover, as behind DNS, a lock can get a \
                        second holder, however long the pause is: use a Sentinel URL, or remove pause";
            said.warnings.push(risk.to_owned());
        } else if !self.has_short_wait() {
            said.needs.extend(server.outwaited().map(old_server_note));
        }
    }
}

/// What `cluster status` says below its table, and in `deployment` of its JSON.
#[derive(Clone, Debug, Default, Serialize)]
pub(super) struct Assessment {
    /// `server`, `sentinel`, `nodes` or `redis-cluster`.
    kind: &'static str,
    summary: String,
    /// Failures during which locks work.
    survives: Vec<String>,
    /// Failures that stop locks, with the length of the pause.
    pauses: Vec<String>,
    /// Failures in which holders lose their locks.
    ends: Vec<String>,
    /// What must be true so that no lock gets a second holder.
    needs: Vec<String>,
    /// What the settings give up of the guarantee.
    warnings: Vec<String>,
    change: Vec<String>,
}

impl Assessment {
    pub(super) fn lines(&self) -> Vec<String> {
        let sections = [
            ("survives", &self.survives),
            ("pauses", &self.pauses),
            ("ends", &self.ends),
            ("needs", &self.needs),
            ("warning", &self.warnings),
            ("change", &self.change),
        ];
        let lines = sections
            .into_iter()
            .flat_map(|(title, texts)| texts.iter().map(move |text| format!("{title}: {text}")));
        std::iter::once(format!("set-up: {}", self.summary)).chain(lines).collect()
    }
}

/// `1 node` or `2 nodes`.
pub(super) fn counted(count: usize, one: &str, many: &str) -> String {
    format!("{count} {}", if count == 1 { one } else { many })
}

/// What a failover of a single node with reclaims does to its holders, if its URL has no fence.
fn failover_note(url: &str, counts_on_evidence: bool) -> String {
    let separator = if url.contains('?') { '&' } else { '?' };
    let when = if counts_on_evidence { " after a crash" } else { "" };
    format!(
        "holders lose their locks in a failover{when}: use a Sentinel URL, or add {separator}failover=fenced if no \
         client can write to an old primary (DNS does not ensure that): '{}'",
        url_with(url, "failover=fenced")
    )
}

/// For how long clients may reach an old server.
fn old_server_note(stale_time: Duration) -> String {
    format!(
        "DNS and load balancers must stop leading clients to an old server within {}; if they need longer, \
         give the URL that time, as in stale=10m",
        shown(stale_time)
    )
}

/// What a single node with reclaims gives up if its recovery wait is shorter than its maximum lease.
fn short_pause_note(recovery_wait: Duration) -> String {
    format!(
        "each holder with a lease above {} must renew its lock within the pause of {}: if the holder is cut \
         off or never renews, the lock can get a second holder",
        shown(recovery_wait),
        shown(recovery_wait + SHORT_DISCOVERY)
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    fn deployment(count: usize, server: &AssessedServer) -> Deployment {
        let named = |number| AssessedServer { name: format!("r{number}:1"), ..server.clone() };
        Deployment {
            servers: (0..count).map(named).collect(),
            is_initialised: true,
            recovery_wait: Duration::from_mins(5),
            ..Deployment::default()
        }
    }

    fn text(deployment: &Deployment) -> String {
        deployment.assess().lines().join("\n")
    }

    #[test]
    fn only_an_odd_number_of_three_or_more_nodes_needs_no_change() {
        let durable =
            AssessedServer { keeps_data: true, replicas: Some(0), ..AssessedServer::default() };
        for (count, survives) in [(3, "any 1 node,"), (5, "any 2 nodes,")] {
            let said = text(&deployment(count, &durable));
            assert!(said.contains(survives) && !said.contains("change:"), "{said}");
        }
        let said = text(&deployment(2, &durable));
        assert!(!said.contains("the failure of") && said.contains("use an odd number"), "{said}");
        let degraded = Deployment { missing: 1, spare: Some(0), ..deployment(3, &durable) };
        assert!(text(&degraded).contains("one more failure stops locks"));
    }

    #[test]
    fn a_redis_cluster_survives_a_failure_only_with_spread_groups_and_partial_coverage() {
        let assess = |requires_full_coverage, tolerated| {
            let server = AssessedServer {
                replicas: Some(1),
                requires_full_coverage,
                ..AssessedServer::default()
            };
            let slots = HashSlots { groups: 8, group_size: 3, tolerated, moves: Vec::new() };
            text(&Deployment { slots: Some(slots), ..deployment(3, &server) })
        };
        let said = assess(Some(false), 1);
        assert!(
            said.contains("the failure of any 1 primary") && !said.contains("change:"),
            "{said}"
        );
        for said in [assess(Some(true), 1), assess(Some(false), 0)] {
            assert!(!said.contains("the failure of") && said.contains("change:"), "{said}");
        }
        assert!(assess(None, 1).contains("it can't be read"));
    }
}
