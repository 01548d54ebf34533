//! Modules import only from lower layers.

use std::path::{Path, PathBuf};

/// The layers of `src/lib.rs`, from the top.
const LAYERS: &[&[&str]] = &[
    &["cli"],
    &["admin"],
    &["server"],
    &["middleware"],
    &["openapi"],
    &["routes"],
    &["handlers"],
    &["api", "body"],
    &["app"],
    &["telemetry"],
    &["metrics", "identity"],
    &["insights"],
    &["advisor", "problem"],
    &["connections", "http_client"],
    &["config", "millis"],
    &["printable"],
];

fn layer(module: &str) -> Option<usize> {
    LAYERS.iter().position(|layer| layer.contains(&module))
}

#[test]
fn modules_import_only_from_lower_layers() {
    let src = Path::new(env!("CARGO_MANIFEST_DIR")).join("src");
    let mut checked = 0;
    let mut all = files(&src);
    // The folder also contains the files of the console.
    all.retain(|file| file.extension().is_some_and(|kind| kind == "rs"));
    for file in all {
        let text = std::fs::read_to_string(&file).unwrap();
        let inside = file.strip_prefix(&src).unwrap().to_str().unwrap();
        let module = inside.split(['/', '.']).next().unwrap();
        if ["lib", "main"].contains(&module) {
            continue;
        }
        let own = layer(module).unwrap_or_else(|| panic!("{inside} is in no layer"));
        for used in uses(&text) {
            // Names in the crate root are re-exported from a module.
            let of = match used {
                "App" | "Recorders" | "connect" => "app",
                "Authenticator" => "identity",
                "Metrics" => "metrics",
                "Insights" => "insights",
                other => other,
            };
            let below = layer(of).is_some_and(|other| other > own);
            assert!(of == module || below, "{inside} uses crate::{used}");
            checked += 1;
        }
    }
    assert!(checked > 50, "only {checked} imports were found");
}

/// The modules that follow `crate::`, also those in braces.
fn uses(text: &str) -> Vec<&str> {
    let mut found = Vec::new();
    for (_, rest) in text.match_indices("crate::").map(|(at, _)| text.split_at(at + 7)) {
        let list = match rest.strip_prefix('{') {
            Some(list) => list.split('}').next().unwrap_or_default(),
            None => {
                rest.split(|c: char| !c.is_alphanumeric() && c != '_').next().unwrap_or_default()
            }
        };
        found.extend(list.split(',').map(|one| one.trim().split("::").next().unwrap_or_default()));
    }
    found
}

fn files(folder: &Path) -> Vec<PathBuf> {
    let entries = std::fs::read_dir(folder).unwrap();
    let paths = entries.map(|entry| entry.unwrap().path());
    paths.flat_map(|path| if path.is_dir() { files(&path) } else { vec![path] }).collect()
}
