//! Translates the replies of Redis into votes.
//!
//! Invariant: an answer that can't be read is a fault, and never a vote.

use std::sync::Arc;
use std::time::Duration;

use redis::Value;

use super::shares;
use crate::names::note;
use crate::node::redis::codec::values::{acquired_at, bytes, held, lock, number, queued, text};
#[cfg(feature = "test-util")]
use crate::protocol::members::marker::stored::{ServerRun, StoredMarker};
use crate::protocol::node_state::Reading;
use crate::protocol::op::{AcquireMode, NewLease, Op};
use crate::protocol::stored::entry::{Entry, HEAD_BYTES};
use crate::protocol::token::FencingToken;
use crate::protocol::vote::{Fault, FaultKind, Reply, Vote};
#[cfg(feature = "test-util")]
use crate::time::WallTime;
use crate::time::millis_ceil;

/// The reply to a command. `reading` is `None` if no answer of the write can count.
pub(crate) fn reply(op: &Op, values: &[Value], reading: Option<&Reading<'_>>) -> Reply {
    let is_acquire = op.acquires();
    let error = values.iter().find_map(|value| match value {
        Value::ServerError(error) => Some(error),
        _ => None,
    });
    let reply = match error {
        // acquire.lua checks the lock's type itself, so then another key has the wrong type.
        Some(error) if error.code() == "WRONGTYPE" && !is_acquire => {
            Reply::without_clock(Vote::NotALock)
        }
        Some(error) => Reply::failed(error.clone().into()),
        None => read(op, values, reading).unwrap_or_else(|| {
            let detail = "the server's answer can't be read";
            Reply::failed(Fault::maybe_executed(FaultKind::Unexpected, detail))
        }),
    };
    match reading {
        Some(reading) => {
            Reply { clock: Some(reading.clock()), vote: reading.limit(op, reply.vote), ..reply }
        }
        None => reply,
    }
}

/// Reads a server's answer to a write with one command: the time, the replies and the marker, as a list in
/// RESP. `highest_time` is the marker's highest time as it was known before.
#[cfg(feature = "test-util")]
pub fn read_answer(op: &Op, answer: &[u8], run_id: &str, highest_time: WallTime) -> Reply {
    let values = match redis::parse_redis_value(answer) {
        Ok(Value::Array(values)) => values,
        _ => Vec::new(),
    };
    let [at, values @ .., marker] = &values[..] else {
        return reply(op, &values, None);
    };
    let (marker, run) = (text(marker).and_then(StoredMarker::parse), &ServerRun::new(run_id));
    let reading = crate::node::redis::codec::values::time(at).map(|time| Reading {
        time,
        marker: marker.as_ref(),
        run,
        highest_time,
    });
    reply(op, values, reading.as_ref())
}

/// Divides the answer to one script call for several releases or extensions into the answers that each would have got
/// alone. An error is that of all.
pub(crate) fn for_each_lock<'a>(
    answer: Value,
    ops: impl ExactSizeIterator<Item = &'a Op> + Clone,
) -> Vec<Value> {
    let length = |op: &Op| match op {
        Op::Release { owner, .. } | Op::Extend { owner, .. } => HEAD_BYTES + owner.as_str().len(),
        _ => 0,
    };
    match answer {
        Value::Array(each) if each.len() == ops.len() => each,
        // The owners' values, one after the other.
        Value::BulkString(all) if all.len() == ops.clone().map(length).sum::<usize>() => {
            let mut rest = &all[..];
            let value = |op| rest.split_off(..length(op)).unwrap_or_default().to_vec();
            ops.map(value).map(Value::BulkString).collect()
        }
        Value::ServerError(_) => vec![answer; ops.len()],
        _ => vec![Value::Nil; ops.len()],
    }
}

