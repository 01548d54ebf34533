//! Translates the operations for readers and permits into script calls, and their answers into votes.
//!
//! Invariant: an answer that can't be read is a fault, and never a vote.

use std::time::Duration;

use redis::{Cmd, Pipeline, Script, Value};

use super::KnownState;
use crate::names::{OwnerId, Resource};
use crate::node::redis::codec::arguments::{ExtensionArguments, release_sign};
use crate::node::redis::codec::keys::Keys;
use crate::node::redis::codec::values::{held, number, queued, text};
use crate::node::redis::scripts::{
    HOLDER, RECLAIM, RELEASE_SHARE, SHARE, STALE, WAITER, script, variant,
};
use crate::protocol::node_state::Reading;
use crate::protocol::op::{Op, Turn};
use crate::protocol::shared::{Access, PermitNumbers, Take, is_recorded};
use crate::protocol::stored::entry::{Entry, RoundId};
use crate::protocol::stored::unconverted;
use crate::protocol::token::FencingToken;
use crate::protocol::vote::{Reply, Vote};
use crate::time::millis_ceil;

/// The field of an entry in the hash of holders.
pub(crate) fn field(owner: &str, is_exclusive: bool) -> String {
    [if is_exclusive { "x" } else { "s" }, owner].concat()
}

/// One in so many acquires takes the long way through `share.lua`, which deletes the entries that have expired.
const TIDIES: u64 = 127;

/// Adds the keys of a lock that have these suffixes.
fn add_keys<'a>(
    call: &'a mut Pipeline,
    (keys, lock): (&Keys, &Resource),
    suffixes: &[impl AsRef<str>],
) -> &'a mut Pipeline {
    let (first, rest) = lock.around_companion();
    let mut key = String::with_capacity(keys.prefix().len() + lock.as_str().len() + 16);
    for suffix in suffixes {
        key.clear();
        key.extend([keys.prefix(), first, suffix.as_ref(), rest]);
        call.arg(&key);
    }
    call
}

/// Begins a call of a script with the four keys of `holders.lua`. The caller adds `more` keys.
fn begin_call<'a>(
    write: &'a mut Pipeline,
    script_of: &Script,
    of: (&Keys, &Resource),
    more: usize,
) -> &'a mut Pipeline {
    let mut call = Cmd::with_capacity(16 + more, 512);
    call.arg("EVALSHA").arg(script_of.get_hash()).arg(4 + more);
    add_keys(write.add_command(call), of, &["", "~holders", "~slots"]).arg(of.0.tokens())
}

/// Adds a call of a script that includes `holders.lua`, without its arguments.
pub(crate) fn call<'a>(
    write: &'a mut Pipeline,
    script_of: &Script,
    of: (&Keys, &Resource),
) -> &'a mut Pipeline {
    begin_call(write, script_of, of, 1).arg(of.0.marker())
}

