//! Hazard: a full log pipe blocks requests.

use std::io::{BufRead as _, BufReader, pipe};
use std::process::Stdio;
use std::time::Duration;

use tokio::process::Command;
use tokio::task::JoinSet;

use crate::support::{BINARY, Client};

const CLIENTS: usize = 8;
/// Per client. The log lines of all requests exceed the pipe and the queue of 10,000 lines.
const REQUESTS: usize = 1_500;
/// Enough for a busy machine.
const WITHIN: Duration = Duration::from_mins(1);
const RELEASE: &str = r#"{"key":"k","uuid":"u"}"#;

#[tokio::test]
async fn a_full_log_pipe_does_not_block_requests() {
    let (log, stderr) = pipe().unwrap();
    let mut proxy = Command::new(BINARY)
        .args(["serve", "--dev", "--listen", "127.0.0.1:0"])
        .args(["--log-level", "debug"])
        .stderr(stderr)
        .stdout(Stdio::null())
        .kill_on_drop(true)
        .spawn()
        .unwrap();
    let mut log = BufReader::new(log);
    let addr = loop {
        let mut line = String::new();
        log.read_line(&mut line).unwrap();
        if let Some((_, rest)) = line.split_once("listen=") {
            break rest.split_whitespace().next().unwrap().parse().unwrap();
        }
    };
    let mut asking = JoinSet::new();
    for _ in 0..CLIENTS {
        asking.spawn(async move {
            let client = Client::new(addr);
            for _ in 0..REQUESTS {
                let answer = client.post("/lock/release", RELEASE);
                assert_eq!(answer.await.status, 404);
            }
        });
    }
    // A request that waited for the log would never get a response, and exceed the client's timeout.
    asking.join_all().await;
    // The log reports the lost lines when it is read again.
    let reading = tokio::task::spawn_blocking(move || {
        let mut lines = log.lines().map_while(Result::ok);
        lines.any(|line| line.contains("log lines were lost"))
    });
    assert!(tokio::time::timeout(WITHIN, reading).await.unwrap().unwrap());
    proxy.kill().await.unwrap();
}
