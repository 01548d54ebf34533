//! What the state of the nodes shows: the rows, the connected clients, and the times without votes.
//!
//! A [`NodeRow`] is a node, or a primary of a Redis Cluster with all its nodes. [`Clients`] says who is connected to
//! the servers, by version. A [`Period`] says when a node last did not vote, or when that has paused new locks.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use everlock::clock::WallTime;
use everlock::cluster::{LastWait, NodeOverview, Overview, PauseEvidence, Recovery};
use everlock::internal::prelude::*;
use everlock::internal::{Connected, NodeStatus, NotVoting, Primary, ServerFacts, majority};
use everlock::operator::Cause;
use everlock::protocol::FaultKind;
use everlock_http_api::{millis, millis_up};
use serde::Serialize;

use super::assessment::Assessment;
use super::known_locks::KnownLocks;
use crate::routes::common::pause::PauseNotice;
use crate::settings::shown;
use crate::terminal::output::for_the_command;
use crate::{printable, timestamp};

const VOTES: &str = "votes";
const GUARDED: &str = "guarded";
const SILENT: &str = "does not vote";
const NEW: &str = "not initialised";
/// [`DEFAULT_DRIFT_FACTOR`](everlock::internal::DEFAULT_DRIFT_FACTOR) in millionths.
const COMPENSATED_PPM: u64 = 10_000;

/// A row, as `--json` prints it. The table shows the same.
#[derive(Clone, Default, Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct NodeRow {
    pub(super) node: String,
    pub(super) state: &'static str,
    pub(super) votes: bool,
    /// Milliseconds until a guarded node votes.
    votes_in: Option<u64>,
    /// The reason if the node does not respond or vote.
    pub(super) why: Option<String>,
    /// Why a guarded node is not rebuilt, and what to do.
    pub(super) remedy: Option<String>,
    /// The number of locks that were copied so far, while a client rebuilds the node.
    copied_locks: Option<u64>,
    pub(super) format: Option<u32>,
    recovery_wait: Option<u64>,
    version: Option<String>,
    role: Option<&'static str>,
    persistence: Option<&'static str>,
    eviction_policy: Option<String>,
    /// Whether the server has evicted keys, and may go on.
    #[serde(skip)]
    pub(super) evicts: bool,
    pub(super) cluster: Option<String>,
    nodes: Option<usize>,
    max_lease: Option<u64>,
    clock_offset_micros: Option<i64>,
    /// How far the clock is ahead of the other nodes' clocks.
    clock_ahead_of_others_micros: Option<i64>,
    /// The drift of the clock relative to the other nodes' clocks, in millionths.
    clock_drift_ppm: Option<i64>,
    /// The drift for which clients reserve a part of each lease by default, in millionths.
    compensated_drift_ppm: u64,
    pub(super) warnings: Vec<String>,
    pub(super) replicas: Option<u64>,
    /// The nodes on a primary of a Redis Cluster.
    #[serde(skip_serializing_if = "Option::is_none")]
    slots: Option<Vec<Slot>>,
    /// The assessment of the whole deployment. Each row repeats it, since the output is a list.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) deployment: Option<Assessment>,
    /// During the pause, the same in all rows.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) pause: Option<PauseNotice>,
    /// Likewise, but only in `cluster status`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) known_locks: Option<KnownLocks>,
    /// The last time for which this node did not vote.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) last_wait: Option<Period>,
    /// What has decided the length of the present or the last pause of a single server.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) evidence: Option<Evidence>,
    /// Only in `cluster status`, and the same in all rows.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) last_pause: Option<Period>,
    /// Likewise.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(super) clients: Vec<Clients>,
}

