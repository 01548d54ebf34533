//! The API on a Unix socket, and the file of the socket.

use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _};
use std::os::unix::net::UnixListener;
use std::path::{Path, PathBuf};

use everlock_testkit::{ProcessUnderTest, Signal, TempDir, TlsFiles};
use tokio::net::UnixStream;

use crate::support::{BINARY, Local, SOON, Wire, post_h2, refused, run, words};

/// A path for a socket. The directory is deleted on drop.
fn socket() -> (TempDir, PathBuf) {
    let dir = TempDir::new("unix");
    let socket = dir.path().join("api.sock");
    (dir, socket)
}

fn at(socket: &Path) -> String {
    format!("unix:{}", socket.display())
}

async fn open(socket: &Path) -> Wire {
    Wire::over(UnixStream::connect(socket).await.unwrap())
}

/// Starts the program and waits until it listens on the socket.
async fn spawn(socket: &Path, more: &[&str]) -> ProcessUnderTest {
    let at = at(socket);
    let args = ["serve", "--dev", "--listen", &at];
    let mut process = ProcessUnderTest::spawn(BINARY, &[&args, more].concat(), &[]);
    let listens = |line: &str| line.contains("listening") && line.contains(&at);
    process.wait_for_line(listens, SOON).await;
    process
}

#[tokio::test]
async fn the_api_is_served_on_a_socket_and_an_address() {
    let (_dir, socket) = socket();
    let unix = at(&socket);
    let mut proxy = Local::start(&[("listen", &unix), ("listen", "127.0.0.1:0")]).await;
    let body = r#"{"key":"k","uuid":"u"}"#;
    let mut wire = open(&socket).await;
    wire.post("/lock/acquire", body).await;
    let answer = wire.read_until("fencingToken").await;
    assert!(answer.starts_with("HTTP/1.1 200 "), "{answer}");
    let other = proxy.client().try_acquire("k", "other").await;
    assert_eq!(other.status, 409, "it is the same lock");
    let stream = UnixStream::connect(&socket).await.unwrap();
    let (status, answer) = post_h2(stream, "/lock/release", body).await;
    assert_eq!(status, 200, "{answer}");
    let mode = std::fs::metadata(&socket).unwrap().permissions().mode();
    assert_eq!(mode & 0o777, 0o660, "{mode:o}");
    proxy.stop();
    assert!(proxy.ended().await);
    assert!(!socket.exists(), "the file is deleted");
}

#[tokio::test]
async fn limits_and_timeouts_apply_to_sockets_and_addresses() {
    let (_dir, socket) = socket();
    let unix = at(&socket);
    let flags = [("listen", unix.as_str()), ("max-connections", "2"), ("idle-timeout", "300ms")];
    let proxy = Local::start(&flags).await;
    for start in ["", "P", "PRI * HTTP/", "GET /healthz HTTP/1.1\r\nA: "] {
        let mut wires = [open(&socket).await, Wire::open(proxy.addr).await];
        for wire in &mut wires {
            wire.send(start).await;
        }
        for wire in &mut wires {
            wire.closed().await;
        }
    }
    // hyper refuses the version of HTTP/2 at once, unless the rest of its preface comes with it.
    let mut wire = open(&socket).await;
    wire.send("PRI * HTTP/2.0\r\n").await;
    assert!(wire.read_until("\r\n\r\n").await.starts_with("HTTP/1.1 400 "));
    wire.closed().await;
    let mut kept = Vec::new();
    let ask = "GET /healthz HTTP/1.1\r\nHost: x\r\n\r\n";
    for _ in 0..2 {
        let mut wire = open(&socket).await;
        wire.send(ask).await;
        wire.read_until("ok").await;
        kept.push(wire);
    }
    let mut third = open(&socket).await;
    third.send(ask).await;
    third.read_until("ok").await;
    let usage = "GET /usage HTTP/1.1\r\nHost: x\r\n\r\n";
    third.send(usage).await;
    let answer = third.read_until("too_many_requests").await;
    assert!(answer.starts_with("HTTP/1.1 429 "), "{answer}");
    drop(kept);
    // The third connection can now use all routes.
    let served = async {
        loop {
            third.send(usage).await;
            if third.read_until("}").await.contains("anonymous") {
                return;
            }
        }
    };
    tokio::time::timeout(SOON, served).await.unwrap();
}

