//! Translates the commands for readers and permits into script calls, and their answers into votes.
//!
//! Invariant: an answer that can't be read is a fault, and never a vote.

use std::time::Duration;

use redis::{Pipeline, Script, Value};

use super::keys::Keys;
use super::scripts::{HOLDER, RELEASE_SHARE, SHARE, WAITER, script, variant};
use super::values::{held, number, queued, text};
use crate::core::command::{Command, NewLease, Turn};
use crate::core::entry::Entry;
use crate::core::names::Resource;
use crate::core::node_state::Reading;
use crate::core::share::{MOST_OLD_PERMITS, Part, Slots, Take};
use crate::core::time::millis_ceil;
use crate::core::token::FencingToken;
use crate::core::vote::{Reply, Vote};

/// The field of an entry in the hash of holders.
pub(super) fn field(owner: &str, is_exclusive: bool) -> String {
    [if is_exclusive { "x" } else { "s" }, owner].concat()
}

fn companion(keys: &Keys, lock: &Resource, suffix: &str) -> String {
    let mut key = lock.companion(suffix);
    key.insert_str(0, keys.prefix());
    key
}

/// Adds a call of a script that includes `holders.lua`, without its arguments.
pub(super) fn call<'a>(
    write: &'a mut Pipeline,
    script_of: &Script,
    (keys, lock): (&Keys, &Resource),
    more: &[String],
) -> &'a mut Pipeline {
    let (key, holders) = (keys.of(lock.as_str()), companion(keys, lock, "~holders"));
    let index = companion(keys, lock, "~slots");
    let first = [&*key, &holders, &index, keys.tokens(), keys.marker()];
    let all: Vec<_> = first.into_iter().chain(more.iter().map(String::as_str)).collect();
    script(write, script_of, &all)
}

/// Adds the script call for a command that is about a part of this lock.
pub(super) fn add(
    write: &mut Pipeline,
    keys: &Keys,
    command: &Command,
    (lock, part): (&Resource, &Part),
    max_lease: Duration,
) {
    let holder = |write, operation: &str, owner: &str| {
        let holder = call(write, &HOLDER, (keys, lock), &[]);
        holder.arg(operation).arg(field(owner, part.is_exclusive()))
    };
    let release = |write, owner: &str, publish: bool| {
        let release = call(write, variant(&RELEASE_SHARE, keys.is_sharded), (keys, lock), &[]);
        release.arg(field(owner, part.is_exclusive())).arg(u8::from(publish))
    };
    match (command, part) {
        (Command::Acquire { owner, lease, call: of, token, turn, .. }, Part::Take(take)) => {
            let share =
                call(write, &SHARE, (keys, lock), &keys_of_take(keys, lock, take, turn.is_some()));
            share.arg(field(owner.as_str(), part.is_exclusive())).arg(Entry::Call(*of).head());
            share.arg(millis_ceil(*lease)).arg(token.as_u64()).arg(terms(take));
            share.arg(
                take.taken.as_ref().map_or_else(String::new, |it| format!("={}", Slots::text(it))),
            );
            if let Some(Turn { request, ticket, accepted }) = turn {
                share.arg(format!("{request:016x}")).arg(ticket.as_u64()).arg(u8::from(!accepted));
            }
        }
        (Command::Extend { owner, number, lease, .. }, _) => {
            let (NewLease::AtLeast(time) | NewLease::LongerBy(time)) = lease;
            let extend = holder(write, "extend", owner.as_str()).arg(format!("{number:016}"));
            extend.arg(millis_ceil(*time)).arg(millis_ceil(max_lease));
            extend.arg(u8::from(matches!(lease, NewLease::LongerBy(_))));
        }
        (Command::Repair { owner, number, since, lease, .. }, Part::Entry(slots)) => {
            let head = Entry::Held { number: *number, since: *since }.head();
            let copy = holder(write, "copy", owner.as_str()).arg(head).arg(millis_ceil(*lease));
            copy.arg(slots.total).arg(Slots::text(&slots.numbers));
        }
        (Command::Release { owner, up_to, publish, .. }, _) => {
            release(write, owner.as_str(), *publish).arg(format!("{up_to:016}"));
        }
        (Command::Undo { owner, call, publish, .. }, _) => {
            release(write, owner.as_str(), *publish).arg(Entry::Call(*call).head());
        }
        (_, Part::Find { owner, .. }) => _ = holder(write, "find", owner),
        (Command::RenewTicket { turn, .. }, Part::Mark { limit }) => {
            waiter(write, keys, lock).arg("set").arg(mark(*turn, *limit));
        }
        (Command::LeaveQueue { turn, .. }, Part::Mark { limit }) => {
            waiter(write, keys, lock).arg("remove").arg(mark(*turn, *limit));
        }
        _ => _ = waiter(write, keys, lock).arg("count"),
    }
}

