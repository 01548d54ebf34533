//! The Lua scripts, with the constants that they share with the Rust code.
//!
//! Each new connection loads them. After that they are called by their hashes.

use std::sync::LazyLock;

use redis::{Cmd, Pipeline, Script};

use super::codec::CHANNEL;
use crate::protocol::healing::rebuild::{shared_value, tombstone};
use crate::protocol::members::settings::TOKEN_LEAD;
use crate::protocol::op::{MAX_QUEUE, TICKET_LIFE};
use crate::protocol::shared::UPGRADABLE_PERMIT;
use crate::protocol::stored::{self, GREATEST_AGE, MOST_AHEAD, StoredOwner};
use crate::protocol::vote::Blocker;
use crate::protocol::waiting::list;

/// The prefix of the members of `everlock~tokens` that are no locks. Scripts and clients skip
/// all members that begin with it.
const RECORD: &str = "everlock~released:";
/// The prefix of the member with a lock's cutoff.
const CUTOFF: &str = "everlock~released:everlock~cutoff:";
/// The member of a shared lock's sorted set that has the base of its recent tokens (see `holders.lua`).
const BASE_MEMBER: &str = "the base of the recent tokens, which is a member of more than 64 bytes";

/// The name and the text of a Lua file.
pub(super) type File<'a> = (&'a str, &'a str);

macro_rules! scripts {
    ($($name:ident = $file:literal;)+ [$($part:literal),+]) => {
        $(pub(super) static $name: LazyLock<Script> = LazyLock::new(|| Script::new(&assemble($file, FILES)));)+

        /// The files of the scripts, and those of the parts that they include.
        pub(super) static FILES: &[File<'static>] = &[
            $(($file, include_str!(concat!("scripts/", $file))),)+
            $(($part, include_str!(concat!("scripts/", $part))),)+
        ];

        /// The code of each script that is made of these files, by its name.
        #[cfg(test)]
        pub(super) fn assemble_all(files: &[File<'_>]) -> Vec<(String, String)> {
            let mut all = Vec::new();
            for name in [$($file),+] {
                let code = assemble(name, files);
                if text_of(name, FILES).contains("'PUBLISH'") {
                    all.push((format!("sharded_{name}"), assemble_with_shards(name, files)));
                }
                all.push((name.to_owned(), code));
            }
            all
        }
    };
}

fn text_of<'a>(name: &str, files: &[File<'a>]) -> &'a str {
    files.iter().find(|(of, _)| *of == name).expect("the list has each file").1
}

/// The positions in a lock's value, from 1 on as in Lua. A field is its first and its last one.
///
/// ```text
/// 1797546840123456:ca11ed0123456789 owner    the sequence number, the kind, and a request that begins with its tag
/// 1797546850123456+1797546840123456 owner    the number, the kind and the `acquired_at`
/// ```
const POSITIONS: [(&str, &str); 10] = [
    ("NUMBER_FIELD", "1, 16"),
    ("NUMBER_LENGTH", "16"),
    ("KIND_AT", "17"),
    ("KIND_AND_TAG", "17, 23"),
    ("ACQUIRED_AT_FIELD", "18, 33"),
    ("SPACE_AT", "34"),
    ("OWNER_AT", "35"),
    // All that comes before the owner.
    ("HEAD_FIELD", "1, 34"),
    ("HEAD_LENGTH", "34"),
    // The argument of a release has a sequence number, a sign and the owner.
    ("SIGN_AT", "17"),
];

/// The values that the scripts share with the Rust code, by their names in the scripts.
static CONSTANTS: LazyLock<[(&str, String); 25]> = LazyLock::new(|| {
    [
        ("TOMBSTONE_KEY", tombstone::KEY_PREFIX.to_owned()),
        ("TOMBSTONE_LIFE", tombstone::LIFE.as_millis().to_string()),
        ("OWN_TAG", format!("{:06x}", stored::OWN)),
        ("COPY_TAG", format!("{:06x}", stored::COPY)),
        ("BASE_MEMBER", BASE_MEMBER.to_owned()),
        ("REVOCATION", stored::KEY_PREFIX.to_owned()),
        ("RECORD", RECORD.to_owned()),
        ("CUTOFF", CUTOFF.to_owned()),
        ("CONVERTED", format!("{:016}", stored::CONVERTED)),
        ("TOKEN_LEAD", TOKEN_LEAD.as_millis().to_string()),
        ("MOST_AHEAD", MOST_AHEAD.as_millis().to_string()),
        ("GREATEST_AGE", GREATEST_AGE.as_millis().to_string()),
        ("FINISHED", StoredOwner::Finished("").to_string()),
        ("MAX_QUEUE", MAX_QUEUE.to_string()),
        ("TICKET_LIFE", TICKET_LIFE.as_millis().to_string()),
        ("LIST_FRONT", list::FRONT.to_string()),
        ("LIST_MOST_ROOM", list::MOST_ROOM.to_string()),
        ("LIST_ROLL_CALL", list::ROLL_CALL.to_string()),
        ("LIST_EXPIRIES", (list::HIGHEST_ORDER + 1).to_string()),
        ("CHANNEL", CHANNEL.to_owned()),
        ("SHARED_VALUE", shared_value()),
        ("UPGRADABLE_PERMIT", UPGRADABLE_PERMIT.to_string()),
        ("BEHIND_WAITER", Blocker::EarlierWaiter.acquired_at().to_string()),
        ("BEYOND_TOTAL", Blocker::HigherPermit.acquired_at().to_string()),
        ("NEXT_OWNER_PATTERN", stored::next_owner_pattern()),
    ]
});

