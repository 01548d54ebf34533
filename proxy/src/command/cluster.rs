//! `everlock cluster …`: the arguments and errors that its commands share.

mod assessment;
mod init;
mod known_locks;
mod moving;
mod repair;
mod report;
mod restored;
mod resume;
mod row;
mod set;
mod status;
mod upgrade;

use std::time::Duration;

use clap::Args;
use everlock::ConfigError;

pub(super) use self::init::InitArgs;
pub(super) use self::moving::MoveArgs;
pub(super) use self::repair::RepairArgs;
pub(super) use self::restored::RestoredArgs;
pub(super) use self::resume::ResumeArgs;
pub(super) use self::set::SetArgs;
pub(super) use self::status::ClusterStatusArgs;
pub(super) use self::upgrade::UpgradeArgs;
use crate::settings::{duration, shown};
use crate::terminal::output::{Failure, print_stderr};

/// The highest `--wait`.
const MAX_WAIT: Duration = Duration::from_hours(24);
const RETRY_EVERY: Duration = Duration::from_millis(500);

#[derive(Args)]
struct WaitArg {
    /// How long to wait for nodes that are not ready yet
    #[arg(long, value_name = "TIME", env = "EVERLOCK_CLUSTER_WAIT")]
    #[arg(value_parser = duration(Duration::ZERO, MAX_WAIT), default_value = "0s")]
    wait: Duration,
}

/// Says what a command waits for, once for each reason.
#[derive(Default)]
struct Waiting {
    last: String,
}

impl Waiting {
    async fn pause(&mut self, why: String, left: Duration) {
        if why != self.last {
            let seconds = left.as_secs() + 1;
            print_stderr(&format!("waiting for {seconds} s more: {why}"));
            self.last = why;
        }
        tokio::time::sleep(RETRY_EVERY.min(left)).await;
    }
}

/// The error of an operation on an existing cluster. Only a wrong value is a problem of the arguments.
fn failure(error: ConfigError) -> Failure {
    match error {
        ConfigError::OutOfBounds { .. } => error.into(),
        ConfigError::CannotInitialise { problem } => Failure::new("unavailable", problem),
        _ => Failure::new("unavailable", error),
    }
}

/// The risks of these limits, for the operator who has chosen them.
fn notes(max_lease: Duration, recovery_wait: Duration) -> Vec<String> {
    let (lease, wait) = (shown(max_lease), shown(recovery_wait));
    let mut notes = Vec::new();
    if recovery_wait < max_lease {
        notes.push(format!(
            "if a node loses its data and can't be rebuilt, only leases of up to {wait} are protected: \
             a lock with a longer one, of up to {lease}, may get a second holder"
        ));
    }
    if recovery_wait > everlock::internal::DEFAULT_MAX_LEASE {
        notes.push(format!(
            "if so many nodes lose their data that they can't be rebuilt, there may be no locks for {wait}, \
             or until `everlock cluster resume`; a shorter --recovery-wait takes effect only after \
             this time"
        ));
    }
    notes
}

/// The risk of a recovery wait of zero, and the command that gives the nodes this maximum lease and its wait.
fn no_wait(max_lease: Duration) -> String {
    let time = shown(max_lease).replace(' ', "");
    format!(
        "the recovery wait is zero, as with ?init=test, so a loss of data can give a lock a second holder: \
         unless this is for tests, run `everlock cluster set --max-lease {time} --recovery-wait {time}`. Clients with \
         init=test don't start after that"
    )
}

/// Says that a shortened recovery wait does not apply in full yet, by the overview's `extra` wait.
fn shortened(extra: Duration) -> Option<String> {
    (extra.as_secs() > 0).then(|| {
        let extra = shown(Duration::from_secs(extra.as_secs()));
        format!(
            "up to {extra} longer after a further loss of data within that time, since an old server may still hold \
             locks, or earlier leases rely on a longer recovery wait"
        )
    })
}
