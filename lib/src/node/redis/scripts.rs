//! The Lua scripts, with the constants that they share with the Rust code.
//!
//! Each new connection loads them. After that they are called by their hashes.

use std::sync::LazyLock;

use redis::{Cmd, Pipeline, Script};

use super::codec::keys::CHANNEL;
use crate::core::members::settings::TOKEN_LEAD;
use crate::core::node_state::ticket_queue::{MAX_QUEUE, TICKET_LIFE};
use crate::core::rebuild::shared_value;
use crate::core::rebuild::tombstone;
use crate::core::shared::UPGRADABLE_SLOT;
use crate::core::stored::codes::{Blocker, StoredOwner};
use crate::core::stored::revocation;
use crate::core::stored::stale::{GREATEST_AGE, MOST_AHEAD};

/// The prefix of the members of `everlock~tokens` that have the number of a lock's last release.
const RELEASED: &str = "everlock~released:";
/// The same for its cutoff. It begins like [`RELEASED`], so that no script takes it for a lock.
const CUTOFF: &str = "everlock~released:everlock~cutoff:";
/// The same for its highest token that was above the number of its round.
const TOKEN_AHEAD: &str = "everlock~released:everlock~ahead:";
/// The member of a shared lock's sorted set that has the base of its recent tokens (see `holders.lua`).
const BASE_MEMBER: &str = "the base of the recent tokens, which is a member of more than 64 bytes";

macro_rules! scripts {
    ($($name:ident = $file:literal;)+) => {
        $(pub(super) static $name: LazyLock<Script> =
            LazyLock::new(|| Script::new(&code(include_str!(concat!("scripts/", $file)))));)+
    };
}

fn code(text: &str) -> String {
    let text = text
        .replace("--include holders.lua", include_str!("scripts/holders.lua"))
        .replace("--include keep_slots.lua", include_str!("scripts/keep_slots.lua"))
        .replace("--include tickets.lua", include_str!("scripts/tickets.lua"));
    let needs_entry = text.contains(" entry(");
    let functions = if needs_entry { include_str!("scripts/entry.lua") } else { "" };
    let needs_check = text.contains(" is_revoked(");
    let check = if needs_check { include_str!("scripts/revoked.lua") } else { "" };
    let needs_cutoff = text.contains(" is_cut_off(");
    let cutoff = if needs_cutoff { include_str!("scripts/cutoff.lua") } else { "" };
    // The script's description stays first.
    let (description, body) = text.split_once("\n\n").unwrap_or(("", &text));
    // Defining the functions costs time in each call. `join.lua` does not use them, so it runs first.
    let (first, body) = body
        .strip_prefix("--include join.lua")
        .map_or(("", body), |rest| (include_str!("scripts/join.lua"), rest));
    format!("{description}\n{first}{functions}\n{check}\n{cutoff}\n{body}")
        .replace("--include newest.lua", include_str!("scripts/newest.lua"))
        .replace("--include tombstone.lua", include_str!("scripts/tombstone.lua"))
        .replace("TOMBSTONE_KEY", tombstone::KEY_PREFIX)
        .replace("TOMBSTONE_LIFE", &tombstone::LIFE.as_millis().to_string())
        .replace("BASE_MEMBER", BASE_MEMBER)
        .replace("REVOCATION", revocation::KEY_PREFIX)
        .replace("RELEASED", RELEASED)
        .replace("CUTOFF", CUTOFF)
        .replace("TOKEN_AHEAD", TOKEN_AHEAD)
        .replace("TOKEN_LEAD", &TOKEN_LEAD.as_millis().to_string())
        .replace("MOST_AHEAD", &MOST_AHEAD.as_millis().to_string())
        .replace("GREATEST_AGE", &GREATEST_AGE.as_millis().to_string())
        .replace("FINISHED", &StoredOwner::Finished("").to_string())
        .replace("MAX_QUEUE", &MAX_QUEUE.to_string())
        .replace("TICKET_LIFE", &TICKET_LIFE.as_millis().to_string())
        .replace("CHANNEL", CHANNEL)
        .replace("SHARED_VALUE", &shared_value())
        .replace("UPGRADABLE_SLOT", &UPGRADABLE_SLOT.to_string())
        .replace("BEHIND_WAITER", &Blocker::EarlierWaiter.since().to_string())
        .replace("BEYOND_TOTAL", &Blocker::HigherSlot.since().to_string())
}

