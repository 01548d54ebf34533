//! Runs rustdoc on small crates, and compares their listings.

use std::fs;
use std::process::Command;

use super::Api;
use crate::listing::Lines;

const RELEASE: &str = "
    mod a { #[derive(Clone)] pub struct Lock(u8); impl Lock { pub fn age(&self) -> u8 { 0 } } }
    pub use a::Lock;
    pub fn release(lock: Lock) {}
    pub enum Closed { One, Two { x: u8 } }
    #[non_exhaustive] pub enum Open { One }
    pub struct Report { pub nodes: u8 }
    pub trait Clock { fn now(&self); }
    #[deprecated] #[doc(hidden)] pub fn old() {}
    #[doc(hidden)] pub fn internal() {}
";

/// The lines of `RELEASE` that are missing after each of these replacements in its source.
fn missing(test: &str, changes: &[&[(&str, &str)]]) -> Vec<Lines> {
    let folder = std::env::temp_dir().join(format!("everlock-{test}-{}", std::process::id()));
    fs::create_dir_all(&folder).unwrap();
    let api = |source: &str| {
        fs::write(folder.join("c.rs"), source).unwrap();
        let mut rustdoc = Command::new(concat!(env!("CARGO_MANIFEST_DIR"), "/rustdoc-json"));
        rustdoc.args("--crate-type=lib --edition=2024 c.rs -o .".split(' ')).current_dir(&folder);
        assert!(rustdoc.status().unwrap().success(), "{source}");
        Api::read(&folder.join("c.json")).unwrap()
    };
    let release = api(RELEASE).promised().unwrap();
    let missing = changes.iter().map(|replacements| {
        let source = replacements.iter().fold(RELEASE.to_owned(), |source, (from, to)| {
            assert!(source.contains(from), "{from}");
            source.replace(from, to)
        });
        &release - &api(&source).offered(&release).unwrap()
    });
    let missing = missing.collect();
    fs::remove_dir_all(folder).unwrap();
    missing
}

#[test]
fn compatible_changes_pass() {
    let changes = [
        ("mod a", "mod b"),
        ("Lock(u8);", "Lock { private: u8 }"),
        ("Lock", "Handle"),
        (
            "pub use a::Handle;",
            "pub use {b::Handle, old::Lock};
             mod old { #[deprecated] #[doc(hidden)] pub type Lock = crate::Handle; }",
        ),
        ("pub fn age", "pub const fn age"),
        ("lock: ", "other: "),
        ("Open { One", "Open { One, Two"),
        ("fn now(&self);", "fn now(&self); fn wall(&self) {}"),
        ("fn internal", "fn other"),
    ];
    assert_eq!(missing("compatible", &[&changes]), [Lines::new()]);
}

#[test]
fn each_kind_of_break_is_found() {
    let breaks = [
        ("pub fn age", "fn age", "pub fn c::Lock::age(&self) -> u8"),
        ("lock: Lock", "lock: &Lock", "pub fn c::release(c::Lock)"),
        ("#[derive(Clone)]", "", "impl Clone for c::Lock"),
        ("Lock(u8)", "Lock(*const u8)", "impl Send for c::Lock"),
        ("Closed { One", "Closed { Zero, One", "all members of c::Closed: {One, Two}"),
        ("x: u8", "x: u8, y: u8", "all members of c::Closed::Two: {x}"),
        ("nodes: u8", "nodes: u8, private: u8", "all members of c::Report: {nodes}"),
        (
            "pub struct Report",
            "#[non_exhaustive] pub struct Report",
            "all members of c::Report: {nodes}",
        ),
        ("fn now(&self);", "fn now(&self); fn wall(&self);", "required items of c::Clock: {now}"),
        ("fn now(&self);", "fn now(&self); fn of<T>() {}", "dyn c::Clock"),
        ("pub fn old", "fn old", "pub fn c::old()"),
    ];
    let changes = breaks.map(|(from, to, _)| [(from, to)]);
    let found = missing("breaks", &changes.each_ref().map(<[_; 1]>::as_slice));
    for ((_, _, line), found) in breaks.iter().zip(found) {
        assert!(found.contains(*line), "{line} is not in {found:?}");
    }
}
