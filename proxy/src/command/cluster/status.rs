//! `everlock cluster status`, and the state of the nodes that other commands print, too.

use std::collections::BTreeSet;
use std::process::ExitCode;
use std::time::Duration;

use clap::Args;
use everlock::clock::{Clock as _, SystemClock};
use everlock::cluster::{Cluster, Overview};
use everlock::internal::prelude::*;
use everlock::internal::{
    DEFAULT_MAX_LEASE, DataNode, NodeStatus, Pause, Placement, is_ready, majority,
};

use super::assessment::{AssessedServer, Assessment, Deployment, HashSlots, Move};
use super::known_locks::KnownLocks;
use super::row::{Clients, NodeRow, Period, last_pause};
use crate::identity::{effect_of_sign, has_sign};
use crate::routes::common::pause::PauseNotice;
use crate::settings::{GLOBAL_PREFIX_ENV, NodeAccess, shown, text};
use crate::terminal::output::{JsonArg, Result, is_json, table_lines};

/// The time for each answer of a node.
const NODE_TIME: Duration = Duration::from_secs(2);

#[derive(Args)]
pub(in crate::command) struct ClusterStatusArgs {
    #[command(flatten)]
    nodes: NodeAccess,
    /// Warn if a proxy with this global prefix requires API keys, which stops direct clients
    /// without an identity
    #[arg(long, env = GLOBAL_PREFIX_ENV, value_name = "TEXT", default_value = "Evermind")]
    global_prefix: String,
    #[command(flatten)]
    json: JsonArg,
}

impl ClusterStatusArgs {
    pub(in crate::command) async fn run(self) -> Result<ExitCode> {
        let nodes = self.nodes.checked()?;
        let cluster = nodes.for_operator().cluster()?;
        // Without an overview, the status of each node has the reason.
        let overview = cluster.overview().await.ok();
        let (global_prefix, is_in_use) = (text::trim(&self.global_prefix), overview.is_some());
        let (mut state, of_servers, is_signed) = tokio::join!(
            ClusterState::read(&cluster, overview),
            cluster.failover_warnings(),
            async {
                is_in_use
                    && has_sign(
                        &cluster.data_nodes().await.unwrap_or_default(),
                        global_prefix,
                        NODE_TIME,
                    )
                    .await
            }
        );
        let builder = nodes.builder();
        for row in &mut state.rows {
            let own = of_servers.iter().filter(|(server, _)| *server == row.node);
            row.warnings.extend(own.map(|(_, warning)| (*warning).to_owned()));
            row.warnings.extend(is_signed.then(|| effect_of_sign(global_prefix)));
            row.warnings.extend(builder.prefix_warning());
            row.warnings.extend(builder.ignored_setting().map(str::to_owned));
        }
        for ((row, node), url) in state.rows.iter_mut().zip(&state.nodes).zip(&nodes.node) {
            let facts = node.answer.as_ref().ok().filter(|_| of_url(url).trusts_aof());
            row.warnings.extend(facts.and_then(|(it, _)| it.aof_warning()).map(str::to_owned));
        }
        let assessment = state.assess(&cluster, &nodes).await;
        let known = match &state.pause {
            Some(pause) => Some(KnownLocks::read(pause).await),
            None => None,
        };
        let last_pause = state.overview.as_ref().and_then(last_pause);
        let clients = Clients::by_version(cluster.clients().await);
        if is_json() {
            state.rows.iter_mut().for_each(|row| row.last_pause.clone_from(&last_pause));
            state.rows.iter_mut().for_each(|row| row.clients.clone_from(&clients));
            state.rows.iter_mut().for_each(|row| row.known_locks.clone_from(&known));
            state.rows.iter_mut().for_each(|row| row.deployment.clone_from(&assessment));
            let json = serde_json::to_string_pretty(&state.rows);
            println!("{}", json.expect("these types can be written as JSON"));
        } else {
            state.print_table();
            if let Some(known) = known {
                println!("{}", known.text());
            }
            state.print_history(last_pause.as_ref());
            if !clients.is_empty() {
                let lines: Vec<_> = clients.iter().map(Clients::text).collect();
                println!("\nconnections, with those of this command:\n{}", lines.join("\n"));
            }
            if let Some(assessment) = assessment {
                println!("\n{}", assessment.lines().join("\n"));
            }
        }
        Ok(ExitCode::from(u8::from(!state.is_ready())))
    }
}

