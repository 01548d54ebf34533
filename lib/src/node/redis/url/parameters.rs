//! The parameters of a URL, also those with which it states what no client can check.
//!
//! Invariant: an error names a parameter only if that can't be the rest of a password.

use std::collections::HashMap;
use std::time::Duration;

use redis::ConnectionInfo;

use super::tls;
use crate::config::duration::parse_duration;
use crate::config::mistakes::TimeMistake;
use crate::protocol::members::init::{Init, PrefixMistake};
use crate::protocol::members::marker::MIN_MAX_LEASE;
use crate::protocol::members::settings::LONGEST_MAX_LEASE;
use crate::protocol::members::statements::{DEFAULT_STALE_TIME, LONGEST_STALE_TIME, Statements};

pub(super) const PARAMETERS: &str = "the URL has a parameter or a fragment that is not known: it takes \
     ?prefix=, identity=, init=, pause=, failover=, stale=, aof=, replica=, protocol=, db=, username= and password=; for Sentinel also \
     sentinel_username=, sentinel_password= and sentinel_tls=; with TLS, which is rediss://, also \
     ssl_ca_certs=, ssl_certfile=, ssl_keyfile= and #insecure; a #, ? or & \
     of a password is percent-encoded, as %23, %3F or %26";
pub(super) const INIT: &str = "the URL's init can't be used: it takes test, or the maximum lease from \
     100ms to 7d, such as 30s; join further parameters with &";
const PAUSE: &str = "the URL's pause can't be used: it takes a time of at least 5s that is shorter than \
     init, as in ?init=30s&pause=5s";
const PAUSE_ALONE: &str = "the URL's pause needs init with the maximum lease, as in ?init=30s&pause=5s, \
     and a single server";

pub(super) const CONFLICT: &str = "the URL has two databases, users or passwords: remove one";
const DATABASE: &str = "the URL's db is no number: write db=DB, where DB is the number that your other clients have, or 0";

/// The parameters of Lettuce, phpredis and others, and our forms of them.
const RENAMED: [(&str, &str); 4] = [
    ("database", "db=DB"),
    ("user", "username=USER"),
    ("pass", "password=PASSWORD"),
    ("auth", "password=PASSWORD"),
];

const COMMON: [&str; 12] = [
    "protocol", "prefix", "identity", "failover", "stale", "aof", "replica", "init", "pause", "db",
    "username", "password",
];
pub(super) const OF_SENTINEL: [&str; 3] =
    ["sentinel_username", "sentinel_password", "sentinel_tls"];
/// The parameters of other clients that choose neither the server nor the database, the login or the encryption. They
/// are in lower case and without underscores.
const IGNORED: [&str; 4] = [
    // Timeouts.
    "blockingtimeout commandtimeout connectiontimeout connecttimeout dialtimeout disconnecttimeout idletimeout \
     readtimeout readwritetimeout responsetimeout socketconnecttimeout sockettimeout sotimeout synctimeout timeout \
     visibilitytimeout writetimeout",
    // Pools.
    "connmaxidletime connmaxlifetime idlecheckfrequency maxactive maxactiveconns maxconnage maxconnections maxidle \
     maxidleconns maxtotal maxwaitmillis minidle minidleconns persistent persistentid poolfifo poolsize pooltimeout",
    // Retries.
    "dialerretries dialerretrytimeout maxredirects maxretries maxretriesperrequest maxretrybackoff minretrybackoff \
     reconnectattempts retryinterval retryonerror retryontimeout",
    // Sockets, names and encodings.
    "clientname connectionname decoderesponses enableofflinequeue enablereadycheck encoding encodingerrors family \
     healthcheckinterval keepalive lazy lazyconnect libname libraryname libraryversion libversion nodelay \
     readbuffersize socketkeepalive socketreadsize tcpkeepalive tcpnodelay writebuffersize",
];

pub(super) const FAILOVER: &str = "the URL's failover is not known: it takes fenced, if no client can write to \
     the old primary after a failover (DNS does not ensure that)";
pub(super) const STALE: &str = "the URL's stale can't be used: it takes the time for which the address may still lead to an old \
     server, with a unit and up to 24h, such as 45s; join further parameters with &";
pub(super) const AOF: &str = "the URL's aof is not known: it takes trusted, if the server syncs every write, and never starts \
     from an old copy of its disk";
