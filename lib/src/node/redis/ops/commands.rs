//! Translates operations into Redis commands. `shares.rs` has those for readers and permits.
//!
//! Each operation is one script call or a few plain Redis commands. Several releases or renewals share one script call,
//! and several plain acquires one `ZADD`.

use std::iter;
use std::time::Duration;

use redis::{Cmd, Pipeline};

use super::{KnownState, shares};
use crate::names::{OwnerId, Resource};
use crate::node::redis::codec::arguments::{ExtensionArguments, Joined, release_sign};
use crate::node::redis::codec::keys::Keys;
use crate::node::redis::scripts::{
    ACQUIRE, EXTEND, FINISH, LEAVE_QUEUE, MARK, RECORD_RUN, RELEASE, REPAIR, STORE_TOMBSTONE, TRIM,
    UNDO, begin, script, variant,
};
use crate::protocol::members::marker::KEEP_TOKENS;
use crate::protocol::op::{AcquireMode, Op, Turn};
use crate::protocol::rebuild::tombstone;
use crate::protocol::rebuild::tombstone::Tombstone;
use crate::protocol::stored::codes::StoredOwner;
use crate::protocol::stored::entry::{Entry, digits};
use crate::protocol::stored::minimum::rest;
use crate::protocol::stored::revocation;
use crate::protocol::stored::unconverted;
use crate::protocol::token::FencingToken;
use crate::time::{WallTime, micros, millis_ceil};

const PING_LIFE: Duration = Duration::from_secs(1);
/// The most old tokens that one call deletes, so that other commands don't wait long.
const TRIMMED_AT_ONCE: u32 = 1_000;
/// The bytes of an acquire's `SET` beside its key and its value, with a lease of up to a day.
const REST_OF_SET: usize = "SETNXPX86400000".len();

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
            copy(write, keys, lock, &value, rest(*min_hold, *acquired_at, *number).max(*lease));
        }
        Op::Revoke { key, number, acquired_at, life } => {
            let value =
                Entry::Pinned { number: *number, since: *acquired_at }.head() + revocation::OWNER;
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
        _ => shares::add(write, keys, op, known),
    }
}

fn copy(write: &mut Pipeline, keys: &Keys, lock: &Resource, value: &str, lease: Duration) {
    let copy = script(write, &REPAIR, &[&*keys.of(lock.as_str()), keys.tokens(), keys.marker()]);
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

/// Adds one script call for these extensions. Several must be [renewals](super::super::codec::arguments::is_renewal).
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
            let (prefix, hash) = (keys.prefix().as_bytes(), revocation::hash(lock, owner.as_str()));
            call.arg(Joined([prefix, revocation::KEY_PREFIX.as_bytes(), &hash]));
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
    let sign = [keys.prefix(), &resource.companion(unconverted::SUFFIX)].concat();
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