/// The state of all nodes.
pub(super) struct ClusterState {
    /// `None` if no node of a cluster answers.
    pub(super) overview: Option<Overview>,
    /// One for each node; in a Redis Cluster, for each primary.
    pub(super) rows: Vec<NodeRow>,
    nodes: Vec<NodeStatus>,
    /// `None` unless it is a Redis Cluster that answers.
    placement: Option<Placement>,
    /// For each group, how many more nodes vote than a quorum needs. `None` if it grants no locks.
    spare: Vec<Option<usize>>,
    /// The number of nodes that don't vote.
    silent: usize,
    pause: Option<Pause>,
}

impl ClusterState {
    /// Adds the status of each server to the overview. A node votes only if both say so.
    pub(super) async fn read(cluster: &Cluster, overview: Option<Overview>) -> Self {
        let (nodes, placement) =
            tokio::join!(cluster.status_within(NODE_TIME), cluster.placement());
        let mut rows: Vec<_> = nodes.iter().map(NodeRow::of).collect();
        if let Some(overview) = &overview {
            for (row, node) in rows.iter_mut().zip(&overview.nodes) {
                row.complete(overview, node);
            }
            for (row, node) in rows.iter_mut().zip(cluster.data_nodes().await.unwrap_or_default()) {
                row.warnings
                    .extend(node.sentinel_warning(overview.recovery_wait < overview.max_lease));
            }
        }
        // Either request may have failed alone. Then the status has one entry with the reason.
        let placement = placement.ok().flatten().filter(|placement| {
            !placement.is_initialised || placement.groups.iter().flatten().count() == nodes.len()
        });
        let groups = cluster.groups().await.map_or(1, |groups| groups.len());
        let size = (nodes.len() / groups).max(1);
        let spare = nodes.chunks(size).zip(rows.chunks(size)).map(|(nodes, rows)| {
            let votes = rows.iter().filter(|row| row.votes).count();
            votes.checked_sub(majority(size)).filter(|_| is_ready(nodes))
        });
        let (spare, silent): (Vec<_>, _) =
            (spare.collect(), rows.iter().filter(|row| !row.votes).count());
        let mut rows =
            placement.as_ref().map(|placement| by_primary(placement, &rows)).unwrap_or(rows);
        let may_pause = overview.is_some() && spare.contains(&None);
        let pause = if may_pause { Pause::of(cluster).await } else { None };
        for row in &mut rows {
            row.pause = pause.as_ref().map(PauseNotice::of);
        }
        Self { overview, rows, nodes, placement, spare, silent, pause }
    }

    /// Whether the nodes grant all locks.
    pub(super) fn is_ready(&self) -> bool {
        self.spare.iter().all(Option::is_some)
    }

    /// Whether all nodes vote.
    pub(super) fn is_complete(&self) -> bool {
        self.is_ready() && self.silent == 0
    }

    /// The nodes that don't vote, with their states.
    pub(super) fn missing(&self) -> String {
        let missing = self.rows.iter().filter(|row| row.is_missing()).map(|row| {
            let why = row.remedy.as_ref().or(row.why.as_ref());
            format!("{}: {}", row.node, why.map_or(row.state, String::as_str))
        });
        missing.collect::<Vec<_>>().join("; ")
    }

    /// What the deployment survives. `None` if no server answers, or clients refuse all of them.
    pub(super) async fn assess(
        &self,
        cluster: &Cluster,
        access: &NodeAccess,
    ) -> Option<Assessment> {
        let nodes = cluster.data_nodes().await.unwrap_or_default();
        let full_lists: Vec<_> = nodes.iter().map(DataNode::has_full_sentinel_list).collect();
        let deployment = self.deployment(&access.node, &full_lists)?;
        let (url_problem, if_empty) = (cluster.url_problem().await, access.if_empty().await);
        Some(Deployment { url_problem, if_empty, ..deployment }.assess())
    }

