//! `everlock cluster move`: the library's move, and a copy of the deleted API keys and the usage.

use std::path::PathBuf;
use std::process::{Command, ExitCode};
use std::time::Duration;

use clap::Args;
use everlock::ConfigError;
use everlock::cluster::{Cluster, Move, MovePlan, MoveStep, Moved, Recovery};
use everlock::internal::prelude::*;
use everlock_http_api::{millis, millis_up};
use futures_util::future::OptionFuture;
use parking_lot::Mutex;
use serde_json::json;
use tokio::time::Instant;

use super::assessment::counted;
use super::failure;
use crate::identity::{Store, Transfer};
use crate::settings::NodeAccess;
use crate::terminal::output::{Failure, JsonArg, Result, print_stderr, show_result};

const PROGRESS_EVERY: Duration = Duration::from_secs(1);
const REMEDY: &str = "a quorum of the old nodes must allow SCAN, and they and all new nodes the keys of \
                      all global prefixes; then repeat the move";

#[derive(Args)]
pub(in crate::command) struct MoveArgs {
    #[command(flatten)]
    nodes: NodeAccess,
    /// New node, in the form of --node. Give all of them: empty, and not initialised
    #[arg(long, value_name = "URL", required = true)]
    to: Vec<String>,
    /// File with the password for new nodes whose URL has none [default: --node-password-file]
    #[arg(long, value_name = "FILE")]
    to_password_file: Option<PathBuf>,
    /// In a new Redis Cluster: the number of groups, as for `cluster init`
    #[arg(long, value_name = "N")]
    groups: Option<usize>,
    /// In a new Redis Cluster: the nodes in each group, as for `cluster init`
    #[arg(long, value_name = "N")]
    group_size: Option<usize>,
    /// Check the old and the new nodes, and change nothing
    #[arg(long, conflicts_with_all = ["prepare", "stop_with"])]
    dry_run: bool,
    /// Only reserve the new nodes, so that their proxies can start. The old nodes keep granting locks
    #[arg(long, conflicts_with = "stop_with")]
    prepare: bool,
    /// Shell command that stops all clients of the old nodes, and waits for them. It runs after the
    /// checks, and the move continues if it exits with 0
    #[arg(long, value_name = "COMMAND")]
    stop_with: Option<String>,
    /// Move a single server although it is in the pause after a loss of data. Its holders lose their
    /// locks
    #[arg(long)]
    end_holders: bool,
    #[command(flatten)]
    json: JsonArg,
}

impl MoveArgs {
    pub(in crate::command) async fn run(self) -> Result<ExitCode> {
        let (old, new) = self.nodes.checked_with(&self.to, self.to_password_file)?;
        let (old, new) = (old.for_operator().cluster()?, new.for_operator().cluster()?);
        let moving = old.move_to(&new).end_holders(self.end_holders).on_progress(progress());
        let moving = self.groups.into_iter().fold(moving, Move::groups);
        let moving = self.group_size.into_iter().fold(moving, Move::group_size);
        if self.dry_run {
            let plan = moving.dry_run().await.map_err(failure)?;
            if plan.locks.is_some() {
                copy_identities(&old, None).await.map_err(failure)?;
            }
            return Ok(show_plan(&plan, true));
        }
        let plan = moving.prepare().await.map_err(failure)?;
        // The search may take long, and a permission may be missing. So this runs while the old nodes still vote.
        let found = OptionFuture::from(plan.locks.map(|_| copy_identities(&old, Some(&new))));
        let found = found.await.transpose().map_err(failure)?;
        if self.prepare {
            return Ok(show_plan(&plan, false));
        }
        if let Some(command) = self.stop_with.filter(|_| plan.locks.is_some()) {
            print_stderr(&"the new nodes are prepared: stopping the clients of the old ones");
            stop(command).await?;
        }
        let started = Instant::now();
        let copy_again = async {
            match &found {
                Some((transfer, to)) => transfer.copy(to).await.map_err(|_| not_copied()),
                None => copy_identities(&old, Some(&new)).await.map(drop),
            }
        };
        let moved = moving.finish_with(copy_again).await.map_err(failure)?;
        let took = started.elapsed();
        if old.nodes().len() == 1 {
            print_stderr(
                &"note: replace all URLs with ?init= before the old server is emptied or restarted, or \
                  their clients begin a second deployment there",
            );
        }
        if copy_identities(&old, Some(&new)).await.is_err() {
            let problem =
                format!("the new nodes are active, but may lack the latest usage: {REMEDY}");
            if moved.locks.is_some() {
                return Err(Failure::new("unavailable", problem));
            }
            // An earlier run may have copied it, and the old nodes may be gone.
            print_stderr(&format!("warning: {problem}"));
        }
        Ok(show_moved(&moved, took))
    }
}

