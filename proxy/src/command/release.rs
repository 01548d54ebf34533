//! `everlock release`: releases a lock that a script has acquired, or any lock by force.

use std::io::{self, IsTerminal as _, Write as _};
use std::path::PathBuf;
use std::process::ExitCode;

use clap::parser::ValueSource;
use clap::{ArgMatches, Args};
use everlock::OwnerId;
use everlock_http_api::ListedHolder;
use serde_json::json;

use super::PATIENCE;
use super::held::HeldArgs;
use crate::client::{LockClient, Owner};
use crate::printable;
use crate::routes::force_release::ForceReleaseResponse;
use crate::settings::{self, ADMIN_TOKEN_ENV};
use crate::terminal::locks::{describe_leftover, rest, time};
use crate::terminal::output::{Failure, Result, print_stderr, show_result};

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

// `everlock release --force` shows what is on a name, asks, and frees it.
//
// Invariant: it releases only what it has shown.

/// The most holders and leftovers that are shown.
const MAX_SHOWN: usize = 20;
/// With `--yes`, the command looks again this often if another owner has acquired the lock meanwhile.
const MAX_LOOKS: u32 = 5;
const OVERLAP: &str = "a holder that is still alive works on until its next renewal, and would \
                       overlap with the next one; `everlock revoke` has no overlap";

#[derive(Args)]
struct ForceArgs {
    /// Free the name without a uuid, whatever is on it. A holder that is alive overlaps with the next
    /// one. A proxy needs --allow-force-release
    #[arg(long, conflicts_with_all = ["also", "note", "step"])]
    force: bool,
    /// With --force: don't ask
    #[arg(long, short, requires = "force")]
    yes: bool,
    /// With --force: file with the admin token, if the proxy has one. Can be given in
    /// EVERLOCK_ADMIN_TOKEN instead
    #[arg(long, value_name = "FILE", requires = "force")]
    admin_token_file: Option<PathBuf>,
}

impl ForceArgs {
    async fn release(self, client: LockClient) -> Result<ExitCode> {
        let file = self.admin_token_file.as_ref();
        let token = settings::command_secret("admin-token-file", file, ADMIN_TOKEN_ENV)?;
        let token = token.as_deref().map(settings::text::trim);
        client.prepare_force(token.is_some());
        let mut looks = 1;
        let released = loop {
            let seen = client.force(None, token).await?;
            print_stderr(&describe(&seen));
            print_stderr(&format!("warning: {OVERLAP}"));
            if !self.yes {
                confirm().await?;
            }
            match client.force(Some(&seen.latest), token).await {
                Err(failure)
                    if failure.code() == "held_by_another" && self.yes && looks < MAX_LOOKS =>
                {
                    looks += 1;
                }
                released => break released?,
            }
        };
        if released.silent_nodes > 0 {
            print_stderr(&format!(
                "warning: {} of the nodes did not answer, and may keep a leftover: when all are back, \
                 `everlock status` shows it",
                released.silent_nodes
            ));
        }
        Ok(show_result(&json!(released), "released by force"))
    }
}

/// Fails unless the user agrees.
async fn confirm() -> Result<()> {
    if !io::stdin().is_terminal() {
        let problem = "nothing was released: without a terminal to ask on, --force needs --yes";
        return Err(problem.to_owned().into());
    }
    // The connections to the nodes need the runtime meanwhile.
    let answer = tokio::task::spawn_blocking(|| {
        let mut answer = String::new();
        io::stderr().write_all(b"Release it by force? [y/N] ")?;
        io::stdin().read_line(&mut answer).map(|_| answer.trim().to_lowercase())
    });
    match answer.await {
        Ok(Ok(answer)) if answer == "y" || answer == "yes" => Ok(()),
        _ => Err(Failure::new("interrupted", "nothing was released")),
    }
}

/// A line for each holder and each leftover.
fn describe(seen: &ForceReleaseResponse) -> String {
    let holder = |holder: &ListedHolder| {
        let note = holder.note.as_deref().map(|note| format!(" by {}", printable::line(note)));
        let held = holder.held_for.map(|held| format!(" for {}", time(held)));
        let acquisition = holder.acquisition.as_ref().map(|id| format!(", acquisition {id}"));
        format!(
            "held{}{} ({}{}), and {}",
            note.unwrap_or_default(),
            held.unwrap_or_default(),
            printable::line(if holder.revoked { "revoked" } else { &seen.kind }),
            acquisition.unwrap_or_default(),
            rest(holder.remaining)
        )
    };
    let all = seen.holders.iter().map(holder).chain(seen.leftovers.iter().map(describe_leftover));
    let more = (seen.holders.len() + seen.leftovers.len()).saturating_sub(MAX_SHOWN);
    let more = (more > 0).then(|| format!("and {more} more"));
    all.take(MAX_SHOWN).chain(more).collect::<Vec<_>>().join("\n")
}
