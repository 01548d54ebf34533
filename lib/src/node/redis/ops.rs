//! Translates operations into Redis commands, and the replies into votes.
//!
//! Each operation is one script call or a few plain Redis commands. Several releases or renewals share one script call,
//! and several plain acquires one `ZADD`.
//!
//! [`add`] writes the commands, and [`reply`] reads their answers. The calls and answers for readers and permits come
//! last.
//!
//! Invariant: an answer that can't be read is a fault, and never a vote.

pub(crate) mod listing;
pub(crate) mod rebuilding;

use std::iter;
use std::sync::Arc;
use std::time::Duration;

use redis::{Cmd, Pipeline, Script, Value};

use crate::names::{OwnerId, Resource, note};
use crate::node::redis::codec::{
    ExtensionArguments, Joined, Keys, acquired_at, bytes, held, lock, number, queued, release_sign,
    text,
};
use crate::node::redis::scripts::{
    ACQUIRE, COPY, EXTEND, FINISH, HOLDER, LEAVE_QUEUE, MARK, RECLAIM, RECORD_RUN, RELEASE,
    RELEASE_SHARE, SHARE, STALE, STORE_TOMBSTONE, TRIM, UNDO, WAITER, begin, script, variant,
};
use crate::protocol::healing::rebuild::tombstone::{self, Tombstone};
use crate::protocol::members::marker::KEEP_TOKENS;
#[cfg(feature = "test-util")]
use crate::protocol::members::marker::{ServerRun, StoredMarker};
use crate::protocol::op::{AcquireMode, NewLease, Op, Turn};
use crate::protocol::reading::Reading;
use crate::protocol::shared::{Access, PermitNumbers, Take, is_recorded};
use crate::protocol::stored::{
    self, Entry, HEAD_BYTES, RoundId, StoredOwner, digits, rest_of_minimum,
};
use crate::protocol::token::FencingToken;
use crate::protocol::vote::{Fault, FaultKind, Reply, Vote};
use crate::time::{WallTime, micros, millis_ceil};

const PING_LIFE: Duration = Duration::from_secs(1);
/// The most old tokens that one call deletes, so that other commands don't wait long.
const TRIMMED_AT_ONCE: u32 = 1_000;
/// The bytes of an acquire's `SET` beside its key and its value, with a lease of up to a day.
const REST_OF_SET: usize = "SETNXPX86400000".len();

/// One in so many acquires takes the long way through `share.lua`, which deletes the entries that have expired.
const TIDIES: u64 = 127;

/// What the client knows of a node from its marker.
#[derive(Clone, Copy, Default)]
pub(crate) struct KnownState {
    pub(crate) max_lease: Duration,
    /// Whether it may be a single node that waits. Only then do releases read the marker (`paused.lua`).
    pub(crate) may_be_paused: bool,
}

// These functions translate operations into Redis commands.

/// The number of Redis commands for an operation.
pub(crate) const fn count(op: &Op) -> usize {
    if matches!(op, Op::Acquire { mode: AcquireMode::Plain, .. } | Op::Inspect { .. }) {
        2
    } else {
        1
    }
}

