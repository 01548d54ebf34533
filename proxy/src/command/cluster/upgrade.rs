//! `everlock cluster upgrade`.
//!
//! It exits with 0 if no node is left, with 1 if some are, and with 2 if it has refused to begin.

use std::process::ExitCode;

use clap::Args;
use everlock::NodeId;
use everlock::cluster::{NodeUpgrade, Upgrade};
use everlock::internal::Connected;
use everlock::internal::prelude::*;
use everlock::protocol::{Fault, FaultKind};
use everlock_http_api::millis;
use serde::Serialize;
use serde_json::json;

use super::row::Clients;
use crate::identity::{Store, reindex};
use crate::settings::{NodeAccess, shown};
use crate::terminal::output::{JsonArg, Result, is_json, print_stderr};

const HIDDEN_CLIENTS: &str = "the server has not shown its clients, and one of 0.10.0 would lose its locks in \
    format 5: allow CLIENT LIST for this user, or give `--format 5` if no such client is left";

#[derive(Args)]
pub(in crate::command) struct UpgradeArgs {
    #[command(flatten)]
    nodes: NodeAccess,
    /// The format to upgrade to. With 4, holders outlive most restarts of a single server. With 5,
    /// they also outlive planned failovers, but clients of 0.10.0 refuse the server
    /// [default: 3 for several servers; for one, 5, or 4 if a client of 0.10.0 may be connected]
    #[arg(long, value_name = "N")]
    format: Option<u32>,
    /// Show what the upgrade would do, and upgrade nothing
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    json: JsonArg,
}

impl UpgradeArgs {
    pub(in crate::command) async fn run(self) -> Result<ExitCode> {
        let nodes = self.nodes.checked()?;
        let cluster = nodes.for_operator().cluster()?;
        let upgrade = match (self.format, self.dry_run) {
            (None, false) => cluster.upgrade().await?,
            (None, true) => cluster.upgrade_dry_run().await?,
            (Some(format), false) => cluster.upgrade_to(format).await?,
            (Some(format), true) => cluster.upgrade_to_dry_run(format).await?,
        };
        let warning = old_clients(&upgrade, cluster.clients().await, self.format, self.dry_run);
        print(&upgrade, self.dry_run, cluster.nodes().is_empty());
        if let Some(warning) = warning {
            print_stderr(&format!("warning: {warning}"));
        }
        // Usage that lacks its index exists only beside later formats than the first.
        let has_usage = |outcome: &NodeUpgrade| {
            matches!(outcome, NodeUpgrade::Current | NodeUpgrade::Upgraded { from: 2.., .. })
        };
        if upgrade.nodes.iter().any(|(_, outcome)| has_usage(outcome))
            && !self.dry_run
            && reindex(&Store::new(cluster.data_nodes().await?)).await.is_err()
        {
            print_stderr(
                &"warning: the nodes were not searched for unreported usage of release 0.1.0: \
                  a quorum must answer, and allow SCAN",
            );
        }
        Ok(ExitCode::from(u8::from(!upgrade.is_complete())))
    }
}

/// One node, as `--json` prints it.
#[derive(Default, Serialize)]
struct UpgradeRow {
    node: String,
    outcome: &'static str,
    /// The earlier format of an upgraded node, and the numbers of its held locks and highest tokens.
    from: Option<u32>,
    locks: Option<u64>,
    tokens: Option<u64>,
    /// The reason if the node is not upgraded.
    why: Option<String>,
    #[serde(skip)]
    text: String,
}

