//! Any configuration either gives settings within their bounds, or errors that name their source. No
//! error contains a password.

use std::collections::BTreeMap;
use std::io;
use std::path::Path;
use std::time::Duration;

use everlock::internal::{
    MAX_DRIFT_FACTOR, MAX_MAX_LEASE, MAX_NODE_TIMEOUT, MIN_LEASE, MIN_NODE_TIMEOUT,
};
use everlock::testing::prelude::*;
use everlock_proxy::settings::{Listen, Problems, Settings, Sources, names};

/// Separates flags and variables from the file.
const SEPARATOR: &str = "\n---\n";
/// Stands for a password in the input. It is replaced by a text that occurs nowhere else.
const PASSWORD: &str = "PASSWORD";
const CANARY: &str = "canary-7f3a9";
const SOURCES: [&str; 4] = ["flag --", "variable EVERLOCK_", "file ", "configuration: "];

/// A configuration: lines of `--flag value` and `NAME=value`, then `---` and the file.
pub(crate) fn configuration(data: &[u8]) {
    let text = String::from_utf8_lossy(data);
    if text.contains(CANARY) {
        return;
    }
    let (given, file) = text.split_once(SEPARATOR).unwrap_or((&text, ""));
    let (flags, env) = given_by(given);
    let read = || {
        let (flags, env) = (flags.clone(), env.clone());
        read(Sources { flags, env }, file)
    };
    match read() {
        Err(Problems(problems)) => {
            assert_ne!(problems, [""; 0]);
            for problem in &problems {
                let named = SOURCES.iter().any(|source| problem.starts_with(source));
                assert!(named, "no source is named: {problem}");
                assert!(!problem.contains(CANARY), "a password: {problem}");
            }
        }
        Ok(settings) => {
            within_bounds(&settings);
            let listed = format!("{:?}", settings.shown);
            assert!(!listed.contains(CANARY), "a password: {listed}");
            // Variables have no effect on settings that were given as flags.
            let mut env = env.clone();
            env.retain(|(name, _)| {
                let setting = names().find(|(_, variable)| variable == name);
                !setting.is_some_and(|(flag, _)| flags.contains_key(flag))
            });
            let flags = flags.clone();
            let without = self::read(Sources { flags, env }, file);
            let Ok(without) = without else {
                panic!("the settings are invalid without variables that have no effect");
            };
            assert_eq!(shown(&settings), shown(&without));
        }
    }
}

fn read(sources: Sources, file: &str) -> Result<Settings, Problems> {
    // Also tests a missing file and a binary one.
    Settings::read_with(sources, &|path: &Path| match path.extension() {
        Some(extension) if extension == "missing" => Err(io::ErrorKind::NotFound.into()),
        Some(extension) if extension == "binary" => Ok(vec![0xff, 0xfe]),
        _ => Ok(file.as_bytes().to_vec()),
    })
}

type Flags = BTreeMap<String, Vec<String>>;

fn given_by(text: &str) -> (Flags, Vec<(String, String)>) {
    let mut flags = Flags::new();
    let mut env = Vec::new();
    for line in text.lines() {
        let (name, value) = match line.strip_prefix("--") {
            Some(flag) => flag.split_once(' ').unwrap_or((flag, "true")),
            None => line.split_once('=').unwrap_or((line, "")),
        };
        let value = match name {
            "node" | "EVERLOCK_NODES" => hidden(value),
            _ => value.to_owned(),
        };
        if line.starts_with("--") {
            flags.entry(name.to_owned()).or_default().push(value);
        } else {
            env.push((name.to_owned(), value));
        }
    }
    (flags, env)
}

fn hidden(url: &str) -> String {
    url.replace(PASSWORD, CANARY)
}

fn within_bounds(settings: &Settings) {
    let limits = &settings.limits;
    let hour = Duration::from_hours(1);
    let loopback = settings.listen.iter().all(Listen::is_local);
    assert!(!settings.listen.is_empty() && settings.socket_mode <= 0o777);
    let urls = &settings.nodes.node;
    assert_eq!(settings.dev, urls.is_empty());
    assert!(loopback || !settings.dev);
    let builder = everlock::Redlock::builder().node_urls(urls);
    assert_eq!(builder.node_problems(), []);
    let prefix = &settings.global_prefix;
    assert!((1..=64).contains(&prefix.len()) && !prefix.contains([':', '~']));
    let client = &settings.client;
    assert!((MIN_NODE_TIMEOUT..=MAX_NODE_TIMEOUT).contains(&client.node_timeout));
    assert!((0.0..=MAX_DRIFT_FACTOR).contains(&client.drift_factor));
    let max_lease = limits.max_lease.unwrap_or(MIN_LEASE);
    assert!((MIN_LEASE..=MAX_MAX_LEASE).contains(&max_lease));
    assert!(limits.max_wait <= 24 * hour);
    assert!(limits.max_connections >= 1 && limits.max_waiters >= 1);
    assert!((1024..=1024 * 1024).contains(&limits.max_body));
    assert!(limits.drain_delay <= hour / 6);
    for timeout in [limits.idle_timeout, limits.body_timeout, limits.drain_timeout] {
        assert!((hour / 36_000..=hour / 6).contains(&timeout));
    }
}

/// All settings except the warnings, to compare them.
fn shown(settings: &Settings) -> String {
    let Settings {
        listen,
        socket_mode,
        global_prefix,
        nodes,
        client,
        limits,
        threads,
        log_format,
        log_level,
        ..
    } = settings;
    format!(
        "{listen:?} {socket_mode} {:?} {} {global_prefix} {client:?} {limits:?} {threads:?} \
         {log_format:?} {log_level}",
        nodes.node, nodes.allow_eviction
    )
}
