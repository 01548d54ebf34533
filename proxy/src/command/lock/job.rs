//! Job control: the command has its own process group, and shares the terminal with everlock.

use std::fs::File;
use std::io::{IsTerminal as _, stderr, stdout};
use std::os::unix::process::ExitStatusExt as _;

use everlock::clock::Moment;
use nix::sys::signal::{SigSet, SigmaskHow, Signal as Blocked};
use rustix::process::{
    Pid, Signal, getpgrp, getpid, getppid, getsid, kill_current_process_group, kill_process,
};
use rustix::termios::{tcgetpgrp, tcsetpgrp};

use super::processes::{Processes, Program};
use crate::terminal::output::Result;
use crate::terminal::signals::ENDING;

/// A running command with its process group, and job control: on a terminal, the command behaves as if the
/// shell had started it.
///
/// The shell knows only everlock's process group, so everlock makes the command's group the foreground
/// group. If everlock is the only process of its job, this happens at the start. Otherwise it happens
/// when the command first uses the terminal, and the kernel stops it for that. If the command is
/// stopped, everlock stops, too, and the shell can continue both.
pub(super) struct Job {
    group: Pid,
    pub(super) processes: Processes,
    /// The controlling terminal, if there is one.
    terminal: Option<File>,
    /// Whether the command had the terminal when it was stopped.
    had_terminal: bool,
    /// Whether everlock has taken the terminal back from the command.
    took_terminal: bool,
}

impl Job {
    /// Starts the command, under a lock that is valid until this moment.
    pub(super) async fn start(program: Program, valid_until: Moment) -> Result<Self> {
        let (processes, group) = Processes::start(program, valid_until).await?;
        let terminal = File::options().read(true).write(true).open("/dev/tty");
        let job = Self {
            group,
            processes,
            terminal: terminal.ok(),
            had_terminal: false,
            took_terminal: false,
        };
        // Other processes of a pipeline or a script may need the terminal.
        let is_alone = getpid() == getpgrp() && stdout().is_terminal() && stderr().is_terminal();
        if is_alone && job.is_in_foreground(getpgrp()) {
            job.set_foreground(job.group);
        }
        Ok(job)
    }

    /// Sends a signal to the process group.
    fn signal(&self, signal: Signal) {
        self.processes.signal_group(&[signal]);
    }

    fn is_in_foreground(&self, group: Pid) -> bool {
        let terminal = self.terminal.as_ref();
        terminal.is_some_and(|terminal| tcgetpgrp(terminal) == Ok(group))
    }

    fn set_foreground(&self, group: Pid) {
        let Some(terminal) = &self.terminal else {
            return;
        };
        // The kernel stops a background process that calls `tcsetpgrp`, unless it blocks SIGTTOU. The
        // command must not inherit the blocked signal, so it is unblocked again at once.
        let signals = SigSet::from(Blocked::SIGTTOU);
        if let Ok(before) = signals.thread_swap_mask(SigmaskHow::SIG_BLOCK) {
            let _ = tcsetpgrp(terminal, group);
            let _ = before.thread_set_mask();
        }
    }

    /// Checks whether the command has ended or was stopped. If it was stopped, stops everlock, too.
    pub(super) fn collect(&mut self) {
        while let Some(signal) = self.processes.update() {
            if self.terminal.is_some() && signal != Signal::STOP {
                self.stopped(signal);
            }
        }
        if self.processes.group.is_none() {
            // The keys of the terminal would reach no process.
            self.take_terminal();
        }
    }

    fn stopped(&mut self, signal: Signal) {
        let has_terminal = self.is_in_foreground(self.group);
        if matches!(signal, Signal::TTIN | Signal::TTOU) {
            let is_ours = self.is_in_foreground(getpgrp());
            if is_ours {
                self.set_foreground(self.group);
            }
            if is_ours || has_terminal {
                self.signal(Signal::CONT);
                return;
            }
        }
        self.had_terminal = has_terminal;
        let stopped = if !has_job_control() {
            Err(rustix::io::Errno::PERM)
        } else if has_terminal {
            // Other processes of the job did not get the signal of the terminal.
            kill_current_process_group(Signal::STOP)
        } else {
            kill_process(getpid(), Signal::STOP)
        };
        if stopped.is_err() {
            self.signal(Signal::CONT);
        }
    }

    /// Passes on a signal that everlock received.
    pub(super) fn forward(&self, signal: Signal) {
        if signal == Signal::CHILD {
            return;
        }
        if signal == Signal::CONT && self.had_terminal && self.is_in_foreground(getpgrp()) {
            self.set_foreground(self.group);
        }
        if self.processes.status.is_some() && ENDING.contains(&signal) {
            self.processes.signal_all(&[signal]);
        } else {
            self.signal(signal);
        }
    }

    fn take_terminal(&mut self) {
        if self.is_in_foreground(self.group) {
            self.set_foreground(getpgrp());
            self.took_terminal = true;
        }
    }

    /// Puts everlock's process group into the foreground after the command has ended.
    pub(super) fn give_back_terminal(&mut self) {
        self.take_terminal();
        let signal = self.processes.status.and_then(|status| status.signal());
        if self.took_terminal && signal == Some(Signal::INT.as_raw()) {
            // A script that runs everlock did not get the ctrl-C that ended the command.
            let _ = kill_current_process_group(Signal::INT);
        }
    }
}

/// Whether a shell can continue everlock after it has stopped.
fn has_job_control() -> bool {
    let Ok(session) = getsid(None) else {
        return false;
    };
    session != getpgrp() && getppid().is_some_and(|parent| getsid(Some(parent)) == Ok(session))
}
