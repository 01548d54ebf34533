//! The server program: `redis-server`, or the program in `TESTKIT_REDIS_SERVER`.
//!
//! `testing/platforms/servers` uses this variable to run the tests with every supported server.

use std::env;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::OnceLock;

/// A Redis or Valkey program.
#[derive(Debug)]
pub(super) struct Program {
    pub(super) path: String,
    /// The major version.
    major: u32,
    bus_options: OnceLock<String>,
}

impl Program {
    /// Whether it is Redis 7 or later, or Valkey. These versions must be configured to allow `DEBUG`, and
    /// they store the append-only file in its own directory.
    pub(super) fn is_modern(&self) -> bool {
        self.major >= 7
    }

    /// The options that it needs to join a Redis Cluster without TLS.
    pub(super) fn bus_options(&self) -> &str {
        self.bus_options.get_or_init(|| {
            let script = concat!(env!("CARGO_MANIFEST_DIR"), "/../../scripts/bus-options");
            let output = Command::new(script).arg(&self.path).output();
            let output = output.unwrap_or_else(|error| panic!("{script}: {error}"));
            String::from_utf8_lossy(&output.stdout).into_owned()
        })
    }

    /// The `redis-cli` in the directory of the server program.
    pub(super) fn cli(&self) -> PathBuf {
        Path::new(&self.path).with_file_name("redis-cli")
    }
}

/// The program of this test run.
pub(super) fn program() -> &'static Program {
    static PROGRAM: OnceLock<Program> = OnceLock::new();
    PROGRAM.get_or_init(|| {
        let path = env::var("TESTKIT_REDIS_SERVER").unwrap_or_default();
        let path = if path.is_empty() { "redis-server".to_owned() } else { path };
        let output = Command::new(&path).arg("--version").output();
        let output = output.unwrap_or_else(|error| panic!("{path}: {error}"));
        let text = String::from_utf8_lossy(&output.stdout);
        let version = text.split_once(" v=").map_or("", |(_, version)| version);
        let major = version.split('.').next().and_then(|major| major.parse().ok());
        let major = major.unwrap_or_else(|| panic!("{path} is not a server: {text:?}"));
        Program { path, major, bus_options: OnceLock::new() }
    })
}
