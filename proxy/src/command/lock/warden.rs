//! The warden: a process between everlock and the command, which kills the command if everlock can't.
//!
//! It has its own process group, so signals for everlock's job don't reach it. On Linux it adopts orphans, so
//! all processes of the command stay its descendants, and the kernel kills the command if the warden ends.
//!
//! [`Order`] and [`Event`] are its messages, and [`Warden`] is its state.
//!
//! Invariant: all processes of the command get SIGKILL when everlock ends without [`Order::Leave`], or when the
//! last validity that it has sent ends.

use std::ffi::OsString;
use std::io;
use std::os::unix::process::CommandExt as _;
use std::process::{Command, ExitCode};
use std::time::Duration;

use everlock::clock::{Clock as _, Moment, SystemClock};
use rustix::io::Errno;
use rustix::process::{
    Pid, Signal, WaitOptions, getpgid, getpid, getppid, kill_process, test_kill_process_group, wait,
};
use serde::{Deserialize, Serialize};

use super::descendants;
use super::link::Link;
use crate::terminal::output::{FAILED, Failure, Result, print_stderr};
use crate::terminal::signals::{OF_USERS, Signals};

/// The hidden commands that [`run`] and [`stage`] implement.
pub(in crate::command) const WARDEN: &str = "lock-warden";
pub(in crate::command) const STAGE: &str = "lock-stage";

/// The exit codes of shells for a command that can't be executed, or does not exist.
const NOT_EXECUTABLE: u8 = 126;
const NO_SUCH_COMMAND: u8 = 127;

/// How often the clock is read. Timers stop while the machine is suspended.
pub(super) const READ_CLOCK_EVERY: Duration = Duration::from_millis(100);
/// How often SIGKILL is repeated. A process may have started another one in the meantime.
pub(super) const KILL_EVERY: Duration = Duration::from_millis(10);
/// How long to wait after SIGKILL. Processes that still exist hang in the kernel, or belong to another user.
pub(super) const KILLED_WITHIN: Duration = Duration::from_secs(5);

/// A message from everlock to the warden.
#[derive(Serialize, Deserialize)]
pub(super) enum Order {
    /// The lock is valid until this time since the origin of the clock.
    ValidUntil(Duration),
    /// The command has ended normally, and its background processes may stay.
    Leave,
}

/// A message from the warden to everlock.
#[derive(Serialize, Deserialize)]
pub(super) enum Event {
    /// The command has this process id, which is also that of its group.
    Started(i32),
    /// This signal has stopped the command.
    Stopped(i32),
    /// The command has ended with this raw status.
    Ended(i32),
    /// The validity has ended, and the warden kills all processes.
    Expired,
    /// All processes of the command have ended.
    Empty,
}

/// A hidden command of this program, in its own process group.
pub(super) fn hidden(name: &str) -> io::Result<Command> {
    // This link still works if the file of the program was replaced.
    let program =
        if cfg!(target_os = "linux") { "/proc/self/exe".into() } else { std::env::current_exe()? };
    let mut command = Command::new(program);
    command.args([name, &getpid().as_raw_pid().to_string()]).process_group(0);
    Ok(command)
}

/// Makes this process the parent of its descendants whose own parent has ended. Only Linux can do this.
pub(super) fn adopt_orphans() {
    #[cfg(target_os = "linux")]
    let _ = rustix::process::set_child_subreaper(Some(getpid()));
}

/// Starts a process, and returns its id. The caller must reap it.
pub(super) fn spawn(command: &mut Command) -> io::Result<Pid> {
    Ok(Pid::from_child(&command.spawn()?))
}

pub(super) fn not_started(error: impl std::fmt::Display) -> Failure {
    Failure::internal(format!("the command can't be started: {error}"))
}

/// `everlock lock-stage PARENT COMMAND…` executes the command in this process, which gets SIGKILL when the
/// warden ends. A process can only request this for itself. Returns only after an error.
pub(in crate::command) fn stage(mut arguments: impl Iterator<Item = OsString>) -> ExitCode {
    #[cfg(target_os = "linux")]
    let _ = rustix::process::set_parent_process_death_signal(Some(Signal::KILL));
    let parent = getppid().map(|parent| parent.as_raw_pid().to_string().into());
    // The parent may already have ended.
    let is_alive = arguments.next() == parent;
    let Some(program) = arguments.next().filter(|_| is_alive) else {
        return ExitCode::from(FAILED);
    };
    let error = Command::new(&program).args(arguments).exec();
    let is_script = error.kind() == io::ErrorKind::NotFound
        && program.to_string_lossy().contains([' ', '|', '&', ';', '>']);
    let hint = if is_script { ". A line for a shell needs `sh -c` before it" } else { "" };
    print_stderr(&format!("{}: {error}{hint}", program.display()));
    ExitCode::from(match error.kind() {
        io::ErrorKind::NotFound => NO_SUCH_COMMAND,
        _ => NOT_EXECUTABLE,
    })
}

