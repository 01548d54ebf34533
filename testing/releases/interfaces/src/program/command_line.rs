//! Lists commands, flags, variables and the keys of the settings file.

use std::collections::BTreeSet;
use std::fs;

use super::{Program, hinted};
use crate::Result;
use crate::listing::Lines;

/// No release has a command, a flag or a key of this name.
const UNKNOWN: &str = "no-such-name";

pub fn list(program: &Program, hints: &Lines) -> Result<Lines> {
    let variables = variables(program, hints)?;
    let mut lines = Lines::new();
    let mut commands = vec![String::new()];
    commands.extend(hinted(hints, "command everlock").map(str::to_owned));
    while let Some(command) = commands.pop() {
        let line = format!("command everlock{command}");
        if lines.contains(&line) {
            continue;
        }
        let help = program.run(&format!("{command} --help"))?;
        if !help.status.success() {
            continue;
        }
        lines.insert(line);
        let help = String::from_utf8(help.stdout)?;
        commands.extend(subcommands(&help).map(|name| format!("{command} {name}")));
        let shown = shown_flags(&help);
        for flag in flags(program, &command, &shown, hints, &mut lines)? {
            let start = format!("variable everlock{command} {flag} ");
            if let Some((_, variable)) = shown.iter().find(|(name, _)| *name == flag) {
                let names = variable.iter().flat_map(|names| names.split([' ', ',']));
                let names = names.filter(|name| name.starts_with("EVER"));
                lines.extend(names.map(|name| format!("{start}{name}")));
            } else {
                // The help does not show the variable of a hidden flag.
                let names = hinted(hints, &start).filter(|name| variables.contains(name));
                lines.extend(names.map(|name| format!("{start}{name}")));
            }
        }
    }
    // Secrets have variables without flags.
    let shown = hinted(&lines, "variable ").filter_map(|line| line.rsplit(' ').next());
    let all: Vec<_> = shown.chain(variables).map(|name| format!("variable {name}")).collect();
    lines.extend(all);
    let keys = keys(program, &lines, hints)?;
    lines.extend(keys);
    Ok(lines)
}

/// The hinted variables whose names are in the program's file, or whose values `serve` refuses. It derives
/// names from its flags.
fn variables<'a>(program: &Program, hints: &'a Lines) -> Result<BTreeSet<&'a str>> {
    let names = hinted(hints, "variable ").filter(|name| name.starts_with("EVER"));
    let mut names: BTreeSet<_> = names.collect();
    let mut serve = program.command("serve --config no-such-file");
    let problems = serve.envs(names.iter().map(|name| (name, "?"))).output()?.stderr;
    let problems = String::from_utf8(problems)?;
    let file = String::from_utf8_lossy(&fs::read(&program.path)?).into_owned();
    names.retain(|name| problems.contains(&format!("variable {name}:")) || file.contains(name));
    Ok(names)
}

fn subcommands(help: &str) -> impl Iterator<Item = &str> {
    let section = help.lines().skip_while(|line| *line != "Commands:").skip(1);
    let names = section.map_while(|line| line.strip_prefix("  ")?.split(' ').next());
    names.filter(|name| !["", "help"].contains(name))
}

/// The flags of a help text, each with its variable.
fn shown_flags(help: &str) -> Vec<(&str, Option<&str>)> {
    let mut flags: Vec<(&str, Option<&str>)> = Vec::new();
    for line in help.lines() {
        let names = line.strip_prefix("      ").filter(|rest| rest.starts_with("--"));
        let names = names.or_else(|| line.strip_prefix("  ")).unwrap_or_default();
        for name in names.split(' ').take_while(|word| word.starts_with('-')) {
            flags.push((name.split([',', '[', '=']).next().unwrap_or(name), None));
        }
        if let (Some((_, rest)), Some(last)) = (line.split_once("[env: "), flags.last_mut()) {
            last.1 = last.1.or(rest.split(['=', ']']).next());
        }
    }
    flags
}

/// Adds the flags that the command accepts, and returns them.
fn flags(
    program: &Program,
    command: &str,
    shown: &[(&str, Option<&str>)],
    hints: &Lines,
    lines: &mut Lines,
) -> Result<Vec<String>> {
    let start = format!("flag everlock{command} ");
    let hinted = hinted(hints, &start).chain(hinted(hints, "flag * "));
    let hinted = hinted.filter_map(|hint| hint.split(' ').next());
    let all = shown.iter().map(|(flag, _)| *flag).chain(hinted);
    let all: BTreeSet<_> = all.filter(|flag| flag.starts_with('-')).collect();
    // With `--help`, the command does not run. The first one may be taken as the flag's value.
    let form = |flag: &str| -> Result<Option<&str>> {
        let output = program.run(&format!("{command} {flag} --help --help"))?;
        let needs_value = String::from_utf8(output.stderr)?.contains("a value is required");
        Ok(if needs_value { Some(" VALUE") } else { output.status.success().then_some("") })
    };
    if form(&format!("--{UNKNOWN}"))?.is_some() {
        return Err(format!("everlock{command} accepts unknown flags").into());
    }
    let mut found = Vec::new();
    for flag in all {
        if let Some(value) = form(flag)? {
            lines.insert(format!("{start}{flag}{value}"));
            found.push(flag.to_owned());
        }
    }
    Ok(found)
}

/// The keys that `serve` does not refuse like an unknown one. It does not start with such a file.
fn keys(program: &Program, flags: &Lines, hints: &Lines) -> Result<Lines> {
    let flags = hinted(flags, "flag everlock serve --").filter_map(|flag| flag.split(' ').next());
    let keys: BTreeSet<_> = flags.chain(hinted(hints, "key ")).chain(["nodes", UNKNOWN]).collect();
    let file: Vec<_> = keys.iter().map(|key| format!("{key} = []")).collect();
    fs::write(program.folder.join("settings.toml"), file.join("\n"))?;
    let problems = program.text("serve --config settings.toml")?;
    let refusal = problems.lines().find(|line| line.contains(UNKNOWN));
    let refusal = refusal.ok_or_else(|| format!("an unknown key is not refused: {problems}"))?;
    let known = keys.iter().filter(|key| !problems.contains(&refusal.replace(UNKNOWN, key)));
    Ok(known.map(|key| format!("key {key}")).collect())
}
