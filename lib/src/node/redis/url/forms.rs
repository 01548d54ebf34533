//! Recognises what other Redis clients take in the place of a URL, and URLs whose parts are in a wrong order.
//!
//! If a URL has another client's scheme, or a word as its database, the error shows our form of it.
//!
//! Invariant: the errors have no part of the text, since any part of an invalid URL may belong to a password. In the
//! form that they show, words in capitals stand for all parts of the URL.

use crate::config::mistakes::masked;

const ENCODED: &str =
    "special characters of a password are percent-encoded, # as %23, / as %2F and a comma as %2C";
pub(super) const AFTER_FRAGMENT: &str = "the URL has a parameter after #insecure, which must be its end: put the \
     parameters before it, as in `rediss://:PASSWORD@HOST:PORT?init=30s#insecure`";
pub(super) const SECOND_QUERY: &str = "the URL has a second ?: join further parameters with &";
pub(super) const NO_QUERY: &str =
    "the URL has & before its first parameter: begin the parameters with ?";

const OF_SENTINELS: &str = ",…/NAME";

/// The schemes of Lettuce and similar clients, and ours for the same servers.
const SCHEMES: [(&str, &str); 6] = [
    ("redis-sentinel", "redis+sentinel"),
    ("rediss-sentinel", "rediss+sentinel"),
    ("redis-cluster", "redis+cluster"),
    ("rediss-cluster", "rediss+cluster"),
    ("redis+ssl", "rediss"),
    ("redis+tls", "rediss"),
];

fn not_a_url(cause: &str, remedy: &str) -> String {
    format!("not the URL of a Redis server, since {cause}: {remedy}")
}

/// The problem of `HOST:PORT,password=…,ssl=True`, also with a scheme before it.
pub(super) fn connection_string(text: &str) -> Option<String> {
    let (scheme, rest) = text.split_once("://").unwrap_or(("", text));
    let hosts = match scheme {
        "" if text.starts_with("unix:") => return None,
        "" => rest,
        // In a URL, only the hosts can't have a comma that an option follows.
        _ => rest.split(['/', '?', '#']).next()?.rsplit('@').next()?,
    };
    let option = |text: &str| {
        let (name, value) = text.trim().split_once('=')?;
        Some((name.to_ascii_lowercase(), value.to_ascii_lowercase()))
    };
    hosts.split(',').skip(1).find_map(option)?;
    let options: Vec<_> = rest.split(',').skip(1).filter_map(option).collect();
    let value = |name: &str| options.iter().find(|(it, _)| it == name).map(|(_, value)| &**value);
    let part = |name, text| value(name).filter(|it| !it.is_empty()).map_or("", |_| text);
    let tls = if value("ssl") == Some("true") || scheme == "rediss" { "s" } else { "" };
    let (user, password) = (part("user", "USER"), part("password", ":PASSWORD"));
    let at = if user.is_empty() && password.is_empty() { "" } else { "@" };
    let (sentinel, name) = (part("servicename", "+sentinel"), part("servicename", ",…/NAME"));
    let db = part("defaultdatabase", "/DB");
    let form = format!("redis{tls}{sentinel}://{user}{password}{at}HOST:PORT{name}{db}");
    Some(not_a_url(
        "it is a connection string, as .NET and Azure have it",
        &format!("write {form}, without its other options; {ENCODED}"),
    ))
}

/// The problem of a text that is no URL of Redis, if its form shows the cause.
pub(super) fn other_form(text: &str) -> Option<String> {
    let login = |text: &str| text.rsplit_once('@').map(|(login, _)| masked(login));
    let Some((scheme, rest)) = text.split_once("://") else {
        let remedy = match login(text) {
            _ if text.is_empty() || text.starts_with("unix:") => return None,
            _ if text.starts_with('/') => "write redis+unix:///PATH".to_owned(),
            Some(login) => {
                format!("write redis://{login}@HOST:PORT, with rediss for TLS; {ENCODED}")
            }
            None => "write redis://HOST:PORT, with rediss for TLS".to_owned(),
        };
        return Some(not_a_url("it has no scheme", &remedy));
    };
    let scheme = scheme.to_ascii_lowercase();
    if !scheme.ends_with("unix") && !scheme.ends_with("socket") {
        return None;
    }
    let query = match login(rest).filter(|_| !rest.starts_with('/')) {
        Some(":PASSWORD") => "?password=PASSWORD",
        Some("USER") => "?username=USER",
        Some("USER:PASSWORD") => "?username=USER&password=PASSWORD",
        _ if scheme.ends_with("socket") => {
            return Some(not_a_url("its scheme is not known", "write redis+unix:///PATH"));
        }
        _ => return None,
    };
    Some(not_a_url(
        "it has a login before the path of a socket",
        &format!("write redis+unix:///PATH{query}, with %26 for & and %23 for # in a password"),
    ))
}

