//! `everlock list`: shows the held locks, so that an operator can find one that is stuck.
//!
//! Invariant: the memory of a list depends on `--limit`, and not on the number of locks.

use std::process::ExitCode;

use clap::{ArgMatches, Args};
use everlock_http_api::ListedLock;

use super::PATIENCE;
use crate::client::{ClientArgs, ListClient};
use crate::routes::list::{by_urgency, keep_first};
use crate::settings::number;
use crate::terminal::locks::{HEAD, rows, table};
use crate::terminal::output::{JsonArg, Result, is_json, print, print_stderr, table_row};

const DEFAULT_LIMIT: u32 = 50;
/// A list that has printed nothing yet begins again this often, if a node fails meanwhile.
const MAX_RESTARTS: u32 = 2;
/// The widths of the columns if the rows are not known before.
const WIDTHS: [u16; 6] = [32, 11, 7, 8, 9, 16];

pub(super) const LIST_AFTER: &str = "\
Locks with waiters are first, and then those that have been held longest. WAITERS is a lower bound:
each request with --fifo counts, and of the others one for each proxy or process.

For a job with --period, KIND is the outcome of its run. `everlock status KEY` also shows that after the
lock has ended.

The kinds `leftover` and `placeholder` are values that some nodes have, and no holder. They keep these
nodes from granting the lock. `everlock release KEY --force` deletes them.";

#[derive(Args)]
pub(super) struct ListArgs {
    /// Show only the keys that begin with this text
    #[arg(value_name = "PREFIX", default_value = "", hide_default_value = true)]
    start: String,
    /// Show this many locks at most [default: 50; with --json, all of them, one in each line]
    #[arg(long, value_name = "NUMBER", value_parser = number(1, u32::MAX))]
    limit: Option<u32>,
    /// Show all locks, in no order
    #[arg(long, conflicts_with = "limit")]
    all: bool,
    /// With --json: also show leftovers, as the table does
    #[arg(long)]
    leftovers: bool,
    #[command(flatten)]
    json: JsonArg,
    #[command(flatten)]
    client: ClientArgs,
}

impl ListArgs {
    pub(super) async fn run(self, matches: &ArgMatches) -> Result<ExitCode> {
        let scope = self.client.scope(matches)?;
        let mut client = self.client.open_to_list(matches, &self.start, PATIENCE).await?;
        // Scripts take each line for a lock that is held.
        client.with_leftovers = self.leftovers || !is_json();
        let total = match self.limit {
            None if self.all || is_json() => show_all(&client).await?,
            limit => show_first(&client, limit.unwrap_or(DEFAULT_LIMIT) as usize).await?,
        };
        if total == 0 && !is_json() {
            print_stderr(&scope);
        }
        Ok(ExitCode::SUCCESS)
    }
}

/// Prints each page when it arrives. Returns the number of locks, as [`show_first`] does.
async fn show_all(client: &ListClient) -> Result<usize> {
    let (mut page, mut total) = (client.page(None).await?, 0);
    if !is_json() {
        println!("{}", table_row(HEAD, &WIDTHS));
    }
    loop {
        total += page.locks.len();
        let text = text(&page.locks);
        if !text.is_empty() && print(&text).is_err() {
            // This reports the error, unless the reader has closed the pipe.
            println!("{text}");
            return Ok(total);
        }
        let Some(cursor) = page.cursor else { return Ok(total) };
        page = client.page(Some(&cursor)).await?;
    }
}

async fn show_first(client: &ListClient, limit: usize) -> Result<usize> {
    let (mut locks, mut total, mut cursor, mut restarts) = (Vec::new(), 0, None, 0);
    loop {
        match client.page(cursor.as_deref()).await {
            Ok(page) => {
                total += page.locks.len();
                locks.extend(page.locks);
                cursor = page.cursor;
            }
            Err(_) if cursor.is_some() && restarts < MAX_RESTARTS => {
                (locks, total, cursor, restarts) = (Vec::new(), 0, None, restarts + 1);
                continue;
            }
            Err(failure) => return Err(failure),
        }
        if cursor.is_none() || locks.len() > 2 * limit {
            keep_first(&mut locks, limit, by_urgency);
        }
        if cursor.is_none() {
            break;
        }
    }
    match (locks.is_empty(), is_json()) {
        (true, true) => {}
        (true, false) => println!("no lock is held"),
        (false, true) => println!("{}", text(&locks)),
        (false, false) => println!("{}", table(&locks)),
    }
    if total > limit {
        print_stderr(&format!(
            "{limit} of {total} locks: give a PREFIX, --limit or --all for more"
        ));
    }
    Ok(total)
}

/// A line of JSON for each lock, or a row for each holder.
fn text(locks: &[ListedLock]) -> String {
    let json = |lock| serde_json::to_string(lock).expect("a lock can be written as JSON");
    let lines: Vec<_> = if is_json() {
        locks.iter().map(json).collect()
    } else {
        locks.iter().flat_map(rows).map(|row| table_row(row, &WIDTHS)).collect()
    };
    lines.join("\n")
}
