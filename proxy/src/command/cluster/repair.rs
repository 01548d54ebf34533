//! `everlock cluster repair`: rebuilds nodes that have lost data.

use std::convert::Infallible;
use std::process::ExitCode;
use std::time::Duration;

use clap::Args;
use everlock::ConfigError;
use everlock::cluster::{Cluster, Overview, Recovery};
use everlock::internal::prelude::*;
use tokio::time::Instant;

use super::report::{observed, print};
use super::status::ClusterState;
use super::{WaitArg, Waiting, failure};
use crate::identity::{Store, restore};
use crate::settings::NodeAccess;
use crate::terminal::output::{Failure, JsonArg, Result, print_stderr};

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
                    let state = ClusterState::read(&cluster, Some(overview)).await;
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
