//! `everlock cluster resume`: ends the wait of nodes that can't be rebuilt.

use std::process::ExitCode;

use clap::Args;
use everlock::cluster::Cluster;
use everlock::internal::Pause;

use super::failure;
use super::known_locks::KnownLocks;
use super::report::{observed, print};
use super::status::ClusterState;
use crate::settings::NodeAccess;
use crate::terminal::output::{JsonArg, Result, print_stderr};

#[derive(Args)]
pub(in crate::command) struct ResumeArgs {
    #[command(flatten)]
    nodes: NodeAccess,
    #[command(flatten)]
    json: JsonArg,
}

impl ResumeArgs {
    pub(in crate::command) async fn run(self) -> Result<ExitCode> {
        let cluster = observed(&self.nodes.checked()?)?;
        warn_about_locks(&cluster).await;
        let overview = cluster.resume().await.map_err(failure)?;
        let state = ClusterState::read(&cluster, Some(overview)).await;
        print(&state, &[]);
        Ok(ExitCode::from(u8::from(!state.is_ready())))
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