/// The sequence number of the value that an extension or an inspection has found, or the ticket above a new one.
pub(crate) fn number_of(op: &Op, values: &[Value], reading: Option<&Reading<'_>>) -> Option<u64> {
    if let Op::Acquire { turn: Some(turn), .. } | Op::AcquireShare { turn: Some(turn), .. } = op {
        let highest = number(values.first()?.as_sequence()?.last()?);
        return highest.filter(|highest| *highest > turn.ticket.as_u64());
    }
    if matches!(op, Op::Ping) {
        return Some(reading?.marker?.marker.floor_base.as_u64());
    }
    let value = match (op, values) {
        (
            Op::Extend { .. }
            | Op::Reclaim { .. }
            | Op::ExtendShare { .. }
            | Op::Inspect { .. }
            | Op::InspectShare { .. },
            [Value::Array(answer)],
        ) => answer.get(2)?,
        (Op::Inspect { .. }, [value, _]) | (Op::Extend { .. }, [value]) => value,
        _ => return None,
    };
    Entry::of_value(bytes(value)?).map(Entry::number)
}

/// The note of the holder that has refused an acquire.
pub(crate) fn note_of(op: &Op, values: &[Value]) -> Option<Arc<str>> {
    let [Value::Array(answer)] = values else { return None };
    let (word, fields) = answer.split_first().filter(|_| op.acquires())?;
    let owner = match (text(word)?, fields) {
        // Other Redlock clients may use `#` in their secrets.
        ("held", [_, value, _]) | ("queued", [_, _, value, _]) => Entry::parse(text(value)?)?.1,
        // A member is an expiry, a letter and the owner. The reader of an upgrade is not in its own way.
        ("refused", [_, _, member, _]) => {
            let holder =
                text(member)?.trim_start_matches(|it: char| it.is_ascii_digit()).get(1..)?;
            let is_own = matches!(op, Op::AcquireShare { owner, .. } if owner.as_str() == holder);
            (!is_own).then_some(holder)?
        }
        _ => return None,
    };
    note(owner).map(Arc::from)
}

