//! Modules import only from lower layers.

use std::path::{Path, PathBuf};

/// The layers of `src/lib.rs`, from the top.
const LAYERS: &[&[&str]] = &[
    &["command"],
    &["client"],
    &["remote"],
    &["terminal"],
    &["admin"],
    &["http"],
    &["routes"],
    &["app"],
    &["telemetry"],
    &["identity"],
    &["insights"],
    &["problem"],
    &["http_client"],
    &["settings"],
    &["audit"],
    &["printable", "timestamp"],
];

/// The parts of a layer that may use less than their layer, each with all the modules that it may use.
const PARTS: &[(&str, &[&str])] = &[
    (
        "http::middleware",
        &["http::body", "http::connections", "routes", "app", "telemetry", "problem", "settings"],
    ),
    ("http::body", &["problem", "settings"]),
    ("http::connections", &[]),
    ("telemetry::metrics", &[]),
    ("insights::advisor", &[]),
];

#[test]
fn modules_import_only_from_lower_layers() {
    let layer = |path: &str| LAYERS.iter().position(|layer| is_in_any(path, layer));
    for (user, used) in imports() {
        let own = layer(&user).unwrap_or_else(|| panic!("{user} is in no layer"));
        let is_below = layer(&used).is_some_and(|other| other > own);
        assert!(is_below || is_in(&used, start(&user, 1)), "{user} uses {used}");
    }
}

#[test]
fn the_lower_parts_of_a_layer_use_only_what_they_may() {
    let imports = imports();
    for (part, allowed) in PARTS {
        let file = src().join(part.replace("::", "/")).with_extension("rs");
        assert!(file.exists(), "{part} does not exist");
        for (user, used) in imports.iter().filter(|(user, _)| is_in(user, part)) {
            assert!(is_in(used, part) || is_in_any(used, allowed), "{user} uses {used}");
        }
    }
}

/// The OpenAPI document uses the table, the table uses the routes, and the routes use `routes::common`.
#[test]
fn a_route_uses_neither_another_route_nor_the_table() {
    for (user, used) in imports() {
        if user == "routes" {
            assert!(!is_in(&used, "routes::openapi"), "{user} uses {used}");
        } else if is_in(&user, "routes") && !is_in(&user, "routes::openapi") {
            let is_allowed = is_in_any(&used, &[start(&user, 2), "routes::common"]);
            assert!(is_allowed || !is_in(&used, "routes"), "{user} uses {used}");
        }
    }
}

#[test]
fn paths_are_resolved_from_the_crate_root() {
    let text = "use crate::{App, x::Y};\nuse super::{B, c};\npub(in crate::a) fn f() { super::super::g() }";
    assert_eq!(uses("a::b", text), ["app::App", "x::Y", "a::B", "a::c", "g"]);
}

fn src() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("src")
}

/// Whether the path is this module, or leads into it.
fn is_in(path: &str, module: &str) -> bool {
    path.strip_prefix(module).is_some_and(|rest| rest.is_empty() || rest.starts_with("::"))
}

fn is_in_any(path: &str, modules: &[&str]) -> bool {
    modules.iter().any(|module| is_in(path, module))
}

/// The first `count` names of a path.
fn start(path: &str, count: usize) -> &str {
    path.match_indices("::").nth(count - 1).map_or(path, |(end, _)| &path[..end])
}

/// Each module below the crate root, with each path in the crate that it uses.
fn imports() -> Vec<(String, String)> {
    let mut all = files(&src());
    // The folder also contains the files of the console.
    all.retain(|file| file.extension().is_some_and(|kind| kind == "rs"));
    let mut found = Vec::new();
    for file in all {
        let inside = file.strip_prefix(src()).unwrap().with_extension("");
        let module = inside.to_str().unwrap().replace('/', "::");
        if ["lib", "main"].contains(&module.as_str()) {
            continue;
        }
        let text = std::fs::read_to_string(&file).unwrap();
        let (code, tests) = text.split_once("mod tests {").unwrap_or((&text, ""));
        // With this entry, a module without imports needs a layer, too.
        let mut used = vec![module.clone()];
        used.extend(uses(&module, code));
        used.extend(uses(&format!("{module}::tests"), tests));
        found.extend(used.into_iter().map(|used| (module.clone(), used)));
    }
    let count = found.iter().filter(|(user, used)| user != used).count();
    assert!(count > 500, "only {count} imports were found");
    found
}

/// The paths in the text of a module that begin with `crate`, `super` or `self`, also those in braces.
fn uses(module: &str, text: &str) -> Vec<String> {
    let is_of_path = |it: char| it.is_alphanumeric() || "_:".contains(it);
    let mut found = Vec::new();
    for first in ["crate::", "super::", "self::"] {
        for (before, rest) in text.match_indices(first).map(|(at, _)| text.split_at(at)) {
            // The second test skips visibilities.
            if before.ends_with(is_of_path) || before.ends_with("(in ") {
                continue;
            }
            let (head, rest) = rest.split_at(rest.find(|it| !is_of_path(it)).unwrap_or(rest.len()));
            let Some(list) = rest.strip_prefix('{') else {
                found.push(resolve(module, head));
                continue;
            };
            let list = list.split('}').next().unwrap_or_default();
            assert!(!list.contains('{'), "{module} has an import with nested braces");
            let names = list.split(',').filter_map(|name| name.split_whitespace().next());
            found.extend(names.map(|name| resolve(module, &format!("{head}{name}"))));
        }
    }
    found
}

/// The path from the crate root.
fn resolve(module: &str, path: &str) -> String {
    let mut names: Vec<_> = module.split("::").collect();
    for name in path.split("::") {
        match name {
            "crate" => names.clear(),
            "super" => drop(names.pop()),
            "self" | "" => {}
            _ => names.push(name),
        }
    }
    // Names in the crate root are re-exported from a module.
    let home = match names.first() {
        Some(&("App" | "Recorders" | "connect")) => "app::",
        Some(&"Authenticator") => "identity::",
        Some(&"Metrics") => "telemetry::metrics::",
        Some(&"Insights") => "insights::",
        _ => "",
    };
    format!("{home}{}", names.join("::"))
}

fn files(folder: &Path) -> Vec<PathBuf> {
    let entries = std::fs::read_dir(folder).unwrap();
    let paths = entries.map(|entry| entry.unwrap().path());
    paths.flat_map(|path| if path.is_dir() { files(&path) } else { vec![path] }).collect()
}
