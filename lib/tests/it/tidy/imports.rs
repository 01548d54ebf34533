//! Finds circles among the imports of a crate, and methods that hide a dependency from them.
//!
//! A module includes its children, so a circle is always one among siblings. A name counts for the module that
//! defines it, also if it is imported through another one. A re-export alone is no import.

use std::collections::{BTreeMap, BTreeSet};
use std::iter::Peekable;
use std::path::PathBuf;

type Path = Vec<String>;

struct Module {
    /// The paths in its code, except for those of `pub use`.
    used: Vec<Path>,
    /// The paths of all its `use` declarations.
    declared: Vec<Path>,
    /// The types that it gives methods, and those that it defines.
    extended: Vec<String>,
    defined: Vec<String>,
    aliases: Vec<String>,
}

/// Describes each import that is part of a circle. The files have paths like `src/a/b.rs`.
pub(super) fn circles(files: &[(PathBuf, String)]) -> Vec<String> {
    let modules = read_all(files);
    let mut imports = BTreeMap::new();
    for (name, module) in &modules {
        for path in &module.used {
            if let Some(target) = resolve(&modules, name, path)
                && let Some(pair) = siblings(name, &target)
            {
                imports.insert(pair, format!("{} uses {}", name.join("::"), path.join("::")));
            }
        }
    }
    let reaches = |from: &Path, to: &Path| {
        let (mut seen, mut next) = (BTreeSet::new(), vec![from]);
        while let Some(module) = next.pop() {
            let targets = imports.keys().filter(|(user, _)| user == module).map(|(_, it)| it);
            next.extend(targets.filter(|target| seen.insert(*target)));
        }
        seen.contains(to)
    };
    let in_circle = imports.iter().filter(|((user, target), _)| reaches(target, user));
    in_circle.map(|(_, import)| import.clone()).collect()
}

/// Describes each import of a child of `parent` that leads to `parent` itself, or to a later child in this `order`.
pub(super) fn out_of_order(files: &[(PathBuf, String)], parent: &str, order: &str) -> Vec<String> {
    let (modules, mut wrong) = (read_all(files), Vec::new());
    let rank = |module: &Path| {
        let place = |child: &String| order.split(' ').position(|it| it == child).expect(child);
        (module.first()? == parent).then(|| module.get(1).map_or(usize::MAX, place))
    };
    for (name, module) in modules.iter().filter(|(name, _)| rank(name).is_some()) {
        let is_above =
            |path: &&Path| resolve(&modules, name, path).and_then(|it| rank(&it)) > rank(name);
        let above = module.used.iter().filter(is_above);
        wrong.extend(above.map(|path| format!("{} uses {}", name.join("::"), path.join("::"))));
    }
    wrong
}

/// Describes each `impl` block without a trait whose type is not defined in its file.
pub(super) fn stray_methods(files: &[(PathBuf, String)]) -> Vec<String> {
    let (modules, mut strays) = (read_all(files), Vec::new());
    for (name, module) in &modules {
        for extended in module.extended.iter().filter(|it| !module.defined.contains(it)) {
            let is_imported = module.declared.iter().any(|path| path.last() == Some(extended));
            // Otherwise a macro of this file defines it.
            if is_imported || extended.contains("::") || module.aliases.contains(extended) {
                strays.push(format!("{} has methods of {extended}", name.join("::")));
            }
        }
    }
    strays
}

/// The types of the `impl` blocks without a trait. A macro's blocks are for the types that it defines.
fn extended_types(text: &str) -> Vec<String> {
    let of_head = |head: &str| {
        let (mut depth, mut words) = (0, split(head.split('{').next()?));
        words.retain(|word| {
            depth += i32::from(*word == "<") - i32::from(*word == ">");
            depth <= 0 && ![">", "dyn"].contains(word)
        });
        let words: Vec<_> = words.into_iter().take_while(|word| *word != "where").collect();
        (!words.contains(&"for") && !words.contains(&"$")).then(|| words.concat())
    };
    let code: Vec<_> = text.lines().map(str::trim_start).collect();
    let code = format!("\n{}", code.join("\n"));
    code.split("\nimpl")
        .skip(1)
        .filter(|head| head.starts_with([' ', '<']))
        .filter_map(of_head)
        .collect()
}

fn read_all(files: &[(PathBuf, String)]) -> BTreeMap<Path, Module> {
    files.iter().filter_map(|(file, text)| read(file, text)).collect()
}

/// The two siblings that contain these modules. `None` if one module contains the other.
fn siblings(one: &Path, other: &Path) -> Option<(Path, Path)> {
    let depth = one.iter().zip(other).position(|(one, other)| one != other)?;
    let sibling = |path: &Path| path[..=depth].to_vec();
    Some((sibling(one), sibling(other)))
}

/// The module that defines the item at this path. `None` if the path does not lead into the crate.
fn resolve(modules: &BTreeMap<Path, Module>, from: &Path, path: &[String]) -> Option<Path> {
    let mut module = from.clone();
    for (index, word) in path.iter().enumerate() {
        let child = [&module[..], std::slice::from_ref(word)].concat();
        match word.as_str() {
            "crate" => module.clear(),
            "super" => drop(module.pop()),
            "self" => {}
            _ if modules.contains_key(&child) => module = child,
            _ if index == 0 => return None,
            _ => {
                let Module { declared, defined, .. } = &modules[&module];
                let is_import = |it: &&Path| it.last() == Some(word) && !defined.contains(word);
                let declared = declared.iter().find(is_import);
                return declared.map_or(Some(module.clone()), |it| resolve(modules, &module, it));
            }
        }
    }
    Some(module)
}

