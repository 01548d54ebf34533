//! A program under test, with its output, signals and exit status.
//!
//! Separate threads read the output, so the program never blocks on a full pipe. Waiting is asynchronous, so
//! a test can run servers for the program in the same runtime.

use std::ffi::OsStr;
use std::io::{BufRead as _, BufReader, Read};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};

pub use rustix::process::Signal;
use rustix::process::{Pid, kill_process};

use crate::wait::eventually;

/// The maximum number of stored lines. Further output is read and discarded.
const MAX_LINES: usize = 100_000;

/// The timeout for the last output after the exit. A grandchild may keep the pipe open.
const DRAIN_WITHIN: Duration = Duration::from_secs(1);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Source {
    Stdout,
    Stderr,
}

type Lines = Arc<Mutex<Vec<(Source, String)>>>;

/// A running program. Dropping this value kills it.
#[derive(Debug)]
pub struct ProcessUnderTest {
    child: Child,
    lines: Lines,
    readers: [JoinHandle<()>; 2],
}

impl ProcessUnderTest {
    /// Starts a program with an empty standard input. It inherits the environment without the variables
    /// `EVERLOCK_…`, plus `envs`. On Linux, all signals have their default action, since background
    /// processes often ignore SIGINT. The `env` of macOS can't reset them.
    pub fn spawn(program: impl AsRef<OsStr>, args: &[&str], envs: &[(&str, &str)]) -> Self {
        let mut child = command("env")
            .args(cfg!(target_os = "linux").then_some("--default-signal"))
            .arg(&program)
            .args(args)
            .envs(envs.iter().copied())
            .stdin(Stdio::null())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .spawn()
            .unwrap_or_else(|error| panic!("{}: {error}", program.as_ref().display()));
        let lines = Lines::default();
        let stdout = child.stdout.take().expect("stdout is a pipe");
        let stderr = child.stderr.take().expect("stderr is a pipe");
        let readers =
            [collect(stdout, Source::Stdout, &lines), collect(stderr, Source::Stderr, &lines)];
        Self { child, lines, readers }
    }

    /// The process id.
    pub fn pid(&self) -> u32 {
        self.child.id()
    }

    /// The standard output so far.
    pub fn stdout(&self) -> String {
        self.printed(|source| source == Source::Stdout)
    }

    /// The standard error so far.
    pub fn stderr(&self) -> String {
        self.printed(|source| source == Source::Stderr)
    }

    /// Both outputs, in the order in which the lines arrived.
    pub fn output(&self) -> String {
        self.printed(|_| true)
    }

    /// Waits for a line of either output that matches the predicate, and returns it. Earlier lines also
    /// count. Panics with the output if the program ends or the timeout passes without such a line.
    pub async fn wait_for_line(
        &mut self,
        predicate: impl Fn(&str) -> bool,
        timeout: Duration,
    ) -> String {
        let mut found = None;
        eventually(timeout, || {
            // This is checked before the search, so that no line can arrive after it.
            let ended = self.readers.iter().all(JoinHandle::is_finished);
            found = self.lock().iter().map(|(_, line)| line).find(|line| predicate(line)).cloned();
            let over = ended || found.is_some();
            async move { over }
        })
        .await;
        found.unwrap_or_else(|| panic!("the line is missing; the output:\n{}", self.output()))
    }

    /// Sends a signal, for example [`Signal::TERM`]. Does nothing if the program has ended.
    pub fn signal(&mut self, signal: Signal) {
        if let Ok(None) = self.child.try_wait() {
            let pid = i32::try_from(self.pid()).ok().and_then(Pid::from_raw);
            let pid = pid.expect("a process id is a positive number");
            kill_process(pid, signal).expect("our own child can be signalled");
        }
    }

    /// Waits for the exit. The output is then complete. Panics with the output if the timeout passes.
    pub async fn wait_exit(&mut self, timeout: Duration) -> ExitStatus {
        let Some(status) = exit(&mut self.child, timeout).await else {
            panic!("still running after {timeout:?}; the output:\n{}", self.output());
        };
        let drained = || {
            let finished = self.readers.iter().all(JoinHandle::is_finished);
            async move { finished }
        };
        eventually(DRAIN_WITHIN, drained).await;
        status
    }

    fn printed(&self, wanted: impl Fn(Source) -> bool) -> String {
        let mut text = String::new();
        for (_, line) in self.lock().iter().filter(|(source, _)| wanted(*source)) {
            text.push_str(line);
            text.push('\n');
        }
        text
    }

    fn lock(&self) -> MutexGuard<'_, Vec<(Source, String)>> {
        self.lines.lock()
    }
}

impl Drop for ProcessUnderTest {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// A command that inherits the environment without the variables `EVERLOCK_…`.
pub(crate) fn command(program: &str) -> Command {
    let mut command = Command::new(program);
    for (name, _) in std::env::vars_os() {
        if name.as_encoded_bytes().starts_with(b"EVERLOCK_") {
            command.env_remove(name);
        }
    }
    command
}

/// Waits for the exit of a child. Returns `None` if the timeout passes.
pub(crate) async fn exit(child: &mut Child, timeout: Duration) -> Option<ExitStatus> {
    let mut status = None;
    eventually(timeout, || {
        status = child.try_wait().expect("our own child can be waited for");
        std::future::ready(status.is_some())
    })
    .await;
    status
}

fn collect(from: impl Read + Send + 'static, source: Source, into: &Lines) -> JoinHandle<()> {
    let into = Arc::clone(into);
    std::thread::spawn(move || {
        let mut from = BufReader::new(from);
        let mut line = Vec::new();
        while from.read_until(b'\n', &mut line).is_ok_and(|read| read > 0) {
            let text = String::from_utf8_lossy(&line);
            let mut lines = into.lock();
            if lines.len() < MAX_LINES {
                lines.push((source, text.trim_end_matches(['\n', '\r']).to_owned()));
            }
            drop(lines);
            line.clear();
        }
    })
}