pub(super) const REPLICA: &str = "the URL's replica is not known: it takes unchecked, if you have tested that everlock notices \
     a failover of this server";
pub(super) const IN_A_CLUSTER: &str =
    "aof has no effect in a Redis Cluster: remove it from the URL";

/// The values of everlock's parameters. `extra` are those that only this kind of URL has.
pub(super) fn read(
    query: &str,
    fragment: Option<&str>,
    extra: &[&str],
) -> Result<HashMap<String, String>, String> {
    let mut may_be_secret = query.contains('@') || fragment.is_some_and(|it| it.contains('@'));
    let mut parameters = HashMap::new();
    for pair in query.split('&').filter(|pair| !pair.is_empty()) {
        let (name, value) = pair.split_once('=').unwrap_or((pair, ""));
        if COMMON.contains(&name) || tls::PARAMETERS.contains(&name) || extra.contains(&name) {
            let value = decoded(value).ok_or(PARAMETERS)?;
            let earlier = parameters.insert(name.to_owned(), value.clone());
            if earlier.is_some_and(|earlier| earlier != value) {
                return Err(twice(name));
            }
            may_be_secret |= name.contains("pass");
        } else if !is_ignored(name) || value.contains(['@', '?']) {
            let is_word = name.bytes().all(|byte| byte.is_ascii_alphabetic() || byte == b'_');
            let is_named = is_word && !may_be_secret && !value.is_empty();
            return Err(if is_named { unknown(name) } else { PARAMETERS.to_owned() });
        }
    }
    // The redis crate reads that of a socket, and does not say what is wrong.
    if parameters.get("db").is_some_and(|db| !db.is_empty() && db.parse::<i64>().is_err()) {
        return Err(DATABASE.to_owned());
    }
    Ok(parameters)
}

/// The problem of a known parameter that has two values.
fn twice(name: &str) -> String {
    let advice = match name {
        "prefix" | "identity" | "db" => ", and keep the one that your other clients have",
        "pause" => ", as in ?init=30s&pause=5s",
        _ => "",
    };
    format!("the URL has {name} with two values: remove one{advice}")
}

/// The problem of a parameter that may be named.
fn unknown(name: &str) -> String {
    RENAMED.into_iter().find(|(theirs, _)| *theirs == name).map_or_else(
        || format!("{name}: {PARAMETERS}"),
        |(_, ours)| format!("the URL's parameter {name} is not known: write {ours} in its place"),
    )
}

fn is_ignored(name: &str) -> bool {
    let name = name.replace('_', "").to_ascii_lowercase();
    IGNORED.iter().flat_map(|names| names.split(' ')).any(|ignored| ignored == name)
}

/// Applies `db`, `username` and `password`. `has_database` says whether the path has one.
pub(super) fn with_login(
    info: ConnectionInfo,
    has_database: bool,
    all: &HashMap<String, String>,
) -> Result<ConnectionInfo, &'static str> {
    let mut settings = info.redis_settings().clone();
    let given = |name: &str, other: Option<&str>| match all.get(name).filter(|it| !it.is_empty()) {
        Some(value) if other.is_some_and(|other| other != value) => Err(CONFLICT),
        value => Ok(value),
    };
    if let Some(db) = given("db", has_database.then(|| settings.db().to_string()).as_deref())? {
        settings = settings.set_db(db.parse().map_err(|_| DATABASE)?);
    }
    if let Some(user) = given("username", settings.username())? {
        settings = settings.set_username(user);
    }
    if let Some(password) = given("password", settings.password())? {
        settings = settings.set_password(password);
    }
    Ok(info.set_redis_settings(settings))
}

/// The parameter that a wrong separator has made a part of this prefix.
pub(super) fn inside(prefix: &str) -> Option<PrefixMistake> {
    let names = COMMON.into_iter().chain(OF_SENTINEL).chain(tls::PARAMETERS);
    ['?', ';', ',', ' ', '&'].into_iter().find_map(|separator| {
        let name = names.clone().find(|name| prefix.contains(&format!("{separator}{name}=")))?;
        Some(PrefixMistake(separator, name))
    })
}

/// The query of a socket's URL without the values that a template has left empty. The redis crate would send them.
pub(super) fn without_empty_login(query: &str) -> String {
    let is_given = |pair: &&str| !["db=", "user=", "pass="].contains(pair);
    query.split('&').filter(is_given).collect::<Vec<_>>().join("&")
}

