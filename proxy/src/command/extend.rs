//! `everlock extend`: extends a lock that a script has acquired.

use std::process::ExitCode;
use std::time::Duration;

use clap::{ArgMatches, Args};
use everlock::internal::{LONGEST_MAX_LEASE, MIN_LEASE};
use everlock_http_api::millis;
use serde_json::json;

use super::held::{HeldArgs, left};
use crate::settings::duration;
use crate::terminal::output::{Result, show_result};

const EXTEND_WITHIN: Duration = Duration::from_secs(5);

#[derive(Args)]
pub(super) struct ExtendArgs {
    #[command(flatten)]
    held: HeldArgs,
    /// How long the lock is held from now, at least
    #[arg(long, value_name = "TIME", value_parser = duration(MIN_LEASE, LONGEST_MAX_LEASE))]
    #[arg(required_unless_present = "by")]
    lease: Option<Duration>,
    /// Add this time to the rest of the lease instead. That fails if the sum exceeds the maximum
    /// lease. The request is not repeated after an error, since it would add the time again
    #[arg(long, value_name = "TIME", conflicts_with = "lease")]
    #[arg(value_parser = duration(Duration::from_millis(1), LONGEST_MAX_LEASE))]
    by: Option<Duration>,
}

impl ExtendArgs {
    pub(super) async fn extend(self, matches: &ArgMatches) -> Result<ExitCode> {
        let client = self.held.open(matches).await?;
        let extended = match (self.lease, self.by) {
            (Some(lease), _) => client.extend(lease, EXTEND_WITHIN).await,
            (None, Some(by)) => client.extend_by(by, EXTEND_WITHIN).await,
            (None, None) => unreachable!("clap requires one of them"),
        };
        let extended = match extended {
            Ok(extended) => extended,
            Err(failure) => {
                client.finish_clean_up().await;
                return Err(client.explain(failure).await);
            }
        };
        let validity = left(extended.valid_until);
        let mut object = json!({"extended": true, "message": null, "validity": validity});
        if let Some(within) = extended.renew_within {
            object["renewWithin"] = millis(within).into();
        }
        if let Some(step) = extended.step {
            object["step"] = step.into();
        }
        let text = format!("extended: valid for {validity} ms");
        Ok(show_result(&object, &text))
    }
}
