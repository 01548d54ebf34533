//! `everlock status`: shows the state of one lock, and checks the last success of a job for a monitor.

use std::process::ExitCode;
use std::time::Duration;

use clap::{ArgMatches, Args};
use everlock::OwnerId;
use serde_json::json;

use super::PATIENCE;
use crate::client::{ClientArgs, KeyArgs, MAX_WAIT, Owner};
use crate::settings::{duration, shown};
use crate::terminal::locks::describe_status;
use crate::terminal::output::{FAILED, JsonArg, Result, is_json, print_stderr, show_result};

#[derive(Args)]
pub(super) struct StatusArgs {
    /// Name of the lock
    key: String,
    /// For a monitor: exit with 1 unless a run of this job with --period has succeeded within this time
    #[arg(long, value_name = "TIME", value_parser = duration(Duration::from_millis(1), MAX_WAIT))]
    succeeded_within: Option<Duration>,
    #[command(flatten)]
    json: JsonArg,
    #[command(flatten)]
    client: ClientArgs,
}

impl StatusArgs {
    pub(super) async fn status(self, matches: &ArgMatches) -> Result<ExitCode> {
        let (keys, owner) = (KeyArgs::new(self.key), Owner::own(OwnerId::fresh()));
        let scope = self.client.scope(matches)?;
        let client = self.client.open(matches, &keys, owner, PATIENCE).await?;
        let status = client.status().await?;
        let code = show_result(&json!(status), &describe_status(&status));
        if !status.locked && status.permits_held == 0 && status.last_run.is_none() && !is_json() {
            print_stderr(&scope);
        }
        let Some(within) = self.succeeded_within else { return Ok(code) };
        let (key, time) = (&client.lock.key, shown(within));
        let problem = match status.last_run.map(|run| run.since_success.map(Duration::from_millis))
        {
            Some(Some(since)) if since <= within => return Ok(code),
            Some(_) => format!("the job {key:?} has not succeeded within {time}"),
            None => format!(
                "the last run of the job {key:?} is unknown: it has never run with --period, or its record \
                 has expired or is lost"
            ),
        };
        print_stderr(&problem);
        Ok(ExitCode::from(FAILED))
    }
}
