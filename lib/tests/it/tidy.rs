//! Hazard: the source no longer follows the architecture.

mod imports;
pub(crate) mod links;

use std::fs;
use std::path::{Path, PathBuf};

/// All files below a folder of the crate with this extension, with their text.
fn files(folder: &str, extension: &str) -> Vec<(PathBuf, String)> {
    let root = Path::new(env!("CARGO_MANIFEST_DIR"));
    let mut folders = vec![root.join(folder)];
    let mut found = Vec::new();
    while let Some(folder) = folders.pop() {
        for entry in fs::read_dir(&folder).unwrap() {
            let path = entry.unwrap().path();
            if path.is_dir() {
                folders.push(path);
            } else if path.extension().is_some_and(|found| found == extension) {
                let text = fs::read_to_string(&path).unwrap();
                found.push((path.strip_prefix(root).unwrap().to_owned(), text));
            }
        }
    }
    assert!(!found.is_empty(), "{folder}");
    found
}

/// The Rust files of the crate in this folder, with paths like `src/a/b.rs`.
fn sources(root: &str) -> Vec<(PathBuf, String)> {
    let all = files(&Path::new(root).join("src").to_string_lossy(), "rs").into_iter();
    all.map(|(path, text)| (path.strip_prefix(root).unwrap().to_owned(), text)).collect()
}

/// The text without comments and without its tests.
fn code(text: &str) -> String {
    let mut lines = text.lines().map(|line| line.split("//").next().unwrap_or_default());
    let mut own = Vec::new();
    while let Some(line) = lines.next() {
        let Some(indent) = line.strip_suffix("#[cfg(test)]") else {
            own.push(line);
            continue;
        };
        // rustfmt gives the last line of an item the indentation of its attribute.
        let is_last =
            |rest: &str| !rest.starts_with(' ') && rest.trim_end().ends_with([';', '}', ',']);
        lines.find(|line| line.strip_prefix(indent).is_some_and(is_last));
    }
    own.join("\n")
}

#[test]
fn the_code_after_an_item_for_tests_is_checked() {
    let text = "#[cfg(test)]\nmod tests;\nimpl A {\n    #[cfg(test)]\n    fn f() {\n        g();\n    }\n    fn h() {}\n}";
    assert_eq!(code(text), "impl A {\n    fn h() {}\n}");
}

/// The Rust files of a folder, and the file that has its name.
fn module_files(module: &str) -> Vec<(PathBuf, String)> {
    let (module, root) = (Path::new(module), Path::new(env!("CARGO_MANIFEST_DIR")));
    let file = module.with_extension("rs");
    let own = fs::read_to_string(root.join(&file)).ok().map(|text| (file, text));
    let is_alone = own.is_some() && !root.join(module).exists();
    let inner = if is_alone { Vec::new() } else { files(module.to_str().unwrap(), "rs") };
    own.into_iter().chain(inner).collect()
}

/// Fails if a file of `module` uses one of these words in its code, except for files whose path begins with one
/// of the excepted paths. Spaces separate words and paths.
#[track_caller]
fn absent(module: &str, words: &str, excepted: &str) {
    let mut found = Vec::new();
    for (path, text) in module_files(module) {
        // `node::redis` is our own module, not the crate.
        let code = code(&text).replace("node::redis::", "");
        let path = path.to_string_lossy();
        let is_excepted = excepted.split_whitespace().any(|own| path.starts_with(own));
        let used = words.split(' ').filter(|word| code.contains(word) && !is_excepted);
        found.extend(used.map(|word| format!("{path}: {word}")));
    }
    assert!(found.is_empty(), "{}", found.join("\n"));
}

#[test]
fn the_protocol_has_no_dependencies() {
    let crates = "tokio redis:: deadpool rustix rand:: futures uuid";
    let layers = "crate::node crate::client crate::api crate::runtime crate::clock crate::entropy crate::config crate::error \
        crate::cluster crate::observer";
    let system = "Instant SystemTime fresh( .await std::env std::net std::fs std::thread";
    // The models execute the rules of a node in memory, too.
    for module in ["src/protocol", "src/node/memory/state"] {
        for words in [crates, layers, system] {
            absent(module, words, "");
        }
    }
}

#[test]
fn each_dependency_is_used_only_where_it_belongs() {
    let redis = "redis:: deadpool_redis";
    let users =
        "src/node/redis src/cluster/upgrade src/api/builder src/internal/prelude.rs src/lib.rs";
    absent("src", redis, users);
    absent("src/node", "crate::client::", "");
    let clocks = "Instant::now SystemTime clock_gettime elapsed()";
    absent("src", clocks, "src/clock.rs");
    absent("../sdk/binding/src", clocks, "../sdk/binding/src/calls.rs");
    let randomness = "rand:: getrandom now_v7 new_v4";
    absent("src", randomness, "src/entropy.rs");
    let quorum = "crate::client crate::node crate::cluster";
    absent("src/lease", quorum, "src/lease/redlock.rs");
    absent("src", "kube:: k8s_openapi", "src/lease/kubernetes");
    absent("src", "rustls webpki", "src/node/redis/tls src/node/redis/no_tls.rs");
}

/// Below the public methods, a request is a `Spec`. A lease is a caller like any other.
#[test]
fn only_one_file_below_the_public_methods_reads_the_options() {
    let defined = "src/config.rs src/lib.rs";
    let passed_on = "src/api.rs";
    absent("src", "AcquireOptions", &format!("{defined} {passed_on} src/client/spec.rs"));
    absent("src", "Spec::of(", "src/api.rs");
    absent("../http-api/src", "AcquireOptions Spec::of(", "");
    absent("../proxy/src/routes", "AcquireOptions Spec::of(", "");
    absent("../sdk/binding/src", "AcquireOptions Spec::of(", "");
    absent("../sdk/java/native/src", "AcquireOptions Spec::of(", "");
    absent("../sdk/node/src", "AcquireOptions Spec::of(", "");
    absent("../sdk/python/src", "AcquireOptions Spec::of(", "");
}

