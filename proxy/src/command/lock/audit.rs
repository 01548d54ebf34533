//! Writes what happens to the lock of a command to the audit log, if there is one.

use std::os::unix::process::ExitStatusExt as _;
use std::path::Path;
use std::process::ExitStatus;
use std::time::Duration;

use everlock::OwnerId;
use everlock_http_api::millis;

use crate::audit::{AuditLog, Entry, Event};
use crate::client::KeyArgs;
use crate::terminal::output::{Failure, Result, print_stderr};

pub(super) struct Audit {
    log: AuditLog,
    identity: Option<String>,
    /// With the client's prefix, as a proxy gets them.
    keys: Vec<String>,
    note: Option<String>,
}

impl Audit {
    pub(super) fn open(
        path: &Path,
        identity: Option<String>,
        (prefix, keys): (&str, &KeyArgs),
        owner: &OwnerId,
    ) -> Result<Self> {
        let log = AuditLog::open(path, |problem| print_stderr(&format!("warning: {problem}")))?;
        let keys = keys.all().map(|key| [prefix, key].concat()).collect();
        Ok(Self { log, identity, keys, note: owner.note().map(str::to_owned) })
    }

    pub(super) fn acquired(&self, token: Option<u64>) {
        self.log.write(&Entry { token, ..self.entry(Event::Acquired) });
    }

    /// The line of a request that has failed.
    pub(super) fn failed(&self, event: Event, failure: &Failure) {
        let (reason, holder, message) =
            (Some(failure.code()), failure.holder(), failure.to_string());
        self.log.write(&Entry { reason, holder, message: Some(&message), ..self.entry(event) });
    }

    /// The last line of a lock: how its command has `ended`, and how it was `released`.
    pub(super) fn ended(
        &self,
        (token, held_for): (Option<u64>, Duration),
        ended: &Result<ExitStatus>,
        released: &Result<()>,
    ) {
        let (event, failure) = match (ended, released) {
            (Err(failure), _) if failure.is_not_held() => (Event::Lost, Some(failure)),
            (_, Err(failure)) => (Event::ReleaseRefused, Some(failure)),
            (ended, Ok(())) => (Event::Released, ended.as_ref().err()),
        };
        let code = |status: &ExitStatus| status.code().or(status.signal().map(|it| 128 + it));
        self.log.write(&Entry {
            token,
            held_for: Some(millis(held_for)),
            reason: failure.map(Failure::code),
            message: failure.map(ToString::to_string).as_deref(),
            exit_code: ended.as_ref().ok().and_then(code),
            ..self.entry(event)
        });
        // The process may end by a signal, which drops nothing.
        self.log.flush();
    }

    fn entry(&self, event: Event) -> Entry<'_> {
        let (identity, note) = (self.identity.as_deref(), self.note.as_deref());
        Entry {
            event,
            identity,
            key: &self.keys[0],
            also: &self.keys[1..],
            note,
            ..Entry::default()
        }
    }
}
