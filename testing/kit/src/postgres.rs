//! A real Postgres server on a free loopback port. It ends with the test process.

use std::fs;
use std::os::unix::fs::chown;
use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;

use rustix::process::{Signal, geteuid};

use crate::port::ReservedPort;
use crate::temp_dir::TempDir;
use crate::wait::poll;
use crate::watchdog::Watched;

/// Postgres refuses to run as root, which uses this user and group instead.
const UNPRIVILEGED: u32 = 65_534;
const WITHIN: Duration = Duration::from_mins(1);

/// A server with the user and the database `postgres`, without a password.
#[derive(Debug)]
pub struct PostgresServer {
    process: Watched,
    port: ReservedPort,
    dir: TempDir,
}

impl PostgresServer {
    /// Starts a server, and waits until it takes connections.
    pub fn start() -> Self {
        let (dir, port) = (TempDir::new("postgres"), ReservedPort::take());
        let mut launcher = "env".to_owned();
        if geteuid().is_root() {
            chown(dir.path(), Some(UNPRIVILEGED), None).expect("root can give a folder away");
            launcher =
                format!("setpriv --reuid={UNPRIVILEGED} --regid={UNPRIVILEGED} --clear-groups");
        }
        let script = format!(
            "cd \"$0\" && {launcher} \"$1\" -D data -U postgres --auth=trust --no-sync --no-locale && \
             exec {launcher} \"$2\" -D data -h 127.0.0.1 -p {} -k '' -F",
            port.port()
        );
        let paths = [dir.path().to_owned(), program("initdb"), program("postgres")];
        let [folder, initdb, postgres] = paths.each_ref().map(|it| it.to_string_lossy());
        let process =
            Watched::spawn(dir.path(), "sh", &["-c", &script, &folder, &initdb, &postgres]);
        let log = dir.path().join("output.log");
        let server = Self { process, port, dir };
        let is_ready = || server.try_query("SELECT 1").is_ok();
        poll(WITHIN, || (server.process.has_ended() || is_ready()).then_some(()));
        assert!(is_ready(), "PostgreSQL did not start: {:?}", fs::read_to_string(log));
        server
    }

    /// The variables that lead `psql` to this server.
    pub fn env(&self) -> [(&'static str, String); 5] {
        [
            ("PGHOST", "127.0.0.1".to_owned()),
            ("PGHOSTADDR", "127.0.0.1".to_owned()),
            ("PGPORT", self.port.port().to_string()),
            ("PGUSER", "postgres".to_owned()),
            ("PGDATABASE", "postgres".to_owned()),
        ]
    }

    /// Runs SQL with `psql`, and returns its output.
    pub fn query(&self, sql: &str) -> String {
        self.try_query(sql).unwrap_or_else(|error| panic!("{sql}: {error}"))
    }

    fn try_query(&self, sql: &str) -> Result<String, String> {
        let output = Command::new("psql").args(["-XqAt", "-c", sql]).envs(self.env()).output();
        let output = output.expect("psql is installed");
        let text = |bytes| String::from_utf8_lossy(bytes).trim().to_owned();
        if output.status.success() { Ok(text(&output.stdout)) } else { Err(text(&output.stderr)) }
    }
}

impl Drop for PostgresServer {
    /// After SIGKILL alone, the server's shared memory would stay.
    fn drop(&mut self) {
        self.process.signal(Signal::QUIT);
        let lock_file = self.dir.path().join("data/postmaster.pid");
        poll(Duration::from_secs(5), || (!lock_file.exists()).then_some(()));
    }
}

/// Debian keeps the server's programs outside of `PATH`.
fn program(name: &str) -> PathBuf {
    let versions = fs::read_dir("/usr/lib/postgresql").into_iter().flatten().flatten();
    let programs = versions.map(|version| version.path().join("bin").join(name));
    programs.filter(|path| path.exists()).max().unwrap_or_else(|| name.into())
}
