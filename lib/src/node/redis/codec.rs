//! Keys, arguments, values and errors of Redis, which all commands share.
//!
//! [`Keys`] adds a node's prefix. The other parts write arguments, read values, and translate errors into faults.

use std::borrow::Cow;
use std::io::Write as _;
use std::sync::Arc;
use std::time::Duration;

use redis::{FromRedisValue, RedisError, RedisWrite, ServerError, ToRedisArgs, Value};

use crate::config::mistakes::{NO_CLIENT_CERTIFICATE, UNKNOWN_AUTHORITY, certificate_remedy};
use crate::names::Resource;
use crate::protocol::op::NewLease;
use crate::protocol::stored::{Entry, digits, number_of};
use crate::protocol::vote::{Fault, FaultKind, Vote};
use crate::time::{WallTime, millis_ceil};

/// The node's marker. No lock can have one of these keys, since they have a `~`.
pub(crate) const MARKER_KEY: &str = "everlock~marker";
/// The highest token of each lock: a sorted set.
pub(crate) const TOKENS_KEY: &str = "everlock~tokens";
/// Written to check that the server takes writes.
pub(crate) const PING_KEY: &str = "everlock~ping";
/// The prefix of all channels for releases.
pub(crate) const CHANNEL: &str = "everlock~free:";

/// Translates keys for one node. Clones are cheap.
///
/// A node may have a prefix: one that the operator has chosen, a hash tag that selects its slot in a Redis Cluster, or
/// both. The rest of the library only sees keys without it.
///
/// Invariant: each key that is sent to the server begins with the prefix.
#[derive(Clone, Debug)]
pub(crate) struct Keys {
    prefixed: Arc<Prefixed>,
    /// Whether releases are published to sharded channels.
    pub(crate) is_sharded: bool,
}

impl Keys {
    pub(crate) fn new(prefix: &str) -> Self {
        let prefixed = Arc::new(Prefixed {
            prefix: prefix.to_owned(),
            marker: format!("{prefix}{MARKER_KEY}"),
            tokens: format!("{prefix}{TOKENS_KEY}"),
        });
        Self { prefixed, is_sharded: false }
    }

    pub(crate) fn prefix(&self) -> &str {
        &self.prefixed.prefix
    }

    /// The key on the server.
    pub(crate) fn of<'a>(&self, key: &'a str) -> Cow<'a, str> {
        match self.prefix() {
            "" => Cow::Borrowed(key),
            prefix => Cow::Owned([prefix, key].concat()),
        }
    }

    /// The key on the server, as an argument that needs no allocation.
    pub(crate) fn argument<'a>(&'a self, lock: &'a Resource) -> Joined<'a, 2> {
        Joined([self.prefix().as_bytes(), lock.as_str().as_bytes()])
    }

    /// The lock that has this key on the server. `None` if the key is not one of this node.
    pub(crate) fn lock(&self, key: &str) -> Option<Resource> {
        Resource::new(key.strip_prefix(self.prefix())?).ok()
    }

    pub(crate) fn marker(&self) -> &str {
        &self.prefixed.marker
    }

    pub(crate) fn tokens(&self) -> &str {
        &self.prefixed.tokens
    }

    pub(crate) fn ping(&self) -> Cow<'static, str> {
        self.of(PING_KEY)
    }

    /// The channel to which a lock's releases are published.
    pub(crate) fn channel(&self, lock: &Resource) -> String {
        [CHANNEL, self.prefix(), lock.as_str()].concat()
    }
}

impl Default for Keys {
    fn default() -> Self {
        Self::new("")
    }
}

#[derive(Debug)]
struct Prefixed {
    prefix: String,
    marker: String,
    tokens: String,
}

// These arguments are written in place, since most commands are sent to several nodes.

/// One argument that consists of several parts.
pub(crate) struct Joined<'a, const PARTS: usize>(pub(crate) [&'a [u8]; PARTS]);

impl<const PARTS: usize> Joined<'_, PARTS> {
    pub(crate) fn len(&self) -> usize {
        self.0.iter().map(|part| part.len()).sum()
    }
}

impl<const PARTS: usize> ToRedisArgs for Joined<'_, PARTS> {
    fn write_redis_args<W: ?Sized + RedisWrite>(&self, out: &mut W) {
        let mut argument = out.writer_for_next_arg();
        for part in self.0.into_iter().filter(|part| !part.is_empty()) {
            argument.write_all(part).expect("a command is written to memory");
        }
    }
}

/// The last arguments of an extension.
pub(crate) struct ExtensionArguments {
    pub(crate) number: u64,
    pub(crate) began_by: u64,
    pub(crate) lease: NewLease,
    pub(crate) max_lease: Duration,
}

