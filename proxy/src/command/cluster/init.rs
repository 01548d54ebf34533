//! `everlock cluster init`: initialises the nodes, and may ask the operator whether empty servers are new.
//!
//! It waits only for nodes that do not respond. It returns other errors at once.

use std::collections::BTreeSet;
use std::io::{self, IsTerminal, Write};
use std::process::ExitCode;
use std::time::Duration;

use clap::Args;
use everlock::cluster::{Cluster, InitOptions, Initialised, Limits, Overview, Recovery};
use everlock::internal::mistakes::url_with;
use everlock::internal::prelude::*;
use everlock::protocol::FaultKind;
use everlock::{ConfigError, NodeId};
use everlock_http_api::{millis, millis_up};
use serde_json::json;
use tokio::time::Instant;

use super::assessment::{Assessment, counted};
use super::status::ClusterState;
use super::{WaitArg, Waiting, no_wait, notes};
use crate::settings::{NodeAccess, shown};
use crate::terminal::output::{Failure, JsonArg, Result, is_json, print_stderr, show_result};

const FIRST_PAUSE: &str = "the nodes begin with the pause, since new servers look like ones that have lost their data; \
    under an allkeys- policy, they do so even with --new. If no lock has ever been held on them, `everlock cluster resume` \
    ends it";

#[derive(Args)]
pub(in crate::command) struct InitArgs {
    #[command(flatten)]
    nodes: NodeAccess,
    /// The longest lease that clients can request, up to 7d. `cluster set` changes it later
    /// [default: 5m for a new cluster]
    #[arg(long, value_name = "TIME", env = "EVERLOCK_CLUSTER_MAX_LEASE")]
    #[arg(value_parser = crate::settings::any_duration)]
    max_lease: Option<Duration>,
    /// How long a node of a new cluster does not vote if it has lost its data and can't be rebuilt.
    /// Only leases up to this length are protected then [default: the maximum lease]
    #[arg(long, value_name = "TIME", env = "EVERLOCK_CLUSTER_RECOVERY_WAIT")]
    #[arg(value_parser = crate::settings::any_duration)]
    recovery_wait: Option<Duration>,
    /// The format of a new cluster. With 4, holders outlive most restarts of a single server, and
    /// fenced failovers. With 5, they also outlive planned failovers, but clients of 0.10.0 refuse
    /// the server [default: 5 for a single server, or 4 if such a client is connected; otherwise 3]
    #[arg(long, value_name = "N", env = "EVERLOCK_CLUSTER_FORMAT")]
    format: Option<u32>,
    /// In a Redis Cluster: the number of groups of nodes over which the locks are spread, up to 256.
    /// It can't be changed later [default: 2 for three primaries; otherwise two thirds of them, at least 4]
    #[arg(long, value_name = "N", env = "EVERLOCK_CLUSTER_GROUPS")]
    groups: Option<usize>,
    /// In a Redis Cluster: the nodes in each group, 1, 3 or 5. Each needs another primary
    /// [default: 3, or 1 with fewer than three primaries]
    #[arg(long, value_name = "N", env = "EVERLOCK_CLUSTER_GROUP_SIZE")]
    group_size: Option<usize>,
    /// State that no lock has ever been held on these servers, so that they begin without the pause
    #[arg(long)]
    new: bool,
    /// Don't ask whether the servers are new, and accept nodes that have another recovery wait or await a move
    #[arg(long, env = "EVERLOCK_CLUSTER_UNATTENDED")]
    unattended: bool,
    /// Succeed if the nodes are initialised with other limits, which they keep
    #[arg(long)]
    keep_limits: bool,
    #[command(flatten)]
    wait: WaitArg,
    #[command(flatten)]
    json: JsonArg,
}