/// The name and the paths of a file's module. `None` for a file of tests.
fn read(file: &std::path::Path, text: &str) -> Option<(Path, Module)> {
    let file = file.with_extension("");
    let name = file.iter().skip(1).map(|part| part.to_string_lossy().into_owned());
    let name: Path = name.filter(|part| !["mod", "lib", "main"].contains(&part.as_str())).collect();
    if name.iter().any(|part| part == "tests" || part == "differential") {
        return None;
    }
    let own = text.split("tests {").next().unwrap_or_default();
    let mut words = own.lines().flat_map(|line| split(line.split("//").next().unwrap())).peekable();
    let mut module = Module {
        used: Vec::new(),
        declared: Vec::new(),
        extended: extended_types(own),
        defined: Vec::new(),
        aliases: Vec::new(),
    };
    let mut last = "";
    while let Some(word) = words.next() {
        let mut paths = Vec::new();
        if word == "use" {
            read_tree(&mut words, Vec::new(), &mut paths);
            module.declared.extend_from_slice(&paths);
        } else if words.next_if_eq(&"::").is_some() {
            read_tree(&mut words, vec![word.to_owned()], &mut paths);
        }
        if (last, word) != ("pub", "use") {
            module.used.append(&mut paths);
        }
        module.defined.extend(["struct", "enum", "trait"].contains(&last).then(|| word.to_owned()));
        module.aliases.extend((last == "type").then(|| word.to_owned()));
        last = word;
    }
    Some((name, module))
}

/// Reads `a::{b, c::d as e}` and the like, and adds each of its paths after `prefix`.
fn read_tree<'a>(
    words: &mut Peekable<impl Iterator<Item = &'a str>>,
    mut prefix: Path,
    paths: &mut Vec<Path>,
) {
    let word = words.next().unwrap();
    if word == "{" {
        while words.next_if_eq(&"}").is_none() {
            read_tree(words, prefix.clone(), paths);
            words.next_if_eq(&",");
        }
        return;
    }
    prefix.push(word.to_owned());
    if words.next_if_eq(&"::").is_some() {
        return read_tree(words, prefix, paths);
    }
    if words.next_if_eq(&"as").is_some() {
        words.next();
    }
    paths.push(prefix);
}

/// The names, the `::` and the other signs of a line.
fn split(mut line: &str) -> Vec<&str> {
    let mut words = Vec::new();
    while let Some(first) = line.chars().next() {
        let name = line.find(|it: char| !it.is_alphanumeric() && it != '_').unwrap_or(line.len());
        let length = if line.starts_with("::") { 2 } else { name.max(first.len_utf8()) };
        let (word, rest) = line.split_at(length);
        words.extend((!first.is_whitespace()).then_some(word));
        line = rest;
    }
    words
}

#[test]
fn circles_are_found_through_children_and_re_exports() {
    let count = |[a, child, b]: [&str; 3]| {
        let root = "pub use crate::a::A;";
        let files = [("lib", root), ("a", a), ("a/child", child), ("b", b)];
        circles(&files.map(|(name, text)| (format!("src/{name}.rs").into(), text.to_owned()))).len()
    };
    assert_eq!(count(["use crate::b::B;", "", "use super::a::{self, A as _};"]), 2);
    assert_eq!(count(["", "fn f() { crate::b::g() }", "use crate::{A, b};"]), 2);
    assert_eq!(count(["use child::C;", "use super::A;", "use crate::a::child::C;"]), 0);
    assert_eq!(count(["pub use crate::b::B; // crate::b::B", "", "use crate::A;"]), 0);
}

#[test]
fn a_part_may_use_neither_a_later_one_nor_its_parent() {
    let count = |[low, high]: [&str; 2]| {
        let files = [("lib", ""), ("p", "use self::high::H;"), ("p/low", low), ("p/high", high)];
        let files = files.map(|(name, text)| (format!("src/{name}.rs").into(), text.to_owned()));
        out_of_order(&files, "p", "low high").len()
    };
    assert_eq!(count(["", "use super::low::L;"]), 0);
    assert_eq!(count(["use super::high::H;", ""]), 1);
    assert_eq!(count(["", "use crate::p::All;"]), 1);
}

#[test]
fn methods_are_found_outside_the_file_of_their_type() {
    let count = |[child, b]: [&str; 2]| {
        let files = [("lib", ""), ("a", "struct A<T>(T);"), ("a/child", child), ("b", b)];
        stray_methods(&files.map(|(name, text)| (format!("src/{name}.rs").into(), text.to_owned())))
            .len()
    };
    assert_eq!(count(["", "use crate::a::A;\nimpl Drop for A<u8> {}"]), 0);
    assert_eq!(count(["use super::A;\nimpl<T: Into<u8>> A<T> {}", ""]), 1);
    assert_eq!(count(["", "use crate::a::A;\nimpl A<u8> {}"]), 1);
    assert_eq!(count(["", "impl crate::a::A<u8> {}"]), 1);
    assert_eq!(count(["", "type B = crate::a::A<u8>;\nimpl B {}"]), 1);
}