impl NodeRow {
    pub(super) fn of(status: &NodeStatus) -> Self {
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
                row.why = Some(for_the_command(&format!("it {}", fault.explained())));
                return row;
            }
        };
        (row.state, row.votes_in) = match state.not_voting() {
            None => (if row.votes { VOTES } else { SILENT }, None),
            Some(NotVoting::Unmarked) => (NEW, None),
            Some(NotVoting::Prepared) => ("being opened", None),
            Some(NotVoting::Guarded(left)) => (GUARDED, Some(millis_up(left))),
            // The next check guards it.
            Some(_) => (SILENT, None),
        };
        if status.refused.is_some() {
            (row.state, row.votes_in) = ("refused", None);
            row.why.clone_from(&status.refused);
        }
        if let Some(policy) = facts.evicts_any_key().filter(|_| row.state == NEW) {
            row.why = Some(format!(
                "if it was in use, {policy} has evicted its marker, so don't give `cluster init` --new"
            ));
        }
        row.describe(facts);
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

    /// The row of a primary, or of the slots without one. It has the state of the first node that does not vote.
    pub(super) fn of_primary(primary: Option<&Primary>, nodes: &[Placed<'_>]) -> Self {
        let rows = nodes.iter().filter_map(|(_, _, row)| *row);
        let worst = rows.min_by_key(|row| row.votes).cloned();
        let mut row = worst.unwrap_or_else(|| {
            let state = if nodes.is_empty() { "has no nodes" } else { NEW };
            Self { state, compensated_drift_ppm: COMPENSATED_PPM, ..Self::default() }
        });
        primary.map_or("no primary", |primary| &primary.address).clone_into(&mut row.node);
        match primary.map(|primary| &primary.facts) {
            Some(Ok(facts)) => row.describe(facts),
            Some(Err(fault)) if !row.votes => {
                (row.state, row.why) = ("down", Some(fault.to_string()));
            }
            _ => {}
        }
        let slot = |(number, group, own): &Placed<'_>| Slot {
            number: *number,
            group: group + 1,
            state: own.map_or(NEW, |own| own.state),
            votes: own.is_some_and(|own| own.votes),
        };
        // Each group has an id of its own.
        (row.cluster, row.slots) = (None, Some(nodes.iter().map(slot).collect()));
        row
    }

    fn describe(&mut self, facts: &ServerFacts) {
        self.version = Some(format!("{} {}", facts.product, facts.version));
        self.role = Some(match (facts.cluster_mode, facts.replica) {
            (true, _) => "cluster mode",
            (false, true) => "replica",
            (false, false) => "primary",
        });
        self.persistence = Some(match facts.durable {
            Some(true) => "every write",
            Some(false) => "not every write",
            None => "unknown",
        });
        self.eviction_policy.clone_from(&facts.eviction);
        self.warnings = facts.warnings();
        self.replicas = Some(facts.replicas);
    }

    /// Whether it stands for nodes that don't vote.
    pub(super) fn is_missing(&self) -> bool {
        !self.votes && self.slots.as_ref().is_none_or(|slots| !slots.is_empty())
    }

    /// Adds what only the markers of all nodes together show.
    pub(super) fn complete(&mut self, overview: &Overview, node: &NodeOverview) {
        (self.format, self.evicts) = (node.format, node.evicts);
        self.last_wait = node.last_wait.map(Period::of);
        self.evidence = node.evidence.map(Evidence::of);
        if node.format.is_some() {
            self.max_lease = Some(millis(overview.max_lease));
            self.recovery_wait = Some(millis(overview.recovery_wait));
            let no_wait = "the recovery wait is zero, so a lock can get a second holder";
            self.warnings.extend(overview.recovery_wait.is_zero().then(|| no_wait.to_owned()));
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
    pub(super) fn cells(&self) -> Vec<(&'static str, String)> {
        let cell = |value: Option<String>| value.unwrap_or_else(|| "-".to_owned());
        let votes_in = self.votes_in.map(|left| left.div_ceil(1_000));
        let rebuilding =
            self.copied_locks.map(|locks| format!(", being rebuilt ({locks} locks so far)"));
        let is_paused = self.state == GUARDED && self.pause.is_some();
        let state = [
            Some(if is_paused { "paused" } else { self.state }.to_owned()),
            rebuilding.or_else(|| votes_in.map(|seconds| format!(" for {seconds} s"))),
            self.why.as_ref().map(|why| format!(": {why}")),
        ];
        let lease = self.max_lease.map(|lease| format!("{lease} ms"));
        let offset = self.clock_offset_micros.map(|micros| micros / 1_000);
        let offset = offset.map(|millis| format!("{millis:+} ms"));
        let drift = self.clock_drift_ppm;
        let drift = drift.map(|ppm| format!("{ppm:+} of {COMPENSATED_PPM} ppm"));
        let state = ("state", state.into_iter().flatten().collect());
        let version = ("version", cell(self.version.clone()));
        let persistence = ("persistence", cell(self.persistence.map(str::to_owned)));
        let eviction = ("eviction", cell(self.eviction_policy.clone()));
        if let Some(slots) = &self.slots {
            let voting = slots.iter().filter(|slot| slot.votes).count();
            return vec![
                ("primary", self.node.clone()),
                ("voting nodes", format!("{voting} of {}", slots.len())),
                ("replicas", cell(self.replicas.map(|replicas| replicas.to_string()))),
                version,
                persistence,
                eviction,
                ("clock offset", cell(offset)),
                state,
            ];
        }
        vec![
            ("node", self.node.clone()),
            state,
            version,
            ("role", cell(self.role.map(str::to_owned))),
            persistence,
            eviction,
            ("max lease", cell(lease)),
            ("clock offset", cell(offset)),
            ("drift", cell(drift)),
            ("format", cell(self.format.map(|format| format.to_string()))),
            ("recovery wait", cell(self.recovery_wait.map(|wait| format!("{wait} ms")))),
        ]
    }
}

/// A node in a Redis Cluster.
#[derive(Clone, Serialize)]
struct Slot {
    #[serde(rename = "slot")]
    number: u16,
    /// From 1 on.
    group: usize,
    state: &'static str,
    votes: bool,
}

/// The slot of a node, the index of its group, and its own row if the nodes are initialised.
pub(super) type Placed<'a> = (u16, usize, Option<&'a NodeRow>);