#[tokio::test]
async fn only_the_socket_of_a_dead_process_is_replaced() {
    let (_dir, socket) = socket();
    let mut first = spawn(&socket, &["--socket-mode", "600"]).await;
    let mode = std::fs::metadata(&socket).unwrap().permissions().mode();
    assert_eq!(mode & 0o777, 0o600, "{mode:o}");
    let args = ["serve", "--dev", "--listen", &at(&socket)];
    let (status, output) = run(&args, &[]).await;
    assert_eq!(status.code(), Some(1), "{output}");
    assert!(output.contains("another process listens there"), "{output}");
    open(&socket).await;

    first.signal(Signal::KILL);
    first.wait_exit(SOON).await;
    assert!(socket.exists(), "a killed process leaves its socket");
    let mut second = spawn(&socket, &[]).await;
    open(&socket).await;

    // The proxy doesn't delete a socket that has replaced its own.
    std::fs::remove_file(&socket).unwrap();
    let _others = UnixListener::bind(&socket).unwrap();
    let inode = std::fs::metadata(&socket).unwrap().ino();
    second.signal(Signal::TERM);
    assert!(second.wait_exit(SOON).await.success());
    assert_eq!(std::fs::metadata(&socket).unwrap().ino(), inode);
}

#[tokio::test]
async fn a_regular_file_is_not_replaced() {
    let (_dir, socket) = socket();
    std::fs::write(&socket, "precious").unwrap();
    let args = ["serve", "--dev", "--listen", &at(&socket)];
    let (status, output) = run(&args, &[]).await;
    assert_eq!(status.code(), Some(1), "{output}");
    assert!(output.contains("a file that is not a socket"), "{output}");
    assert_eq!(std::fs::read(&socket).unwrap(), b"precious");
}

#[tokio::test]
async fn invalid_socket_settings_are_refused() {
    let long = format!("serve --dev --listen unix:/{}", "x".repeat(107));
    refused(&[
        ("serve --dev --listen unix:api.sock", "is not an absolute path"),
        ("serve --dev --listen unix:", "is not an absolute path"),
        (&long, "it takes up to 107 bytes"),
        ("serve --dev --listen unix:/a --listen unix:/a", "unix:/a is given twice"),
        ("serve --dev --socket-mode 680", "\"680\" is not a valid mode"),
        ("serve --dev --socket-mode 1777", "\"1777\" is not a valid mode"),
    ])
    .await;
}

#[tokio::test]
async fn all_commands_support_sockets_and_tls() {
    let ((_dir, socket), files) = (socket(), TlsFiles::make());
    let unix = at(&socket);
    let [certificate, key, ca] = [files.certificate(), files.key(), files.ca()]
        .map(|path| path.to_str().unwrap().to_owned());
    let flags = [("listen", unix.as_str()), ("tls-cert", &certificate), ("tls-key", &key)];
    let proxy = Local::start(&flags).await;
    let https = format!("https://localhost:{}", proxy.addr.port());
    for url in [&unix, &https] {
        let env = [("EVERLOCK_ENDPOINT", url.as_str()), ("EVERLOCK_PROXY_CA", &ca)];
        for (line, says) in [
            ("acquire k --uuid u", "uuid u"),
            ("extend k --uuid u --lease 1s", "extended"),
            ("release k --uuid u", "released"),
            ("lock k -- echo locked", "locked"),
        ] {
            let (status, output) = run(&words(line), &env).await;
            assert!(status.success(), "{url} {line}: {output}");
            assert!(output.contains(says), "{url} {line}: {output}");
        }
    }
    for (line, code, says) in [
        (format!("health --url {unix}"), 0, ""),
        (format!("health --url {unix}:/readyz"), 0, ""),
        (format!("health --url {unix}:/nowhere"), 1, "404"),
        ("health --url unix:/nowhere/x.sock".to_owned(), 1, "does not answer"),
        (format!("health --url {https} --ca {ca}"), 0, ""),
        (format!("health --url {https}/readyz --ca {ca}"), 0, ""),
        (format!("health --url {https}"), 1, "UnknownIssuer"),
        (format!("health --url {unix} --ca {ca}"), 2, "--ca"),
        (format!("health --url {https} --ca {key}"), 2, "no certificate"),
        (format!("tune --url {unix}"), 1, "404"),
    ] {
        let (status, output) = run(&words(&line), &[]).await;
        assert_eq!(status.code(), Some(code), "{line}: {output}");
        assert!(output.contains(says), "{line}: {output}");
    }
}

#[tokio::test]
async fn all_commands_refuse_invalid_addresses() {
    for bad in ["unix:relative.sock", "ftp://x", "http://user:s3cret@x", "x"] {
        refused(&[
            (&format!("acquire k --base-url {bad}"), "--base-url"),
            (&format!("health --url {bad}"), "--url"),
        ])
        .await;
    }
}