fn keys_of_take(keys: &Keys, lock: &Resource, take: &Take, has_ticket: bool) -> Vec<String> {
    let count = if has_ticket || take.counts_old_permits { 4 } else { 2 };
    let fixed = ["~marks", "~permits", "~queue", "~beats"].into_iter().take(count);
    let old = (1..=MOST_OLD_PERMITS).take_while(|_| take.counts_old_permits);
    let old = old.map(|number| companion(keys, lock, &format!("~permit{number}")));
    fixed.map(|suffix| companion(keys, lock, suffix)).chain(old).collect()
}

fn terms(take: &Take) -> String {
    let Take { access, start, priority, .. } = take;
    let low = take.low_start.unwrap_or_default();
    let (total, count, (lowest, highest)) =
        (access.total(), access.count(), access.range().into_inner());
    format!(
        "{total} {count} {lowest} {start} {highest} {priority} {} {low}",
        u8::from(take.is_downgrade)
    )
}

fn waiter<'a>(write: &'a mut Pipeline, keys: &Keys, lock: &Resource) -> &'a mut Pipeline {
    let all = [&*keys.of(lock.as_str()), &companion(keys, lock, "~marks")];
    script(write, variant(&WAITER, keys.is_sharded), &all)
}

fn mark(turn: Turn, limit: u16) -> String {
    format!("{} {limit} {:016x}", turn.ticket.as_u64(), turn.request)
}

/// The word and the other fields of an answer.
fn answer(values: &[Value]) -> Option<(&str, &[Value])> {
    let [Value::Array(answer)] = values else { return None };
    let (word, fields) = answer.split_first()?;
    Some((text(word)?, fields))
}

/// The slots in the answer to an acquire or an extension.
pub(super) fn slots(command: &Command, values: &[Value]) -> Option<Slots> {
    command.part()?;
    let (("granted" | "unfenced", [total, numbers, ..]) | ("extended", [_, _, total, numbers])) =
        answer(values)?
    else {
        return None;
    };
    Slots::parse(text(numbers)?, number(total)?)
}

/// `None` if the answer can't be read.
pub(super) fn read(
    command: &Command,
    values: &[Value],
    reading: Option<&Reading<'_>>,
) -> Option<Reply> {
    let (word, mut fields) = answer(values)?;
    let entry = |head: &Value| Some(Entry::parse(text(head)?)?.0);
    let millis = |left: &Value| number(left).map(Duration::from_millis);
    let (mut accepted, mut subscribers) = (false, None);
    if let Command::Acquire { turn, .. } = command {
        let is_highest;
        (is_highest, fields) = fields.split_last()?;
        let is_highest = number::<u64>(is_highest)? == 1;
        accepted = turn.zip(reading).is_some_and(|(turn, it)| it.accepts(turn.ticket, is_highest));
    }
    if matches!(word, "granted" | "unfenced" | "extended") && command.can_grant() {
        slots(command, values)?;
    }
    let vote = match (command, word, fields) {
        (Command::Acquire { token, .. }, "granted", [_, _]) => reading?.taken(*token, true, None),
        (Command::Acquire { token, .. }, "unfenced", [_, _, floor]) => {
            reading?.taken(*token, false, Some(FencingToken::new(number(floor)?)))
        }
        (Command::Acquire { .. }, "queue-full", [length]) => {
            Vote::QueueFull { length: number(length)? }
        }
        (_, "queued", [position, length]) => queued(position, length)?,
        (_, "held", [left, value]) => held(left, value)?,
        (_, "refused", [left, since]) => {
            Vote::Held { remaining: millis(left), since: Some(number(since)?) }
        }
        (_, "old-permits" | "exists", []) => Vote::Exists,
        (_, "absent", []) => Vote::Absent,
        (_, "not-a-lock", []) => Vote::NotALock,
        (Command::Extend { .. }, "extended", [left, head, _, _]) => {
            Vote::Extended { remaining: millis(left)?, since: Some(entry(head)?.since()) }
        }
        (Command::Repair { .. }, "granted", []) => Vote::Granted,
        (Command::Release { .. }, "released", [head, published]) => {
            subscribers = number(published);
            Vote::Released { since: Some(entry(head)?.since()) }
        }
        (Command::Release { .. }, "newer", [head]) => Vote::Newer { number: entry(head)?.number() },
        (Command::Undo { .. }, "undone", [deleted]) => {
            Vote::Undone { deleted: number::<u64>(deleted)? == 1 }
        }
        (Command::Inspect { resource }, "found", [left, head]) => {
            let Some(Part::Find { owner, .. }) = resource.part() else { return None };
            let since = Some(entry(head)?.since());
            Vote::Holder { owner: owner.clone(), remaining: millis(left), since }
        }
        (_, "marks", [length]) => Vote::Queue { length: number(length)? },
        (_, "left", [wakes]) => Vote::LeftQueue { wakes: number::<u64>(wakes)? == 1 },
        _ => return None,
    };
    // If the node does not vote, its answers about other owners' locks don't count.
    let is_judged =
        vote.may_be_taken() || matches!(vote, Vote::Guarded { .. } | Vote::QueueFull { .. });
    let vote = if command.can_grant() && !is_judged {
        reading?.guarded(false).unwrap_or(vote)
    } else {
        vote
    };
    Some(Reply { accepted, subscribers, ..Reply::without_clock(vote) })
}