/// `Want::permits` alone knows which numbers stand for a reader. The other files use the highest number as a bound.
#[test]
fn no_code_guesses_the_kind_of_a_lock_from_its_numbers() {
    let bounds = "src/config.rs src/api.rs";
    absent("src", "MAX_PERMITS", &format!("{bounds} src/internal.rs"));
    for folder in ["src/client", "src/api"] {
        absent(folder, "MOST_PERMITS UPGRADABLE_PERMIT", "src/client/attempt/request.rs");
    }
}

#[test]
fn all_requests_go_through_one_entrance() {
    let entrance = "src/client/acquire.rs";
    absent("src", "Reported::begin( .acquire_several( .acquire_entry(", entrance);
    absent("src/client", ").acquire(", entrance);
    absent("src/client", "Request::new(", "src/client/wait");
}

/// All other code asks the `Runner` that the builder or the lease has chosen.
#[test]
fn one_enum_says_how_a_client_runs() {
    let choosing = "src/runtime src/api/builder.rs src/lease/managed.rs";
    absent("src", "Runner:: MovableTasks::new( Application::current(", choosing);
    absent("src/api", "Placement", "src/api/builder");
    absent("src/client", "Placement", "");
}

/// An item is public and documented, or private, or in `internal` or `testing`.
#[test]
fn nothing_is_hidden_or_deprecated() {
    for folder in [
        "src",
        "../http-api/src",
        "../proxy/src",
        "../sdk/binding/src",
        "../sdk/java/native/src",
        "../sdk/node/src",
        "../sdk/python/src",
    ] {
        absent(folder, "doc(hidden) #[deprecated", "src/lib.rs");
    }
    let root = include_str!("../../src/lib.rs");
    let hidden = root
        .split(
            "doc(hidden)]
",
        )
        .skip(1)
        .filter_map(|rest| rest.lines().next());
    assert_eq!(hidden.collect::<Vec<_>>(), ["pub mod internal;", "pub mod testing;"]);
    assert!(!root.contains("#[deprecated"));
}

/// No part can reach all others through `Client`. Only the builder makes a `Redlock`.
#[test]
fn each_part_of_the_client_uses_only_those_below_it() {
    let order = "spec grant group heal attempt wait hold acquire job guard inspect";
    let wrong = imports::out_of_order(&files("src", "rs"), "client", order);
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
    absent("src/client", "Redlock", "src/client.rs");
    absent("src/api/sync", "Redlock Client", "");
}

/// So a reader can follow a type in one file, and the check for circles sees the calls of its methods.
#[test]
fn the_methods_of_each_type_are_in_its_file() {
    let clients = ["../sdk/binding", "../sdk/java/native", "../sdk/node", "../sdk/python"];
    for root in ["", "../http-api", "../proxy"].into_iter().chain(clients) {
        let strays = imports::stray_methods(&sources(root));
        assert!(strays.is_empty(), "{}", strays.join("\n"));
    }
}

#[test]
fn no_modules_import_each_other_in_a_circle() {
    for root in ["", "../http-api", "../proxy", "../sdk/binding", "../sdk/node", "../testing/chaos"]
    {
        let circles = imports::circles(&sources(root));
        assert!(circles.is_empty(), "{}", circles.join("\n"));
    }
}

/// `scripts/test` runs such a test where that program is installed.
#[test]
fn a_test_is_ignored_only_if_it_needs_another_program() {
    // Split, so that this file does not match.
    let ignored = concat!("#[ig", "nore");
    for folder in [
        "src",
        "tests",
        "../http-api/src",
        "../proxy/src",
        "../proxy/tests/it",
        "../sdk/binding/src",
        "../testing/kit",
    ] {
        for (path, text) in files(folder, "rs") {
            for reason in text.split(ignored).skip(1) {
                assert!(reason.starts_with(" = \"needs "), "{}", path.display());
            }
        }
    }
}

#[test]
fn every_file_begins_with_a_description() {
    for folder in ["src", "tests", "../sdk/binding/src", "../sdk/java/native/src"] {
        for (path, text) in files(folder, "rs") {
            let good = text.starts_with("//! ") || text.starts_with("#![doc = include_str!");
            assert!(good, "{}", path.display());
        }
    }
    for (path, text) in files("src", "lua") {
        assert!(text.starts_with("-- "), "{}", path.display());
    }
}

#[test]
fn the_suites_list_all_their_rules() {
    assert!(rules_in("../testing/kit/src/nodes/conformance") > 40);
    assert!(rules_in("../testing/kit/src/leases/contract") > 20);
}

/// The number of rules of a suite. Fails if one of them is missing from the suite's list.
fn rules_in(folder: &str) -> usize {
    let suite = Path::new(env!("CARGO_MANIFEST_DIR")).join(format!("{folder}.rs"));
    let suite = fs::read_to_string(suite).unwrap();
    let mut rules = 0;
    for (path, text) in files(folder, "rs") {
        let group = path.file_stem().unwrap().to_str().unwrap();
        for line in text.lines() {
            let Some(rest) = line.strip_prefix("pub async fn ") else {
                continue;
            };
            let rule = format!("{group}::{}\n", rest.split('(').next().unwrap());
            assert!(suite.contains(&rule), "{rule} is not in the suite's list");
            rules += 1;
        }
    }
    rules
}
