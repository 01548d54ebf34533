//! The Lua scripts, with the constants that they share with the Rust code.
//!
//! Each new connection loads them. After that they are called by their hashes.

use std::sync::LazyLock;

use redis::Script;

use super::keys::CHANNEL;
use crate::core::ticket_queue::{MAX_QUEUE, TICKET_LIFE};

/// The prefix of the members of `everlock~tokens` that have the number of a lock's last release.
pub(super) const RELEASED: &str = "everlock~released:";

macro_rules! scripts {
    ($($name:ident = $file:literal;)+) => {
        $(pub(super) static $name: LazyLock<Script> =
            LazyLock::new(|| Script::new(&code(include_str!(concat!("../scripts/", $file)))));)+
    };
}

fn code(text: &str) -> String {
    let needs_entry = text.contains(" entry(");
    let functions = if needs_entry { include_str!("../scripts/entry.lua") } else { "" };
    // The script's description stays first.
    let (description, body) = text.split_once("\n\n").unwrap_or(("", text));
    format!("{description}\n{functions}\n{body}")
        .replace("RELEASED", RELEASED)
        .replace("MAX_QUEUE", &MAX_QUEUE.to_string())
        .replace("TICKET_LIFE", &TICKET_LIFE.as_millis().to_string())
        .replace("CHANNEL", CHANNEL)
}

scripts! {
    ACQUIRE = "acquire.lua";
    EXTEND = "extend.lua";
    REPAIR = "repair.lua";
    RELEASE = "release.lua";
    UNDO = "undo.lua";
    LEAVE_QUEUE = "leave_queue.lua";
    MARK = "mark.lua";
    TRIM = "trim.lua";
    SCAN = "scan.lua";
    READ = "read.lua";
    STORE = "store.lua";
    INDEX = "index.lua";
}

/// The scripts that each connection loads. The others are loaded when they are needed.
pub(super) static ALL: [&LazyLock<Script>; 8] =
    [&ACQUIRE, &EXTEND, &REPAIR, &RELEASE, &UNDO, &LEAVE_QUEUE, &MARK, &TRIM];

/// The scripts that publish, each with its variant for a Redis Cluster.
static SHARDED: LazyLock<[(&Script, Script); 3]> = LazyLock::new(|| {
    [
        (&*RELEASE, with_shards(include_str!("../scripts/release.lua"))),
        (&*UNDO, with_shards(include_str!("../scripts/undo.lua"))),
        (&*LEAVE_QUEUE, with_shards(include_str!("../scripts/leave_queue.lua"))),
    ]
});

fn with_shards(text: &str) -> Script {
    let code = code(text).replace("redis.pcall('PUBLISH', ", "publish_in_shard(");
    Script::new(&format!("{}{code}", include_str!("../scripts/sharded.lua")))
}

/// The script that does the same for a server whose subscribers use sharded channels, if they do.
pub(super) fn variant(script: &'static Script, is_sharded: bool) -> &'static Script {
    let variants = if is_sharded { &SHARDED[..] } else { &[] };
    let found = variants.iter().find(|(plain, _)| std::ptr::eq(*plain, script));
    found.map_or(script, |(_, sharded)| sharded)
}
