//! Hazard: a user follows the manual, and gets two holders, or a job that runs twice or not at all.

mod cache;
mod default_user;
mod events;
mod first_steps;
mod jobs;
mod periods;
mod short_pause;
mod shortening;

use everlock_testkit::{ProcessUnderTest, RedisServer, eventually};

use crate::support::{BINARY, SOON, run, words};

/// The flags of a nightly job that states its own times.
const JOB: &str = "--if-held skip --min-hold 1h --patience 4m";

/// Starts `everlock lock` with a shell script.
fn lock(key_and_flags: &str, script: &str) -> ProcessUnderTest {
    lock_with(BINARY, key_and_flags, script)
}

/// The same with this program.
fn lock_with(program: &str, key_and_flags: &str, script: &str) -> ProcessUnderTest {
    let line = format!("lock {key_and_flags} -- sh -c");
    ProcessUnderTest::spawn(program, &[words(&line), vec![script]].concat(), &[])
}

/// A command that runs until it is ended.
struct Holder {
    process: ProcessUnderTest,
    pid: String,
    token: u64,
}

impl Holder {
    async fn start(key_and_flags: &str) -> Self {
        Self::start_with(BINARY, key_and_flags).await
    }

    async fn start_with(program: &str, key_and_flags: &str) -> Self {
        let mut process =
            lock_with(program, key_and_flags, "echo running $$ $EVERLOCK_TOKEN; exec sleep 3600");
        let line = process.wait_for_line(|line| line.starts_with("running"), SOON).await;
        Self { process, pid: words(&line)[1].to_owned(), token: words(&line)[2].parse().unwrap() }
    }

    fn runs(&self) -> bool {
        crate::locks::runs(&self.pid)
    }

    #[track_caller]
    fn assert_running(&self) {
        assert!(self.runs(), "{}", self.process.output());
    }

    /// Starts a command that fails if it runs beside this one.
    fn rival(&self, key_and_flags: &str) -> ProcessUnderTest {
        lock(
            key_and_flags,
            &format!("if kill -0 {} 2>/dev/null; then echo two holders; exit 1; fi", self.pid),
        )
    }
}

/// Waits for the success of a command, which may follow a pause. Returns its standard output.
async fn finished(mut process: ProcessUnderTest) -> String {
    assert!(process.wait_exit(6 * SOON).await.success(), "{}", process.output());
    process.stdout()
}

/// Runs the program, and returns its output.
async fn succeeds(line: &str) -> String {
    let (status, output) = run(&words(line), &[]).await;
    assert!(status.success(), "{line}: {output}");
    output
}

async fn fails(line: &str) -> String {
    let (status, output) = run(&words(line), &[]).await;
    assert!(!status.success(), "{line}: {output}");
    output
}

#[track_caller]
fn assert_says(output: &str, part: &str) {
    assert!(output.contains(part), "{part:?} is not in: {output}");
}

/// Initialises a server with this time, without a pause. Returns its URL with `init`.
async fn initialised(url: &str, time: &str) -> String {
    let url = format!("{url}?init={time}");
    succeeds(&format!("cluster init --new --node {url}")).await;
    url
}

async fn replica_of(primary: &RedisServer) -> RedisServer {
    let replica = RedisServer::start();
    primary.command(&["CONFIG", "SET", "repl-diskless-sync-delay", "0"]);
    replica.command(&["REPLICAOF", "127.0.0.1", &primary.port().to_string()]);
    let is_up = async || {
        primary.info("slave0").is_some_and(|it| it.contains("state=online"))
            && replica.info("master_link_status").as_deref() == Some("up")
    };
    assert!(eventually(SOON, is_up).await);
    replica
}

/// A planned failover, after which the old primary is a replica.
async fn fail_over(primary: &RedisServer, replica: &RedisServer) {
    primary.command(&["FAILOVER"]);
    assert!(eventually(SOON, async || replica.info("role").as_deref() == Some("master")).await);
}

/// Evicts all keys that the policy allows.
pub(crate) fn evict(server: &RedisServer) {
    server.command(&["SET", "another application's", "", "EX", "100"]);
    server.command(&["CONFIG", "SET", "maxmemory", "1"]);
    server.command(&["PING"]);
    server.command(&["CONFIG", "SET", "maxmemory", "0"]);
}
