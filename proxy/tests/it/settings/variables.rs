//! Environment variables have the same meaning in every program.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use everlock_proxy::settings::{self, Settings, Sources};
use everlock_testkit::TempDir;

use crate::support::{Proxy, run, words};

/// The sources of programs that read variables.
const SOURCES: [&str; 6] =
    ["proxy/src", "sdk/typescript/src", "scripts", "deploy", "Dockerfile", "docker-compose.yml"];
/// Variables that only scripts and tests for development use.
const OF_DEVELOPMENT: [&str; 16] = [
    "EVERLOCK_APPLICATION_SEEDS",
    "EVERLOCK_CLUSTER_PORT",
    "EVERLOCK_CONTESTS",
    "EVERLOCK_FIRST_SEED",
    "EVERLOCK_IMAGE_PORT",
    "EVERLOCK_IMAGE_TARGET",
    "EVERLOCK_LEASE_SEEDS",
    "EVERLOCK_LUA_FOLDER",
    "EVERLOCK_MUTATIONS",
    "EVERLOCK_OPERATIONS",
    "EVERLOCK_PAUSE_SEEDS",
    "EVERLOCK_RECLAIM_SEEDS",
    "EVERLOCK_REVISION",
    "EVERLOCK_SCRIPT_SEEDS",
    "EVERLOCK_SEEDS",
    "EVERLOCK_SINGLE_OPERATIONS",
];

fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("..")
}

fn texts(path: &Path) -> Vec<String> {
    if path.is_dir() {
        let entries = std::fs::read_dir(path).unwrap();
        let entries = entries.map(|entry| entry.unwrap().path());
        return entries.flat_map(|path| texts(&path)).collect();
    }
    // Skips binary files.
    std::fs::read_to_string(path).into_iter().collect()
}

/// The names of variables in a text.
fn names(text: &str) -> BTreeSet<String> {
    let words = text.split(|c: char| !c.is_ascii_uppercase() && !c.is_ascii_digit() && c != '_');
    let ours = words.filter(|word| word.starts_with("EVERLOCK_") || word.starts_with("EVERMIND_"));
    // A name that ends with `_` is only a prefix.
    let whole = ours.filter(|word| !word.ends_with('_'));
    whole.map(str::to_owned).collect()
}

#[test]
fn every_variable_is_documented() {
    let sources = SOURCES.iter().flat_map(|path| texts(&root().join(path)));
    let mut read: BTreeSet<_> = sources.flat_map(|text| names(&text)).collect();
    for (_, variable) in settings::names() {
        read.remove(variable);
    }
    for name in OF_DEVELOPMENT {
        assert!(read.remove(name), "{name} is not read any more");
    }
    let docs = std::fs::read_to_string(root().join("docs/reference/cli.md")).unwrap();
    let table = docs.split("## Environment variables").nth(1).unwrap();
    let table = names(table.split("\n## ").next().unwrap());
    assert_eq!(read, table, "docs/reference/cli.md or OF_DEVELOPMENT lists them");
}

#[tokio::test]
async fn the_service_warns_of_prefixes_that_it_ignores() {
    let env = [("EVERLOCK_PREFIX", "billing"), ("EVERLOCK_GLOBAL_PREFIX", "")];
    let log = Proxy::dev("", &env).await.process.output();
    for warning in ["EVERLOCK_PREFIX is ignored", "EVERLOCK_GLOBAL_PREFIX is empty"] {
        assert!(log.lines().any(|line| line.contains("WARN") && line.contains(warning)), "{log}");
    }
}

#[tokio::test]
async fn text_in_the_log_stays_within_its_line() {
    let name = "EVERLOCK_A\u{202e}\nB";
    let plain = Proxy::dev("", &[(name, "1")]).await.process.stderr();
    assert!(plain.contains(r"EVERLOCK_A\u202e\u000aB is not a setting"), "{plain}");
    let json = Proxy::dev("--log-format json", &[(name, "1")]).await.process.stderr();
    let first: serde_json::Value = serde_json::from_str(json.lines().next().unwrap()).unwrap();
    assert!(json.is_ascii() && first["message"].as_str().unwrap().contains(name), "{json}");
}

#[tokio::test]
async fn client_variables_and_empty_variables_are_ignored() {
    let mut env: Vec<_> = settings::names().map(|(_, name)| (name, "")).collect();
    env.extend([
        ("EVERLOCK_PREFIX", ""),
        ("EVERLOCK_GLOBAL_PREFIX", "Evermind"),
        ("EVERLOCK_ADMIN_URL", "http://127.0.0.1:1"),
        ("EVERLOCK_CONFIG", " "),
        ("EVERLOCK_ENDPOINT", "https://locks.example"),
        ("EVERLOCK_API_KEY", "key"),
        ("EVERLOCK_UUID", "u"),
        ("EVERLOCK_LOG_LEVEL", "INFO"),
    ]);
    let proxy = Proxy::dev("", &env).await;
    let log = proxy.process.output();
    assert!(!log.contains("WARN"), "{log}");
    // Commands also ignore empty variables: prefixes, a number, a file and a switch.
    let url = format!(" http://{} ", proxy.addr);
    let env = [
        ("EVERLOCK_PREFIX", ""),
        ("EVERLOCK_GLOBAL_PREFIX", ""),
        ("EVERLOCK_NODES", ""),
        ("EVERLOCK_NODE_TIMEOUT", ""),
        ("EVERLOCK_PROXY_CA", ""),
        ("EVERLOCK_JSON", ""),
        ("EVERLOCK_ENDPOINT", ""),
        ("EVERMIND_BASE_URL", &url),
    ];
    let (status, output) = run(&["acquire", "k"], &env).await;
    assert!(status.success() && output.starts_with("uuid "), "{output}");
    assert_eq!(proxy.client().try_acquire("k", "other").await.status, 409);
}

