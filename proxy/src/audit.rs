//! The audit log: one line of JSON for each event of a lock. `docs/reference/metrics.md` has its format.
//!
//! Invariant: a line has no owner id and no API key, and is one line whatever the names and notes contain.

mod file;
mod holders;
mod target;

use std::io::ErrorKind;
use std::path::Path;
use std::time::Duration;

use everlock::clock::{Clock as _, SystemClock};
use serde::Serialize;

use self::file::LogFile;
use self::holders::Holders;
use crate::{printable, timestamp};

#[derive(Clone, Copy, Default, Serialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Event {
    #[default]
    Acquired,
    Refused,
    Released,
    RenewalRefused,
    ReleaseRefused,
    /// Only `everlock lock` knows that, since it ends its command.
    Lost,
    Revoked,
    ForceReleased,
}

/// One line, without its time.
#[derive(Default, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Entry<'a> {
    pub(crate) event: Event,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) identity: Option<&'a str>,
    pub(crate) key: &'a str,
    #[serde(skip_serializing_if = "<[_]>::is_empty")]
    pub(crate) also: &'a [String],
    /// The note of the owner that the event concerns.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) note: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) token: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) held_for: Option<u64>,
    /// The code of the error.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) reason: Option<&'a str>,
    /// The note of the owner that was in the way.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) holder: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) message: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) exit_code: Option<i32>,
}

/// Dropping it waits a moment for the last lines.
pub(crate) struct AuditLog {
    file: LogFile,
    pub(crate) holders: Holders,
}

impl AuditLog {
    /// `-` is standard output. `warn` gets the problems of later writes, on any thread.
    pub(crate) fn open(path: &Path, warn: fn(&str)) -> Result<Self, String> {
        let file = LogFile::open(path, warn).map_err(|error| {
            let remedy = match error.kind() {
                ErrorKind::ReadOnlyFilesystem => "Write to standard output with --audit-log -",
                _ => "Name a file in a folder that this user may write to",
            };
            format!("--audit-log: {} can't be written: {error}. {remedy}", path.display())
        })?;
        Ok(Self { file, holders: Holders::default() })
    }

    /// Never waits for the file.
    pub(crate) fn write(&self, entry: &Entry<'_>) {
        #[derive(Serialize)]
        struct Line<'a> {
            time: String,
            #[serde(flatten)]
            entry: &'a Entry<'a>,
        }
        let time = now();
        let line = serde_json::to_string(&Line { time, entry });
        self.file.append(&printable::line(&line.expect("these types can be written as JSON")));
    }

    /// Waits a moment for the last lines of the program.
    pub(crate) fn flush(&self) {
        self.file.flush();
    }
}

impl Drop for AuditLog {
    fn drop(&mut self) {
        self.flush();
    }
}

/// The present time, as a line has it.
fn now() -> String {
    let time = Duration::from_micros(SystemClock.wall().as_micros());
    format!("{:.3}", timestamp::at(time))
}
