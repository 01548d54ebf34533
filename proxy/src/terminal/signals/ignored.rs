//! Finds the signals that this process ignores. The system call for this needs unsafe code.

use std::io::read_to_string;
use std::process::{Command, Stdio};
use std::sync::OnceLock;

/// Prints those of its arguments that it can't trap. By POSIX, these are the signals that were ignored when the
/// shell started.
const PROBE: &str = r#"
for signal do
    caught=
    trap caught=yes "$signal" && kill "-$signal" $$ && [ -z "$caught" ] && echo "$signal"
done"#;

/// The ignored signals, with the lowest bit for signal 1. Each call must have the same candidates.
pub(super) fn mask(candidates: &[i32]) -> u64 {
    static MASK: OnceLock<u64> = OnceLock::new();
    *MASK.get_or_init(|| {
        from_linux().or_else(|| from_shell(Command::new("/bin/sh"), candidates)).unwrap_or_default()
    })
}

fn from_linux() -> Option<u64> {
    let status = std::fs::read_to_string("/proc/self/status").ok()?;
    let mask = status.lines().find_map(|line| line.strip_prefix("SigIgn:"))?;
    u64::from_str_radix(mask.trim(), 16).ok()
}

/// Asks a child, which inherits the ignored signals.
fn from_shell(mut shell: Command, candidates: &[i32]) -> Option<u64> {
    shell.env_clear().args(["-c", PROBE, "everlock"]).args(candidates.iter().map(i32::to_string));
    let mut child =
        shell.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::null()).spawn().ok()?;
    let output = child.stdout.take().map(read_to_string);
    // This fails if SIGCHLD is ignored.
    let _ = child.wait();
    let output = output?.ok()?;
    let ignored = candidates.iter().filter(|it| output.lines().any(|line| line == it.to_string()));
    Some(ignored.fold(0, |mask, number| mask | 1 << (number - 1)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_shell_reports_the_signals_that_it_inherits_as_ignored() {
        let (hangup, alarm, terminate) = (1, 14, 15);
        let mut shell = Command::new("/bin/sh");
        shell.args(["-c", r#"trap '' HUP TERM; exec /bin/sh "$@""#, "nohup"]);
        let found = from_shell(shell, &[hangup, alarm, terminate]);
        assert_eq!(found, Some(1 << (hangup - 1) | 1 << (terminate - 1)));
    }
}
