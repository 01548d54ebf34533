//! Holds a lock as a script does: with `everlock acquire`, a loop of `everlock extend`, and `everlock release`.

use std::sync::Arc;
use std::time::Duration;

use everlock_testkit::ProcessUnderTest;
use everlock_testkit::scenarios::{Failure, Scenario, TABLE};
use serde_json::Value;
use tokio::sync::{Mutex, watch};
use tokio_util::task::AbortOnDropHandle;

use super::{CONTENDED, LOST, arguments, time};
use crate::support::{BINARY, words};

pub(super) struct Script {
    pub(super) token: u64,
    lock: Arc<Lock>,
    /// The code of the error with which an extension has reported the loss.
    loss: watch::Receiver<Option<Value>>,
    renewals: AbortOnDropHandle<()>,
}

/// What the script knows of its lock.
struct Lock {
    /// The keys, the permits, the uuid and the way to the nodes.
    flags: Vec<String>,
    lease: Duration,
    /// It is locked while a command that depends on it runs.
    is_reader: Mutex<bool>,
}

/// Runs a command. Returns its exit code and its JSON, or else its standard error.
async fn run(command: &str, flags: &[String], more: &str) -> (Option<i32>, Value) {
    let flags = flags.iter().map(String::as_str).collect();
    let line = [vec![command], flags, words(more), vec!["--json"]].concat();
    let mut process = ProcessUnderTest::spawn(BINARY, &line, &[]);
    let code = process.wait_exit(TABLE.times.patience * 2).await.code();
    (code, serde_json::from_str(&process.stdout()).unwrap_or_else(|_| process.stderr().into()))
}

async fn acquire(flags: &[String], more: &str) -> Result<Value, Failure> {
    match run("acquire", flags, more).await {
        (Some(0), granted) => Ok(granted),
        (CONTENDED, _) => Err(Failure::Contended),
        (_, error) => Err(Failure::Other(error.to_string())),
    }
}

const fn shared(is_reader: bool) -> &'static str {
    if is_reader { "--shared" } else { "" }
}

impl Lock {
    /// Returns the code of the error that shows the loss.
    async fn renew_until_lost(&self) -> Value {
        loop {
            tokio::time::sleep(self.lease / 4).await;
            let is_reader = self.is_reader.lock().await;
            let more = format!("{} {}", shared(*is_reader), time("lease", self.lease));
            if let (LOST, mut error) = run("extend", &self.flags, &more).await {
                return error["code"].take();
            }
        }
    }

    /// Returns the new token.
    async fn convert(&self, flags: &str, wait: Duration) -> Result<u64, Failure> {
        let times = [("lease", self.lease), ("wait", wait), ("patience", TABLE.times.patience)];
        let times = times.map(|(flag, value)| time(flag, value)).join(" ");
        let granted = acquire(&self.flags, &format!("{flags} {times}")).await?;
        Ok(granted["fencingToken"].as_u64().unwrap())
    }
}

impl Script {
    pub(super) async fn acquire(
        scenario: &Scenario,
        wait: Duration,
        way: String,
    ) -> Result<Self, Failure> {
        let mut flags = arguments(scenario, wait);
        let granted = acquire(&flags, &way).await?;
        let names_lock =
            |flag: &String| flag.starts_with("--also") || flag.starts_with("--permits");
        flags.retain(|flag| !flag.starts_with("--") || names_lock(flag));
        flags.push(format!("--uuid={}", granted["uuid"].as_str().unwrap()));
        flags.extend(words(&way).into_iter().map(str::to_owned));
        let is_reader = Mutex::new(scenario.request().shared || scenario.request().upgradable);
        let lock = Arc::new(Lock { flags, lease: scenario.lease(), is_reader });
        let ((report, loss), renewed) = (watch::channel(None), Arc::clone(&lock));
        let renewals = AbortOnDropHandle::new(tokio::spawn(async move {
            report.send_replace(Some(renewed.renew_until_lost().await));
        }));
        Ok(Self { token: granted["fencingToken"].as_u64().unwrap(), lock, loss, renewals })
    }

    /// The read lock is renewed while this waits.
    pub(super) async fn upgrade(&mut self, wait: Duration) -> Result<(), Failure> {
        self.token = self.lock.convert("--upgrade", wait).await?;
        *self.lock.is_reader.lock().await = false;
        Ok(())
    }

    pub(super) async fn downgrade(&mut self) -> Result<(), Failure> {
        let mut is_reader = self.lock.is_reader.lock().await;
        self.token = self.lock.convert("--shared --downgrade", Duration::ZERO).await?;
        *is_reader = true;
        Ok(())
    }

    pub(super) async fn until_lost(&mut self) {
        self.loss.wait_for(Option::is_some).await.unwrap();
    }

    /// Releases the lock, as the script's trap does after any ending. Returns whether it was lost.
    pub(super) async fn end(self, ending: &str) -> bool {
        let is_reader = self.lock.is_reader.lock().await;
        drop(self.renewals);
        let (code, said) = run("release", &self.lock.flags, shared(*is_reader)).await;
        assert!(code == Some(0) || code == LOST && ending == "loss", "exit code {code:?}: {said}");
        let loss = self.loss.borrow().clone();
        assert_eq!(loss == Some("revoked".into()), ending == "revoke", "{loss:?}");
        loss.is_some()
    }
}