/// The text names at most so many hosts of one version.
const MOST_HOSTS: usize = 5;

/// The connections of one version to all servers, as `--json` prints them.
#[derive(Clone, Default, Serialize)]
pub(super) struct Clients {
    /// Null for connections without a name.
    version: Option<String>,
    connections: usize,
    hosts: BTreeSet<String>,
}

impl Clients {
    pub(super) fn by_version(all: Vec<Connected>) -> Vec<Self> {
        let mut versions = BTreeMap::<_, Self>::new();
        for Connected { version, host } in all {
            let own = versions.entry(version.clone()).or_default();
            (own.version, own.connections) = (version, own.connections + 1);
            own.hosts.insert(host);
        }
        versions.into_values().rev().collect()
    }

    /// Such as `  everlock 0.10.0: 3, from 10.0.0.5, 10.0.0.6`.
    pub(super) fn text(&self) -> String {
        let version = self.version.as_deref().map(|it| format!("everlock {}", printable::line(it)));
        let name = version.as_deref().unwrap_or("other programs");
        let hosts: Vec<_> =
            self.hosts.iter().take(MOST_HOSTS).map(|it| printable::line(it)).collect();
        let more = Some(self.hosts.len() - hosts.len()).filter(|more| *more > 0);
        let more = more.map_or_default(|more| format!(" and {more} more"));
        format!("  {name}: {}, from {}{more}", self.connections, hosts.join(", "))
    }
}

/// A time without votes, as `--json` prints it. The markers keep only the last such time of each node.
#[derive(Clone, Serialize)]
pub(super) struct Period {
    /// Absent after an eviction.
    #[serde(skip_serializing_if = "Option::is_none")]
    from: Option<String>,
    until: String,
    why: String,
    #[serde(skip)]
    length: Option<Duration>,
}

impl Period {
    pub(super) fn of(wait: LastWait) -> Self {
        let text = |time: WallTime| {
            let time = Duration::from_micros(time.as_micros());
            format!("{:.0}", timestamp::at(time))
        };
        let why = match wait.cause {
            Some(Cause::Lost) => {
                "the server was new, flushed, or restarted without its data".into()
            }
            Some(cause) => cause.to_string(),
            None => "the server may have evicted keys".into(),
        };
        Self {
            from: wait.from.map(text),
            until: text(wait.until),
            why,
            length: wait.from.map(|from| wait.until.saturating_since(from)),
        }
    }

    /// Such as `from 2027-01-01T04:00:00Z until 2027-01-01T04:00:32Z (32s): the server was restarted or replaced`.
    pub(super) fn text(&self) -> String {
        let from = self.from.as_ref().map_or_default(|from| format!("from {from} "));
        let rounded = |time: Duration| Duration::from_secs(time.as_secs().max(1));
        let length = self.length.map_or_default(|it| format!(" ({})", shown(rounded(it))));
        format!("{from}until {}{length}: {}", self.until, self.why)
    }
}

/// The evidence that has shortened a pause, or the reason why there was none, as `--json` prints it.
#[derive(Clone, Serialize)]
pub(super) struct Evidence {
    found: bool,
    name: &'static str,
    why: &'static str,
}

impl Evidence {
    pub(super) const fn of(evidence: PauseEvidence) -> Self {
        Self { found: evidence.is_found, name: evidence.name, why: evidence.explanation }
    }

    pub(super) fn text(&self) -> String {
        let which = if self.found { "evidence has" } else { "no evidence has" };
        format!("{which} shortened the pause: {}", self.why)
    }
}

/// The last time in which so many nodes of a group waited that it granted no locks.
pub(super) fn last_pause(overview: &Overview) -> Option<Period> {
    let groups = overview.nodes.chunk_by(|one, next| one.group == next.group);
    groups.filter_map(pause_of).max_by_key(|pause| pause.until).map(Period::of)
}

/// A pause ends when a node votes again that completes a quorum. It has begun with the loss that left too few.
fn pause_of(nodes: &[NodeOverview]) -> Option<LastWait> {
    let spare = nodes.len() - majority(nodes.len());
    let waits = nodes.iter().filter_map(|node| node.last_wait);
    let ending_at = |end: WallTime| {
        let is_open =
            |wait: &LastWait| wait.until >= end && wait.from.is_none_or(|from| from < end);
        let mut open: Vec<_> = waits.clone().filter(is_open).collect();
        open.sort_by_key(|wait| wait.from);
        let mut pause = *open.get(spare)?;
        pause.until = end;
        Some(pause)
    };
    waits.clone().filter_map(|wait| ending_at(wait.until)).max_by_key(|pause| pause.until)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_compensated_drift_is_the_default_of_the_library() {
        let lease = std::time::Duration::from_secs(1_000_000);
        let of = lease.mul_f64(everlock::internal::DEFAULT_DRIFT_FACTOR);
        assert_eq!(of.as_secs(), COMPENSATED_PPM);
    }
}
