//! `everlock list` and `everlock revoke`: find a lock that is stuck, and end it without an overlap.
//!
//! Invariant: the memory of a list depends on `--limit`, and not on the number of locks.

use std::process::ExitCode;
use std::time::Duration;

use clap::{ArgMatches, Args};
use everlock::OwnerId;
use everlock::operator::Acquisition;
use serde_json::json;

use super::client::{ClientArgs, KeyArgs, ListClient, Owner};
use super::output::{JsonArg, Result, is_json, print, print_stderr, show_result};
use super::table::{columns, line};
use crate::printable;
use crate::routes::common::holders::{Leftover, ListedHolder};
use crate::routes::list::{ListedLock, keep_first};
use crate::settings::{number, shown};

/// How long the commands wait for a Redis Cluster that does not answer.
const PATIENCE: Duration = Duration::from_secs(1);
const DEFAULT_LIMIT: u32 = 50;
/// A list that has printed nothing yet begins again this often, if a node fails meanwhile.
const MAX_RESTARTS: u32 = 2;
const HEAD: [&str; 7] = ["KEY", "KIND", "WAITERS", "HELD", "REMAINING", "ACQUISITION", "NOTE"];
/// The widths of the columns if the rows are not known before.
const WIDTHS: [u16; 6] = [32, 11, 7, 8, 9, 16];
/// A longer key shifts only its own row.
const WIDEST: u16 = 48;

pub(super) const LIST_AFTER: &str = "\
Locks with waiters are first, and then those that have been held longest. WAITERS is a lower bound:
each request with --fifo counts, and of the others one for each proxy or process.

The kinds `leftover` and `placeholder` are values that some nodes have, and no holder. They keep these
nodes from granting the lock. `everlock release KEY --force` deletes them.";
pub(super) const REVOKE_AFTER: &str = "\
The holder learns it at its next renewal. The lock is free when the holder releases it or its lease
ends, so the next holder does not overlap with it.

Exit codes: 0 revoked, 1 no response or refused, 2 invalid arguments, 76 the lock is not held, or
not by this acquisition.";

type Row = [String; 7];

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
        println!("{}", line(HEAD, &WIDTHS));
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
            keep_first(&mut locks, limit, ListedLock::by_urgency);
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

/// The titles, and a row for each holder.
pub(super) fn table(locks: &[ListedLock]) -> String {
    let all = std::iter::once(HEAD.map(str::to_owned)).chain(locks.iter().flat_map(rows));
    columns(all.collect(), WIDEST)
}

/// A line of JSON for each lock, or a row for each holder.
fn text(locks: &[ListedLock]) -> String {
    let json = |lock| serde_json::to_string(lock).expect("a lock can be written as JSON");
    let lines: Vec<_> = if is_json() {
        locks.iter().map(json).collect()
    } else {
        locks.iter().flat_map(rows).map(|row| line(row, &WIDTHS)).collect()
    };
    lines.join("\n")
}

fn rows(lock: &ListedLock) -> impl Iterator<Item = Row> {
    let or_dash = |text: Option<String>| text.unwrap_or_else(|| "-".to_owned());
    // The holder of a placeholder only stands for that.
    let is_shown = lock.kind != "placeholder" || lock.leftovers.is_empty();
    let leftovers = lock.leftovers.iter().map(move |leftover| {
        let note = leftover.note.as_deref().map(|note| format!("{} ", printable::line(note)));
        [
            printable::line(&lock.key).into_owned(),
            printable::line(&leftover.kind).into_owned(),
            lock.waiters.to_string(),
            or_dash(None),
            or_dash(leftover.remaining.map(time)),
            or_dash(leftover.acquisition.clone()),
            format!("{}({})", note.unwrap_or_default(), on_nodes(leftover)),
        ]
    });
    let holders = lock.holders.iter().filter(move |_| is_shown).map(move |holder| {
        [
            printable::line(&lock.key).into_owned(),
            printable::line(if holder.revoked { "revoked" } else { &lock.kind }).into_owned(),
            lock.waiters.to_string(),
            or_dash(holder.held_for.map(time)),
            or_dash(holder.remaining.map(time)),
            or_dash(holder.acquisition.clone()),
            or_dash(holder.note.as_deref().map(|note| printable::line(note).into_owned())),
        ]
    });
    holders.chain(leftovers)
}

fn on_nodes(leftover: &Leftover) -> String {
    format!("on {} {}", leftover.nodes, if leftover.nodes == 1 { "node" } else { "nodes" })
}

/// Such as `leftover of web-1 on 1 node, for 59m12s more`.
pub(super) fn describe_leftover(leftover: &Leftover) -> String {
    let note = leftover.note.as_deref().map(|note| format!(" of {}", printable::line(note)));
    let (kind, note) = (printable::line(&leftover.kind), note.unwrap_or_default());
    format!("{kind}{note} {}, {}", on_nodes(leftover), rest(leftover.remaining))
}

pub(super) fn rest(remaining: Option<u64>) -> String {
    remaining.map_or_else(|| "without end".to_owned(), |left| format!("for {} more", time(left)))
}

/// A time in its two largest units, without spaces, such as `2h5m`.
pub(super) fn time(millis: u64) -> String {
    let millis = if millis < 1_000 { millis } else { millis / 1_000 * 1_000 };
    shown(Duration::from_millis(millis)).split(' ').take(2).collect()
}

#[derive(Args)]
pub(super) struct RevokeArgs {
    /// Name of the lock
    key: String,
    /// Revoke only this acquisition, as `everlock list` shows it, and never a later holder [default:
    /// all present holders]
    #[arg(long, value_name = "ID")]
    acquisition: Option<Acquisition>,
    #[command(flatten)]
    json: JsonArg,
    #[command(flatten)]
    client: ClientArgs,
}

impl RevokeArgs {
    pub(super) async fn run(self, matches: &ArgMatches) -> Result<ExitCode> {
        let (keys, owner) = (KeyArgs::new(self.key), Owner::own(OwnerId::fresh()));
        let client = self.client.open(matches, &keys, owner, PATIENCE).await?;
        let revoked = client.revoke(self.acquisition).await?;
        let lines: Vec<_> = revoked.holders.iter().map(describe).collect();
        Ok(show_result(&json!(revoked), &lines.join("\n")))
    }
}

/// Such as `revoked 1797545602484352 of web-1/import, held for 2h5m: it ends within 12s`.
fn describe(holder: &ListedHolder) -> String {
    let acquisition = holder.acquisition.as_deref().unwrap_or_default();
    let note = holder.note.as_deref().map(|note| format!(" of {}", printable::line(note)));
    let held = time(holder.held_for.unwrap_or_default());
    let end = match holder.remaining.unwrap_or_default() {
        0 => "it has ended".to_owned(),
        left => format!("it ends within {}", time(left.next_multiple_of(1_000))),
    };
    format!("revoked {acquisition}{}, held for {held}: {end}", note.unwrap_or_default())
}
