//! What `everlock acquire`, `extend` and `release` share: the flags that name a held lock, and the rest of its
//! validity.

use clap::{ArgMatches, Args};
use everlock::clock::{Clock as _, Moment, SystemClock};
use everlock::{Error, OwnerId};
use everlock_http_api::millis;

use super::PATIENCE;
use crate::client::{ClientArgs, KeyArgs, LockClient, Owner, note, step};
use crate::terminal::output::{JsonArg, Result};

#[derive(Args)]
pub(super) struct HeldArgs {
    #[command(flatten)]
    pub(super) keys: KeyArgs,
    /// The uuid with which the lock was acquired
    #[arg(long, value_name = "ID", env = "EVERLOCK_UUID")]
    #[arg(value_parser = |id: &str| OwnerId::new(id))]
    #[arg(required = true)]
    uuid: Option<OwnerId>,
    /// The --note of `acquire`. The uuid that `acquire` prints has it already
    #[arg(long, value_name = "TEXT", value_parser = note)]
    note: Option<String>,
    /// The step in the last output of `acquire --json` or `extend --json`. A late request then can't
    /// affect a later lock of the uuid
    #[arg(long, value_name = "STEP", value_parser = step)]
    step: Option<String>,
    #[command(flatten)]
    json: JsonArg,
    #[command(flatten)]
    pub(super) client: ClientArgs,
}

impl HeldArgs {
    pub(super) async fn open(self, matches: &ArgMatches) -> Result<LockClient> {
        let uuid = self.uuid.ok_or_else(|| "--uuid is missing".to_owned())?;
        let lacks = |note: &String| !uuid.as_str().ends_with(&format!("#{note}"));
        let uuid = match self.note.filter(lacks) {
            Some(note) => uuid.with_note(&note).map_err(Error::from)?,
            None => uuid,
        };
        self.client
            .continuing()
            .open(matches, &self.keys, Owner::given(uuid, self.step), PATIENCE)
            .await
    }
}

pub(super) fn left(until: Moment) -> u64 {
    millis(until.saturating_since(SystemClock.now()))
}