/// The values of a switch, and whether they turn it on.
const WORDS: [(&str, bool); 8] = [
    ("1", true),
    ("TRUE", true),
    ("Yes", true),
    ("on", true),
    ("0", false),
    ("false", false),
    ("No", false),
    ("OFF", false),
];

#[test]
fn service_switches_accept_the_same_values_in_all_sources() {
    let dir = TempDir::new("switch");
    let file = dir.path().join("everlock.toml");
    let config = file.to_str().unwrap().to_owned();
    for (word, on) in WORDS {
        std::fs::write(&file, format!("dev = {word:?}")).unwrap();
        let flag = |name: &str, value: &str| [(name.to_owned(), vec![value.to_owned()])].into();
        let variable = vec![("EVERLOCK_DEV".to_owned(), word.to_owned())];
        for (flags, env) in [
            (flag("dev", word), Vec::new()),
            (flag("listen", "127.0.0.1:0"), variable),
            (flag("config", &config), Vec::new()),
        ] {
            let read = Settings::read(Sources { flags, env });
            // Without `dev`, the settings are invalid, because they have no nodes.
            assert_eq!(read.is_ok(), on, "{word}");
        }
    }
}

#[tokio::test]
async fn command_switches_accept_the_same_values() {
    let proxy = Proxy::dev("", &[]).await;
    let url = format!("http://{}", proxy.addr);
    let acquire = ["acquire", "k", "--uuid", "u", "--base-url", &url];
    for (value, on) in WORDS {
        let flag = format!("--json={value}");
        let with_flag = [&acquire[..], &[&flag]].concat();
        // A flag overrides the variable.
        for (args, variable) in [(&acquire[..], value), (&with_flag, "yes")] {
            let (status, output) = run(args, &[("EVERLOCK_JSON", variable)]).await;
            assert!(status.success(), "{args:?}: {output}");
            assert_eq!(output.starts_with('{'), on, "{args:?}: {output}");
        }
    }
    let (status, output) = run(&acquire, &[("EVERLOCK_JSON", "maybe")]).await;
    assert_eq!(status.code(), Some(2), "{output}");
    assert!(output.contains("neither yes nor no"), "{output}");
}

#[tokio::test]
async fn the_error_for_a_value_in_quotes_names_them() {
    let serve = "serve --listen 127.0.0.1:0";
    for (line, name, value) in [
        (serve, "EVERLOCK_NODES", "redis://:s3cret@127.0.0.1:1,redis://127.0.0.1:2"),
        (serve, "EVERLOCK_ALLOW_ORIGIN", "*"),
        ("lock k -- true", "EVERLOCK_NODES", "rediss://:s3cret@127.0.0.1:1?init=30s"),
        ("cluster status", "EVERLOCK_NODES", "redis+sentinel://127.0.0.1:1,127.0.0.1:2/main"),
        ("cluster status", "EVERLOCK_NODES", "redis+cluster://127.0.0.1:1"),
        ("status k", "EVERLOCK_ENDPOINT", "http://127.0.0.1:1,http://127.0.0.1:2"),
        ("status k", "EVERLOCK_NODE_TIMEOUT", "1s"),
        ("health", "EVERLOCK_HEALTH_URL", "http://127.0.0.1:1"),
        ("tune", "EVERLOCK_ADMIN_URL", "http://127.0.0.1:1"),
    ] {
        for quote in ['"', '\''] {
            let (status, said) =
                run(&words(line), &[(name, &format!("{quote}{value}{quote}"))]).await;
            assert_eq!(status.code(), Some(2), "{name}: {said}");
            assert!(said.contains(&format!("{name} is in quotes")), "{name}: {said}");
            assert_eq!(said.contains("the URL is in quotes"), value.contains("://"), "{said}");
            assert!(!said.contains("s3cret") && !said.contains("not the URL of"), "{said}");
        }
    }
}

#[tokio::test]
async fn a_valid_value_keeps_its_quotes_and_gets_a_warning() {
    let token = [("EVERLOCK_ADMIN_TOKEN", "'s3cret-0123456789-abcdefghijklmnopqrstuvwxyz'")];
    let proxy = Proxy::dev("--admin-listen 127.0.0.1:0", &token).await;
    let log = proxy.process.output();
    assert!(log.contains("EVERLOCK_ADMIN_TOKEN is in quotes") && !log.contains("s3cret"), "{log}");
    let line = format!("acquire k --lease 1m --base-url http://{}", proxy.addr);
    let (status, said) =
        run(&words(&line), &[("EVERLOCK_API_KEY", "'key'"), ("OTHER", "'a'")]).await;
    assert!(status.success() && said.contains("EVERLOCK_API_KEY is in quotes"), "{said}");
    assert!(!said.contains("OTHER"), "{said}");
    assert_eq!(proxy.client().try_acquire("k", "other").await.status, 409);
}