/// The problem of an invalid URL to which a parameter was appended in a wrong way, if that is all that is wrong.
pub(super) fn wrong_order(url: &str, is_valid: impl Fn(&str) -> bool) -> Option<String> {
    let (problem, right) = match url.split_once("#insecure") {
        Some((start, end)) if end.starts_with(['?', '&']) => {
            (AFTER_FRAGMENT, joined(&format!("{start}{end}#insecure")))
        }
        _ if url.matches('?').count() > 1 => (SECOND_QUERY, joined(url)),
        _ if !url.contains('?') => (NO_QUERY, joined(url)),
        _ => return None,
    };
    is_valid(&right).then(|| problem.to_owned())
}

/// The URL with `?` before its first parameter, and `&` before the others. Its login may have an `&`.
fn joined(url: &str) -> String {
    let login = url.split('?').next().and_then(|start| start.rfind('@')).unwrap_or(0);
    let (start, rest) = url.split_at(login);
    format!("{start}{}", rest.replace('?', "&").replacen('&', "?", 1))
}

/// The problem of a URL whose scheme is another client's name for one of ours.
pub(super) fn other_scheme(url: &str) -> Option<String> {
    let Parts { scheme, login, path, end } = Parts::of(url)?;
    let (theirs, ours) = SCHEMES.into_iter().find(|(theirs, _)| *theirs == scheme)?;
    // Lettuce reads a login without a colon as the password.
    let form = form(ours, if login == "USER" { ":PASSWORD" } else { login });
    let has_database = !path.is_empty() || end.contains("database=");
    let database = if has_database && !ours.ends_with("cluster") { "/DB" } else { "" };
    let name = if form.ends_with(OF_SENTINELS) {
        ", where NAME is the primary's name, which Lettuce has after # or as sentinelMasterId"
    } else {
        ""
    };
    Some(format!("the URL's scheme {theirs} is not known: write {form}{database}{name}"))
}

/// The URL with 0 as the last part of its path. `None` if it has no path, or if that may be the end of a password.
pub(super) fn with_database_zero(url: &str) -> Option<String> {
    let Parts { path, end, .. } = Parts::of(url)?;
    let (start, _) = url.strip_suffix(end)?.trim_end_matches('/').rsplit_once('/')?;
    (!path.is_empty() && !path.contains('@')).then(|| format!("{start}/0{end}"))
}

/// The problem of a URL whose database is no number.
pub(super) fn word_as_database(url: &str) -> Option<String> {
    let Parts { scheme, login, .. } = Parts::of(url)?;
    Some(format!(
        "the URL's database is no number: write {}/DB before any parameters, where DB is the number that your other \
         clients have, or 0",
        form(&scheme, login)
    ))
}

/// The parts of a URL with any number of hosts.
struct Parts<'a> {
    scheme: String,
    /// It is masked, and lacks its `@`.
    login: &'static str,
    /// Without slashes around it.
    path: &'a str,
    /// The query and the fragment.
    end: &'a str,
}

impl<'a> Parts<'a> {
    fn of(url: &'a str) -> Option<Self> {
        let (scheme, rest) = url.split_once("://")?;
        let (rest, end) = rest.split_at(rest.find(['?', '#']).unwrap_or(rest.len()));
        let (authority, path) = rest.split_once('/').unwrap_or((rest, ""));
        let login = authority.rsplit_once('@').map_or("", |(login, _)| masked(login));
        Some(Self { scheme: scheme.to_ascii_lowercase(), login, path: path.trim_matches('/'), end })
    }
}

/// Our form up to the database.
fn form(scheme: &str, login: &str) -> String {
    let at = if login.is_empty() { "" } else { "@" };
    let further = match scheme.split_once('+') {
        Some((_, "sentinel")) => OF_SENTINELS,
        Some((_, "cluster")) => ",…",
        _ => "",
    };
    format!("{scheme}://{login}{at}HOST:PORT{further}")
}