impl ToRedisArgs for ExtensionArguments {
    fn write_redis_args<W: ?Sized + RedisWrite>(&self, out: &mut W) {
        let (NewLease::AtLeast(time) | NewLease::LongerBy(time)) = self.lease;
        out.write_arg(&digits::<10>(self.number));
        out.write_arg(&digits::<10>(self.began_by));
        millis_ceil(time).write_redis_args(out);
        if !is_renewal(self.lease, self.max_lease) {
            millis_ceil(self.max_lease).write_redis_args(out);
            u8::from(matches!(self.lease, NewLease::LongerBy(_))).write_redis_args(out);
        }
    }
}

/// Whether an extension only names its lease, and needs no maximum. The scripts have a short path for these.
pub(crate) fn is_renewal(lease: NewLease, max_lease: Duration) -> bool {
    matches!(lease, NewLease::AtLeast(time) if !time.is_zero() && time <= max_lease)
}

/// Tells a script whether a release is published, and whether it leaves a tombstone.
pub(crate) const fn release_sign(publish: bool, tombstone: bool) -> &'static str {
    match (publish, tombstone) {
        (true, true) => "+",
        (false, true) => "-",
        (true, false) => "*",
        (false, false) => "/",
    }
}

// These functions read the values in the answers of Redis.

/// Converts an answer. An error of the server is a fault, and so is an answer of another form.
pub(crate) fn decode<T: FromRedisValue>(answer: Value) -> Result<T, Fault> {
    redis::from_redis_value(answer.extract_error()?).map_err(|_| unreadable())
}

pub(crate) fn held(left: &Value, value: &Value) -> Option<Vote> {
    // Other Redlock clients may set no expiry, which is -1.
    let remaining = number(left).map(Duration::from_millis);
    Some(Vote::Held { remaining, since: acquired_at(&lock(value)?) })
}

pub(crate) fn queued(position: &Value, length: &Value) -> Option<Vote> {
    Some(Vote::Queued { position: number(position)?, length: number(length)? })
}

/// When a lock with this value was first taken; `None` if another client wrote it.
pub(crate) fn acquired_at(value: &str) -> Option<u64> {
    Entry::parse(value).map(|(entry, _)| entry.since())
}

/// A lock's value. Other clients' values may not be UTF-8.
pub(crate) fn lock(value: &Value) -> Option<Cow<'_, str>> {
    bytes(value).map(String::from_utf8_lossy)
}

/// The server's time: seconds and microseconds.
pub(crate) fn time(value: &Value) -> Option<WallTime> {
    let [seconds, micros] = value.as_sequence()? else { return None };
    let whole = |part: &Value| match bytes(part) {
        Some(digits) if (1..=16).contains(&digits.len()) => number_of::<10>(digits),
        _ => number(part),
    };
    let (seconds, micros) = (whole(seconds)?, whole(micros)?);
    let micros = seconds.checked_mul(1_000_000)?.checked_add(micros)?;
    Some(WallTime::from_micros(micros))
}

pub(crate) fn number<T: TryFrom<i64>>(value: &Value) -> Option<T> {
    match value {
        Value::Int(number) => T::try_from(*number).ok(),
        _ => None,
    }
}

pub(crate) fn bytes(value: &Value) -> Option<&[u8]> {
    match value {
        Value::BulkString(bytes) => Some(bytes),
        Value::SimpleString(text) => Some(text.as_bytes()),
        _ => None,
    }
}

pub(crate) fn text(value: &Value) -> Option<&str> {
    std::str::from_utf8(bytes(value)?).ok()
}

// The rest of this file translates Redis errors into faults of a node.
//
// An error does not show whether a lock is free or held. The only exception is `WRONGTYPE`, which `ops.rs` handles.

/// Longer details are cut.
const MAX_DETAIL: usize = 200;

/// Parts of error messages, and the kind that each stands for. A message begins with `-` and its code. Redis
/// before 7 returns the error of a script's command within the text. For a new [`FaultKind`], also check these
/// matches:
///
/// - `observe/observer/health.rs`: whether the node is down.
/// - `client/heal/cleanup.rs`: whether the node can't be reached, or has refused the command.
/// - `cluster/admissions.rs`: whether the administrator must change a setting.
const KINDS: [(&str, FaultKind); 22] = [
    ("-LOADING ", FaultKind::Loading),
    ("-READONLY ", FaultKind::ReadOnly),
    ("-MISCONF ", FaultKind::WritesDisabled),
    ("-OOM ", FaultKind::OutOfMemory),
    // Protected mode: a server without a password only serves its own machine.
    ("-DENIED ", FaultKind::Refused),
    ("-NOAUTH ", FaultKind::NotAuthenticated),
    ("-WRONGPASS ", FaultKind::NotAuthenticated),
    ("-NOPERM ", FaultKind::NoPermission),
    ("-NOREPLICAS ", FaultKind::WritesDisabled),
    ("-MASTERDOWN ", FaultKind::ReadOnly),
    ("-CLUSTERDOWN ", FaultKind::Redirected),
    ("-MOVED ", FaultKind::Redirected),
    ("-ASK ", FaultKind::Redirected),
    ("-TRYAGAIN ", FaultKind::Redirected),
    // The slot has moved, or the Redis Cluster has failed, while a script ran.
    ("attempted to access a non local key", FaultKind::Redirected),
    ("while the cluster is down", FaultKind::Redirected),
    ("-CROSSSLOT ", FaultKind::Unsuitable),
    ("No such master with that name", FaultKind::Unsuitable),
    // Redis 7 returns this instead of NOPERM if a script's command is not permitted.
    ("can't run this command or subcommand", FaultKind::NoPermission),
    ("can't access at least one of the keys", FaultKind::NoPermission),
    ("ACL failure in script", FaultKind::NoPermission),
    ("max number of clients reached", FaultKind::Refused),
];

