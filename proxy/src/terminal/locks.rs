//! Describes locks for people, in sentences and in tables.

use std::time::Duration;

use everlock_http_api::{LastRun, Leftover, ListedLock, StatusResponse};

use super::output::table_lines;
use crate::settings::shown;
use crate::{printable, timestamp};

pub(crate) const HEAD: [&str; 7] =
    ["KEY", "KIND", "WAITERS", "HELD", "REMAINING", "ACQUISITION", "NOTE"];
/// A longer key shifts only its own row.
const WIDEST: u16 = 48;

type HolderRow = [String; 7];

/// The titles, and a row for each holder.
pub(crate) fn table(locks: &[ListedLock]) -> String {
    let all = std::iter::once(HEAD.map(str::to_owned)).chain(locks.iter().flat_map(rows));
    table_lines(all.collect(), WIDEST)
}

pub(crate) fn rows(lock: &ListedLock) -> impl Iterator<Item = HolderRow> {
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
    // A job's lock may also be held by hand, with another note than that of the last run.
    let is_holder = |run: &&LastRun| lock.holders.iter().any(|holder| holder.note == run.note);
    let kind = lock.last_run.as_ref().filter(is_holder).map_or(&lock.kind, |run| &run.outcome);
    let holders = lock.holders.iter().filter(move |_| is_shown).map(move |holder| {
        [
            printable::line(&lock.key).into_owned(),
            printable::line(if holder.revoked { "revoked" } else { kind }).into_owned(),
            lock.waiters.to_string(),
            or_dash(holder.held_for.map(time)),
            or_dash(holder.remaining.map(time)),
            or_dash(holder.acquisition.clone()),
            or_dash(holder.note.as_deref().map(|note| printable::line(note).into_owned())),
        ]
    });
    holders.chain(leftovers)
}

/// The state of a lock in one line, such as `held by web-1 import for 2.3s, free in 27.7s at most`. Each
/// reader, holder of permits and leftover has another line.
pub(crate) fn describe_status(status: &StatusResponse) -> String {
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
    let waiters =
        match (status.waiters.filter(|all| *all > status.queue_length), status.queue_length) {
            (None, 0) => None,
            (None, queued) => Some(format!("; {queued} wait in the queue")),
            (Some(all), 0) => Some(format!("; waiters: at least {all}")),
            (Some(all), queued) => {
                Some(format!("; waiters: at least {all}, with {queued} in the queue"))
            }
        };
    let run = status.last_run.as_ref();
    let is_abandoned = run.is_some_and(|run| run.outcome == "abandoned" && run.note == status.note);
    let parts = [
        Some(state),
        note,
        held_for.map(|time| format!(" for {time}")),
        remaining.map(|time| {
            if is_abandoned {
                format!(", not renewed any more, free in {time}")
            } else if status.finished {
                format!(", released, free in {time} when its minimum hold is over")
            } else if status.revoked {
                format!(", revoked, free in {time} at most")
            } else {
                format!(", free in {time} unless it is extended")
            }
        }),
        waiters,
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
    let ends = [run.map(describe_run), remedy, pause].into_iter().flatten();
    parts.into_iter().flatten().chain(holders).chain(leftovers).chain(ends).collect()
}

/// The lines about a job, such as
/// `last run: failed with exit code 3 after 12s, began at 2027-01-09T03:00:00Z by web-1`.
fn describe_run(run: &LastRun) -> String {
    let at = |millis: u64| timestamp::at(Duration::from_secs(millis / 1_000));
    let outcome = match (run.outcome.as_str(), run.reason.as_deref(), run.exit_code) {
        (_, _, Some(code)) => format!("failed with exit code {code}"),
        (_, Some("lost"), _) => "stopped, since its lock was lost,".to_owned(),
        (_, Some("revoked"), _) => "stopped, since its lock was revoked,".to_owned(),
        (_, Some("held_too_long"), _) => "stopped at its maximum hold".to_owned(),
        (_, Some("cancelled"), _) => "stopped by its caller".to_owned(),
        ("abandoned", ..) => "abandoned, since its holder stopped renewing the lock".to_owned(),
        ("ended", ..) => "ended with an unknown outcome".to_owned(),
        (outcome, ..) => printable::line(outcome).into_owned(),
    };
    let took = run.ended_at.map(|end| end.saturating_sub(run.started_at));
    let success = run.succeeded_at.zip(run.since_success);
    let success = success.map(|(end, since)| format!("{}, {} ago", at(end), time(since)));
    let parts = [
        Some(format!("\nlast run: {outcome}")),
        took.map(|took| format!(" after {}", time(took))),
        Some(format!("; it began at {}", at(run.started_at))),
        (run.retry > 0).then(|| format!(" as retry {}", run.retry)),
        run.note.as_ref().map(|note| format!(", by {}", printable::line(note))),
        Some(format!("\nlast success: {}", success.as_deref().unwrap_or("none is known"))),
        run.overdue.then(|| {
            format!(
                "\noverdue: no run has begun since, although the period is {}",
                time(run.period)
            )
        }),
    ];
    parts.into_iter().flatten().collect()
}

/// Such as `leftover of web-1 on 1 node, for 59m12s more`.
pub(crate) fn describe_leftover(leftover: &Leftover) -> String {
    let note = leftover.note.as_deref().map(|note| format!(" of {}", printable::line(note)));
    let (kind, note) = (printable::line(&leftover.kind), note.unwrap_or_default());
    format!("{kind}{note} {}, {}", on_nodes(leftover), rest(leftover.remaining))
}

fn on_nodes(leftover: &Leftover) -> String {
    format!("on {} {}", leftover.nodes, if leftover.nodes == 1 { "node" } else { "nodes" })
}

pub(crate) fn rest(remaining: Option<u64>) -> String {
    remaining.map_or_else(|| "without end".to_owned(), |left| format!("for {} more", time(left)))
}

/// A time in its two largest units, without spaces, such as `2h5m`.
pub(crate) fn time(millis: u64) -> String {
    let millis = if millis < 1_000 { millis } else { millis / 1_000 * 1_000 };
    shown(Duration::from_millis(millis)).split(' ').take(2).collect()
}
