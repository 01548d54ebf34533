//! Starts the proxies and the clients of a run, as child processes that end with it.

use std::fs;
use std::io::Write as _;
use std::net::SocketAddr;
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use everlock_testkit::{Dice, ProcessUnderTest, ReservedPort, Signal};
use tokio::time::{sleep, timeout};

use crate::client::{self, Api};
use crate::options::RunOptions;
use crate::pauses::Target;
use crate::probes::Probes;
use crate::programs::this_program;

pub(crate) const PROXIES: usize = 2;

/// Timeout for the start and the end of a process.
pub(crate) const START: Duration = Duration::from_secs(20);

/// The name of the log, among the records of the clients.
pub(crate) const LOG: &str = "log";

/// The longest rest of a client between two locks with `--light`, in milliseconds.
const LIGHT_REST: u64 = 1_000;
/// The same on one primary, where most requests meet a pause.
const LONG_REST: u64 = 3_000;

/// A process that can be stopped, killed and replaced.
pub(crate) struct Process {
    pub(crate) running: ProcessUnderTest,
    pub(crate) role: Role,
    pub(crate) target: Target,
}

#[derive(Clone, Copy)]
pub(crate) enum Role {
    Proxy(usize),
    Client(Api),
}

/// The settings for new processes.
pub(crate) struct Launcher {
    options: RunOptions,
    notes: PathBuf,
    register: SocketAddr,
    /// The node URLs for clients of the library, and those for the proxies.
    node_urls: [Vec<String>; 2],
    pub(crate) ports: Vec<ReservedPort>,
    pub(crate) probes: Arc<Probes>,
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
        probes: Arc<Probes>,
    ) -> Self {
        Self {
            options: options.clone(),
            notes,
            register,
            node_urls,
            ports: (0..PROXIES).map(|_| ReservedPort::take()).collect(),
            probes,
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
        let (running, target) = match role {
            Role::Proxy(number) => {
                let program = self.options.programs.of_proxy(number, PROXIES);
                let listen = self.ports[number].addr();
                let flag = self.options.node_timeout.map(|it| format!("--node-timeout={it}ms"));
                (
                    start_proxy_with(&program, listen, &self.node_urls[1], flag.as_deref()),
                    Target::Proxy(number),
                )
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
                    rest: match (self.options.light, self.options.has_one_primary()) {
                        (true, true) => LONG_REST,
                        (true, false) => LIGHT_REST,
                        (false, _) => 20,
                    },
                    short_rivals: self.options.short_rivals,
                    takes_free_names: self.options.takes_free_names(),
                    long_lease: self.options.long_lease(),
                    node_timeout: self.options.node_timeout.map(Duration::from_millis),
                    to: match api {
                        Api::Library => self.node_urls[0].clone(),
                        Api::Http => ports.collect(),
                    },
                };
                let settings = serde_json::to_string(&client).unwrap();
                let running = ProcessUnderTest::spawn(this_program(), &["client", &settings], &[]);
                (running, Target::Client(id))
            }
        };
        self.probes.watch(running.pid(), target);
        Process { running, role, target }
    }
}

pub(crate) fn start_proxy(
    program: &Path,
    listen: SocketAddr,
    nodes: &[String],
) -> ProcessUnderTest {
    start_proxy_with(program, listen, nodes, None)
}

fn start_proxy_with(
    program: &Path,
    listen: SocketAddr,
    nodes: &[String],
    flag: Option<&str>,
) -> ProcessUnderTest {
    let (listen, nodes) = (listen.to_string(), nodes.join(","));
    let usual = ["serve", "--log-level", "warn", "--listen", &listen, "--node", &nodes];
    start_bound(program, &[&usual[..], flag.as_slice()].concat())
}

/// Starts a program that ends with the run.
pub(crate) fn start_bound(program: &Path, arguments: &[&str]) -> ProcessUnderTest {
    let command = [&["bound", "--", program.to_str().unwrap()], arguments].concat();
    ProcessUnderTest::spawn(this_program(), &command, &[])
}

pub(crate) async fn until_listening(address: SocketAddr) {
    let listening = async {
        while tokio::net::TcpStream::connect(address).await.is_err() {
            sleep(Duration::from_millis(20)).await;
        }
    };
    timeout(START, listening).await.expect("a proxy listens");
}

/// Replaces this process by the program.
pub(crate) fn become_bound(program: &Path, arguments: &[String]) -> ExitCode {
    end_with_parent();
    let error = std::process::Command::new(program).args(arguments).exec();
    eprintln!("{}: {error}", program.display());
    ExitCode::FAILURE
}

/// The kernel kills this process when its parent process ends, even if this process is stopped.
pub(crate) fn end_with_parent() {
    #[cfg(target_os = "linux")]
    rustix::process::set_parent_process_death_signal(Some(Signal::KILL)).unwrap();
}