impl InitArgs {
    pub(in crate::command) async fn run(self) -> Result<ExitCode> {
        let limits = self.max_lease.into_iter().fold(Limits::new(), Limits::max_lease);
        let limits = self.recovery_wait.into_iter().fold(limits, Limits::recovery_wait);
        let options = InitOptions::new().limits(limits).new_servers(self.new);
        let options = options.keep_limits(self.keep_limits);
        let options = self.groups.into_iter().fold(options, InitOptions::groups);
        let options = self.group_size.into_iter().fold(options, InitOptions::group_size);
        let access = self.nodes.clone().checked()?;
        let cluster = access.for_operator().cluster()?;
        let options = self.format.into_iter().fold(options, InitOptions::format);
        let may_ask = !(self.new || self.unattended || is_json()) && can_be_asked();
        let done = init_within(&cluster, options, may_ask, self.wait.wait).await;
        // Deployment files start their proxies after this command, and those wait for the move.
        if self.unattended
            && matches!(done, Err(ConfigError::UnfitNodes { .. } | ConfigError::AwaitsMove))
            && let Err(reason @ ConfigError::AwaitsMove) = access.builder().connect().await
        {
            let object = json!({"new": false, "awaitsMove": true});
            return Ok(show_result(&object, &format!("nothing was changed: {reason}")));
        }
        if matches!(
            done,
            Ok(Initialised { is_new: false, .. }) | Err(ConfigError::OutOfBounds { .. })
        ) {
            self.require_wait(&cluster, &access).await?;
        }
        let done = done.map_err(Failure::internal)?;
        cluster.try_extensions().await.map_err(Failure::internal)?;
        warn(&cluster, &access).await;
        // The nodes are initialised, also if they fail now.
        let overview = cluster.overview().await.ok();
        // Only a Redis Cluster has no nodes but those of its groups.
        let groups = cluster.groups().await.ok().filter(|_| cluster.nodes().is_empty());
        let groups = groups.map(|groups| groups.len());
        let (mut lines, mut object) = (lines(&done, overview.as_ref(), groups), object(&done));
        object["groups"] = json!(groups.unwrap_or(1));
        if let Some(overview) = &overview {
            let format = overview.nodes.iter().filter_map(|node| node.format).max();
            let wait = overview.recovery_wait;
            let mut notes = if done.is_new { notes(overview.max_lease, wait) } else { Vec::new() };
            notes.extend((done.is_new && !done.guarded.is_empty()).then(|| FIRST_PAUSE.to_owned()));
            if self.max_lease.is_some_and(|wanted| millis_up(wanted) < millis(overview.max_lease)) {
                notes.push(format!(
                    "the maximum lease stays: give --max-lease {} to protect its leases if all nodes lose their data",
                    shown(overview.max_lease)
                ));
            }
            if let Some(wanted) = self.recovery_wait.filter(|it| millis_up(*it) != millis(wait)) {
                // Deployment files may keep their first limits after `cluster set`.
                if !(done.is_new || self.unattended || self.keep_limits) {
                    return Err(other_wait(wait, wanted));
                }
                notes.push("the recovery wait stays: `everlock cluster set` changes it".to_owned());
            }
            if self.format.is_some_and(|wanted| Some(wanted) != format) {
                notes.push(
                    "the format stays: `everlock cluster upgrade` raises that of a single server"
                        .to_owned(),
                );
            }
            let differs =
                |wanted: Option<usize>, is| wanted.is_some_and(|wanted| Some(wanted) != is);
            if differs(self.groups, groups) || differs(self.group_size, Some(done.cluster.nodes)) {
                notes.push("the groups stay: they can't be changed".to_owned());
            }
            let has = |format| format!("format {format}, recovery wait {}", shown(wait));
            lines.splice(1..1, format.map(has));
            lines.extend(notes.iter().map(|note| format!("note: {note}")));
            object["format"] = json!(format);
            object["recoveryWait"] = json!(millis(wait));
            object["notes"] = json!(notes);
        }
        let url = url_for_clients(&access, overview.as_ref());
        lines.push(format!("URL for all clients: '{url}'"));
        object["url"] = json!(url);
        let state = ClusterState::read(&cluster, overview).await;
        let assessment = state.assess(&cluster, &access).await;
        let warnings: BTreeSet<_> = state.rows.iter().flat_map(|row| &row.warnings).collect();
        lines.extend(warnings.iter().map(|warning| format!("warning: {warning}")));
        lines.extend(assessment.iter().flat_map(Assessment::lines));
        object["deployment"] = json!(assessment);
        Ok(show_result(&object, &lines.join("\n")))
    }

    /// Fails or warns if the nodes have no recovery wait, and the operator has not asked for that.
    async fn require_wait(&self, cluster: &Cluster, access: &NodeAccess) -> Result<()> {
        let asked = self.recovery_wait.or_else(|| access.builder().recovery_wait_of_url());
        let is_unasked =
            |it: &Overview| it.recovery_wait.is_zero() && asked != Some(Duration::ZERO);
        let Some(overview) = cluster.overview().await.ok().filter(is_unasked) else {
            return Ok(());
        };
        let problem = no_wait(self.max_lease.unwrap_or(overview.max_lease));
        if !(self.unattended || self.keep_limits) {
            return Err(Failure::internal(format!(
                "the nodes are initialised already, and {problem}"
            )));
        }
        print_stderr(&format!("warning: {problem}"));
        Ok(())
    }
}

/// Prints the warnings about the servers and their URL.
async fn warn(cluster: &Cluster, access: &NodeAccess) {
    for (server, warning) in cluster.failover_warnings().await {
        print_stderr(&format!("warning: {server}: {warning}"));
    }
    if let Some(warning) = access.builder().ignored_setting() {
        print_stderr(&format!("warning: {warning}"));
    }
}

/// The URLs without their secrets. That of a single server also lets clients initialise it after a loss of data.
fn url_for_clients(access: &NodeAccess, overview: Option<&Overview>) -> String {
    let may_have_init = |it: &&Overview| {
        matches!(&it.nodes[..], [node] if node.format >= Some(4))
            && it.recovery_wait == it.max_lease
            && access.builder().recovery_wait_of_url().is_none()
    };
    let init = overview.filter(may_have_init).map(|it| format!("init={}", shown(it.max_lease)));
    let init = init.unwrap_or_default().replace(' ', "");
    access.node.iter().map(|url| url_with(url, &init)).collect::<Vec<_>>().join(",")
}

