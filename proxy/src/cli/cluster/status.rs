//! `everlock cluster status`, and the state of the nodes that other commands print, too.

use std::collections::BTreeSet;
use std::process::ExitCode;
use std::time::Duration;

use clap::Args;
use everlock::cluster::{Cluster, NodeOverview, NodeStatus, Overview, Recovery, is_ready};
use everlock::protocol::NotVoting;
use everlock::{FaultKind, majority};
use serde::Serialize;

use crate::cli::output::{JsonArg, Result, is_json};
use crate::config::NodeAccess;
use crate::millis::{millis, millis_up};

#[derive(Args)]
pub(in crate::cli) struct StatusArgs {
    #[command(flatten)]
    nodes: NodeAccess,
    #[command(flatten)]
    json: JsonArg,
}

impl StatusArgs {
    pub(in crate::cli) async fn run(self) -> Result<ExitCode> {
        let cluster = self.nodes.checked()?.builder().cluster()?;
        // Without an overview, the status of each node has the reason.
        let state = State::read(&cluster, cluster.overview().await.ok()).await;
        if is_json() {
            let json = serde_json::to_string_pretty(&state.rows);
            println!("{}", json.expect("these types can be written as JSON"));
        } else {
            state.print_table();
        }
        Ok(ExitCode::from(u8::from(!state.is_ready)))
    }
}

const VOTES: &str = "votes";
const GUARDED: &str = "guarded";
const SILENT: &str = "does not vote";
/// The time for each answer of a node.
const NODE_TIME: Duration = Duration::from_secs(2);
/// [`DEFAULT_DRIFT_FACTOR`](everlock::protocol::DEFAULT_DRIFT_FACTOR) in millionths.
const COMPENSATED_PPM: u64 = 10_000;

const COLUMNS: usize = 11;

/// One node, as `--json` prints it. The table shows the same.
#[derive(Default, Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Row {
    node: String,
    state: &'static str,
    votes: bool,
    /// Milliseconds until a guarded node votes.
    votes_in: Option<u64>,
    /// The reason if the node does not respond or vote.
    why: Option<String>,
    /// Why a guarded node is not rebuilt, and what to do.
    remedy: Option<String>,
    /// The number of locks that were copied so far, while a client rebuilds the node.
    copied_locks: Option<u64>,
    format: Option<u32>,
    recovery_wait: Option<u64>,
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
            None => (if row.votes { VOTES } else { SILENT }, None),
            Some(NotVoting::Unmarked) => ("not initialised", None),
            Some(NotVoting::Prepared) => ("being opened", None),
            Some(NotVoting::Guarded(left)) => (GUARDED, Some(millis_up(left))),
            // The next check guards it.
            Some(_) => (SILENT, None),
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

    /// Adds what only the markers of all nodes together show.
    fn complete(&mut self, overview: &Overview, node: &NodeOverview) {
        self.format = node.format;
        if node.format.is_some() {
            self.max_lease = Some(millis(overview.max_lease));
            self.recovery_wait = Some(millis(overview.recovery_wait));
        }
        if node.recovery == Recovery::Votes || ![VOTES, GUARDED, SILENT].contains(&self.state) {
            return;
        }
        (self.state, self.votes) = (GUARDED, false);
        match &node.recovery {
            Recovery::Rebuilding { copied, .. } => self.copied_locks = Some(*copied),
            Recovery::Waiting { votes_in, reason, .. } => {
                (self.votes_in, self.remedy) = (votes_in.map(millis_up), Some(reason.clone()));
            }
            Recovery::Away(fault) => (self.state, self.why) = (SILENT, Some(fault.to_string())),
            _ => self.state = SILENT,
        }
    }

    /// The titles and cells of the table.
    fn cells(&self) -> [(&'static str, String); COLUMNS] {
        let cell = |value: Option<String>| value.unwrap_or_else(|| "-".to_owned());
        let votes_in = self.votes_in.map(|left| left.div_ceil(1_000));
        let rebuilding =
            self.copied_locks.map(|locks| format!(", being rebuilt ({locks} locks so far)"));
        let state = [
            Some(self.state.to_owned()),
            rebuilding.or_else(|| votes_in.map(|seconds| format!(" for {seconds} s"))),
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
            ("format", cell(self.format.map(|format| format.to_string()))),
            ("recovery wait", cell(self.recovery_wait.map(|wait| format!("{wait} ms")))),
        ]
    }
}

/// The state of all nodes.
pub(super) struct State {
    /// `None` if no node of a cluster answers.
    pub(super) overview: Option<Overview>,
    pub(super) rows: Vec<Row>,
    /// Whether the nodes grant locks.
    pub(super) is_ready: bool,
}

impl State {
    /// Adds the status of each server to the overview. A node votes only if both say so.
    pub(super) async fn read(cluster: &Cluster, overview: Option<Overview>) -> Self {
        let nodes = cluster.status_within(NODE_TIME).await;
        let mut rows: Vec<_> = nodes.iter().map(Row::of).collect();
        if let Some(overview) = &overview {
            for (row, node) in rows.iter_mut().zip(&overview.nodes) {
                row.complete(overview, node);
            }
        }
        let has_quorum = rows.iter().filter(|row| row.votes).count() >= majority(rows.len());
        Self { overview, rows, is_ready: has_quorum && is_ready(&nodes) }
    }

    /// Whether all nodes vote.
    pub(super) fn is_complete(&self) -> bool {
        self.is_ready && self.rows.iter().all(|row| row.votes)
    }

    /// The nodes that don't vote, with their states.
    pub(super) fn missing(&self) -> String {
        let missing = self.rows.iter().filter(|row| !row.votes).map(|row| {
            let why = row.remedy.as_ref().or(row.why.as_ref());
            format!("{}: {}", row.node, why.map_or(row.state, String::as_str))
        });
        missing.collect::<Vec<_>>().join("; ")
    }

    pub(super) fn print_table(&self) {
        let rows = &self.rows;
        let mut lines = vec![Row::default().cells().map(|(title, _)| title.to_owned())];
        lines.extend(rows.iter().map(|row| row.cells().map(|(_, cell)| cell)));
        let widths: [usize; COLUMNS] = std::array::from_fn(|column| {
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
        for row in rows {
            if let Some(remedy) = &row.remedy {
                println!("{} waits: {remedy}", row.node);
            }
        }
        for row in rows {
            for warning in &row.warnings {
                println!("warning: {}: {warning}", row.node);
            }
        }
        if !self.is_ready {
            println!("no quorum of nodes can grant locks");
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
