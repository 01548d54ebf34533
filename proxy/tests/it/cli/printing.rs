//! Hazard: a command can't write its output, and panics or leaves an unknown lock behind.

use std::fs::File;
use std::process::{Command, Stdio};

use everlock_testkit::{TempDir, eventually};

use crate::support::{BINARY, Proxy, SOON};

/// Runs a command. Returns its exit code and standard error.
fn run_into(stdout: Stdio, args: &[&str], env: &[(&str, &str)]) -> (Option<i32>, String) {
    let output = Command::new(BINARY)
        .args(args)
        .envs(env.iter().copied())
        .stdin(Stdio::null())
        .stdout(stdout)
        .stderr(Stdio::piped())
        .output()
        .unwrap();
    let stderr = String::from_utf8(output.stderr).unwrap();
    assert!(!stderr.contains("panicked"), "{args:?}: {stderr}");
    (output.status.code(), stderr)
}

/// A pipe whose reader is closed.
fn closed() -> Stdio {
    let (reader, writer) = std::io::pipe().unwrap();
    drop(reader);
    writer.into()
}

async fn proxy() -> (Proxy, String) {
    let proxy = Proxy::spawn(&["serve", "--dev", "--listen", "127.0.0.1:0"], &[]).await;
    let url = format!("http://{}", proxy.addr);
    (proxy, url)
}

#[tokio::test]
async fn a_lock_is_released_if_its_uuid_cannot_be_printed() {
    let (proxy, url) = proxy().await;
    for flags in [&[][..], &["--json"]] {
        let args = [&["acquire", "k", "--base-url", &url], flags].concat();
        for stdout in [closed(), File::create("/dev/full").unwrap().into()] {
            let (code, stderr) = run_into(stdout, &args, &[]);
            assert_eq!(code, Some(1), "{stderr}");
            assert!(stderr.contains("the lock was released"), "{stderr}");
            let client = proxy.client();
            assert_eq!(client.try_acquire("k", "other").await.status, 200);
            assert_eq!(client.release("k", "other").await.status, 200);
        }
    }
}

#[tokio::test]
async fn a_closed_pipe_is_no_error_for_repeatable_output() {
    let (proxy, url) = proxy().await;
    assert_eq!(proxy.client().try_acquire("k", "u").await.status, 200);
    let at = ["--base-url", &url];
    for (args, code) in [
        (&["extend", "k", "--uuid", "u", "--lease", "1s", at[0], at[1]][..], 0),
        (&["release", "k", "--uuid", "u", at[0], at[1]], 0),
        (&["release", "k", "--uuid", "u", "--json", at[0], at[1]], 76),
        (&["cluster", "status", "--node", "redis://127.0.0.1:1"], 1),
        (&["openapi"], 0),
        (&["completions", "bash"], 0),
        (&["man"], 0),
        (&["--help"], 0),
        (&["lock", "--help"], 0),
        (&["--version"], 0),
    ] {
        let (found, stderr) = run_into(closed(), args, &[]);
        assert_eq!(found, Some(code), "{args:?}: {stderr}");
    }
    let secrets = [("EVERLOCK_API_KEY_SECRETS", "0123456789abcdef0123456789abcdef")];
    run_into(closed(), &["keys", "issue", "--identity", "acme"], &secrets);
}

#[tokio::test]
async fn closed_pipes_do_not_stop_the_service() {
    let (_proxy, url) = proxy().await;
    let mut release = Command::new(BINARY);
    release.args(["release", "k", "--uuid", "u", "--base-url", &url]);
    let status = release.stdout(closed()).stderr(closed()).status().unwrap();
    assert_eq!(status.code(), Some(76));
    let folder = TempDir::new("printing");
    let mut serve = Command::new(BINARY);
    let listen = format!("unix:{}/api.sock", folder.path().display());
    serve.args(["serve", "--dev", "--listen", &listen]);
    let mut serve = serve.stdout(closed()).stderr(closed()).spawn().unwrap();
    let served = eventually(SOON, || {
        let health = run_into(closed(), &["health", "--url", &listen], &[]);
        async move { health.0 == Some(0) }
    });
    assert!(served.await);
    serve.kill().unwrap();
    serve.wait().unwrap();
}
