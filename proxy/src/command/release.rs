//! `everlock release`: releases a lock that a script has acquired, or any lock by force.

mod force;

use std::process::ExitCode;

use clap::parser::ValueSource;
use clap::{ArgMatches, Args};
use everlock::OwnerId;
use serde_json::json;

use self::force::ForceArgs;
use super::PATIENCE;
use super::held::HeldArgs;
use crate::client::Owner;
use crate::terminal::output::{Result, show_result};

#[derive(Args)]
#[command(mut_arg("uuid", |uuid| uuid.required(false).required_unless_present("force")))]
pub(super) struct ReleaseArgs {
    #[command(flatten)]
    force: ForceArgs,
    #[command(flatten)]
    held: HeldArgs,
}

impl ReleaseArgs {
    pub(super) async fn release(self, matches: &ArgMatches) -> Result<ExitCode> {
        if self.force.force {
            // The variable may be left from another lock.
            if matches.value_source("uuid") == Some(ValueSource::CommandLine) {
                let problem = "--force releases all holders, so it can't be combined with --uuid";
                return Err(problem.to_owned().into());
            }
            let (held, owner) = (self.held, Owner::own(OwnerId::fresh()));
            let client = held.client.open(matches, &held.keys, owner, PATIENCE).await?;
            return self.force.release(client).await;
        }
        let client = self.held.open(matches).await?;
        if let Err(failure) = client.release().await {
            return Err(client.explain(failure).await);
        }
        client.finish_rebuilds().await;
        let object = json!({"released": true, "message": null});
        Ok(show_result(&object, "released"))
    }
}
