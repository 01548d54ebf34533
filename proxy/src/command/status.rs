//! `everlock status`: shows the state of one lock.

use std::process::ExitCode;

use clap::{ArgMatches, Args};
use everlock::OwnerId;
use serde_json::json;

use super::PATIENCE;
use crate::client::{ClientArgs, KeyArgs, Owner};
use crate::terminal::locks::describe_status;
use crate::terminal::output::{JsonArg, Result, is_json, print_stderr, show_result};

#[derive(Args)]
pub(super) struct StatusArgs {
    /// Name of the lock
    key: String,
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
        if !status.locked && status.permits_held == 0 && !is_json() {
            print_stderr(&scope);
        }
        Ok(code)
    }
}
