//! Hazard: the dashboard, the alerts or the documentation don't match the exported metrics.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::path::Path;
use std::process::Command;

use everlock_testkit::{FakePolar, RedisCluster, eventually};
use serde_json::json;

use super::{ADMIN, admin_of};
use crate::identity::Scratch;
use crate::identity::licences::licensed_with;
use crate::identity::setup::{Holder, SECRET, issue};
use crate::support::{Client, SOON, init};

const METRICS_PAGE: &str = include_str!("../../../../docs/reference/metrics.md");
const ALERTS_PAGE: &str = include_str!("../../../../docs/guides/troubleshooting.md");
/// The prefixes of the proxy's metrics.
const PREFIXES: [&str; 3] = ["everlock_", "http_server_", "process_"];
/// The suffixes of the series of a histogram.
const PARTS: [&str; 3] = ["_bucket", "_sum", "_count"];

fn deployed(path: &str) -> String {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).parent().unwrap();
    std::fs::read_to_string(root.join("deploy").join(path)).unwrap()
}

/// All names of the proxy's metrics in a text.
fn named(text: &str) -> BTreeSet<&str> {
    let words = text.split(|c: char| !(c.is_ascii_alphanumeric() || c == '_'));
    let ours = |word: &&str| PREFIXES.iter().any(|prefix| word.starts_with(prefix));
    words.filter(ours).collect()
}

/// The metric families of an exposition, with their types.
fn exported(text: &str) -> BTreeMap<&str, &str> {
    let types = text.lines().filter_map(|line| line.strip_prefix("# TYPE "));
    types.filter_map(|line| line.split_once(' ')).collect()
}

fn is_exported(name: &str, families: &BTreeMap<&str, &str>) -> bool {
    let base = PARTS.iter().find_map(|part| name.strip_suffix(part));
    match base.and_then(|base| families.get(base)) {
        Some(kind) => *kind == "histogram",
        // A histogram has no series without a suffix.
        None => families.get(name).is_some_and(|kind| *kind != "histogram"),
    }
}

/// The metrics of a proxy after all lock operations and the failure of a node.
async fn exposition() -> String {
    let nodes = RedisCluster::start(3);
    init(&nodes.urls()).await;
    // There is no collector at this address. The metric for lost spans starts at zero.
    let collector = [("OTEL_EXPORTER_OTLP_ENDPOINT", "http://127.0.0.1:9")];
    let polar = FakePolar::start([]).await;
    let mut proxy = licensed_with(&nodes.urls(), &polar, &ADMIN, &collector).await;
    let admin = Client::new(admin_of(&mut proxy).await);
    let client = Holder::new(proxy.client(), &issue("acme", SECRET).await);
    let ask = json!({"key": "k", "uuid": "u", "lease": 60_000});
    assert_eq!(client.post("/lock/acquire", &ask).await.status, 200);
    assert_eq!(client.extend("k", "u").await.status, 200);
    assert_eq!(client.release("k", "u").await.status, 200);
    // The metric for errors appears with the first error.
    nodes.kill(2);
    client.try_acquire("l", "u").await;
    // The proxy measures the clocks periodically.
    let offsets = eventually(SOON, || async {
        let text = admin.get("/metrics").await.text;
        text.contains("everlock_node_clock_offset_seconds") && text.contains("node_errors_total")
    });
    assert!(offsets.await);
    admin.get("/metrics").await.text
}

#[tokio::test]
async fn the_dashboard_the_alerts_and_the_documentation_match_the_metrics() {
    let text = exposition().await;
    check_documentation(&text);
    let families = exported(&text);
    let files = ["grafana/everlock.json", "prometheus/alerts.yml"];
    let mut unknown = Vec::new();
    for file in files {
        let wanted = deployed(file);
        let names = named(&wanted);
        assert!(names.len() > 10, "{file}: {names:?}");
        let missing = names.into_iter().filter(|name| !is_exported(name, &families));
        unknown.extend(missing.map(|name| format!("{file}: {name}")));
    }
    assert!(unknown.is_empty(), "{}\n{text}", unknown.join("\n"));
    let dashboard = deployed(files[0]);
    let shown = named(&dashboard);
    let is_shown = |name: &str, kind: &str| match kind {
        "histogram" => PARTS.iter().any(|part| shown.contains(&*format!("{name}{part}"))),
        _ => shown.contains(name),
    };
    let hidden: Vec<_> = families
        .into_iter()
        .filter(|(name, kind)| {
            // The standard metrics of the process need no panel.
            !name.starts_with("process_") && !is_shown(name, kind)
        })
        .collect();
    assert!(hidden.is_empty(), "no panel shows {hidden:?}");
}

