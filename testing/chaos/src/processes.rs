//! Starts the proxies and the clients of a run, as child processes that end with it.

use std::fs;
use std::io::Write as _;
use std::net::SocketAddr;
use std::os::unix::process::CommandExt as _;
use std::path::PathBuf;
use std::process::ExitCode;
use std::sync::atomic::{AtomicUsize, Ordering};

use everlock_testkit::{Dice, ProcessUnderTest, ReservedPort, Signal};
use serde::{Deserialize, Serialize};

use crate::client::{self, Api};
use crate::options::RunOptions;

pub(crate) const PROXIES: usize = 2;

/// The name of the log, among the records of the clients.
pub(crate) const LOG: &str = "log";

/// The longest rest of a client between two locks with `--light`, in milliseconds.
const LIGHT_REST: u64 = 1_000;

/// A process that can be stopped, killed and replaced.
pub(crate) struct Process {
    pub(crate) running: ProcessUnderTest,
    pub(crate) role: Role,
}

#[derive(Clone, Copy)]
pub(crate) enum Role {
    Proxy(usize),
    Client(Api),
}

/// The settings for new processes.
pub(crate) struct Launcher {
    program: PathBuf,
    options: RunOptions,
    notes: PathBuf,
    register: SocketAddr,
    /// The node URLs for clients of the library, and those for the proxies.
    node_urls: [Vec<String>; 2],
    pub(crate) ports: Vec<ReservedPort>,
    dice: Dice,
    started: AtomicUsize,
}

impl Process {
    pub(crate) fn signal(&mut self, signal: Signal) {
        self.running.signal(signal);
    }
}

impl Launcher {
    pub(crate) fn new(
        options: &RunOptions,
        seed: u64,
        notes: PathBuf,
        register: SocketAddr,
        node_urls: [Vec<String>; 2],
    ) -> Self {
        Self {
            program: std::env::current_exe().unwrap(),
            options: options.clone(),
            notes,
            register,
            node_urls,
            ports: (0..PROXIES).map(|_| ReservedPort::take()).collect(),
            dice: Dice::new(!seed),
            started: AtomicUsize::new(0),
        }
    }

    /// Appends the output of a process that has ended to the log of the run.
    pub(crate) fn keep_log(&self, output: &str) {
        let log = fs::OpenOptions::new().create(true).append(true).open(self.notes.join(LOG));
        log.unwrap().write_all(output.as_bytes()).unwrap();
    }

    pub(crate) fn start(&self, role: Role) -> Process {
        let (kind, settings) = match role {
            Role::Proxy(number) => {
                let other = self.options.mixed_with.clone();
                let other = other.filter(|_| number + 1 == PROXIES);
                let proxy = Proxy {
                    program: other.unwrap_or_else(|| self.program.with_file_name("everlock")),
                    listen: self.ports[number].addr(),
                    nodes: self.node_urls[1].clone(),
                };
                ("proxy", serde_json::to_string(&proxy))
            }
            Role::Client(api) => {
                let id = self.started.fetch_add(1, Ordering::Relaxed);
                let ports = self.ports.iter().map(|port| port.addr().to_string());
                let client = client::Config {
                    api,
                    id,
                    seed: self.dice.below(u64::MAX),
                    notes: self.notes.join(id.to_string()),
                    register: self.register,
                    rest: if self.options.light { LIGHT_REST } else { 20 },
                    long_rivals: self.options.long_rivals,
                    // Older proxies don't copy locks to the nodes that lack them.
                    has_holders: self.options.mixed_with.is_none() || matches!(api, Api::Library),
                    takes_free_names: self.options.expects_availability(),
                    to: match api {
                        Api::Library => self.node_urls[0].clone(),
                        Api::Http => ports.collect(),
                    },
                };
                ("client", serde_json::to_string(&client))
            }
        };
        let settings = settings.unwrap();
        let running = ProcessUnderTest::spawn(&self.program, &[kind, &settings], &[]);
        Process { running, role }
    }
}

/// The settings of a proxy.
#[derive(Deserialize, Serialize)]
pub(crate) struct Proxy {
    program: PathBuf,
    listen: SocketAddr,
    nodes: Vec<String>,
}

/// Replaces this process by `everlock serve`.
pub(crate) fn become_proxy(proxy: &Proxy) -> ExitCode {
    end_with_parent();
    let mut command = std::process::Command::new(&proxy.program);
    command.args(["serve", "--log-level", "warn"]);
    command.args(["--listen", &proxy.listen.to_string()]);
    for node in &proxy.nodes {
        command.args(["--node", node]);
    }
    let error = command.exec();
    eprintln!("{}: {error}", proxy.program.display());
    ExitCode::FAILURE
}

/// The kernel kills this process when its parent process ends, even if this process is stopped.
pub(crate) fn end_with_parent() {
    #[cfg(target_os = "linux")]
    rustix::process::set_parent_process_death_signal(Some(Signal::KILL)).unwrap();
}
