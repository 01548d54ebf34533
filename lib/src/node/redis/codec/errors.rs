//! Translates Redis errors into faults of a node.
//!
//! An error does not show whether a lock is free or held. The only exception is `WRONGTYPE`, which `replies.rs`
//! handles.

use redis::{RedisError, ServerError, Value};

use crate::config::mistakes::{NO_CLIENT_CERTIFICATE, UNKNOWN_AUTHORITY, certificate_remedy};
use crate::protocol::vote::{Fault, FaultKind};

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
const KEYS: &str = "permit the keys everlock~* and those of the locks, as with `~everlock~* ~Evermind*`. If nothing \
                    has ever locked there, a ?prefix= in the URL that the user may access is enough";

/// A fault of a command that was sent, so it may take effect.
impl From<RedisError> for Fault {
    fn from(error: RedisError) -> Self {
        Self::maybe_executed(kind(&error), with_remedy(&error))
    }
}

impl From<ServerError> for Fault {
    fn from(error: ServerError) -> Self {
        RedisError::from(error).into()
    }
}

/// A fault before a command was sent.
pub(crate) fn of_connect(error: &RedisError) -> Fault {
    let kind = match kind(error) {
        FaultKind::Disconnected => FaultKind::Unreachable,
        kind => kind,
    };
    Fault::unsent(kind, with_remedy(error))
}

/// A fault while a connection is opened. An error of the server is shown with the command that it answers.
pub(crate) fn of_command(command: &str, error: &RedisError) -> Fault {
    let fault = of_connect(error);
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
pub(crate) fn of_answer(command: &str, error: ServerError) -> Fault {
    let fault = Fault::from(error);
    Fault::maybe_executed(fault.kind, format!("{command}: {}", fault.detail))
}

/// Whether this answer is that of a replica to a write.
pub(crate) fn is_read_only(answer: &Value) -> bool {
    matches!(answer, Value::ServerError(error) if kind(&error.clone().into()) == FaultKind::ReadOnly)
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

fn kind(error: &RedisError) -> FaultKind {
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

pub(crate) const REMEDY: &str =
    "use Redis 6.2 or later, or Valkey, without renamed or disabled commands";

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