    /// The facts for the assessment. `full_lists` says for each node whether its URL lists enough Sentinels.
    fn deployment(&self, urls: &[String], full_lists: &[bool]) -> Option<Deployment> {
        if self.rows.iter().all(|row| row.replicas.is_none() || row.state == "refused") {
            return None;
        }
        let is_marked = |node: &NodeStatus| {
            node.answer.as_ref().is_ok_and(|(_, clock)| clock.state.marker.is_some())
        };
        let node = |(index, ((node, row), url)): (usize, ((&NodeStatus, &NodeRow), &String))| {
            let (facts, own) = (node.answer.as_ref().ok().map(|(facts, _)| facts), of_url(url));
            let has_sentinels =
                url.split_once("://").is_some_and(|(scheme, _)| scheme.ends_with("+sentinel"));
            let is_fenced = own.states_fence() || full_lists.get(index) == Some(&true);
            AssessedServer {
                name: row.node.clone(),
                replicas: row.replicas,
                evicts: row.evicts,
                keeps_data: own.trusts_aof()
                    && facts.is_some_and(|it| {
                        it.survives_restart() && it.replicas == 0 && it.evicts().is_none()
                    }),
                appends: facts.is_some_and(|it| it.appends),
                has_sentinels,
                unfenced_url: (!own.states_fence() && !has_sentinels).then(|| url.clone()),
                stale_time: (!is_fenced).then(|| own.stale_time()),
                added_wait: own.added_wait(),
                has_name: own.has_host_name() || has_sentinels,
                has_pause: own.has_pause(),
                replicates: facts.is_some_and(|it| it.replicas > 0 || it.promoted),
                requires_full_coverage: None,
            }
        };
        let servers = match &self.placement {
            Some(placement) => primaries(placement, &self.rows),
            None => self.nodes.iter().zip(&self.rows).zip(urls).enumerate().map(node).collect(),
        };
        let overview = self.overview.as_ref();
        let first_wait = everlock::Redlock::builder().node_urls(urls).recovery_wait_of_url();
        Some(Deployment {
            servers,
            slots: self.placement.as_ref().map(slots),
            is_initialised: overview.is_some() || self.nodes.iter().any(is_marked),
            has_reclaims: self.placement.is_none()
                && matches!(&self.rows[..], [row] if matches!(row.format, None | Some(4..))),
            takes_evidence: matches!(&self.rows[..], [row] if matches!(row.format, None | Some(5..))),
            max_lease: overview.map_or(DEFAULT_MAX_LEASE, |overview| overview.max_lease),
            recovery_wait: overview
                .map_or(first_wait.unwrap_or(DEFAULT_MAX_LEASE), |overview| overview.recovery_wait),
            extra_wait: overview.map_or(Duration::ZERO, |overview| overview.extra_wait),
            spare: self.spare.iter().copied().min().flatten(),
            missing: self.silent,
            url_problem: None,
            has_init: first_wait.is_some(),
            if_empty: String::new(),
        })
    }

    /// The wait of a single node is its pause.
    fn print_history(&self, last_pause: Option<&Period>) {
        let pause = last_pause.map(|pause| format!("new locks were last paused {}", pause.text()));
        let wait = |row: &NodeRow| {
            Some(format!("{} last did not vote {}", row.node, row.last_wait.as_ref()?.text()))
        };
        let waits = self.rows.iter().filter(|_| self.nodes.len() > 1).filter_map(wait);
        let evidence = self.rows.iter().filter_map(|row| Some(row.evidence.as_ref()?.text()));
        let lines: Vec<_> = pause.into_iter().chain(evidence).chain(waits).collect();
        if !lines.is_empty() {
            println!("\n{}", lines.join("\n"));
        }
    }

