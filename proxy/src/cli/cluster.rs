//! `everlock cluster init` and `everlock cluster status`.
//!
//! `init` waits only for nodes that do not respond. It returns other errors at once.

mod upgrade;

use std::collections::BTreeSet;
use std::process::ExitCode;
use std::time::Duration;

use clap::Args;
use everlock::cluster::{Cluster, Initialised, NodeStatus, is_ready};
use everlock::protocol::NotVoting;
use everlock::{ConfigError, FaultKind};
use serde::Serialize;
use tokio::time::Instant;

pub(super) use self::upgrade::UpgradeArgs;
use super::output::{Failure, JsonArg, Result, is_json, print_stderr};
use crate::config::{NodeAccess, duration, shown};
use crate::millis::{millis, millis_up};

/// The highest `--wait`.
const MAX_WAIT: Duration = Duration::from_hours(24);
const RETRY_EVERY: Duration = Duration::from_millis(500);

#[derive(Args)]
pub(super) struct InitArgs {
    #[command(flatten)]
    nodes: NodeAccess,
    /// The longest lease that clients can request. A node that lost its data does not vote for this
    /// time. A change later needs a restart of all clients [default: 5m for a new cluster]
    #[arg(long, value_name = "TIME", env = "EVERLOCK_CLUSTER_MAX_LEASE")]
    #[arg(value_parser = humantime::parse_duration)]
    max_lease: Option<Duration>,
    /// How long to wait for nodes that do not answer yet
    #[arg(long, value_name = "TIME", env = "EVERLOCK_CLUSTER_WAIT")]
    #[arg(value_parser = duration(Duration::ZERO, MAX_WAIT), default_value = "0s")]
    wait: Duration,
}

#[derive(Args)]
pub(super) struct StatusArgs {
    #[command(flatten)]
    nodes: NodeAccess,
    #[command(flatten)]
    json: JsonArg,
}

impl InitArgs {
    pub(super) async fn run(self) -> Result<ExitCode> {
        let cluster = self.nodes.checked()?.builder().cluster()?;
        let done = init_within(&cluster, self.max_lease, self.wait).await;
        report(&done.map_err(Failure::internal)?);
        Ok(ExitCode::SUCCESS)
    }
}

impl StatusArgs {
    pub(super) async fn run(self) -> Result<ExitCode> {
        let cluster = self.nodes.checked()?.builder().cluster()?;
        let nodes = cluster.status().await;
        print(&nodes);
        Ok(ExitCode::from(u8::from(!is_ready(&nodes))))
    }
}

/// Initialises the cluster as soon as enough nodes answer.
async fn init_within(
    cluster: &Cluster,
    max_lease: Option<Duration>,
    wait: Duration,
) -> Result<Initialised, ConfigError> {
    let deadline = Instant::now() + wait;
    let mut last = String::new();
    loop {
        let error = match cluster.init(max_lease).await {
            Err(error @ ConfigError::CannotInitialise { .. }) => error,
            done => return done,
        };
        let left = deadline.saturating_duration_since(Instant::now());
        if left.is_zero() {
            return Err(error);
        }
        let why = error.to_string();
        if why != last {
            let seconds = left.as_secs() + 1;
            print_stderr(&format!("waiting for {seconds} s more: {why}"));
            last = why;
        }
        tokio::time::sleep(RETRY_EVERY.min(left)).await;
    }
}

fn report(done: &Initialised) {
    let cluster = &done.cluster;
    let (id, count) = (&cluster.id, cluster.nodes);
    let state = if done.is_new { "initialised now" } else { "initialised before" };
    let lease = shown(cluster.max_lease);
    println!("cluster {id} of {count} nodes: {state}; its leases last up to {lease}");
    for (node, left) in &done.guarded {
        let seconds = left.as_secs() + 1;
        println!("node {node} may have lost grants: it votes in {seconds} s");
    }
    for (node, fault) in &done.away {
        if fault.kind == FaultKind::Unsuitable {
            println!("node {node} is not used: {}", fault.detail);
        } else {
            println!("node {node} does not answer: {fault}");
        }
    }
}

const GUARDED: &str = "guarded";
/// [`DEFAULT_DRIFT_FACTOR`](everlock::protocol::DEFAULT_DRIFT_FACTOR) in millionths.
const COMPENSATED_PPM: u64 = 10_000;

/// One node, as `--json` prints it. The table shows the same.
#[derive(Default, Serialize)]
#[serde(rename_all = "camelCase")]
struct Row {
    node: String,
    state: &'static str,
    votes: bool,
    /// Milliseconds until a guarded node votes.
    votes_in: Option<u64>,
    /// The reason if the node does not respond or vote.
    why: Option<String>,
    version: Option<String>,
    role: Option<&'static str>,
    persistence: Option<&'static str>,
    eviction_policy: Option<String>,
    cluster: Option<String>,
    nodes: Option<usize>,
    max_lease: Option<u64>,
    clock_offset_micros: Option<i64>,
    /// How far the clock is ahead of the other nodes' clocks.
    clock_ahead_of_others_micros: Option<i64>,
    /// The drift of the clock relative to the other nodes' clocks, in millionths.
    clock_drift_ppm: Option<i64>,
    /// The drift for which clients reserve a part of each lease by default, in millionths.
    compensated_drift_ppm: u64,
    warnings: Vec<String>,
}