/// `None` if the answer can't be read.
fn read(op: &Op, values: &[Value], reading: Option<&Reading<'_>>) -> Option<Reply> {
    if op.opens_shares() {
        return shares::read(op, values, reading);
    }
    // If the node does not vote, its answers about other owners' locks don't count.
    let counted = |vote: Vote| Some(reading?.guarded(false).unwrap_or(vote));
    // Most scripts return a list that begins with a word.
    let (word, fields) = match values {
        [Value::Array(answer)] => {
            let (word, fields) = answer.split_first()?;
            (Some(text(word)?), fields)
        }
        _ => (None, values),
    };
    let (mut accepted, mut subscribers) = (false, None);
    if let Op::Acquire { turn: Some(turn), .. } | Op::RenewTicket { turn, .. } = op {
        accepted = reading?.accepts(turn.ticket, number::<u64>(fields.last()?)? == 1);
    }
    let vote = match (op, word, fields) {
        (Op::Acquire { mode: AcquireMode::Plain, token, .. }, None, [set, raised]) => {
            let is_highest = number::<u64>(raised)? == 1;
            match set {
                Value::Okay => reading?.taken(*token, is_highest, None),
                Value::Nil => counted(Vote::Exists)?,
                _ => return None,
            }
        }
        (Op::Acquire { mode, token, .. }, Some(word), fields) if *mode != AcquireMode::Plain => {
            match (word, fields) {
                ("granted", [_]) => reading?.taken(*token, true, None),
                ("unfenced", [floor, _]) => {
                    reading?.taken(*token, false, Some(FencingToken::new(number(floor)?)))
                }
                ("newer", [highest, _]) => counted(Vote::Newer { number: text(highest)?.parse().ok()? })?,
                ("queued", [position, length, _, _]) => counted(queued(position, length)?)?,
                ("queue-full", [length, _]) => Vote::QueueFull { length: number(length)? },
                ("held", [left, value, _]) => counted(held(left, value)?)?,
                ("not-a-lock", [_]) => counted(Vote::NotALock)?,
                _ => return None,
            }
        }
        (Op::RenewTicket { .. }, Some("queued"), [position, length, _]) => {
            queued(position, length)?
        }
        (Op::RenewTicket { .. }, Some("queue-full"), [length, _]) => {
            Vote::QueueFull { length: number(length)? }
        }
        (Op::Extend { owner, lease: NewLease::AtLeast(lease), .. }, None, [value]) => {
            let own = Entry::parse(text(value)?).filter(|(_, holder)| *holder == owner.as_str());
            let (Entry::Pinned { since: acquired_at, .. }, _) = own? else { return None };
            let remaining = Duration::from_millis(millis_ceil(*lease));
            counted(Vote::Extended { remaining, since: Some(acquired_at) })?
        }
        (Op::Extend { .. }, Some("extended"), [left, value]) => {
            let remaining = Duration::from_millis(number(left)?);
            counted(Vote::Extended { remaining, since: acquired_at(&lock(value)?) })?
        }
        (Op::Extend { .. }, Some("too-long"), [left]) => {
            counted(Vote::TooLong { remaining: Duration::from_millis(number(left)?) })?
        }
        (Op::Extend { .. }, Some("held"), [left, value]) => counted(held(left, value)?)?,
        (Op::Extend { .. }, Some("absent"), []) => counted(Vote::Absent)?,
        (Op::Release { publish, .. } | Op::Finish { publish, .. }, None, [Value::BulkString(value)]) => {
            subscribers = publish.then_some(0);
            Vote::Released { since: Entry::of_value(value).map(Entry::since) }
        }
        (Op::Release { .. } | Op::Finish { .. }, Some("released"), [value, published]) => {
            subscribers = number(published);
            Vote::Released { since: acquired_at(&lock(value)?) }
        }
        (Op::Extend { .. }, Some("newer"), [value]) => {
            counted(Vote::Newer { number: Entry::parse(&lock(value)?)?.0.number() })?
        }
        (Op::Release { .. } | Op::Finish { .. }, Some("newer"), [value]) => {
            Vote::Newer { number: Entry::parse(&lock(value)?)?.0.number() }
        }
        (Op::Release { .. } | Op::Finish { .. } | Op::RecordStep { .. }, Some("held"), [left, value]) => held(left, value)?,
        (Op::Release { .. } | Op::Finish { .. } | Op::RecordStep { .. }, Some("absent"), [])
        | (Op::Copy { .. } | Op::Revoke { .. } | Op::RecordRun { .. } | Op::StoreTombstone { .. }, None, [Value::Int(0)])
        // The key may expire between the two commands.
        | (Op::Inspect { .. }, None, [Value::Nil, _] | [_, Value::Int(-2)]) => Vote::Absent,
        (Op::Copy { .. } | Op::Revoke { .. } | Op::RecordRun { .. } | Op::StoreTombstone { .. }, None, [Value::Int(1)]) => Vote::Granted,
        (Op::Copy { .. } | Op::Revoke { .. } | Op::RecordRun { .. }, None, [Value::Int(-1)]) => Vote::Exists,
        (Op::Undo { .. }, None, [deleted]) => {
            Vote::Undone { deleted: number::<u64>(deleted)? == 1 }
        }
        (Op::Inspect { .. }, None, [value, left]) => {
            let value = lock(value)?;
            Vote::Holder {
                owner: Entry::parse(&value).map_or(&*value, |(_, owner)| owner).into(),
                remaining: number(left).map(Duration::from_millis),
                since: acquired_at(&value),
            }
        }
        (Op::LeaveQueue { .. }, None, [wakes]) => {
            Vote::LeftQueue { wakes: number::<u64>(wakes)? == 1 }
        }
        (Op::CountQueue { .. }, None, [length]) => Vote::Queue { length: number(length)? },
        (Op::Ping, None, [Value::Okay]) => counted(Vote::Pong)?,
        _ => return None,
    };
    Some(Reply { accepted, subscribers, ..Reply::without_clock(vote) })
}
