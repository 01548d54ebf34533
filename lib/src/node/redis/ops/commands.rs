//! Translates the protocol's commands into Redis commands.
//!
//! Each command is one script call or a few plain Redis commands. Several releases share one script call, and several
//! plain acquires one `ZADD`.

use std::iter;
use std::time::Duration;

use redis::{Cmd, Pipeline, Value};

use super::shares;
use crate::core::command::{Command, NewLease, Turn};
use crate::core::members::marker::KEEP_TOKENS;
use crate::core::names::Resource;
use crate::core::stored::entry::{Entry, digits};
use crate::core::stored::minimum::rest;
use crate::core::time::{WallTime, micros, millis_ceil};
use crate::core::token::FencingToken;
use crate::node::redis::codec::arguments::{Joined, release_sign};
use crate::node::redis::codec::keys::Keys;
use crate::node::redis::scripts::{
    ACQUIRE, EXTEND, FINISH, LEAVE_QUEUE, MARK, RELEASE, REPAIR, TRIM, UNDO, begin, script, variant,
};

const PING_LIFE: Duration = Duration::from_secs(1);
/// The most old tokens that one call deletes, so that other commands don't wait long.
const TRIMMED_AT_ONCE: u32 = 1_000;

/// The number of Redis commands for a command.
pub(crate) fn count(command: &Command) -> usize {
    match command {
        Command::Acquire { plain: true, .. } => 2,
        Command::Inspect { resource } if resource.part().is_none() => 2,
        _ => 1,
    }
}

/// Adds the Redis commands for a command.
pub(crate) fn add(write: &mut Pipeline, keys: &Keys, command: &Command, max_lease: Duration) {
    let Some(resource) = command.resource() else {
        let life = millis_ceil(PING_LIFE);
        begin(write, "SET").arg(&*keys.ping()).arg("").arg("PX").arg(life);
        return;
    };
    if let Some(part) = resource.part() {
        return shares::add(write, keys, command, (resource, part), max_lease);
    }
    match command {
        Command::Acquire { plain: true, .. } => {
            return acquire_plainly(write, keys, iter::once(command));
        }
        Command::Release { owner, .. } if owner.minimum().is_zero() => {
            return release(write, keys, iter::once(command));
        }
        _ => {}
    }
    let key = &*keys.of(resource.as_str());
    match command {
        Command::Acquire { owner, lease, call, token, turn, .. } => {
            let value = Entry::Call(*call).value(owner);
            let lease = millis_ceil(owner.minimum().max(*lease));
            acquire(write, keys, resource, (value, lease, *token), turn.as_ref());
        }
        Command::RenewTicket { turn, .. } => {
            let nothing = (String::new(), 0, FencingToken::ZERO);
            acquire(write, keys, resource, nothing, Some(turn));
        }
        Command::Extend { owner, number, lease, .. } => {
            let (time, adds) = match lease {
                NewLease::AtLeast(lease) => (lease, 0),
                NewLease::LongerBy(by) => (by, 1),
            };
            let extend = script(write, &EXTEND, &[key, keys.tokens()]).arg(format!("{number:016}"));
            let extend = extend.arg(owner.as_str()).arg(millis_ceil(*time));
            extend.arg(millis_ceil(max_lease)).arg(adds);
        }
        Command::Repair { owner, number, since, lease, .. } => {
            let (number, since) = (*number, *since);
            let value = Entry::Held { number, since }.value(owner);
            let repair = script(write, &REPAIR, &[key, keys.tokens(), keys.marker()]);
            repair.arg(value).arg(millis_ceil(rest(owner.minimum(), since, number).max(*lease)));
        }
        Command::Release { owner, up_to, publish, .. } => {
            let finish = script(write, variant(&FINISH, keys.is_sharded), &[keys.tokens(), key]);
            let finish = finish.arg(format!("{up_to:016}")).arg(owner.as_str());
            finish.arg(millis_ceil(owner.minimum())).arg(publish.then(|| keys.channel(resource)));
        }
        Command::Undo { owner, call, publish, .. } => {
            let undo = script(write, variant(&UNDO, keys.is_sharded), &[key])
                .arg(Entry::Call(*call).value(owner));
            undo.arg(publish.then(|| keys.channel(resource)));
        }
        Command::LeaveQueue { turn, .. } => {
            let [queue, expiry] = queue_keys(keys, resource);
            let leave =
                script(write, variant(&LEAVE_QUEUE, keys.is_sharded), &[key, &queue, &expiry]);
            let leave = leave.arg(format!("{:016x}", turn.request));
            leave.arg(turn.ticket.as_u64()).arg(keys.channel(resource));
        }
        Command::Inspect { .. } => {
            write.cmd("GET").arg(key).cmd("PTTL").arg(key);
        }
        Command::Queue { .. } => {
            write.cmd("ZCARD").arg(&*keys.of(&resource.queue_key()));
        }
        Command::Ping => {}
    }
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
    acquires: impl ExactSizeIterator<Item = &'a Command>,
) {
    let mut raise = for_locks("ZADD", acquires.len());
    raise.arg(keys.tokens()).arg("GT").arg("CH");
    for acquire in acquires {
        if let Command::Acquire { resource, owner, lease, call, token, .. } = acquire {
            let (key, head) = (keys.argument(resource), Entry::Call(*call).head_bytes());
            let set = begin(write, "SET").arg(&key).arg(Joined([&head, owner.as_str().as_bytes()]));
            set.arg("NX").arg("PX").arg(millis_ceil(owner.minimum().max(*lease)));
            raise.arg(token.as_u64()).arg(key);
        }
    }
    write.add_command(raise);
}

/// Adds one script call for all of these releases.
pub(crate) fn release<'a>(
    write: &mut Pipeline,
    keys: &Keys,
    releases: impl ExactSizeIterator<Item = &'a Command> + Clone,
) {
    let mut call = for_locks("EVALSHA", releases.len());
    call.arg(variant(&RELEASE, keys.is_sharded).get_hash());
    call.arg(1 + releases.len()).arg(keys.tokens());
    for lock in releases.clone().filter_map(Command::resource) {
        call.arg(keys.argument(lock));
    }
    for release in releases {
        if let Command::Release { owner, up_to, publish, .. } = release {
            let sign = release_sign(*publish, owner).as_bytes();
            call.arg(Joined([&digits::<10>(*up_to), sign, owner.as_str().as_bytes()]));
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
    turn: Option<&Turn>,
) {
    let [queue, expiry] = turn.map(|_| queue_keys(keys, resource)).unwrap_or_default();
    let key = keys.of(resource.as_str());
    let all = [&key, keys.tokens(), keys.marker(), &queue, &expiry];
    let keys = if turn.is_some() { &all } else { &all[..3] };
    let (value, lease, token) = asked;
    let acquire = script(write, &ACQUIRE, keys);
    acquire.arg(value).arg(lease).arg(token.as_u64());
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

/// Whether the server does not know the script, so that it must be loaded again.
pub(crate) fn lacks_script(answer: &Value) -> bool {
    matches!(answer, Value::ServerError(error) if error.code() == "NOSCRIPT")
}
