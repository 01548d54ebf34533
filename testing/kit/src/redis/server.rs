//! One `redis-server` process with its own port and directory.
//!
//! The process ends when the value is dropped, or when the test process ends for any reason (see `watchdog`).
//! The port stays reserved while the server is down, so it can restart on the same port.

use std::fs::OpenOptions;
use std::net::{Ipv4Addr, SocketAddr};
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use std::{env, fs, io, process};

use parking_lot::Mutex;
use rustix::process::Signal;

use super::builder::{Mode, RedisBuilder};
use super::program::program;
use super::resp::{self, Reply};
use crate::port::ReservedPort;
use crate::shim;
use crate::temp_dir::TempDir;
use crate::wait::poll;
use crate::watchdog::Watched;

/// The timeout for a start. It usually takes 20 ms, but more on a busy machine or with a large append-only
/// file.
const READY_WITHIN: Duration = Duration::from_secs(20);

/// The number of attempts to start a server.
const ATTEMPTS: usize = 5;
const RESTART_ATTEMPTS: usize = 15;
/// Marks the time of a stopped clock, as in `shim/clock.c`.
const STOPPED: i64 = 0x5555_5555_5555_5555;

/// The bus of a Redis Cluster listens this far above the port for clients. Redis 6.2 can't change that.
pub(super) const BUS_OFFSET: u16 = 10_000;

/// A real Redis server for one test.
#[derive(Debug)]
pub struct RedisServer {
    builder: RedisBuilder,
    host: Ipv4Addr,
    /// Servers at other loopback addresses may share it.
    port: Arc<ReservedPort>,
    _bus_port: Option<ReservedPort>,
    dir: TempDir,
    process: Mutex<Option<Watched>>,
    is_paused: AtomicBool,
}

impl RedisServer {
    /// Starts a server without persistence.
    pub fn start() -> Self {
        Self::builder().start()
    }

    /// The configuration of another server.
    pub fn builder() -> RedisBuilder {
        RedisBuilder::default()
    }

    pub(super) fn start_with(builder: &RedisBuilder) -> Self {
        let mut log = String::new();
        for _ in 0..ATTEMPTS {
            let (port, bus_port) = if builder.mode == Mode::Cluster {
                let (port, bus_port) = ReservedPort::take_pair(BUS_OFFSET);
                (port, Some(bus_port))
            } else {
                (ReservedPort::take(), None)
            };
            let server = Self::new(builder.clone(), Ipv4Addr::LOCALHOST, Arc::new(port), bus_port);
            match server.launch() {
                Ok(()) => return server,
                Err(why) => log = why,
            }
        }
        panic!("redis-server does not start: {log}");
    }

    /// Starts an empty server with the same configuration and port at another loopback address, such as 127.0.0.2. It
    /// stands for another machine, to which a host name can move. Only Linux has such addresses by default.
    #[must_use]
    pub fn twin_at(&self, host: Ipv4Addr) -> Self {
        assert!(host.is_loopback() && host != self.host, "{host} is no other loopback address");
        let builder = self.builder.clone().config("bind", &host.to_string());
        let twin = Self::new(builder, host, Arc::clone(&self.port), None);
        twin.restart();
        twin
    }

    /// A server that does not run yet.
    fn new(
        builder: RedisBuilder,
        host: Ipv4Addr,
        port: Arc<ReservedPort>,
        bus_port: Option<ReservedPort>,
    ) -> Self {
        Self {
            builder,
            host,
            port,
            _bus_port: bus_port,
            dir: TempDir::new("redis"),
            process: Mutex::default(),
            is_paused: AtomicBool::new(false),
        }
    }

    /// The URL for clients, with the password of the default user if there is one.
    pub fn url(&self) -> String {
        format!("{}{}/", self.builder.url_start("", None), self.addr())
    }