impl Row {
    fn of(status: &NodeStatus) -> Self {
        let mut row = Self {
            node: status.id.to_string(),
            state: "down",
            votes: status.votes(),
            clock_offset_micros: status.clock_offset_us,
            compensated_drift_ppm: COMPENSATED_PPM,
            ..Self::default()
        };
        let (facts, state) = match &status.answer {
            Ok((facts, clock)) => (facts, &clock.state),
            // The node has another format.
            Err(fault) if fault.kind == FaultKind::Unsuitable => {
                (row.state, row.why) = ("refused", Some(fault.detail.to_string()));
                return row;
            }
            Err(fault) => {
                row.why = Some(fault.to_string());
                return row;
            }
        };
        (row.state, row.votes_in) = match state.not_voting() {
            None => ("votes", None),
            Some(NotVoting::Unmarked) => ("not initialised", None),
            Some(NotVoting::Prepared) => ("being opened", None),
            Some(NotVoting::Guarded(left)) => (GUARDED, Some(millis_up(left))),
            // The next check guards it.
            Some(_) => ("does not vote", None),
        };
        if status.refused.is_some() {
            (row.state, row.votes_in) = ("refused", None);
            row.why.clone_from(&status.refused);
        }
        row.version = Some(format!("{} {}", facts.product, facts.version));
        row.role = Some(match (facts.cluster_mode, facts.replica) {
            (true, _) => "cluster mode",
            (false, true) => "replica",
            (false, false) => "primary",
        });
        row.persistence = Some(match facts.durable {
            Some(true) => "every write",
            Some(false) => "not every write",
            None => "unknown",
        });
        row.eviction_policy.clone_from(&facts.eviction);
        row.warnings = facts.warnings();
        if let Some(marker) = &state.marker {
            let cause = marker.cause.filter(|_| row.state == GUARDED);
            row.why = row.why.or(cause.map(|cause| cause.to_string()));
            row.clock_ahead_of_others_micros = marker.clock.baseline.map(|known| known.offset);
            row.clock_drift_ppm = marker.clock.drift_ppm();
            row.cluster = Some(marker.cluster.id.clone());
            row.nodes = Some(marker.cluster.nodes);
            row.max_lease = Some(millis(marker.cluster.max_lease));
        }
        row
    }

    /// The titles and cells of the table.
    fn cells(&self) -> [(&'static str, String); 9] {
        let cell = |value: Option<String>| value.unwrap_or_else(|| "-".to_owned());
        let votes_in = self.votes_in.map(|left| left.div_ceil(1_000));
        let state = [
            Some(self.state.to_owned()),
            votes_in.map(|seconds| format!(" for {seconds} s")),
            self.why.as_ref().map(|why| format!(": {why}")),
        ];
        let lease = self.max_lease.map(|lease| format!("{lease} ms"));
        let offset = self.clock_offset_micros.map(|micros| micros / 1_000);
        let offset = offset.map(|millis| format!("{millis:+} ms"));
        let drift = self.clock_drift_ppm;
        let drift = drift.map(|ppm| format!("{ppm:+} of {COMPENSATED_PPM} ppm"));
        [
            ("node", self.node.clone()),
            ("state", state.into_iter().flatten().collect()),
            ("version", cell(self.version.clone())),
            ("role", cell(self.role.map(str::to_owned))),
            ("persistence", cell(self.persistence.map(str::to_owned))),
            ("eviction", cell(self.eviction_policy.clone())),
            ("max lease", cell(lease)),
            ("clock offset", cell(offset)),
            ("drift", cell(drift)),
        ]
    }
}

fn print(nodes: &[NodeStatus]) {
    let rows: Vec<_> = nodes.iter().map(Row::of).collect();
    if is_json() {
        let json = serde_json::to_string_pretty(&rows);
        println!("{}", json.expect("these types can be written as JSON"));
        return;
    }
    let mut lines = vec![Row::default().cells().map(|(title, _)| title.to_owned())];
    lines.extend(rows.iter().map(|row| row.cells().map(|(_, cell)| cell)));
    let widths: [usize; 9] = std::array::from_fn(|column| {
        let widths = lines.iter().map(|line| line[column].len());
        widths.max().unwrap_or(0)
    });
    for line in &lines {
        let cells = line.iter().zip(widths);
        let cells = cells.map(|(cell, width)| format!("{cell:width$}"));
        println!("{}", cells.collect::<Vec<_>>().join("  ").trim_end());
    }
    let clusters = rows.iter().filter_map(|row| row.cluster.as_deref());
    for cluster in clusters.collect::<BTreeSet<_>>() {
        println!("cluster {cluster}");
    }
    for row in &rows {
        for warning in &row.warnings {
            println!("warning: {}: {warning}", row.node);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_compensated_drift_is_the_default_of_the_library() {
        let lease = std::time::Duration::from_secs(1_000_000);
        let of = lease.mul_f64(everlock::protocol::DEFAULT_DRIFT_FACTOR);
        assert_eq!(of.as_secs(), COMPENSATED_PPM);
    }
}
