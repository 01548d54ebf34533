//! Better suggestions than clap's for a mistyped command line.

use clap::Command;
use clap::error::{ContextKind, ContextValue, ErrorKind};

pub(super) fn add(error: clap::Error, everlock: &Command) -> clap::Error {
    with_node_flag(with_nested_commands(error, everlock), everlock)
}

/// Suggests `everlock cluster init` for `everlock init`. clap only suggests commands of the same level.
fn with_nested_commands(mut error: clap::Error, everlock: &Command) -> clap::Error {
    let name = std::env::args_os().nth(1).unwrap_or_default();
    let parents = everlock.get_subcommands().filter(|it| it.get_name() != "help");
    let parents = parents.filter(|parent| parent.find_subcommand(&name).is_some());
    let nested: Vec<_> =
        parents.map(|it| format!("{} {}", it.get_name(), name.display())).collect();
    let is_unknown =
        error.kind() == ErrorKind::InvalidSubcommand && everlock.find_subcommand(&name).is_none();
    if is_unknown && !nested.is_empty() {
        error.insert(ContextKind::SuggestedSubcommand, ContextValue::Strings(nested));
    }
    error
}

/// Suggests `--node` for `--redis`. clap goes by the spelling, and finds `--permits`.
fn with_node_flag(mut error: clap::Error, everlock: &Command) -> clap::Error {
    let command = std::env::args_os()
        .skip(1)
        .fold(everlock, |it, name| it.find_subcommand(name).unwrap_or(it));
    let flag = error.get(ContextKind::InvalidArg).map(ToString::to_string).unwrap_or_default();
    if error.kind() == ErrorKind::UnknownArgument
        && ["--redis", "--valkey"].iter().any(|it| flag.starts_with(it))
        && command.get_arguments().any(|arg| arg.get_long() == Some("node"))
    {
        error.insert(ContextKind::SuggestedArg, ContextValue::String("--node".to_owned()));
        error.remove(ContextKind::Suggested);
        error.remove(ContextKind::Usage);
    }
    error
}