/// Adds the Redis commands for an operation.
pub(crate) fn add(write: &mut Pipeline, keys: &Keys, op: &Op, known: KnownState) {
    let max_lease = known.max_lease;
    match op {
        Op::Acquire { mode: AcquireMode::Plain, .. } => {
            acquire_plainly(write, keys, iter::once(op));
        }
        Op::Acquire { lock, owner, lease, min_hold, round_id, token, mode, turn } => {
            let (value, lease) =
                (Entry::Unpinned(*round_id).value(owner), millis_ceil(*min_hold.max(lease)));
            acquire(write, keys, lock, (value, lease, *token), *mode, turn.as_ref());
        }
        Op::RenewTicket { lock, turn } => {
            acquire(
                write,
                keys,
                lock,
                (String::new(), 0, FencingToken::ZERO),
                AcquireMode::Script,
                Some(turn),
            );
        }
        Op::Extend { .. } => extend(write, keys, iter::once(op), max_lease),
        Op::Copy { lock, owner, number, acquired_at, lease, min_hold } => {
            let value = Entry::Pinned { number: *number, since: *acquired_at }.value(owner);
            copy(
                write,
                keys,
                lock,
                &value,
                rest_of_minimum(*min_hold, *acquired_at, *number).max(*lease),
            );
        }
        Op::Revoke { key, number, acquired_at, life } => {
            let value =
                Entry::Pinned { number: *number, since: *acquired_at }.head() + stored::OWNER;
            copy(write, keys, key, &value, *life);
        }
        Op::RecordRun { key, version, started, text, life } => {
            let value = Entry::Pinned { number: *version, since: *started }.head() + text;
            let all = [&*keys.of(key.as_str()), keys.tokens(), keys.marker()];
            script(write, &RECORD_RUN, &all).arg(value).arg(millis_ceil(*life));
        }
        Op::Release { .. } | Op::RecordStep { .. } => release(write, keys, iter::once(op), known),
        Op::StoreTombstone { key, up_to } => {
            let value = Tombstone::entry(*up_to).head();
            let life = millis_ceil(max_lease.max(tombstone::LIFE));
            script(write, &STORE_TOMBSTONE, &[keys.of(key.as_str())]).arg(value).arg(life);
        }
        Op::Finish { lock, owner, up_to, publish, min_hold } => {
            let finish = script(
                write,
                variant(&FINISH, keys.is_sharded),
                &[keys.tokens(), &keys.of(lock.as_str())],
            );
            let finish = finish.arg(format!("{up_to:016}")).arg(owner.as_str());
            finish.arg(millis_ceil(*min_hold)).arg(publish.then(|| keys.channel(lock)));
        }
        Op::Undo { lock, owner, round_id, publish } => {
            let undo = script(write, variant(&UNDO, keys.is_sharded), &[keys.of(lock.as_str())]);
            undo.arg(Entry::Unpinned(*round_id).value(owner))
                .arg(publish.then(|| keys.channel(lock)));
        }
        Op::LeaveQueue { lock, turn } => {
            let [queue, expiry] = queue_keys(keys, lock);
            let all = [&*keys.of(lock.as_str()), &queue, &expiry];
            let leave = script(write, variant(&LEAVE_QUEUE, keys.is_sharded), &all);
            let leave = leave.arg(format!("{:016x}", turn.request));
            leave.arg(turn.ticket.as_u64()).arg(keys.channel(lock));
        }
        Op::Inspect { lock } => {
            write.cmd("GET").arg(keys.argument(lock)).cmd("PTTL").arg(keys.argument(lock));
        }
        Op::CountQueue { lock } => {
            write.cmd("ZCARD").arg(&*keys.of(&lock.queue_key()));
        }
        Op::Ping => {
            begin(write, "SET").arg(&*keys.ping()).arg("").arg("PX").arg(millis_ceil(PING_LIFE));
        }
        _ => add_shares(write, keys, op, known),
    }
}

fn copy(write: &mut Pipeline, keys: &Keys, lock: &Resource, value: &str, lease: Duration) {
    let copy = script(write, &COPY, &[&*keys.of(lock.as_str()), keys.tokens(), keys.marker()]);
    copy.arg(value).arg(millis_ceil(lease));
}

/// A command with enough capacity for two arguments about each of these locks, and a few others.
fn for_locks(name: &str, locks: usize) -> Cmd {
    let mut command = Cmd::with_capacity(4 + 2 * locks, 128 * (1 + locks));
    command.arg(name);
    command
}

