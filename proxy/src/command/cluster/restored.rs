//! `everlock cluster restored`: makes nodes safe that were restored from a backup.

use std::process::ExitCode;

use clap::Args;

use super::failure;
use super::report::print;
use super::status::ClusterState;
use crate::settings::{NodeAccess, shown};
use crate::terminal::output::{JsonArg, Result};

#[derive(Args)]
pub(in crate::command) struct RestoredArgs {
    #[command(flatten)]
    nodes: NodeAccess,
    #[command(flatten)]
    json: JsonArg,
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
        print(&ClusterState::read(&cluster, Some(overview)).await, &notes);
        Ok(ExitCode::SUCCESS)
    }
}