/// Parts of error messages, and what the operator can do.
const REMEDIES: [(&str, &str); 17] = [
    (NOT_IN_FILE, "add the certificate of its authority to that file, which needs no restart"),
    (NO_TLS, "give its port for TLS, or write redis for rediss if it has none"),
    ("-CROSSSLOT ", "the server has shards: use its address with redis+cluster://"),
    ("No such master with that name", "end the URL with the name that SENTINEL MASTERS shows"),
    ("-NOAUTH ", LOGIN),
    ("-WRONGPASS ", LOGIN),
    ("-DENIED ", "give the server a password"),
    ("permissions to access one of the keys", KEYS),
    ("permissions to access a key", KEYS),
    ("permissions to access the '", KEYS),
    ("can't access at least one of the keys", KEYS),
    ("permissions to run", COMMANDS),
    ("can't run this command", COMMANDS),
    ("invalid peer certificate", UNKNOWN_AUTHORITY),
    ("alert: CertificateRequired", NO_CLIENT_CERTIFICATE),
    (
        "DB index is out of range",
        "end the URL with the database number that your other clients have",
    ),
    ("max number of clients reached", "raise its maxclients"),
];
pub(crate) const NOT_IN_FILE: &str = "its authority is not in the file";
pub(crate) const NO_TLS: &str = "the server answers without TLS";
/// A server names only the first command that it refuses, so this has all of them.
const COMMANDS: &str = "give the user the keys and channels in docs/reference/redis.md, and all of +evalsha \
    +script|exists +script|load +info +ping +client|id +client|kill +subscribe +unsubscribe +publish \
    +pubsub|numsub +time +get +set +del +exists +pttl +pexpire +hget +hset +hdel +hgetall +zadd +zcard +zcount \
    +zrange +zrangebyscore +zrank +zrem +zremrangebyrank +zscore +zscan +scan +sadd +srem +srandmember (also \
    +select with a database number, and +cluster|slots in a Redis Cluster)";
const CLOSED_AT_INFO: &str = "check that Redis runs, and that the address is not that of a proxy without INFO, such as twemproxy";
pub(crate) const LOGIN: &str = "check the user and the password";
/// It replaces [`LOGIN`]. Lettuce and others read the text before the `@` as the password, so that is never shown.
pub(crate) const NO_PASSWORD: &str = "the login has a user but no password, which in a URL must follow a colon. If the \
    URL has only the password, write :PASSWORD@HOST:PORT after its scheme";
const KEYS: &str = "permit the keys everlock~* and those of the locks, as with `~everlock~* ~Evermind*`, or all keys \
                    that begin with the URL's prefix if it has one. If nothing has ever locked there, a ?prefix= in \
                    the URL that the user may access is enough";

pub(crate) const REMEDY: &str =
    "use Redis 6.2 or later, or Valkey, without renamed or disabled commands";

/// A fault of a command that was sent, so it may take effect.
impl From<RedisError> for Fault {
    fn from(error: RedisError) -> Self {
        Self::maybe_executed(fault_kind(&error), with_remedy(&error))
    }
}

impl From<ServerError> for Fault {
    fn from(error: ServerError) -> Self {
        RedisError::from(error).into()
    }
}

/// A fault before a command was sent.
pub(crate) fn fault_of_connect(error: &RedisError) -> Fault {
    let kind = match fault_kind(error) {
        FaultKind::Disconnected => FaultKind::Unreachable,
        kind => kind,
    };
    Fault::unsent(kind, with_remedy(error))
}

/// A fault while a connection is opened. An error of the server is shown with the command that it answers.
pub(crate) fn fault_of_command(command: &str, error: &RedisError) -> Fault {
    let fault = fault_of_connect(error);
    match error.code() {
        Some(_) => Fault::unsent(fault.kind, format!("{command}: {}", fault.detail)),
        // Without RESP3, this is the first command that such a proxy does not know.
        None if command == "INFO" && error.is_connection_dropped() => {
            Fault::unsent(fault.kind, format!("{}; {CLOSED_AT_INFO}", fault.detail))
        }
        None => fault,
    }
}