fn other_wait(present: Duration, wanted: Duration) -> Failure {
    Failure::internal(format!(
        "the nodes are initialised already, with a recovery wait of {}: accept it with --keep-limits. \
         `everlock cluster set --recovery-wait {}` changes it, but clients with the old init in their URL don't start then",
        shown(present),
        shown(wanted).replace(' ', "")
    ))
}

/// Initialises the cluster as soon as enough nodes answer. If they are empty, it `may_ask` whether they are new.
async fn init_within(
    cluster: &Cluster,
    mut options: InitOptions,
    mut may_ask: bool,
    wait: Duration,
) -> Result<Initialised, ConfigError> {
    let (deadline, mut waiting) = (Instant::now() + wait, Waiting::default());
    loop {
        if may_ask && cluster.overview().await == Err(ConfigError::NotInitialised) {
            (options, may_ask) = (options.new_servers(are_servers_new().await), false);
        }
        let error = match cluster.init_with(options).await {
            Err(
                error @ (ConfigError::CannotInitialise { .. } | ConfigError::Unreachable { .. }),
            ) => error,
            done => return done,
        };
        let left = deadline.saturating_duration_since(Instant::now());
        if left.is_zero() {
            return Err(error);
        }
        waiting.pause(error.to_string(), left).await;
    }
}

fn object(done: &Initialised) -> serde_json::Value {
    let guarded = done.guarded.iter();
    let guarded =
        guarded.map(|(node, left)| json!({"node": node.as_str(), "votesIn": millis_up(*left)}));
    let away = done.away.iter();
    let away = away.map(|(node, fault)| json!({"node": node.as_str(), "why": fault.to_string()}));
    json!({
        "cluster": done.cluster.id,
        "nodes": done.cluster.nodes,
        "new": done.is_new,
        "maxLease": millis(done.cluster.max_lease),
        "guarded": guarded.collect::<Vec<_>>(),
        "away": away.collect::<Vec<_>>(),
    })
}

/// `groups` is the number of groups in a Redis Cluster. Its nodes with the same state share a line.
fn lines(done: &Initialised, overview: Option<&Overview>, groups: Option<usize>) -> Vec<String> {
    let cluster = &done.cluster;
    let (id, count) = (&cluster.id, cluster.nodes);
    let state = if done.is_new { "initialised now" } else { "initialised before" };
    let name = groups.map_or_else(
        || format!("cluster {id} of {}", counted(count, "node", "nodes")),
        |groups| {
            let (groups, nodes) =
                (counted(groups, "group", "groups"), counted(count, "node", "nodes"));
            format!("Redis Cluster with {groups} of {nodes}")
        },
    );
    let mut lines =
        vec![format!("{name}: {state}; its leases last up to {}", shown(cluster.max_lease))];
    let reason = |id: &NodeId| match &overview?.nodes.iter().find(|node| node.id == *id)?.recovery {
        Recovery::Waiting { reason, .. } => Some(format!(" ({reason})")),
        _ => None,
    };
    if groups.is_some() {
        if let Some((node, left)) = done.guarded.iter().max_by_key(|(_, left)| *left) {
            let (seconds, reason) = (left.as_secs() + 1, reason(node).unwrap_or_default());
            let nodes = counted(done.guarded.len(), "node", "nodes");
            lines.push(format!("{nodes} may have lost grants: all vote in {seconds} s{reason}"));
        }
        if let Some((node, fault)) = done.away.first() {
            let nodes = counted(done.away.len(), "node", "nodes");
            lines.push(format!("{nodes} can't be used, such as {node}: {fault}"));
        }
        return lines;
    }
    for (node, left) in &done.guarded {
        let (seconds, reason) = (left.as_secs() + 1, reason(node).unwrap_or_default());
        lines.push(format!("node {node} may have lost grants: it votes in {seconds} s{reason}"));
    }
    for (node, fault) in &done.away {
        lines.push(if fault.kind == FaultKind::Unsuitable {
            format!("node {node} is not used: {}", fault.detail)
        } else {
            format!("node {node} does not answer: {fault}")
        });
    }
    lines
}

// These functions ask the operator whether empty servers are new.

const QUESTION: &str = "These servers are empty. If they have lost their data, locks may still be held, so new \
    locks must pause first.\nAre they new, so that no lock has ever been held on them? [y/N] ";

/// Whether a person can read the question and answer it.
fn can_be_asked() -> bool {
    io::stdin().is_terminal() && io::stderr().is_terminal()
}

/// Any answer but yes means no.
async fn are_servers_new() -> bool {
    let ask = || {
        write!(io::stderr(), "{QUESTION}").ok()?;
        io::stdin().lines().next()?.ok()
    };
    let answer = tokio::task::spawn_blocking(ask).await.ok().flatten().unwrap_or_default();
    matches!(&*answer.trim().to_lowercase(), "y" | "yes")
}