/// Adds a `SET` for each of these acquires, and then one `ZADD` for their tokens.
pub(crate) fn acquire_plainly<'a>(
    write: &mut Pipeline,
    keys: &Keys,
    acquires: impl ExactSizeIterator<Item = &'a Op>,
) {
    let mut raise = for_locks("ZADD", acquires.len());
    raise.arg(keys.tokens()).arg("GT").arg("CH");
    for acquire in acquires {
        if let Op::Acquire { lock, owner, lease, min_hold, round_id, token, .. } = acquire {
            let (key, head) = (keys.argument(lock), Entry::Unpinned(*round_id).head_bytes());
            let value = Joined([&head, owner.as_str().as_bytes()]);
            // A write has many of these, and small blocks of memory are the cheapest.
            let mut set = Cmd::with_capacity(6, key.len() + value.len() + REST_OF_SET);
            set.arg("SET").arg(&key).arg(value);
            set.arg("NX").arg("PX").arg(millis_ceil(*min_hold.max(lease)));
            write.add_command(set);
            raise.arg(token.as_u64()).arg(key);
        }
    }
    write.add_command(raise);
}

/// Adds one script call for these releases of different locks.
pub(crate) fn release<'a>(
    write: &mut Pipeline,
    keys: &Keys,
    releases: impl ExactSizeIterator<Item = &'a Op> + Clone,
    known: KnownState,
) {
    let mut call = for_locks("EVALSHA", releases.len());
    call.arg(variant(&RELEASE, keys.is_sharded).get_hash());
    call.arg(1 + releases.len() + usize::from(known.may_be_paused)).arg(keys.tokens());
    for lock in releases.clone().filter_map(Op::lock) {
        call.arg(keys.argument(lock));
    }
    call.arg(known.may_be_paused.then(|| keys.marker()));
    for release in releases {
        let mut add = |up_to: u64, sign: &str, owner: &OwnerId| {
            call.arg(Joined([&digits::<10>(up_to), sign.as_bytes(), owner.as_str().as_bytes()]));
        };
        match release {
            Op::Release { owner, up_to, publish, tombstone, .. } => {
                add(*up_to, release_sign(*publish, *tombstone), owner);
            }
            Op::RecordStep { number, .. } => {
                add(*number, release_sign(false, false), &StoredOwner::Nobody.id());
            }
            _ => {}
        }
    }
    write.add_command(call);
}

/// Adds one script call for these extensions. Several must be [renewals](super::codec::is_renewal).
pub(crate) fn extend<'a>(
    write: &mut Pipeline,
    keys: &Keys,
    extensions: impl ExactSizeIterator<Item = &'a Op> + Clone,
    max_lease: Duration,
) {
    let mut call = for_locks("EVALSHA", 3 * extensions.len());
    call.arg(EXTEND.get_hash()).arg(1 + extensions.len()).arg(keys.tokens());
    for lock in extensions.clone().filter_map(Op::lock) {
        call.arg(keys.argument(lock));
    }
    for extension in extensions.clone() {
        if let Op::Extend { lock, owner, .. } = extension {
            let (prefix, hash) =
                (keys.prefix().as_bytes(), stored::revocation_hash(lock, owner.as_str()));
            call.arg(Joined([prefix, stored::KEY_PREFIX.as_bytes(), &hash]));
        }
    }
    for extension in extensions {
        if let &Op::Extend { ref owner, number, began_by, lease, .. } = extension {
            call.arg(owner.as_str()).arg(ExtensionArguments { number, began_by, lease, max_lease });
        }
    }
    write.add_command(call);
}

/// The keys of a lock's queue, and of the expiry of its tickets.
fn queue_keys(keys: &Keys, lock: &Resource) -> [String; 2] {
    [lock.queue_key(), lock.expiry_key()].map(|key| [keys.prefix(), &key].concat())
}