/// Adds the script call for an operation that [opens the shares](Op::opens_shares) of a lock.
pub(crate) fn add(write: &mut Pipeline, keys: &Keys, op: &Op, known: KnownState) {
    let KnownState { max_lease, may_be_paused } = known;
    let Some(lock) = op.lock() else { return };
    let holder = |write, operation: &str, owner: &OwnerId, is_upgrade: bool| {
        call(write, &HOLDER, (keys, lock)).arg(operation).arg(field(owner.as_str(), is_upgrade))
    };
    let release = |write, owner: &OwnerId, is_upgrade: bool, up_to: String, sign: &str| {
        let script = variant(&RELEASE_SHARE, keys.is_sharded);
        let release = begin_call(write, script, (keys, lock), may_be_paused.into());
        release.arg(may_be_paused.then(|| keys.marker()));
        release.arg(field(owner.as_str(), is_upgrade)).arg(up_to);
        release.arg(Some(sign).filter(|sign| *sign != "+"));
    };
    let stale = |write,
                 operation: &str,
                 owner: &OwnerId,
                 (number, acquired_at),
                 permits: Option<&PermitNumbers>| {
        let stale = call(write, &STALE, (keys, lock)).arg(operation);
        stale.arg(field(owner.as_str(), permits.is_some_and(PermitNumbers::is_exclusive)));
        stale.arg(Entry::Pinned { number, since: acquired_at }.head());
        stale.arg(permits.map(|permits| (permits.total, PermitNumbers::text(&permits.numbers))));
    };
    match op {
        Op::AcquireShare { owner, take, lease, round_id: of, token, turn, .. } => {
            let share = share(write, (keys, lock), turn.is_some());
            share.arg(field(owner.as_str(), take.access == Access::Upgrade));
            share.arg(Entry::Unpinned(*of).head()).arg(millis_ceil(*lease)).arg(token.as_u64());
            share.arg(take.access.total()).arg(take.start).arg(take.priority);
            if turn.is_some() || !is_usual(take, *of, *token) {
                share.arg(terms(take));
            }
            if let Some(Turn { request, ticket, accepted }) = turn {
                share.arg(format!("{request:016x}")).arg(ticket.as_u64()).arg(u8::from(!accepted));
            }
        }
        Op::ExtendShare { owner, is_upgrade, number, began_by, lease, .. } => {
            let extend = holder(write, "extend", owner, *is_upgrade);
            extend.arg(ExtensionArguments {
                number: *number,
                began_by: *began_by,
                lease: *lease,
                max_lease,
            });
        }
        Op::Reclaim { owner, permits, number, acquired_at, lease, .. } => {
            let (reclaim, permits) = (call(write, &RECLAIM, (keys, lock)), permits.as_deref());
            reclaim.arg(field(owner.as_str(), permits.is_some_and(PermitNumbers::is_exclusive)));
            reclaim.arg(Entry::Pinned { number: *number, since: *acquired_at }.head());
            reclaim.arg(millis_ceil(*lease));
            reclaim
                .arg(permits.map(|permits| (permits.total, PermitNumbers::text(&permits.numbers))));
        }
        Op::CopyShare { owner, permits, trims, number, acquired_at, lease, .. } => {
            let head = Entry::Pinned { number: *number, since: *acquired_at }.head();
            let copy = holder(write, "copy", owner, permits.is_exclusive()).arg(head);
            copy.arg(millis_ceil(*lease))
                .arg(permits.total)
                .arg(PermitNumbers::text(&permits.numbers));
            copy.arg(trims.then_some("only"));
        }
        Op::ReleaseShare { owner, is_upgrade, up_to, publish, tombstone, .. } => {
            let sign = release_sign(*publish, *tombstone);
            release(write, owner, *is_upgrade, format!("{up_to:016}"), sign);
        }
        Op::UndoShare { owner, is_upgrade, round_id, publish, .. } => {
            let sign = release_sign(*publish, false);
            release(write, owner, *is_upgrade, Entry::Unpinned(*round_id).head(), sign);
        }
        Op::InspectShare { owner, is_upgrade, .. } => _ = holder(write, "find", owner, *is_upgrade),
        Op::CutOff { owner, permits, cutoff, .. } => {
            stale(write, "cut-off", owner, (*cutoff, *cutoff), permits.as_deref());
        }
        Op::CutOffOwner { owner, cutoff, .. } => {
            stale(write, "lacking", owner, (*cutoff, *cutoff), None);
        }
        Op::DeleteStale { owner, permits, cutoff, acquired_at, .. } => {
            stale(write, "delete", owner, (*cutoff, *acquired_at), permits.as_deref());
        }
        Op::DeleteOvertaken { owner, token, acquired_at, .. } => {
            stale(write, "overtake", owner, (token.as_u64(), *acquired_at), None);
        }
        Op::SetReservation { turn, limit, .. } => {
            waiter(write, keys, lock).arg("set").arg(reservation(*turn, *limit));
        }
        Op::RemoveReservation { turn, limit, .. } => {
            waiter(write, keys, lock).arg("remove").arg(reservation(*turn, *limit));
        }
        _ => _ = waiter(write, keys, lock).arg("count"),
    }
}

/// Adds a call of `share.lua`, without its arguments.
fn share<'a>(
    write: &'a mut Pipeline,
    of: (&Keys, &Resource),
    has_ticket: bool,
) -> &'a mut Pipeline {
    let count = if has_ticket { 4 } else { 2 };
    let call = begin_call(write, &SHARE, of, 1 + count).arg(of.0.marker());
    add_keys(call, of, &["~marks", unconverted::SUFFIX, "~queue", "~beats"][..count])
}

