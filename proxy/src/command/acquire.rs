//! `everlock acquire`: acquires a lock for a script.
//!
//! The command does not renew the lock. It ends with its lease unless the script extends or releases it.

use std::process::ExitCode;
use std::time::Duration;

use clap::{ArgGroup, ArgMatches, Args};
use everlock::internal::{LONGEST_MAX_LEASE, MIN_LEASE};
use everlock::{Error, OwnerId};
use serde_json::json;

use super::held::left;
use crate::client::waiting::wait_for;
use crate::client::{
    Acquired, ClientArgs, KeyArgs, LockClient, MAX_WAIT, Options, Owner, RetryArgs, explain_step,
    note, step,
};
use crate::settings::duration;
use crate::terminal::output::{
    FAILED, Failure, JsonArg, Result, is_json, print_exact, print_stderr,
};
use crate::terminal::signals::{Signals, end_by};

const DEFAULT_LEASE: Duration = Duration::from_secs(10);

#[derive(Args)]
#[command(group = ArgGroup::new("conversion").args(["upgrade", "downgrade"]).multiple(true))]
pub(super) struct AcquireArgs {
    #[command(flatten)]
    keys: KeyArgs,
    /// How long the lock is held unless it is extended or released [default: 10s, or the maximum
    /// lease of the cluster]
    #[arg(long, value_name = "TIME", value_parser = duration(MIN_LEASE, LONGEST_MAX_LEASE))]
    lease: Option<Duration>,
    /// How long to wait while another owner holds the lock; 0s makes one attempt
    #[arg(long, value_name = "TIME", default_value = "5s")]
    #[arg(value_parser = duration(Duration::ZERO, MAX_WAIT))]
    wait: Duration,
    /// Identifies the owner when the lock is extended and released [default: a new UUIDv7]
    #[arg(long, value_name = "ID", value_parser = |id: &str| OwnerId::new(id))]
    uuid: Option<OwnerId>,
    /// Text for `everlock status`, such as the purpose of the lock. It becomes a part of the uuid
    #[arg(long, value_name = "TEXT", value_parser = note)]
    note: Option<String>,
    /// With --shared: be the one reader that may --upgrade
    #[arg(long, requires = "shared")]
    upgradable: bool,
    /// Make --uuid, an --upgradable reader, the writer. Its read lock must last while this waits
    #[arg(long, requires = "uuid", conflicts_with_all = ["also", "permits", "shared", "fifo"])]
    upgrade: bool,
    /// With --shared: make --uuid, which holds the lock alone, a reader
    #[arg(long, requires_all = ["uuid", "shared"], conflicts_with_all = ["upgradable", "fifo"])]
    downgrade: bool,
    /// With --upgrade or --downgrade: the step in the last output with --json. A late request then
    /// can't convert a later lock of the uuid
    #[arg(long, value_name = "STEP", requires = "conversion", value_parser = step)]
    step: Option<String>,
    #[command(flatten)]
    retry: RetryArgs,
    #[command(flatten)]
    json: JsonArg,
    #[command(flatten)]
    client: ClientArgs,
}

impl AcquireArgs {
    pub(super) async fn acquire(self, matches: &ArgMatches) -> Result<ExitCode> {
        let mut options = Options {
            lease: self.lease.unwrap_or(DEFAULT_LEASE),
            is_renewed: false,
            is_default_lease: self.lease.is_none(),
            min_hold: Duration::ZERO,
            job: None,
            wait: self.wait,
            retry: self.retry,
        };
        let fields = [
            (self.upgradable, "upgradable"),
            (self.upgrade, "upgrade"),
            (self.downgrade, "downgrade"),
        ];
        options.retry.conversion =
            fields.into_iter().find_map(|(is_set, field)| is_set.then_some(field));
        let is_own = self.uuid.is_none();
        let mut uuid = self.uuid.unwrap_or_else(OwnerId::fresh);
        if let Some(note) = &self.note {
            uuid = uuid.with_note(note).map_err(Error::from)?;
        }
        let owner = if is_own { Owner::own(uuid) } else { Owner::given(uuid, self.step) };
        let opening = self.client.open_to_acquire(matches, &self.keys, owner, &mut options);
        let client = opening.await?;
        let mut signals = Signals::listen()?;
        match wait_for(&client, &options, &mut signals).await {
            Ok(acquired) => {
                let acquired = acquired.map_err(explain_step)?;
                Ok(print_or_release(&client, &self.keys.key, acquired).await)
            }
            Err(signal) => {
                if is_json() {
                    let failure = Failure::new("interrupted", "a signal ended the wait");
                    _ = failure.with("acquired", false).report();
                }
                Ok(end_by(signal.as_raw()))
            }
        }
    }
}

/// Prints the lock. If this fails, releases the lock, unless the user knows its uuid.
async fn print_or_release(client: &LockClient, key: &str, acquired: Acquired) -> ExitCode {
    let uuid = client.lock.owner.uuid.as_str();
    let validity = left(acquired.valid_until);
    let text = if is_json() {
        let mut answer = json!(acquired.answer);
        answer["key"] = key.into();
        answer["uuid"] = uuid.into();
        answer["validity"] = validity.into();
        answer.to_string()
    } else {
        let granted = acquired.answer.known;
        let token = granted.fencing_tokens.map_or(json!(granted.fencing_token), |all| json!(all));
        format!("uuid {uuid}\ntoken {token}\nvalid for {validity} ms")
    };
    let Err(error) = print_exact(&text) else {
        return ExitCode::SUCCESS;
    };
    let outcome = if client.lock.owner.is_own {
        match client.release().await {
            Ok(()) => "was released".to_owned(),
            Err(failure) => format!("stays until its lease ends: {failure}"),
        }
    } else {
        "stays until it is released or its lease ends".to_owned()
    };
    print_stderr(&format!("standard output can't be written ({error}): the lock {outcome}"));
    ExitCode::from(FAILED)
}
