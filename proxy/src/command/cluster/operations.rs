//! `everlock cluster repair`, `restored`, `resume` and `set`. Each prints the state of the nodes after it.

use std::collections::HashSet;
use std::convert::Infallible;
use std::process::ExitCode;
use std::sync::Arc;
use std::time::Duration;

use clap::Args;
use everlock::ConfigError;
use everlock::cluster::{Cluster, Limits, Overview, Recovery};
use everlock::internal::prelude::*;
use everlock::internal::{LONGEST_MAX_LEASE, MIN_MAX_LEASE, Pause};
use everlock::observer::{Event, Observer};
use parking_lot::Mutex;
use serde_json::json;
use tokio::time::Instant;

use super::known_locks::KnownLocks;
use super::status::State;
use super::{WaitArg, Waiting, failure, notes, shortened};
use crate::command::output::{Failure, JsonArg, Result, is_json, print_stderr};
use crate::identity::{Store, restore};
use crate::millis::millis;
use crate::settings::{CertificateWarnings, NodeAccess, duration, shown};

/// Rebuilds get this time, also with a shorter `--wait`.
const REBUILD_TIME: Duration = Duration::from_mins(1);
const PROGRESS_EVERY: Duration = Duration::from_secs(1);
const NOT_RESTORED: &str = "all nodes vote, but deleted API keys and usage were not copied: each node \
                            must allow SCAN, and the keys of all global prefixes";

#[derive(Args)]
pub(in crate::command) struct RepairArgs {
    #[command(flatten)]
    nodes: NodeAccess,
    #[command(flatten)]
    wait: WaitArg,
    #[command(flatten)]
    json: JsonArg,
}

#[derive(Args)]
pub(in crate::command) struct RestoredArgs {
    #[command(flatten)]
    nodes: NodeAccess,
    #[command(flatten)]
    json: JsonArg,
}

#[derive(Args)]
pub(in crate::command) struct ResumeArgs {
    #[command(flatten)]
    nodes: NodeAccess,
    #[command(flatten)]
    json: JsonArg,
}

#[derive(Args)]
pub(in crate::command) struct SetArgs {
    #[command(flatten)]
    nodes: NodeAccess,
    /// The longest lease that clients can request, up to 7d. A recovery wait that was equal to it
    /// changes with it
    #[arg(long, value_name = "TIME", env = "EVERLOCK_CLUSTER_MAX_LEASE")]
    #[arg(value_parser = duration(MIN_MAX_LEASE, LONGEST_MAX_LEASE))]
    max_lease: Option<Duration>,
    /// How long a node does not vote if it has lost its data and can't be rebuilt, up to the
    /// maximum lease
    #[arg(long, value_name = "TIME", env = "EVERLOCK_CLUSTER_RECOVERY_WAIT")]
    #[arg(value_parser = duration(Duration::ZERO, LONGEST_MAX_LEASE))]
    recovery_wait: Option<Duration>,
    #[command(flatten)]
    json: JsonArg,
}

impl RepairArgs {
    pub(in crate::command) async fn run(self) -> Result<ExitCode> {
        let nodes = self.nodes.checked()?;
        let cluster = observed(&nodes)?;
        let (deadline, mut waiting) = (Instant::now() + self.wait.wait, Waiting::default());
        let left = || deadline.saturating_duration_since(Instant::now());
        loop {
            let repaired = with_progress(&cluster, cluster.repair(left().max(REBUILD_TIME))).await;
            let why = match repaired {
                Ok(overview) => {
                    let store = Store::new(cluster.data_nodes().await.map_err(failure)?);
                    let is_restored = restore(&store).await.is_ok();
                    let state = State::read(&cluster, Some(overview)).await;
                    let why = match (state.is_complete(), is_restored) {
                        (true, true) => None,
                        (true, false) => Some(NOT_RESTORED.to_owned()),
                        (false, _) => Some(state.missing()),
                    };
                    match why {
                        Some(why) if !left().is_zero() => why,
                        Some(why) if state.is_complete() => {
                            return Err(Failure::new("unavailable", why));
                        }
                        _ => {
                            print(&state, &[]);
                            return Ok(ExitCode::from(u8::from(why.is_some())));
                        }
                    }
                }
                Err(error) if left().is_zero() || error == ConfigError::NotInitialised => {
                    return Err(failure(error));
                }
                Err(error) => failure(error).to_string(),
            };
            waiting.pause(why, left()).await;
        }
    }
}

impl RestoredArgs {
    pub(in crate::command) async fn run(self) -> Result<ExitCode> {
        let cluster = self.nodes.checked()?.for_operator().cluster()?;
        let overview = cluster.restored().await.map_err(failure)?;
        let notes = [
            format!("clients may start now, and get locks in {}", shown(overview.pause())),
            "what has changed since the backup is lost: delete those API keys again, and repeat \
             `everlock cluster set`"
                .to_owned(),
        ];
        print(&State::read(&cluster, Some(overview)).await, &notes);
        Ok(ExitCode::SUCCESS)
    }
}