scripts! {
    ACQUIRE = "acquire.lua";
    EXTEND = "extend.lua";
    REPAIR = "repair.lua";
    RELEASE = "release.lua";
    FINISH = "finish.lua";
    UNDO = "undo.lua";
    LEAVE_QUEUE = "leave_queue.lua";
    MARK = "mark.lua";
    TRIM = "trim.lua";
    SCAN = "scan.lua";
    READ = "read.lua";
    STORE = "store.lua";
    INDEX = "index.lua";
    SHARE = "share.lua";
    HOLDER = "holder.lua";
    RELEASE_SHARE = "release_share.lua";
    WAITER = "waiter.lua";
    STALE = "stale.lua";
    COPY_SHARES = "copy_shares.lua";
    LACKING = "lacking.lua";
    SHORTEN = "shorten.lua";
    SURVEY = "survey.lua";
}

/// The scripts that each connection loads. The others are loaded when they are needed.
pub(super) static ALL: [&LazyLock<Script>; 14] = [
    &ACQUIRE,
    &EXTEND,
    &REPAIR,
    &RELEASE,
    &FINISH,
    &UNDO,
    &LEAVE_QUEUE,
    &MARK,
    &TRIM,
    &SHARE,
    &HOLDER,
    &RELEASE_SHARE,
    &WAITER,
    &STALE,
];

/// The scripts that publish, each with its variant for a Redis Cluster.
static SHARDED: LazyLock<[(&Script, Script); 6]> = LazyLock::new(|| {
    [
        (&*RELEASE, with_shards(include_str!("scripts/release.lua"))),
        (&*FINISH, with_shards(include_str!("scripts/finish.lua"))),
        (&*UNDO, with_shards(include_str!("scripts/undo.lua"))),
        (&*LEAVE_QUEUE, with_shards(include_str!("scripts/leave_queue.lua"))),
        (&*RELEASE_SHARE, with_shards(include_str!("scripts/release_share.lua"))),
        (&*WAITER, with_shards(include_str!("scripts/waiter.lua"))),
    ]
});

fn with_shards(text: &str) -> Script {
    let code = code(text).replace("redis.pcall('PUBLISH', ", "publish_in_shard(");
    Script::new(&format!("{}{code}", include_str!("scripts/sharded.lua")))
}

/// The script that does the same for a server whose subscribers use sharded channels, if they do.
pub(super) fn variant(script: &'static Script, is_sharded: bool) -> &'static Script {
    let variants = if is_sharded { &SHARDED[..] } else { &[] };
    let found = variants.iter().find(|(plain, _)| std::ptr::eq(*plain, script));
    found.map_or(script, |(_, sharded)| sharded)
}

/// Begins a command with enough capacity for the arguments of most commands, which avoids reallocations.
pub(super) fn begin<'a>(write: &'a mut Pipeline, name: &str) -> &'a mut Pipeline {
    let mut command = Cmd::with_capacity(8, 256);
    command.arg(name);
    write.add_command(command)
}

/// Adds a call of a script, without its arguments.
pub(super) fn script<'a>(
    write: &'a mut Pipeline,
    script: &Script,
    keys: &[impl AsRef<str>],
) -> &'a mut Pipeline {
    let call = begin(write, "EVALSHA").arg(script.get_hash()).arg(keys.len());
    keys.iter().fold(call, |call, key| call.arg(key.as_ref()))
}