/// Searches for deleted API keys and usage, and copies them. Without `new` nodes, it only reads them. The result can
/// repeat the copy.
async fn copy_identities(
    old: &Cluster,
    new: Option<&Cluster>,
) -> Result<(Transfer, Store), ConfigError> {
    let to = Store::new(match new {
        Some(new) => new.data_nodes().await?,
        None => Vec::new(),
    });
    let from = Store::new(old.data_nodes().await?);
    let transfer = Transfer::search(&from).await.map_err(|_| not_copied())?;
    transfer.copy(&to).await.map_err(|_| not_copied())?;
    Ok((transfer, to))
}

fn not_copied() -> ConfigError {
    let cause = "the move is not finished, since deleted API keys and usage can't be copied";
    ConfigError::CannotInitialise { problem: format!("{cause}: {REMEDY}") }
}

/// Runs the operator's command. Its output goes to standard error, since the result may be JSON.
async fn stop(command: String) -> Result<()> {
    let run =
        move || Command::new("/bin/sh").args(["-c", &command]).stdout(std::io::stderr()).status();
    let problem = match tokio::task::spawn_blocking(run).await.map_err(Failure::internal)? {
        Ok(status) if status.success() => return Ok(()),
        Ok(status) => status.to_string(),
        Err(error) => error.to_string(),
    };
    Err(Failure::internal(format!(
        "the command of --stop-with has failed ({problem}), so this run has not retired the old nodes"
    )))
}

fn progress() -> impl Fn(MoveStep) + Send + Sync {
    let next = Mutex::new(Instant::now());
    move |step| match step {
        MoveStep::Retired => print_stderr(&"the old nodes are retired: copying the locks"),
        MoveStep::Copied { locks, .. } if Instant::now() >= *next.lock() => {
            *next.lock() = Instant::now() + PROGRESS_EVERY;
            print_stderr(&format!("{} copied so far", locks_text(locks)));
        }
        MoveStep::Decided => print_stderr(&"everything is copied: activating the new nodes"),
        _ => {}
    }
}

fn locks_text(locks: u64) -> String {
    counted(usize::try_from(locks).unwrap_or(usize::MAX), "held lock", "held locks")
}

fn show_plan(plan: &MovePlan, is_dry_run: bool) -> ExitCode {
    let mut lines = vec![match plan.locks.map(locks_text) {
        None => {
            "the locks have moved before: a repeated move activates the nodes that are left".into()
        }
        Some(locks) if is_dry_run => {
            format!("{locks} would move; this dry run has changed nothing")
        }
        Some(locks) => format!(
            "the new nodes are prepared for {locks}: start their proxies if you use any, stop all clients of \
             the old nodes, and repeat this command without --prepare"
        ),
    }];
    if !plan.wait.is_zero() {
        let seconds = plan.wait.as_secs() + 1;
        lines.push(format!(
            "note: the old nodes have lost data, so the new ones would wait {seconds} s"
        ));
    }
    let object = json!({
        "dryRun": is_dry_run,
        "moved": plan.locks.is_none(),
        "locks": plan.locks,
        "votesIn": millis_up(plan.wait),
    });
    show_result(&object, &lines.join("\n"))
}

fn show_moved(moved: &Moved, took: Duration) -> ExitCode {
    let mut lines = vec![match moved.locks.map(locks_text) {
        Some(locks) => format!("the deployment has moved, with {locks}, in {} ms", millis(took)),
        None => "the deployment has moved: an earlier run had copied the locks".to_owned(),
    }];
    let waits = moved.overview.nodes.iter().filter_map(|node| match &node.recovery {
        Recovery::Waiting { votes_in, .. } => *votes_in,
        _ => None,
    });
    let is_ready = moved.overview.has_quorum();
    let wait = if is_ready { Some(Duration::ZERO) } else { waits.max() };
    if !is_ready {
        let until = wait.map_or_default(|wait| format!(" for {} s", wait.as_secs() + 1));
        lines.push(format!(
            "note: old or new nodes have lost data, so no locks are granted{until}; `everlock cluster \
             status` with the new nodes says more"
        ));
    }
    let object = json!({
        "dryRun": false,
        "moved": true,
        "locks": moved.locks,
        "votesIn": wait.map(millis_up),
        "took": millis(took),
    });
    show_result(&object, &lines.join("\n"))
}