impl ResumeArgs {
    pub(in crate::command) async fn run(self) -> Result<ExitCode> {
        let cluster = observed(&self.nodes.checked()?)?;
        warn_about_locks(&cluster).await;
        let overview = cluster.resume().await.map_err(failure)?;
        let state = State::read(&cluster, Some(overview)).await;
        print(&state, &[]);
        Ok(ExitCode::from(u8::from(!state.is_ready())))
    }
}

impl SetArgs {
    pub(in crate::command) async fn run(self) -> Result<ExitCode> {
        let limits = self.max_lease.into_iter().fold(Limits::new(), Limits::max_lease);
        let limits = self.recovery_wait.into_iter().fold(limits, Limits::recovery_wait);
        if limits == Limits::new() {
            return Err("give --max-lease, --recovery-wait or both".to_owned().into());
        }
        let cluster = self.nodes.checked()?.for_operator().cluster()?;
        let overview = cluster.set(limits).await.map_err(failure)?;
        let mut notes = notes(overview.max_lease, overview.recovery_wait);
        notes.extend(shortened(overview.extra_wait).map(|longer| format!("nodes wait {longer}")));
        if cluster.nodes().len() == 1 {
            let urls = "if URLs have ?init=, give them this recovery wait: clients with another one don't \
                        start, and would set theirs on an emptied server. With &pause=, init is the maximum lease, \
                        and pause is the recovery wait plus 2s";
            notes.push(urls.to_owned());
        }
        print(&State::read(&cluster, Some(overview)).await, &notes);
        Ok(ExitCode::SUCCESS)
    }
}

/// Names the locks that the nodes have in the pause. They show that not all holders have stopped.
async fn warn_about_locks(cluster: &Cluster) {
    // This connects, and begins the wait if no client has. `resume` reports the same errors.
    if !cluster.overview().await.is_ok_and(|overview| !overview.has_quorum()) {
        return;
    }
    let Some(pause) = Pause::of(cluster).await else { return };
    let known = KnownLocks::read(&pause).await;
    if known.total > 0 || known.error.is_some() {
        let risk =
            "this ends the pause, so a lock that the nodes have forgotten can get a second holder";
        print_stderr(&format!("warning: {risk}; {}", known.text()));
    }
}

/// A cluster that reports its own rebuilds on standard error.
fn observed(nodes: &NodeAccess) -> Result<Cluster> {
    Ok(nodes.for_operator().observer(Arc::new(Rebuilds::default())).cluster()?)
}

#[derive(Default)]
struct Rebuilds {
    /// A rebuild is tried again, and each failure is reported once.
    failures: Mutex<HashSet<String>>,
}

impl Observer for Rebuilds {
    fn event(&self, event: &Event<'_>) {
        match event {
            Event::Rebuilt { node, locks, took, .. } => {
                let took = millis(*took);
                print_stderr(&format!("node {node} is rebuilt: {locks} locks in {took} ms"));
            }
            Event::RebuildFailed { node, fault, .. } => {
                let line = format!("the rebuild of node {node} failed: {fault}");
                if self.failures.lock().insert(line.clone()) {
                    print_stderr(&line);
                }
            }
            _ => CertificateWarnings.event(event),
        }
    }
}

/// Reports the progress of rebuilds during the work. It asks the nodes, since another client may rebuild them.
async fn with_progress<T>(cluster: &Cluster, work: impl Future<Output = T>) -> T {
    tokio::select! {
        done = work => done,
        never = report_progress(cluster) => match never {},
    }
}

async fn report_progress(cluster: &Cluster) -> Infallible {
    loop {
        tokio::time::sleep(PROGRESS_EVERY).await;
        let Ok(Overview { nodes, .. }) = cluster.overview().await else { continue };
        for node in nodes {
            if let Recovery::Rebuilding { copied, .. } = node.recovery {
                print_stderr(&format!("node {} is being rebuilt: {copied} locks so far", node.id));
            }
        }
    }
}

fn print(state: &State, notes: &[String]) {
    if is_json() {
        let object = json!({
            "ready": state.is_ready(),
            "complete": state.is_complete(),
            "maxLease": state.overview.as_ref().map(|overview| millis(overview.max_lease)),
            "recoveryWait": state.overview.as_ref().map(|overview| millis(overview.recovery_wait)),
            "notes": notes,
            "nodes": state.rows,
        });
        println!("{object}");
        return;
    }
    state.print_table();
    for note in notes {
        println!("note: {note}");
    }
}