#[tokio::test]
#[ignore = "needs promtool"]
async fn promtool_accepts_the_metrics() {
    let text = exposition().await;
    let file = Scratch::with(&text, "metrics");
    let mut promtool = Command::new("promtool");
    promtool.args(["check", "metrics"]).stdin(File::open(file.path()).unwrap());
    let output = promtool.output().expect("promtool is installed");
    let said = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{said}\n{text}");
    assert!(said.trim().is_empty(), "{said}");
}

/// The names and types in the documented table of metrics.
fn documented() -> BTreeMap<&'static str, &'static str> {
    let (_, section) = METRICS_PAGE.split_once("\n## Metrics\n").unwrap();
    let (table, _) = section.split_once("\n## ").unwrap();
    let rows = table.lines().filter(|line| line.starts_with("| `"));
    let rows = rows.flat_map(|row| {
        let mut cells = row.split(" | ");
        let (names, kind) = (cells.next().unwrap(), cells.next().unwrap());
        // The names are between backticks.
        let names = names.split('`').skip(1).step_by(2);
        names.map(move |name| (name, kind.trim()))
    });
    rows.collect()
}

/// Asserts that the documented table has exactly these metrics.
fn check_documentation(text: &str) {
    let mut documented = documented();
    assert!(documented.remove("process_*").is_some(), "{documented:?}");
    let mut families = exported(text);
    families.retain(|name, _| !name.starts_with("process_"));
    let only = |these: &BTreeMap<&str, &str>, those: &BTreeMap<&str, &str>| {
        let these = these.iter().filter(|(name, kind)| those.get(**name) != Some(*kind));
        these.map(|(name, kind)| format!("{kind} {name}")).collect::<Vec<_>>()
    };
    let (missing, stale) = (only(&families, &documented), only(&documented, &families));
    assert!(
        missing.is_empty() && stale.is_empty(),
        "exported and not documented: {missing:?}; documented and not exported: {stale:?}"
    );
}

#[test]
fn the_dashboard_is_valid() {
    let dashboard: serde_json::Value =
        serde_json::from_str(&deployed("grafana/everlock.json")).unwrap();
    let panels = dashboard["panels"].as_array().unwrap();
    let ids: BTreeSet<_> = panels.iter().map(|panel| panel["id"].as_u64().unwrap()).collect();
    assert_eq!(ids.len(), panels.len(), "ids are unique");
    let mut taken = BTreeMap::new();
    for panel in panels {
        let at = |name: &str| panel["gridPos"][name].as_u64().unwrap();
        let (left, top) = (at("x"), at("y"));
        let columns = left..left + at("w");
        for cell in columns.flat_map(|x| (top..top + at("h")).map(move |y| (x, y))) {
            let other = taken.insert(cell, &panel["title"]);
            assert_eq!(other, None, "{} overlaps it", panel["title"]);
        }
    }
    for panel in panels.iter().filter(|panel| panel["type"] != "row") {
        let title = &panel["title"];
        let targets = panel["targets"].as_array().unwrap();
        assert!(!targets.is_empty(), "{title}");
        for target in targets {
            assert!(!target["expr"].as_str().unwrap().is_empty(), "{title}");
        }
        let position = &panel["gridPos"];
        let right = position["x"].as_u64().unwrap() + position["w"].as_u64().unwrap();
        assert!(right <= 24, "{title} is too wide");
    }
}

#[test]
fn every_alert_is_documented() {
    let alerts = deployed("prometheus/alerts.yml");
    let names: Vec<_> =
        alerts.lines().filter_map(|line| line.trim().strip_prefix("- alert: ")).collect();
    assert!(names.len() > 10, "{names:?}");
    for name in &names {
        assert!(
            ALERTS_PAGE.contains(&format!("\n### {name}\n")),
            "{name} is not in docs/guides/troubleshooting.md"
        );
        let link = format!("docs/guides/troubleshooting.md#{}\n", name.to_lowercase());
        assert_eq!(alerts.matches(&link).count(), 1, "{name} has no link");
    }
    let chapter = ALERTS_PAGE.split("\n## ").find(|it| it.starts_with("Alerts\n")).unwrap();
    let sections = chapter.lines().filter_map(|line| line.strip_prefix("### "));
    assert_eq!(sections.collect::<Vec<_>>(), names, "in the order of the rules");
}