    /// The parameters that let clients trust a [durable](RedisBuilder::durable) server. Other servers have none.
    pub const fn trust(&self) -> &'static str {
        if self.builder.is_durable { "?aof=trusted" } else { "" }
    }

    /// The URL for a user of [`RedisBuilder::acl_user`].
    pub fn url_as(&self, user: &str, password: &str) -> String {
        format!("{}{}/", self.builder.url_start("", Some((user, password))), self.addr())
    }

    /// The port. It does not change when the server restarts.
    pub fn port(&self) -> u16 {
        self.port.port()
    }

    /// The address of the server.
    pub fn addr(&self) -> SocketAddr {
        (self.host, self.port()).into()
    }

    /// The directory with the data, the configuration and the log.
    pub fn dir(&self) -> &Path {
        self.dir.path()
    }

    /// The output of the server so far.
    pub fn log(&self) -> String {
        fs::read_to_string(self.dir().join("output.log")).unwrap_or_default()
    }

    /// The process id, or `None` if the server is down.
    pub fn pid(&self) -> Option<u32> {
        let process = self.lock();
        process.as_ref().map(|running| running.pid().as_raw_nonzero().get().unsigned_abs())
    }

    /// Whether the server is neither down nor paused.
    pub fn is_running(&self) -> bool {
        self.pid().is_some() && !self.is_paused.load(Ordering::SeqCst)
    }

    /// Stops the process (SIGSTOP). The kernel still accepts connections and receives requests. The server
    /// executes them after [`RedisServer::resume`].
    pub fn pause(&self) {
        self.is_paused.store(true, Ordering::SeqCst);
        self.signal(Signal::STOP);
    }

    /// Continues a paused process (SIGCONT).
    pub fn resume(&self) {
        self.signal(Signal::CONT);
        self.is_paused.store(false, Ordering::SeqCst);
    }

    /// Kills the process (SIGKILL) and waits for its end. New connections are then refused. Does nothing if
    /// the server is down.
    pub fn kill(&self) {
        if let Some(running) = self.lock().take() {
            running.kill();
        }
        self.is_paused.store(false, Ordering::SeqCst);
    }

    /// Kills the server if it runs, and starts it with the same port and directory. Data that is not on disk
    /// is lost, and so are changes by `CONFIG SET`.
    pub fn restart(&self) {
        self.kill();
        // If the disk is busy, the server may not be ready in time.
        let mut launches = (0..RESTART_ATTEMPTS).map(|_| self.launch());
        let restarts = launches.any(|launched| launched.is_ok());
        assert!(restarts, "redis-server does not restart: {}", self.log());
    }

    /// Sets the wall clock of the server ahead of the true time by this many milliseconds, or back if the
    /// number is negative. This takes effect at once and also applies after restarts. Requires
    /// [`RedisBuilder::with_clock`](super::RedisBuilder::with_clock).
    pub fn set_clock_offset(&self, ms: i64) {
        let micros = ms * 1_000;
        self.tell_clock(micros, !micros);
    }

    /// Stops the wall clock of the server at this time, in microseconds since the epoch, until the clock is
    /// set again. Results that depend on the time are then reproducible. Requires
    /// [`RedisBuilder::with_clock`](super::RedisBuilder::with_clock).
    pub fn stop_clock_at(&self, micros: u64) {
        let micros = i64::try_from(micros).expect("a time of this age");
        self.tell_clock(micros, micros ^ STOPPED);
    }

    fn tell_clock(&self, word: i64, check: i64) {
        assert!(self.builder.clock, "the server has no clock of its own");
        let mut halves = [0; 16];
        halves[..8].copy_from_slice(&word.to_ne_bytes());
        halves[8..].copy_from_slice(&check.to_ne_bytes());
        OpenOptions::new()
            .write(true)
            .create(true)
            .truncate(false)
            .open(self.clock_file())
            .and_then(|file| file.write_all_at(&halves, 0))
            .expect("a temporary file can be written");
    }

    fn clock_file(&self) -> PathBuf {
        self.dir().join("clock")
    }

    /// Simulates a power cut: kills the process and deletes the data that was written but not synced. Returns
    /// the number of lost bytes of the append-only file. [`RedisServer::restart`] starts the server again.
    /// Requires [`RedisBuilder::with_power`](super::RedisBuilder::with_power).
    pub fn cut_power(&self) -> u64 {
        assert!(self.builder.power, "with_power is not set");
        self.kill();
        let mut lost = 0;
        // Without an append-only file, the directory is missing and the server has lost all data anyway.
        let folder = if program().is_modern() {
            self.dir().join("appendonlydir")
        } else {
            self.dir().to_owned()
        };
        for file in fs::read_dir(folder).into_iter().flatten() {
            let path = file.expect("the server's directory can be read").path();
            if !is_log(&path) {
                continue;
            }
            let name = path.file_name().unwrap_or_default();
            let noted = fs::read(self.notes().join(name)).unwrap_or_default();
            let synced = noted.try_into().map_or(0, u64::from_ne_bytes);
            let file = OpenOptions::new().write(true).open(&path);
            let file = file.expect("the log is there");
            let written = file.metadata().expect("it has a size").len();
            assert!(synced <= written, "{synced} of {written} bytes are synced");
            file.set_len(synced).expect("the log can be cut");
            lost += written - synced;
        }
        lost
    }

    /// Simulates a power loss: [`RedisServer::cut_power`], then a restart.
    pub fn power_loss(&self) -> u64 {
        let lost = self.cut_power();
        self.restart();
        lost
    }

    fn notes(&self) -> PathBuf {
        self.dir().join("synced")
    }

    fn signal(&self, signal: Signal) {
        let process = self.lock();
        process.as_ref().expect("the server runs: it was not killed").signal(signal);
    }

    /// Sends a command and returns its reply as text (see [`Reply`]). Panics if the server is down or doesn't
    /// reply within seconds.
    pub fn command(&self, args: &[&str]) -> String {
        let args: Vec<_> = args.iter().map(|arg| arg.as_bytes()).collect();
        self.command_bytes(&args).to_string()
    }

    /// The same for binary arguments and replies.
    pub fn command_bytes(&self, args: &[&[u8]]) -> Reply {
        self.try_command(args)
            .unwrap_or_else(|error| panic!("redis-server on port {}: {error}", self.port()))
    }

    /// The same, but returns an error if the server is down.
    pub fn try_command(&self, args: &[&[u8]]) -> io::Result<Reply> {
        resp::command(&self.socket(), args)
    }

    /// A field of `INFO`, or `None` if it is missing or the server does not reply.
    pub fn info(&self, field: &str) -> Option<String> {
        let info = self.try_command(&[b"INFO"]).ok()?.to_string();
        info.lines().find_map(|line| Some(line.strip_prefix(field)?.strip_prefix(':')?.to_owned()))
    }

    /// The value of a string key, or `None` if the key does not exist.
    pub fn get(&self, key: &str) -> Option<String> {
        match self.command_bytes(&[b"GET", key.as_bytes()]) {
            Reply::Nil => None,
            Reply::Bytes(value) => Some(String::from_utf8_lossy(&value).into_owned()),
            other => panic!("GET {key}: {other}"),
        }
    }

    /// All keys, sorted.
    pub fn keys(&self) -> Vec<String> {
        let keys = self.command_bytes(&[b"KEYS", b"*"]).into_array();
        let mut keys: Vec<_> = keys.iter().map(Reply::to_string).collect();
        keys.sort();
        keys
    }

    /// The remaining time of a key in milliseconds, as from PTTL: −1 without an expiry, −2 if the key does
    /// not exist.
    pub fn ttl_ms(&self, key: &str) -> i64 {
        let reply = self.command(&["PTTL", key]);
        reply.parse().unwrap_or_else(|_| panic!("PTTL {key}: {reply}"))
    }

    fn socket(&self) -> PathBuf {
        self.dir().join("side.sock")
    }

    fn lock(&self) -> parking_lot::MutexGuard<'_, Option<Watched>> {
        self.process.lock()
    }

    /// The environment variables that load and configure the shims.
    fn environment(&self) -> Vec<String> {
        let mut shims = Vec::new();
        let mut environment = Vec::new();
        if self.builder.clock {
            if !self.clock_file().exists() {
                self.set_clock_offset(0);
            }
            shims.push(&shim::CLOCK);
            environment.push(format!("TESTKIT_CLOCK={}", self.clock_file().display()));
        }
        if self.builder.power {
            fs::create_dir_all(self.notes()).expect("the server's directory is ours");
            shims.push(&shim::DISK);
            environment.push(format!("TESTKIT_SYNCED={}", self.notes().display()));
        }
        if !shims.is_empty() {
            let libraries = shims.iter().map(|shim| shim.library().display().to_string());
            let libraries = libraries.collect::<Vec<_>>().join(":");
            environment.push(format!("LD_PRELOAD={libraries}"));
        }
        environment
    }

    /// Starts the process and waits until it replies. The error is the output of the process.
    fn launch(&self) -> Result<(), String> {
        let conf = self.dir().join("redis.conf");
        // Sentinel records its own state and the roles of its servers in their configuration files.
        if !(conf.exists() && matches!(self.builder.mode, Mode::Monitored | Mode::Sentinel)) {
            let text = self.builder.render(self.dir(), &self.socket(), self.port(), &title_tag());
            fs::write(&conf, text).expect("a temporary file can be written");
        }
        let conf = conf.to_str().expect("the paths of tests are UTF-8");
        // `env` sets the variables, so that only the server loads the shims and not the watchdog's shell.
        let environment = self.environment();
        let mut args: Vec<_> = environment.iter().map(String::as_str).collect();
        args.extend([program().path.as_str(), conf]);
        if self.builder.mode == Mode::Sentinel {
            args.push("--sentinel");
        } else if self.builder.has_bus() {
            args.extend(program().bus_options().split_whitespace());
        }
        let running = Watched::spawn(self.dir(), "env", &args);
        let pid = format!("process_id:{}\r\n", running.pid().as_raw_nonzero());

        // `Some(true)`: this process replies. `Some(false)`: the process has ended.
        let outcome = poll(READY_WITHIN, || match self.try_command(&[b"INFO"]) {
            Ok(Reply::Bytes(info)) => {
                let info = String::from_utf8_lossy(&info);
                (info.contains(&pid) && !info.contains("\r\nloading:1\r\n")).then_some(true)
            }
            _ => running.has_ended().then_some(false),
        });
        if outcome == Some(true) {
            *self.lock() = Some(running);
            return Ok(());
        }
        running.kill();
        Err(self.log())
    }
}

/// Whether this file is the growing part of the append-only file. The base file is synced when it is written.
fn is_log(path: &Path) -> bool {
    let name = path.file_name().unwrap_or_default();
    // Redis before version 7 uses the second name.
    name.as_encoded_bytes().ends_with(b".incr.aof") || name == "appendonly.aof"
}

impl Drop for RedisServer {
    fn drop(&mut self) {
        self.kill();
    }
}

/// The end of the process title of every server in this test run. `scripts/test` uses it to check that no
/// server is left.
fn title_tag() -> String {
    let run = env::var("TESTKIT_RUN").unwrap_or_else(|_| process::id().to_string());
    format!("everlock-test-{run}")
}