/// The text of a file, with that of another one in place of each line `--include NAME`.
fn with_parts(name: &str, files: &[File<'_>]) -> String {
    let expand = |line: &str| match line.trim().strip_prefix("--include ") {
        Some(part) => with_parts(part, files),
        None => line.to_owned(),
    };
    text_of(name, files).split_inclusive('\n').map(expand).collect()
}

/// The code of a script that is not loaded with the others, and may include their parts.
pub(crate) fn assemble_text(text: &str) -> String {
    assemble("", &[FILES, &[("", text)]].concat())
}

/// The code of a script, with its parts and its constants.
fn assemble(name: &str, files: &[File<'_>]) -> String {
    let constants = CONSTANTS.iter().map(|(name, value)| (*name, value.as_str())).chain(POSITIONS);
    constants.fold(with_parts(name, files), |code, (name, value)| code.replace(name, value))
}

scripts! {
    ACQUIRE = "acquire.lua";
    EXTEND = "extend.lua";
    RECLAIM = "reclaim.lua";
    COPY = "copy.lua";
    RECORD_RUN = "record_run.lua";
    RELEASE = "release.lua";
    STORE_TOMBSTONE = "store_tombstone.lua";
    FINISH = "finish.lua";
    UNDO = "undo.lua";
    LEAVE_QUEUE = "leave_queue.lua";
    MARK = "mark.lua";
    TRIM = "trim.lua";
    SCAN = "scan.lua";
    READ = "read.lua";
    STORE = "store.lua";
    SHARE = "share.lua";
    HOLDER = "holder.lua";
    RELEASE_SHARE = "release_share.lua";
    WAITER = "waiter.lua";
    WAITING_LIST = "waiting_list.lua";
    STALE = "stale.lua";
    COPY_SHARES = "copy_shares.lua";
    LACKING = "lacking.lua";
    SHORTEN = "shorten.lua";
    SURVEY = "survey.lua";
    // The parts.
    ["companion.lua", "cutoff.lua", "entry.lua", "holders.lua", "join.lua", "keep_permits.lua", "newest.lua", "paused.lua",
        "released.lua", "renew.lua", "request.lua", "revoked.lua", "sharded.lua", "tickets.lua", "unconverted.lua", "tombstone.lua"]
}

/// The scripts that each connection loads. The others are loaded when they are needed.
pub(super) static ALL: [&LazyLock<Script>; 18] = [
    &ACQUIRE,
    &EXTEND,
    &RECLAIM,
    &COPY,
    &RECORD_RUN,
    &RELEASE,
    &STORE_TOMBSTONE,
    &FINISH,
    &UNDO,
    &LEAVE_QUEUE,
    &MARK,
    &TRIM,
    &SHARE,
    &HOLDER,
    &RELEASE_SHARE,
    &WAITER,
    &WAITING_LIST,
    &STALE,
];

/// The scripts that publish, each with its variant for a Redis Cluster.
static SHARDED: LazyLock<[(&Script, Script); 7]> = LazyLock::new(|| {
    let with_shards = |name| Script::new(&assemble_with_shards(name, FILES));
    [
        (&*RELEASE, with_shards("release.lua")),
        (&*FINISH, with_shards("finish.lua")),
        (&*UNDO, with_shards("undo.lua")),
        (&*LEAVE_QUEUE, with_shards("leave_queue.lua")),
        (&*RELEASE_SHARE, with_shards("release_share.lua")),
        (&*WAITER, with_shards("waiter.lua")),
        (&*WAITING_LIST, with_shards("waiting_list.lua")),
    ]
});

fn assemble_with_shards(name: &str, files: &[File<'_>]) -> String {
    let code = assemble(name, files).replace("redis.pcall('PUBLISH', ", "publish_in_shard(");
    format!("{}{code}", text_of("sharded.lua", files))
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

#[cfg(test)]
mod tests {
    use super::*;

    /// `scripts/lint-lua` names a folder, to which this test writes the scripts.
    #[test]
    fn each_part_is_included() {
        let folder = std::env::var_os("EVERLOCK_LUA_FOLDER").map(std::path::PathBuf::from);
        let of_upgrade = [
            ("index.lua", include_str!("../../cluster/upgrade/format2/index.lua")),
            ("convert_permits.lua", include_str!("../../cluster/upgrade/permits/convert.lua")),
        ];
        let of_upgrade = of_upgrade.map(|(name, text)| (name.to_owned(), assemble_text(text)));
        for (name, code) in assemble_all(FILES).into_iter().chain(of_upgrade) {
            assert!(!code.contains("--include"), "{name}");
            if let Some(folder) = &folder {
                std::fs::write(folder.join(name), code).unwrap();
            }
        }
    }
}