/// The fault of this answer to a command, which is named.
pub(crate) fn fault_of_answer(command: &str, error: ServerError) -> Fault {
    let fault = Fault::from(error);
    Fault::maybe_executed(fault.kind, format!("{command}: {}", fault.detail))
}

/// Whether this answer is that of a replica to a write.
pub(crate) fn is_read_only(answer: &Value) -> bool {
    matches!(answer, Value::ServerError(error) if fault_kind(&error.clone().into()) == FaultKind::ReadOnly)
}

/// The fault if this answer says that another server has the slot, or is getting it.
pub(crate) fn redirection(answer: &Value) -> Option<Fault> {
    match answer {
        Value::ServerError(error) if matches!(error.code(), "MOVED" | "ASK" | "TRYAGAIN") => {
            Some(error.clone().into())
        }
        _ => None,
    }
}

fn fault_kind(error: &RedisError) -> FaultKind {
    let message = format!("-{}", detail(error));
    if let Some((_, kind)) = KINDS.iter().find(|(part, _)| message.contains(part)) {
        return *kind;
    }
    match error.kind() {
        redis::ErrorKind::AuthenticationFailed => FaultKind::NotAuthenticated,
        _ if error.is_connection_refusal() => FaultKind::Refused,
        _ if error.is_timeout() => FaultKind::Timeout,
        _ if error.is_connection_dropped() || error.is_io_error() => FaultKind::Disconnected,
        _ => FaultKind::Unexpected,
    }
}

fn with_remedy(error: &RedisError) -> String {
    let detail = detail(error);
    let message = format!("-{detail}");
    let general = REMEDIES.iter().find(|(part, _)| message.contains(part)).map(|(_, it)| *it);
    match certificate_remedy(&message).as_deref().or(general) {
        // The rest of the server's text is about the syntax of HELLO, or repeats the remedy.
        Some(LOGIN) => format!("{}; {LOGIN}", error.code().unwrap_or(&detail)),
        Some(remedy) => format!("{}; {remedy}", detail.trim_end_matches('.').replace("; ", ", ")),
        None => detail,
    }
}

fn detail(error: &RedisError) -> String {
    let mut text = match (error.code(), error.detail()) {
        (Some(code), Some(detail)) => format!("{code} {detail}"),
        _ => error.to_string(),
    };
    // The arguments of an unknown command follow. Those of HELLO have the password.
    if let Some(end) = text.find(", with args") {
        text.truncate(end);
    }
    if let Some((end, _)) = text.char_indices().nth(MAX_DETAIL) {
        text.truncate(end);
    }
    text
}

/// Whether an error says that the server has no such command or option.
pub(crate) fn is_unknown(detail: &str) -> bool {
    let detail = detail.to_lowercase();
    let words = ["unknown", "syntax error", "not supported", "unsupported", "disabled"];
    detail.contains("err ")
        && !detail.contains("oom ")
        && words.iter().any(|it| detail.contains(it))
}

/// Makes the fault of a new connection a refusal, if the server lacks the command.
pub(crate) fn lacks(name: &str, fault: Fault) -> Fault {
    if fault.kind != FaultKind::Unexpected || !is_unknown(&fault.detail) {
        return fault;
    }
    Fault::unsent(FaultKind::Unsuitable, format!("it lacks {name}: {REMEDY} ({})", fault.detail))
}

/// Whether the server does not know the script, so that it must be loaded again.
pub(crate) fn lacks_script(answer: &Value) -> bool {
    matches!(answer, Value::ServerError(error) if error.code() == "NOSCRIPT")
}

/// The fault of an answer that has an unexpected form.
pub(crate) fn unreadable() -> Fault {
    Fault::maybe_executed(FaultKind::Unexpected, "the server's answer can't be read")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_prefix_is_added_and_removed() {
        let (keys, lock) = (Keys::new("app:{7}"), Resource::new("a:{b}").unwrap());
        assert_eq!(keys.of(lock.as_str()), "app:{7}a:{b}");
        assert_eq!(keys.lock("app:{7}a:{b}"), Some(lock.clone()));
        assert_eq!(keys.lock("other:a"), None);
        assert_eq!(keys.channel(&lock), "everlock~free:app:{7}a:{b}");
    }

    #[test]
    fn the_parts_are_one_argument() {
        assert_eq!(Joined([b"a", b"", "ä".as_bytes()]).to_redis_args(), ["aä".as_bytes()]);
        assert_eq!(Joined([&[7; 128], &[7]]).to_redis_args(), [[7; 129]]);
    }
}