/// `everlock lock-warden PARENT READER WRITER COMMAND…` runs the command. Must be polled on the main thread,
/// since the kernel kills the command when its parent thread ends.
pub(in crate::command) async fn run(
    mut arguments: impl Iterator<Item = OsString>,
) -> Result<ExitCode> {
    let mut number = || arguments.next()?.to_str()?.parse().ok().filter(|number| *number > 0);
    let (parent, pipes) = (number(), number().zip(number()));
    let (reader, writer) = pipes.ok_or_else(|| format!("only everlock lock starts {WARDEN}"))?;
    let link = Link::inherited(reader, writer).map_err(not_started)?;
    let mut signals = Signals::listen()?;
    signals.add(&OF_USERS)?;
    signals.add(&[Signal::CHILD])?;
    let mut warden = Warden { link, valid_until: Moment::default(), group: None, has_ended: false };
    if warden.is_dismissed() || warden.must_kill() {
        return Ok(ExitCode::from(FAILED));
    }
    adopt_orphans();
    let group = hidden(STAGE).and_then(|mut stage| spawn(stage.args(arguments)));
    let group = group.map_err(not_started)?;
    warden.group = Some(group);
    warden.link.send(&Event::Started(group.as_raw_pid()));
    warden.watch(parent.and_then(Pid::from_raw), &mut signals).await;
    Ok(ExitCode::SUCCESS)
}

struct Warden {
    link: Link<Order, Event>,
    valid_until: Moment,
    /// The process group of the command. `None` if it does not exist, since another one may get its id.
    group: Option<Pid>,
    /// Whether the command itself has ended.
    has_ended: bool,
}

impl Warden {
    async fn watch(&mut self, parent: Option<Pid>, signals: &mut Signals) {
        while !self.is_dismissed() {
            if self.must_kill() {
                return self.kill().await;
            }
            if self.is_empty() {
                return;
            }
            let left = self.valid_until.saturating_since(SystemClock.now());
            tokio::select! {
                () = self.link.changed() => {}
                () = tokio::time::sleep(left.min(READ_CLOCK_EVERY)) => {}
                signal = signals.next() => {
                    // A command that signals its parent means everlock.
                    let parent = parent.filter(|_| signal != Signal::CHILD && getppid() == parent);
                    let _ = parent.map(|parent| kill_process(parent, signal));
                }
            }
        }
    }

    /// Reads the orders. Returns whether the warden must leave.
    fn is_dismissed(&mut self) -> bool {
        while let Some(order) = self.link.receive() {
            match order {
                Order::ValidUntil(time) => self.valid_until = Moment::from_origin(time),
                Order::Leave => return true,
            }
        }
        false
    }

    /// Whether everlock or the validity has ended. Reports the second.
    fn must_kill(&self) -> bool {
        let has_expired = SystemClock.now() >= self.valid_until;
        if has_expired {
            self.link.send(&Event::Expired);
        }
        has_expired || self.link.is_closed()
    }

    /// Reaps children, and reports what has happened. Returns whether all processes have ended.
    fn is_empty(&mut self) -> bool {
        let has_children = loop {
            let (child, status) = match wait(WaitOptions::NOHANG | WaitOptions::UNTRACED) {
                Ok(Some(changed)) => changed,
                other => break other.err() != Some(Errno::CHILD),
            };
            let is_command = Some(child) == self.group;
            if let Some(signal) = status.stopping_signal() {
                // After the end of the command, the rest of its group has the terminal.
                if is_command || (self.has_ended && getpgid(Some(child)).ok() == self.group) {
                    self.link.send(&Event::Stopped(signal));
                }
            } else if is_command {
                self.has_ended = true;
                self.link.send(&Event::Ended(status.as_raw()));
            }
        };
        self.group = self.group.filter(|group| !self.has_ended || exists(*group));
        let is_empty = !has_children && self.group.is_none();
        if is_empty {
            self.link.send(&Event::Empty);
        }
        is_empty
    }

    async fn kill(&mut self) {
        let killed = async {
            loop {
                descendants::signal(self.group, || descendants::of(getpid(), &[]), &[Signal::KILL]);
                if self.is_empty() {
                    break;
                }
                tokio::time::sleep(KILL_EVERY).await;
            }
        };
        let _ = tokio::time::timeout(KILLED_WITHIN, killed).await;
    }
}

/// Whether a process group has any processes.
pub(super) fn exists(group: Pid) -> bool {
    test_kill_process_group(group) != Err(Errno::SRCH)
}
