//! The signals that everlock handles while it waits for a lock or runs a command.
//!
//! Invariant: signals that were ignored when everlock started (`nohup`) stay ignored, also in the command.

use std::io::read_to_string;
use std::process::{Command, ExitCode, Stdio};
use std::sync::OnceLock;
use std::task::Poll;

use futures_util::FutureExt as _;
use rustix::process::{Signal, getpid};
use tokio::signal::unix::{Signal as Stream, SignalKind, signal};

use super::output::{Failure, Result};

/// The signals that end the wait for a lock.
pub(crate) const ENDING: [Signal; 4] = [Signal::INT, Signal::TERM, Signal::HUP, Signal::QUIT];
/// The signals that are meant for the command. They must not end everlock while it waits for the lock.
pub(crate) const OF_USERS: [Signal; 2] = [Signal::USR1, Signal::USR2];
/// The additional signals that are handled while a command runs.
pub(crate) const OF_COMMAND: [Signal; 4] =
    [Signal::WINCH, Signal::TSTP, Signal::CONT, Signal::CHILD];

pub(crate) struct Signals(Vec<(Signal, Stream)>);

impl Signals {
    /// Handles the signals that end everlock. Must be called within a runtime.
    pub(crate) fn listen() -> Result<Self> {
        let mut signals = Self(Vec::new());
        signals.add(&ENDING)?;
        Ok(signals)
    }

    /// Also handles these signals.
    pub(crate) fn add(&mut self, numbers: &[Signal]) -> Result<()> {
        let ignored = ignored();
        for number in numbers {
            let raw = number.as_raw();
            // The kernel hides the end of children from a process that ignores SIGCHLD.
            if *number == Signal::CHILD || ignored & (1 << (raw - 1)) == 0 {
                let stream = signal(SignalKind::from_raw(raw)).map_err(Failure::internal)?;
                self.0.push((*number, stream));
            }
        }
        Ok(())
    }

    /// The next signal that ends a wait. Others are ignored.
    pub(crate) async fn next_ending(&mut self) -> Signal {
        loop {
            let signal = self.next().await;
            if ENDING.contains(&signal) {
                return signal;
            }
        }
    }

    /// A signal that has arrived and ends a wait, if there is one.
    pub(crate) fn pending_ending(&mut self) -> Option<Signal> {
        let mut streams = self.0.iter_mut().filter(|(number, _)| ENDING.contains(number));
        streams.find_map(|(number, stream)| stream.recv().now_or_never().map(|_| *number))
    }

    /// The next signal. Dropping the future loses no signal.
    pub(crate) async fn next(&mut self) -> Signal {
        std::future::poll_fn(|context| {
            let mut streams = self.0.iter_mut();
            match streams.find_map(|(number, stream)| {
                stream.poll_recv(context).is_ready().then_some(*number)
            }) {
                Some(number) => Poll::Ready(number),
                None => Poll::Pending,
            }
        })
        .await
    }
}

/// The signals that this process ignores, as a bit mask.
fn ignored() -> u64 {
    let handled = ENDING.iter().chain(&OF_USERS).chain(&OF_COMMAND);
    ignored_mask(&handled.copied().map(Signal::as_raw).collect::<Vec<_>>())
}

/// Ends everlock by this signal. Shells stop their scripts only if a process was ended by a signal. For
/// signals that would write a core file, returns the exit code of shells instead.
pub(crate) fn end_by(signal: i32) -> ExitCode {
    let ends = [Signal::INT, Signal::TERM, Signal::HUP].map(Signal::as_raw);
    // The first process of a container can't end itself by a signal.
    if ends.contains(&signal) && !getpid().is_init() {
        // Returns only if it has failed.
        let _ = signal_hook::low_level::emulate_default_handler(signal);
    }
    ExitCode::from(u8::try_from(128 + signal).unwrap_or(u8::MAX))
}

// These functions find the signals that this process ignores. The system call for this needs unsafe code.

/// Prints those of its arguments that it can't trap. By POSIX, these are the signals that were ignored when the
/// shell started.
const PROBE: &str = r#"
for signal do
    caught=
    trap caught=yes "$signal" && kill "-$signal" $$ && [ -z "$caught" ] && echo "$signal"
done"#;

/// The ignored signals, with the lowest bit for signal 1. Each call must have the same candidates.
fn ignored_mask(candidates: &[i32]) -> u64 {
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