    pub(super) fn print_table(&self) {
        let rows = &self.rows;
        let titles =
            rows.iter().take(1).flat_map(NodeRow::cells).map(|(title, _)| title.to_owned());
        let mut lines = vec![titles.collect::<Vec<_>>()];
        lines
            .extend(rows.iter().map(|row| row.cells().into_iter().map(|(_, cell)| cell).collect()));
        println!("{}", table_lines(lines, u16::MAX));
        let clusters = rows.iter().filter_map(|row| row.cluster.as_deref());
        for cluster in clusters.collect::<BTreeSet<_>>() {
            println!("cluster {cluster}");
        }
        if let (Some(_), Some(overview)) = (&self.placement, &self.overview) {
            let (lease, wait) = (shown(overview.max_lease), shown(overview.recovery_wait));
            println!("maximum lease {lease}, recovery wait {wait}");
        }
        for row in rows {
            if let Some(remedy) = &row.remedy {
                println!("{} waits: {remedy}", row.node);
            }
        }
        let mut seen = BTreeSet::new();
        for warning in rows.iter().flat_map(|row| &row.warnings).filter(|it| seen.insert(*it)) {
            let affected = rows.iter().filter(|row| row.warnings.contains(warning));
            let names: Vec<_> = affected.map(|row| row.node.as_str()).collect();
            let is_common = names.len() > 1 && names.len() == rows.len();
            let names = if is_common { "all servers".to_owned() } else { names.join(", ") };
            println!("warning: {names}: {warning}");
        }
        match (self.spare.iter().filter(|spare| spare.is_none()).count(), self.spare.len()) {
            (0, _) => {}
            // The row or the pause says it better.
            (1, 1) if rows.len() == 1 || self.pause.is_some() => {}
            (failed, all) if failed == all => println!("no quorum of nodes can grant locks"),
            (failed, all) => {
                println!("no quorum of nodes can grant locks in {failed} of {all} groups");
            }
        }
        if let Some(notice) = self.pause.as_ref().map(PauseNotice::of) {
            let headline = notice.headline(SystemClock.wall());
            println!("\n{headline}: {}\nholders {}", notice.why, notice.holders);
        }
    }
}

/// A builder that only serves to read one URL.
fn of_url(url: &str) -> everlock::RedlockBuilder {
    everlock::Redlock::builder().node_urls([url])
}

/// One row for each primary, and one for the nodes without any. `rows` are those of the nodes.
fn by_primary(placement: &Placement, rows: &[NodeRow]) -> Vec<NodeRow> {
    let at = |address: Option<&String>| {
        let groups = placement.groups.iter().enumerate();
        let nodes = groups.flat_map(|(group, nodes)| nodes.iter().map(move |node| (group, node)));
        let own = nodes.enumerate().filter(|(_, (_, node))| node.primary.as_ref() == address);
        let row = |index: usize| rows.get(index).filter(|_| placement.is_initialised);
        own.map(|(index, (group, node))| (node.slot, group, row(index))).collect::<Vec<_>>()
    };
    let primaries = placement.primaries.iter();
    let primaries =
        primaries.map(|primary| NodeRow::of_primary(Some(primary), &at(Some(&primary.address))));
    let unplaced = at(None);
    primaries.chain((!unplaced.is_empty()).then(|| NodeRow::of_primary(None, &unplaced))).collect()
}

fn primaries(placement: &Placement, rows: &[NodeRow]) -> Vec<AssessedServer> {
    let servers = placement.primaries.iter().zip(rows).map(|(primary, row)| AssessedServer {
        evicts: row.evicts,
        name: primary.address.clone(),
        replicas: primary.facts.as_ref().ok().map(|facts| facts.replicas),
        requires_full_coverage: primary.requires_full_coverage,
        ..AssessedServer::default()
    });
    servers.collect()
}

fn slots(placement: &Placement) -> HashSlots {
    let group_size = placement.groups.first().map_or(1, Vec::len);
    let tolerated = placement.groups.iter().map(|group| {
        let primaries: BTreeSet<_> = group.iter().map(|node| &node.primary).collect();
        let nodes_on = |primary| group.iter().filter(|node| &node.primary == primary).count();
        let mut shares: Vec<_> = primaries.into_iter().map(nodes_on).collect();
        shares.sort_unstable();
        // The primaries with the most nodes fail first.
        let left = shares.iter().rev().scan(group_size, |left, share| {
            *left -= share;
            Some(*left)
        });
        left.take_while(|left| *left >= majority(group_size)).count()
    });
    let moves = placement.moves.iter().map(|it| Move {
        group: it.group + 1,
        slot: it.slot,
        from: it.from.clone(),
        to: it.to.clone(),
    });
    HashSlots {
        groups: placement.groups.len(),
        group_size,
        tolerated: tolerated.min().unwrap_or(0),
        moves: moves.collect(),
    }
}