impl UpgradeRow {
    fn of(node: &NodeId, outcome: &NodeUpgrade, format: u32, dry_run: bool) -> Self {
        let mut row = Self { node: node.to_string(), ..Self::default() };
        (row.outcome, row.text) = match outcome {
            // Tokens stay as they are, and only the upgrade itself counts the locks.
            NodeUpgrade::Upgraded { from: 2, locks, .. } => {
                (row.from, row.locks) = (Some(2), (!dry_run).then_some(*locks));
                let done = |locks| format!("upgraded from format 2 (held locks: {locks})");
                let planned = || "would be upgraded from format 2".to_owned();
                ("upgraded", row.locks.map_or_else(planned, done))
            }
            NodeUpgrade::Upgraded { from: from @ 3.., .. } => {
                row.from = Some(*from);
                let verb = if dry_run { "would be upgraded" } else { "upgraded" };
                ("upgraded", format!("{verb} from format {from} to {format}"))
            }
            NodeUpgrade::Upgraded { from, locks, tokens, .. } => {
                (row.from, row.locks, row.tokens) = (Some(*from), Some(*locks), Some(*tokens));
                let verb = if dry_run { "would be upgraded" } else { "upgraded" };
                let kept = format!("held locks: {locks}, highest tokens: {tokens}");
                ("upgraded", format!("{verb} from format {from} ({kept})"))
            }
            NodeUpgrade::Empty => {
                ("empty", "has no data, and votes after a rebuild or the recovery wait".to_owned())
            }
            NodeUpgrade::Failed(fault) => {
                row.why = Some(reason(fault));
                ("failed", format!("is not upgraded: {}", reason(fault)))
            }
            _ => ("current", format!("has format {format} already")),
        };
        row
    }
}

fn reason(fault: &Fault) -> String {
    match fault.kind {
        FaultKind::Unsuitable => fault.detail.to_string(),
        _ => fault.to_string(),
    }
}

/// What the operator of a single server must know about the later formats.
fn note(upgrade: &Upgrade) -> Option<&'static str> {
    (upgrade.nodes.len() == 1 && upgrade.format < 5).then_some(
        "once no client of 0.10.0 is left, `--format 5` lets holders keep their locks through most restarts and \
         planned failovers",
    )
}

/// The warning for clients that format 5 shuts out, or for whose sake the server does not get it.
fn old_clients(
    upgrade: &Upgrade,
    connected: Vec<Connected>,
    asked: Option<u32>,
    dry_run: bool,
) -> Option<String> {
    let old = connected.into_iter().filter(Connected::refuses_format_5).collect();
    let Some(old) = Clients::by_version(old).first().map(Clients::text) else {
        return (upgrade.format == 4 && asked.is_none()).then(|| HIDDEN_CLIENTS.to_owned());
    };
    let remedy = match (upgrade.format, asked, dry_run) {
        (4, None, _) => {
            "the server gets format 5 only if you upgrade them first, and repeat this command"
        }
        (..5, ..) => return None,
        (_, _, true) => "upgrade them first, or leave out --format",
        (_, _, false) => "they lose their locks and get no new ones, so upgrade them now",
    };
    Some(format!("clients that refuse format 5 are connected ({}): {remedy}", old.trim_start()))
}

fn print(upgrade: &Upgrade, dry_run: bool, is_redis_cluster: bool) {
    let format = upgrade.format;
    let rows =
        upgrade.nodes.iter().map(|(node, outcome)| UpgradeRow::of(node, outcome, format, dry_run));
    let rows: Vec<_> = rows.collect();
    let cluster = &upgrade.cluster;
    let note = note(upgrade).filter(|_| !is_redis_cluster);
    if is_json() {
        let object = json!({
            "cluster": cluster.id,
            "maxLease": millis(cluster.max_lease),
            "format": format,
            "dryRun": dry_run,
            "complete": upgrade.is_complete(),
            "nodes": rows,
            "notes": note.as_slice(),
        });
        println!("{object}");
        return;
    }
    if is_redis_cluster {
        println!("this Redis Cluster has format {format}: there is nothing to upgrade");
        return;
    }
    for UpgradeRow { node, text, .. } in &rows {
        println!("node {node} {text}");
    }
    let state = match (dry_run, upgrade.is_complete()) {
        (true, _) => "this dry run has upgraded nothing".to_owned(),
        (false, true) => format!("it has format {format}"),
        (false, false) => {
            "some nodes are left: follow their advice above, and run this command again".to_owned()
        }
    };
    let (id, count, lease) = (&cluster.id, cluster.nodes, shown(cluster.max_lease));
    let nodes = super::assessment::counted(count, "node", "nodes");
    println!("cluster {id} of {nodes}, with leases of up to {lease}: {state}");
    if let Some(note) = note {
        println!("note: {note}");
    }
}
