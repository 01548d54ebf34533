//! Hazard: a message hides its cause, or its advice fails, ends a holder or gives a lock a second one.
//!
//! Each test makes a mistake on real servers, compares the output with `messages.txt`, and follows the advice in it.

mod connections;
mod failovers;
mod forward_proxy;
mod limits;
mod names;
mod set_ups;
mod snapshot;
mod unsupported;
mod urls;

use std::time::Duration;

use everlock_testkit::{ProcessUnderTest, eventually};

use self::snapshot::Message;
use crate::support::{BINARY, SOON, words};

/// Longer than the first pause of `init=30s`.
const AFTER_THE_PAUSE: Duration = Duration::from_secs(90);

/// Returns the exit code, and standard output followed by standard error.
async fn everlock(line: &str, env: &[(&str, &str)]) -> (i32, String) {
    let mut process = ProcessUnderTest::spawn(BINARY, &words(line), env);
    (process.wait_exit(AFTER_THE_PAUSE).await.code().unwrap(), process.stdout() + &process.stderr())
}

async fn succeeds(line: &str) -> String {
    let (code, output) = everlock(line, &[]).await;
    assert_eq!(code, 0, "{line}: {output}");
    output
}

/// Runs a command, and compares its output with the snapshot of this title.
async fn says(title: &str, line: &str) -> Message {
    let (code, output) = everlock(line, &[]).await;
    Message::check(title, &format!("{output}[exit code {code}]"))
}

/// The same for a job that tries once on these nodes. Further flags may follow the URLs.
async fn lock_says(title: &str, nodes: &str) -> Message {
    says(
        title,
        &format!("lock job --wait 0s --patience 0s --node-timeout 2s --node {nodes} -- true"),
    )
    .await
}

/// A running job that holds the lock `job`.
struct Job(ProcessUnderTest);

impl Job {
    async fn start(flags: &str, env: &[(&str, &str)]) -> Self {
        let line = format!("lock job {flags} -- sh -c");
        let arguments = [words(&line), vec!["echo started; exec sleep 600"]].concat();
        let mut process = ProcessUnderTest::spawn(BINARY, &arguments, env);
        process.wait_for_line(|line| line == "started", AFTER_THE_PAUSE).await;
        Self(process)
    }

    async fn on(nodes: &str) -> Self {
        Self::start(&format!("--node {nodes}"), &[]).await
    }

    /// Asserts that a client with these flags gets other locks, but not that of this job, which still has it.
    async fn excludes(&self, flags: &str, env: &[(&str, &str)]) {
        let (code, output) = everlock(&format!("lock other {flags} -- true"), env).await;
        assert_eq!(code, 0, "{flags}: {output}");
        let (code, output) = everlock(&format!("lock job --wait 0s {flags} -- true"), env).await;
        assert_eq!(code, 75, "{flags}: {output}");
        let process = format!("/sh/pid-{} ", self.0.pid());
        let is_shown =
            async || everlock(&format!("status job {flags}"), env).await.1.contains(&process);
        assert!(
            eventually(SOON, is_shown).await && !self.0.stderr().contains("SIGTERM"),
            "{}",
            self.0.stderr()
        );
    }

    async fn excludes_on(&self, nodes: &str) {
        self.excludes(&format!("--node {nodes}"), &[]).await;
    }
}
