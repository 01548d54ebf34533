//! `everlock status`, and the description of a lock for people.

use std::process::ExitCode;
use std::time::Duration;

use clap::{ArgMatches, Args};
use everlock::OwnerId;
use serde_json::json;

use super::client::{ClientArgs, KeyArgs, Owner};
use super::listing::describe_leftover;
use super::output::{JsonArg, Result, is_json, print_stderr, show_result};
use crate::printable;
use crate::routes::status::StatusResponse;
use crate::settings::shown;

/// How long the command waits for nodes that do not answer.
const PATIENCE: Duration = Duration::from_secs(1);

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
        let code = show_result(&json!(status), &describe(&status));
        if !status.locked && status.permits_held == 0 && !is_json() {
            print_stderr(&scope);
        }
        Ok(code)
    }
}

/// The state of a lock in one line, such as `held by web-1 import for 2.3s, free in 27.7s at most`. Each
/// reader, holder of permits and leftover has another line.
pub(super) fn describe(status: &StatusResponse) -> String {
    // Milliseconds of long times would only distract.
    let time = |millis: u64| {
        let unit = if millis < 10_000 { 1 } else { 1_000 };
        shown(Duration::from_millis(millis / unit * unit))
    };
    let state = match (status.locked, status.permits_held) {
        _ if status.blocked => "blocked without a holder".to_owned(),
        (true, _) => "held".to_owned(),
        (false, 0) if status.paused_for.is_some() => "no holder is known".to_owned(),
        (false, 0) => "free".to_owned(),
        (false, owners) => format!("held by {owners} with permits or shared"),
    };
    let note = status.note.as_ref();
    let note = note.map(|note| format!(" by {}", printable::line(note)));
    let held_for = status.held_for.map(time);
    let remaining = status.remaining.map(time).filter(|_| !status.blocked);
    let queue = Some(status.queue_length).filter(|length| *length > 0);
    let parts = [
        Some(state),
        note,
        held_for.map(|time| format!(" for {time}")),
        remaining.map(|time| {
            if status.finished {
                format!(", finished, free in {time} when its minimum hold is over")
            } else if status.revoked {
                format!(", revoked, free in {time} at most")
            } else {
                format!(", free in {time} unless it is extended")
            }
        }),
        queue.map(|length| format!("; {length} wait in the queue")),
        status.writers_waiting.map(|count| format!("; writers waiting: {count}")),
    ];
    let holders = status.holders.iter().map(|holder| {
        let numbers: Vec<_> = holder.permit_numbers.iter().map(u32::to_string).collect();
        let note = holder.note.as_ref().map(|note| format!(" by {}", printable::line(note)));
        format!(
            "\n  permit {}: held{} for {}{}",
            numbers.join(", "),
            note.unwrap_or_default(),
            time(holder.held_for),
            if holder.revoked { ", revoked" } else { "" }
        )
    });
    let leftovers = status.leftovers.iter().map(|it| format!("\n  {}", describe_leftover(it)));
    let remedy = status.blocked.then(|| "\n`everlock release KEY --force` frees it".to_owned());
    let pause = status.warning.as_ref().map(|text| format!("\n{}", printable::line(text)));
    parts.into_iter().flatten().chain(holders).chain(leftovers).chain(remedy).chain(pause).collect()
}
