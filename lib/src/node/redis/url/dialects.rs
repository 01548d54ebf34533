//! Shows our form of a URL that has another client's scheme, or a word as its database.
//!
//! Invariant: words in capitals stand for all parts of the URL, since any of them may belong to a password.

use crate::config::mistakes::masked;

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