/// Whether `join.lua` may take a request that has no ticket. It reads no cutoff, so the token must not be ahead.
fn is_usual(take: &Take, round_id: RoundId, token: FencingToken) -> bool {
    matches!(take.access, Access::Read | Access::Permits { count: 1, .. })
        && take.taken.is_none()
        && token.as_u64() <= round_id.number()
        && !(take.is_downgrade || take.adopts || is_recorded(token))
        && !token.as_u64().is_multiple_of(TIDIES)
}

fn terms(take: &Take) -> String {
    let (count, (lowest, highest)) = (take.access.count(), take.access.range().into_inner());
    let taken = take.taken.as_ref().map_or_default(|it| format!("={}", PermitNumbers::text(it)));
    let follows = take.follows.map_or_default(|step| format!("@{step:016}"));
    let adopts = if take.adopts { "!" } else { "" };
    format!("{count} {lowest} {highest} {}{adopts}{follows}{taken}", u8::from(take.is_downgrade))
}

fn waiter<'a>(write: &'a mut Pipeline, keys: &Keys, lock: &Resource) -> &'a mut Pipeline {
    let all = [&*keys.of(lock.as_str()), &[keys.prefix(), &lock.companion("~marks")].concat()];
    script(write, variant(&WAITER, keys.is_sharded), &all)
}

fn reservation(turn: Turn, limit: u16) -> String {
    format!("{} {limit} {:016x}", turn.ticket.as_u64(), turn.request)
}

/// The word and the other fields of an answer.
fn answer(values: &[Value]) -> Option<(&str, &[Value])> {
    let [Value::Array(answer)] = values else { return None };
    let (word, fields) = answer.split_first()?;
    Some((text(word)?, fields))
}

/// The permits in the answer to an acquire or an extension, which counts as this `vote`.
pub(crate) fn permits(op: &Op, values: &[Value], vote: &Vote) -> Option<PermitNumbers> {
    if let Op::Reclaim { permits, .. } = op {
        return permits.as_deref().cloned();
    }
    if !matches!(op, Op::AcquireShare { .. } | Op::ExtendShare { .. }) {
        return None;
    }
    if let (Op::AcquireShare { take, .. }, [permit @ Value::BulkString(_)]) = (op, values) {
        return Some(PermitNumbers {
            numbers: vec![text(permit)?.parse().ok()?],
            total: take.access.total(),
        });
    }
    let (total, numbers) = match answer(values)? {
        ("granted" | "unfenced", [total, numbers, ..]) | ("extended", [_, _, total, numbers]) => {
            (total, numbers)
        }
        ("newer", [_, total, numbers, _]) if matches!(vote, Vote::Newer { .. }) => (total, numbers),
        _ => return None,
    };
    PermitNumbers::parse(text(numbers)?, number(total)?)
}

/// The vote on a reclaim.
fn reclaimed(values: &[Value], reading: &Reading<'_>) -> Option<Vote> {
    Some(reading.of_reclaim(match answer(values)? {
        ("reclaimed", [left, head]) => {
            let acquired_at = Some(Entry::parse(text(head)?)?.0.since());
            Some(Vote::Extended {
                remaining: Duration::from_millis(number(left)?),
                since: acquired_at,
            })
        }
        ("held", [left, value]) => Some(held(left, value)?),
        ("absent", []) => Some(Vote::Absent),
        ("closed", []) => None,
        _ => return None,
    }))
}