/// Reads `init` and `pause`.
pub(super) fn init(all: &HashMap<String, String>) -> Result<Option<Init>, String> {
    let init = match all.get("init").map(String::as_str) {
        None => None,
        Some("test") => Some(Init::Test),
        Some(value) => Some(Init::MaxLease(time(value).ok_or_else(|| {
            let fits = |form: &str| time(form).is_some();
            mistyped(("init", value), fits, INIT, "").unwrap_or_else(|| INIT.to_owned())
        })?)),
    };
    let Some(value) = all.get("pause") else { return Ok(init) };
    if is_zero(value) {
        return Ok(match init {
            Some(Init::MaxLease(max_lease)) => Init::with_pause(max_lease, Duration::ZERO),
            other => other,
        });
    }
    let Some(Init::MaxLease(max_lease)) = init else { return Err(PAUSE_ALONE.to_owned()) };
    let with_pause = |pause| Init::with_pause(max_lease, pause);
    time(value).and_then(with_pause).map(Some).ok_or_else(|| {
        let fits = |form: &str| time(form).and_then(with_pause).is_some();
        mistyped(("pause", value.as_str()), fits, PAUSE, ", as in ?init=30s&pause=5s")
            .unwrap_or_else(|| PAUSE.to_owned())
    })
}

pub(super) fn is_zero(time: &str) -> bool {
    parse_duration(time).is_some_and(|it| it.is_zero())
}

/// The problem of an invalid time that has a known mistake. It offers the forms that fit, or else the `bounds`, which
/// follow the colon of a problem.
fn mistyped(
    (name, value): (&str, &str),
    fits: impl Fn(&str) -> bool,
    bounds: &str,
    example: &str,
) -> Option<String> {
    let (mistake, forms) = TimeMistake::of(value)?;
    let forms = forms.iter().filter(|(form, _)| fits(form));
    let forms: Vec<_> = forms.map(|(form, _)| format!("{name}={form}")).collect();
    let remedy = if forms.is_empty() {
        bounds.split_once(": ")?.1.to_owned()
    } else {
        format!("write {}{example}", forms.join(" or "))
    };
    Some(format!("the URL's {name} {mistake}: {remedy}"))
}

/// A time that the marker can store: whole milliseconds, within the bounds of a maximum lease.
fn time(value: &str) -> Option<Duration> {
    let time = parse_duration(value)?;
    let is_whole = time.subsec_nanos().is_multiple_of(1_000_000);
    (is_whole && (MIN_MAX_LEASE..=LONGEST_MAX_LEASE).contains(&time)).then_some(time)
}

/// Decodes percent-encoded text. A `+` stays, since passwords often have one.
pub(super) fn decoded(text: &str) -> Option<String> {
    percent_encoding::percent_decode_str(text).decode_utf8().ok().map(Into::into)
}

/// Reads the parameters with which a URL states what no client can check.
pub(super) fn read_statements(all: &HashMap<String, String>) -> Result<Statements, String> {
    let has = |name: &str, word: &str, problem| match all.get(name) {
        Some(value) if value != word => Err(problem),
        value => Ok(value.is_some()),
    };
    let time = |value: &str| parse_duration(value).filter(|it| *it <= LONGEST_STALE_TIME);
    let stale_time = all.get("stale").map_or(Ok(DEFAULT_STALE_TIME), |value| {
        time(value).ok_or_else(|| {
            mistyped(("stale", value.as_str()), |form| time(form).is_some(), STALE, "")
                .unwrap_or_else(|| STALE.to_owned())
        })
    })?;
    Ok(Statements {
        is_fenced: has("failover", "fenced", FAILOVER)?,
        stale_time,
        trusts_aof: has("aof", "trusted", AOF)?,
        allows_unchecked_replica: has("replica", "unchecked", REPLICA)?,
        allows_no_pause: all.get("pause").is_some_and(|it| is_zero(it))
            || all.get("init").is_some_and(|it| it == "test"),
    })
}

/// Refuses what has no effect in a Redis Cluster.
pub(super) const fn for_cluster(statements: Statements) -> Result<(), &'static str> {
    if statements.trusts_aof { Err(IN_A_CLUSTER) } else { Ok(()) }
}
