//! `everlock cluster set`: changes the maximum lease or the recovery wait.

use std::process::ExitCode;
use std::time::Duration;

use clap::Args;
use everlock::cluster::Limits;
use everlock::internal::prelude::*;
use everlock::internal::{LONGEST_MAX_LEASE, MIN_MAX_LEASE};

use super::report::print;
use super::status::ClusterState;
use super::{failure, notes, shortened};
use crate::settings::{NodeAccess, duration};
use crate::terminal::output::{JsonArg, Result};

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
        print(&ClusterState::read(&cluster, Some(overview)).await, &notes);
        Ok(ExitCode::SUCCESS)
    }
}