/// `None` if the answer can't be read.
pub(crate) fn read(op: &Op, values: &[Value], reading: Option<&Reading<'_>>) -> Option<Reply> {
    let entry = |head: &Value| Some(Entry::parse(text(head)?)?.0);
    // The usual answers are one text: a list costs the node as much as two commands.
    match (op, values) {
        (Op::AcquireShare { token, .. }, [permit @ Value::BulkString(_)]) => {
            text(permit)?.parse::<u16>().ok()?;
            return Some(Reply::without_clock(reading?.taken(*token, true, None)));
        }
        (Op::ReleaseShare { .. }, [own @ Value::BulkString(_)]) => {
            let vote = Vote::Released { since: Some(entry(own)?.since()) };
            return Some(Reply { subscribers: Some(0), ..Reply::without_clock(vote) });
        }
        (Op::Reclaim { .. }, _) => return reclaimed(values, reading?).map(Reply::without_clock),
        _ => {}
    }
    let (word, mut fields) = answer(values)?;
    let millis = |left: &Value| number(left).map(Duration::from_millis);
    let (mut accepted, mut subscribers) = (false, None);
    if let Op::AcquireShare { turn, .. } = op {
        let is_highest;
        (is_highest, fields) = fields.split_last()?;
        let is_highest = number::<u64>(is_highest)? == 1;
        accepted = turn.zip(reading).is_some_and(|(turn, it)| it.accepts(turn.ticket, is_highest));
    }
    if matches!(word, "granted" | "unfenced" | "extended") && op.can_grant() {
        permits(op, values, &Vote::Granted)?;
    }
    let vote = match (op, word, fields) {
        (Op::AcquireShare { token, .. }, "granted", [_, _]) => reading?.taken(*token, true, None),
        (Op::AcquireShare { token, .. }, "unfenced", [_, _, floor]) => {
            reading?.taken(*token, false, Some(FencingToken::new(number(floor)?)))
        }
        (Op::AcquireShare { .. }, "queue-full", [length]) => {
            Vote::QueueFull { length: number(length)? }
        }
        (_, "queued", [position, length] | [position, length, _]) => queued(position, length)?,
        (_, "held", [left, value]) => held(left, value)?,
        (_, "refused", [left, acquired_at] | [left, acquired_at, _]) => {
            Vote::Held { remaining: millis(left), since: Some(number(acquired_at)?) }
        }
        (Op::AcquireShare { .. }, "newer", [highest] | [highest, _, _]) => {
            Vote::Newer { number: text(highest)?.parse().ok()? }
        }
        (_, "exists", []) => Vote::Exists,
        (_, "absent", []) => Vote::Absent,
        (_, "not-a-lock", []) => Vote::NotALock,
        (Op::ExtendShare { .. }, "extended", [left, head, _, _]) => {
            Vote::Extended { remaining: millis(left)?, since: Some(entry(head)?.since()) }
        }
        (Op::ExtendShare { .. }, "too-long", [left]) => Vote::TooLong { remaining: millis(left)? },
        (Op::CutOff { .. } | Op::CutOffOwner { .. }, "cut-off", []) => {
            Vote::Extended { remaining: Duration::ZERO, since: None }
        }
        (Op::CopyShare { .. }, "granted", []) => Vote::Granted,
        (Op::ReleaseShare { .. }, "released", [head, published]) => {
            subscribers = number(published);
            Vote::Released { since: Some(entry(head)?.since()) }
        }
        (Op::ExtendShare { .. } | Op::ReleaseShare { .. }, "newer", [head]) => {
            Vote::Newer { number: entry(head)?.number() }
        }
        (
            Op::UndoShare { .. } | Op::DeleteStale { .. } | Op::DeleteOvertaken { .. },
            "undone",
            [deleted],
        ) => Vote::Undone { deleted: number::<u64>(deleted)? == 1 },
        (Op::InspectShare { owner, .. }, "found", [left, head]) => {
            let acquired_at = Some(entry(head)?.since());
            Vote::Holder {
                owner: owner.as_str().into(),
                remaining: millis(left),
                since: acquired_at,
            }
        }
        (_, "marks", [length]) => Vote::Queue { length: number(length)? },
        (_, "left", [wakes]) => Vote::LeftQueue { wakes: number::<u64>(wakes)? == 1 },
        _ => return None,
    };
    // If the node does not vote, its answers about other owners' locks don't count.
    let is_judged =
        vote.may_be_taken() || matches!(vote, Vote::Guarded { .. } | Vote::QueueFull { .. });
    let vote =
        if op.can_grant() && !is_judged { reading?.guarded(false).unwrap_or(vote) } else { vote };
    Some(Reply { accepted, subscribers, ..Reply::without_clock(vote) })
}
