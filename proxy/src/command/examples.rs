//! The examples in the help of the commands.

use std::fmt::Write as _;

use clap::Command;

/// Each example appears in the help of the command that it runs.
const EXAMPLES: &[&str] = &[
    "serve --dev",
    "serve --node redis://n1,redis://n2,redis://n3 --admin-listen 127.0.0.1:9090",
    "lock migrations --wait 10m -- ./migrate.sh",
    "lock nightly-report --period 1d -- ./report.sh",
    "lock exports --permits 3 -- ./export.sh",
    "acquire report --lease 60s",
    "extend report --uuid UUID --lease 60s",
    "release report --uuid UUID",
    "status report",
    "status nightly-report --succeeded-within 25h",
    "list",
    "list orders: --json",
    "revoke report --acquisition 1797537562484352",
    "cluster init --new --node redis://host --max-lease 30s",
    "cluster status --node redis://n1,redis://n2,redis://n3",
    "cluster repair --node redis://n1,redis://n2,redis://n3 --wait 5m",
    "cluster restored --node redis://host",
    "cluster resume --node redis://host",
    "cluster set --node redis://host --max-lease 10m --recovery-wait 10m",
    "cluster move --node redis://old --to redis://n1,redis://n2,redis://n3 --prepare",
    "cluster move --node redis://old --to redis+cluster://new --stop-with ./stop-old-clients",
    "cluster upgrade --node redis://host --dry-run",
    "keys create --licence-key LICENCE",
    "keys delete --licence-key LICENCE API_KEY",
    "keys issue --identity acme --api-key-secret-file secrets",
    "keys revoke --identity acme --api-key-secret-file secrets --node redis://host",
    "health --url http://127.0.0.1:8080",
    "tune --url http://127.0.0.1:9090",
];

/// Adds the examples to all commands of `everlock`.
pub(super) fn add(everlock: Command) -> Command {
    everlock.mut_subcommands(|command| add_below("", command))
}

/// `parents` has the names of the commands above this one, each followed by a space.
fn add_below(parents: &str, command: Command) -> Command {
    let path = format!("{parents}{} ", command.get_name());
    if command.has_subcommands() {
        return command.mut_subcommands(|command| add_below(&path, command));
    }
    let mut lines = String::new();
    for example in EXAMPLES.iter().filter(|it| format!("{it} ").starts_with(&path)) {
        let _ = writeln!(lines, "  everlock {example}");
    }
    if lines.is_empty() {
        return command;
    }
    let notes = command.get_after_help().map_or_default(ToString::to_string);
    command.after_help(format!("Examples:\n{lines}\n{notes}").trim_end().to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_example_has_valid_arguments() {
        let everlock = crate::command::command();
        for example in EXAMPLES {
            let words = std::iter::once("everlock").chain(example.split(' '));
            if let Err(error) = everlock.clone().try_get_matches_from(words) {
                panic!("{example}: {error}");
            }
        }
    }
}