/// `asked` is the value, the lease in milliseconds and the token.
fn acquire(
    write: &mut Pipeline,
    keys: &Keys,
    resource: &Resource,
    asked: (String, u64, FencingToken),
    mode: AcquireMode,
    turn: Option<&Turn>,
) {
    let [queue, expiry] = turn.map_or_default(|_| queue_keys(keys, resource));
    let key = keys.of(resource.as_str());
    let sign = [keys.prefix(), &resource.companion(stored::SUFFIX)].concat();
    let all = [&key, keys.tokens(), keys.marker(), &sign, &queue, &expiry];
    let keys = if turn.is_some() { &all } else { &all[..4] };
    let (value, lease, token) = asked;
    let acquire = script(write, &ACQUIRE, keys);
    acquire.arg(value).arg(lease).arg(token.as_u64()).arg(u8::from(mode == AcquireMode::Adopt));
    if let Some(turn) = turn {
        let acquire = acquire.arg(format!("{:016x}", turn.request));
        acquire.arg(turn.ticket.as_u64()).arg(u8::from(!turn.accepted));
    }
}

/// Replaces the marker, unless another client has changed it or `latest` has passed.
pub(crate) fn mark(keys: &Keys, before: &str, after: &str, latest: WallTime) -> Pipeline {
    let mut write = Pipeline::new();
    let mark = script(&mut write, &MARK, &[keys.marker(), keys.tokens(), &keys.ping()]);
    mark.arg(before).arg(after).arg(latest.as_micros());
    write
}

/// Deletes old tokens.
pub(crate) fn trim(keys: &Keys) -> Pipeline {
    let mut write = Pipeline::new();
    let trim = script(&mut write, &TRIM, &[keys.marker(), keys.tokens()]);
    trim.arg(micros(KEEP_TOKENS)).arg(TRIMMED_AT_ONCE);
    write
}

// These functions translate the replies of Redis into votes.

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
        None => read_reply(op, values, reading).unwrap_or_else(|| {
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
    let reading = crate::node::redis::codec::time(at).map(|time| Reading {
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
fn read_reply(op: &Op, values: &[Value], reading: Option<&Reading<'_>>) -> Option<Reply> {
    if op.opens_shares() {
        return read_shares(op, values, reading);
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

// These functions translate the operations for readers and permits into script calls, and their answers into votes.

/// The field of an entry in the hash of holders.
pub(crate) fn field(owner: &str, is_exclusive: bool) -> String {
    [if is_exclusive { "x" } else { "s" }, owner].concat()
}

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
pub(crate) fn add_holders_call<'a>(
    write: &'a mut Pipeline,
    script_of: &Script,
    of: (&Keys, &Resource),
) -> &'a mut Pipeline {
    begin_call(write, script_of, of, 1).arg(of.0.marker())
}

/// Adds the script call for an operation that [opens the shares](Op::opens_shares) of a lock.
fn add_shares(write: &mut Pipeline, keys: &Keys, op: &Op, known: KnownState) {
    let KnownState { max_lease, may_be_paused } = known;
    let Some(lock) = op.lock() else { return };
    let holder = |write, operation: &str, owner: &OwnerId, is_upgrade: bool| {
        add_holders_call(write, &HOLDER, (keys, lock))
            .arg(operation)
            .arg(field(owner.as_str(), is_upgrade))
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
        let stale = add_holders_call(write, &STALE, (keys, lock)).arg(operation);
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
            let (reclaim, permits) =
                (add_holders_call(write, &RECLAIM, (keys, lock)), permits.as_deref());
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
    add_keys(call, of, &["~marks", stored::SUFFIX, "~queue", "~beats"][..count])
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
fn split_share_answer(values: &[Value]) -> Option<(&str, &[Value])> {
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
    let (total, numbers) = match split_share_answer(values)? {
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
    Some(reading.of_reclaim(match split_share_answer(values)? {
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
fn read_shares(op: &Op, values: &[Value], reading: Option<&Reading<'_>>) -> Option<Reply> {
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
    let (word, mut fields) = split_share_answer(values)?;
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
