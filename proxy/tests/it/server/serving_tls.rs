//! The API over TLS, client certificates, and certificates that change at run time.

use std::path::{Path, PathBuf};
use std::sync::Mutex;
use std::time::Duration;

use everlock_testkit::{Signal, TlsFiles, eventually};
use rustls::HandshakeKind;

use crate::support::{Client, Local, Proxy, SOON, TlsClient, Wire, refused, timed};

const ACQUIRE: &str = r#"{"key":"k","uuid":"u"}"#;

fn text(path: &Path) -> &str {
    path.to_str().unwrap()
}

/// Starts a proxy with these files in this process.
async fn serving(files: &TlsFiles, more: &[(&str, &str)]) -> Local {
    let (certificate, key) = (files.certificate(), files.key());
    let flags = [("tls-cert", text(&certificate)), ("tls-key", text(&key))];
    Local::start(&[&flags, more].concat()).await
}

/// The flags for these files.
fn tls_flags(files: &TlsFiles) -> String {
    let (certificate, key) = (files.certificate(), files.key());
    format!("--tls-cert {} --tls-key {}", text(&certificate), text(&key))
}

/// Replaces the files with others.
fn replace(files: &TlsFiles, others: &TlsFiles) {
    put(&others.certificate(), &files.certificate());
    put(&others.key(), &files.key());
}

fn put(from: &Path, to: &PathBuf) {
    std::fs::copy(from, to).unwrap();
}

#[tokio::test]
async fn tls_1_2_and_1_3_work_with_and_without_a_server_name() {
    let files = TlsFiles::make();
    let proxy = serving(&files, &[]).await;
    for version in [&rustls::version::TLS12, &rustls::version::TLS13] {
        for nameless in [false, true] {
            let mut client = TlsClient::of_version(&files.ca(), version);
            if nameless {
                client = client.nameless();
            }
            let mut wire = client.connect(proxy.addr).await.unwrap().wire();
            wire.post("/lock/acquire", ACQUIRE).await;
            let answer = wire.read_until("fencingToken").await;
            assert!(answer.starts_with("HTTP/1.1 200 "), "{answer}");
            wire.post("/lock/release", ACQUIRE).await;
            wire.read_until(r#""released":true"#).await;
            wire.send("GET /readyz HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n").await;
            // Fails if the server doesn't close the TLS session.
            let answer = wire.read_to_end().await;
            assert!(answer.starts_with("HTTP/1.1 200 "), "{answer}");
        }
    }
}

#[tokio::test]
async fn http2_is_negotiated_in_the_handshake() {
    let files = TlsFiles::make();
    let proxy = serving(&files, &[]).await;
    let client = |protocols: &[&str]| TlsClient::new(&[&files.ca()]).alpn(protocols);
    let both = client(&["h2", "http/1.1"]).connect(proxy.addr).await.unwrap();
    assert_eq!(both.alpn.as_deref(), Some(&b"h2"[..]));
    let (status, answer) = both.post_h2("/lock/acquire", ACQUIRE).await;
    assert_eq!(status, 200, "{answer}");
    let old = client(&["http/1.1"]).connect(proxy.addr).await.unwrap();
    assert_eq!(old.alpn.as_deref(), Some(&b"http/1.1"[..]));
    let mut wire = old.wire();
    wire.post("/lock/release", ACQUIRE).await;
    wire.read_until(r#""released":true"#).await;
    let none = client(&[]).connect(proxy.addr).await.unwrap();
    assert_eq!(none.alpn, None);
    let (status, _) = none.post_h2("/lock/acquire", ACQUIRE).await;
    assert_eq!(status, 200, "HTTP/2 works without ALPN, too");
    let other = client(&["spdy/3"]).connect(proxy.addr).await;
    assert!(other.is_err(), "there is no common protocol");
}

#[tokio::test]
async fn clients_need_only_the_root_of_a_chain() {
    let files = TlsFiles::chained();
    let proxy = serving(&files, &[]).await;
    assert!(TlsClient::new(&[&files.ca()]).is_served(proxy.addr).await);
    let strangers = TlsFiles::make();
    let stranger = TlsClient::new(&[&strangers.ca()]);
    assert!(!stranger.is_served(proxy.addr).await, "another authority");
}

#[tokio::test]
async fn new_connections_get_a_new_certificate_and_old_ones_continue() {
    let (files, others) = (TlsFiles::make(), TlsFiles::make());
    let (old_ca, new_ca) = (files.ca(), others.ca());
    let proxy = serving(&files, &[]).await;
    let client = TlsClient::new(&[&old_ca, &new_ca]);
    let first = client.connect(proxy.addr).await.unwrap();
    let old = first.shown.clone();
    let mut kept = first.wire();
    let ask = "GET /healthz HTTP/1.1\r\nHost: x\r\n\r\n";
    kept.send(ask).await;
    kept.read_until("ok").await;
    let again = client.connect(proxy.addr).await.unwrap();
    assert_eq!(again.kind, HandshakeKind::Resumed, "sessions are resumed");

    // A new certificate isn't used without its key, even after the next check of the files.
    put(&others.certificate(), &files.certificate());
    tokio::time::sleep(Duration::from_secs(5)).await;
    let meanwhile = client.connect(proxy.addr).await.unwrap();
    assert_eq!(meanwhile.shown, old);
    put(&others.key(), &files.key());
    let new = Mutex::new(None);
    let shown = eventually(SOON, || async {
        let wire = client.connect(proxy.addr).await.unwrap();
        let is_new = wire.shown != old;
        *new.lock().unwrap() = is_new.then_some(wire);
        is_new
    });
    assert!(shown.await, "the new certificate is used");
    let new = new.into_inner().unwrap().unwrap();
    assert_ne!(new.kind, HandshakeKind::Resumed, "old sessions are not resumed");
    assert!(TlsClient::new(&[&new_ca]).is_served(proxy.addr).await);
    kept.send(ask).await;
    kept.read_until("ok").await;
}

#[tokio::test]
async fn invalid_files_are_logged_and_not_used() {
    let (files, others) = (TlsFiles::make(), TlsFiles::make());
    let (certificate, key, ca) = (files.certificate(), files.key(), files.ca());
    let mut proxy = Proxy::dev(&tls_flags(&files), &[]).await;
    let client = TlsClient::new(&[&ca]);
    let cut_chain = std::fs::read_to_string(&certificate).unwrap() + "-----BEG";
    let spoil: [(&dyn Fn(), &str); 5] = [
        (&|| std::fs::write(&certificate, &cut_chain).unwrap(), "--tls-cert: it ends within"),
        (&|| put(&others.key(), &key), "--tls-key: is not the key"),
        (&|| std::fs::write(&key, "").unwrap(), "--tls-key: it contains no private key"),
        (
            &|| std::fs::write(&certificate, "-----BEGIN").unwrap(),
            "--tls-cert: it contains no certificate",
        ),
        (&|| std::fs::remove_file(&certificate).unwrap(), "can't be read"),
    ];
    for (spoil, problem) in spoil {
        spoil();
        proxy.process.signal(Signal::HUP);
        let says = |line: &str| line.contains("is not used") && line.contains(problem);
        proxy.process.wait_for_line(says, SOON).await;
        assert!(client.is_served(proxy.addr).await, "{problem}");
    }
    let log = proxy.process.output();
    assert!(!log.contains("PRIVATE") && !log.contains("was reloaded"), "{log}");
    replace(&files, &others);
    proxy.process.signal(Signal::HUP);
    let says = |line: &str| line.contains("was reloaded");
    proxy.process.wait_for_line(says, SOON).await;
    assert!(TlsClient::new(&[&others.ca()]).is_served(proxy.addr).await);
    assert!(!client.is_served(proxy.addr).await);
    proxy.process.signal(Signal::TERM);
    assert!(proxy.process.wait_exit(SOON).await.success());
}

#[tokio::test]
async fn the_expiry_is_logged_and_an_expired_certificate_replaces_no_valid_one() {
    // A new certificate of these tests is valid for one day.
    let (files, expired) = (TlsFiles::make(), TlsFiles::expired());
    // In its first second, a whole day is left. The proxy would warn again when that has changed.
    tokio::time::sleep(std::time::Duration::from_secs(1)).await;
    let mut proxy = Proxy::dev(&tls_flags(&files), &[]).await;
    proxy.process.wait_for_line(|line| line.contains("expires soon"), SOON).await;
    replace(&files, &expired);
    proxy.process.signal(Signal::HUP);
    let says = |line: &str| line.contains("is not used: --tls-cert: it has expired");
    proxy.process.wait_for_line(says, SOON).await;
    assert!(TlsClient::new(&[&files.ca()]).is_served(proxy.addr).await);
    assert_eq!(proxy.process.output().matches("expires soon").count(), 1);
    let mut proxy = Proxy::dev(&tls_flags(&expired), &[]).await;
    let says = |line: &str| line.contains("ERROR") && line.contains("has expired");
    proxy.process.wait_for_line(says, SOON).await;
}

#[tokio::test]
async fn invalid_files_are_refused_at_the_start() {
    let (files, others) = (TlsFiles::make(), TlsFiles::make());
    let [certificate, key, foreign] =
        [files.certificate(), files.key(), others.key()].map(|path| text(&path).to_owned());
    let valid = tls_flags(&files);
    for (flags, problem) in [
        (format!("--tls-cert {certificate}"), "flag --tls-cert: needs --tls-key"),
        (format!("--tls-key {key}"), "flag --tls-key: needs --tls-cert"),
        (
            format!("--tls-client-ca {certificate}"),
            "flag --tls-client-ca: has no effect without --tls-cert and --tls-key",
        ),
        (
            format!("--tls-cert {certificate} --tls-key {foreign}"),
            "flag --tls-key: is not the key of the first certificate of --tls-cert",
        ),
        (
            format!("--tls-cert {key} --tls-key {key}"),
            "flag --tls-cert: it contains no certificate in PEM",
        ),
        (
            format!("--tls-cert {certificate} --tls-key /nowhere/key.pem"),
            "flag --tls-key: /nowhere/key.pem can't be read",
        ),
        (
            format!("{valid} --tls-client-ca {key}"),
            "flag --tls-client-ca: it contains no certificate in PEM",
        ),
        (
            format!("{valid} --listen unix:/tmp/x.sock"),
            "flag --tls-cert: has no effect: Unix sockets speak plain HTTP",
        ),
    ] {
        let output = refused(&[(&format!("serve --dev {flags}"), problem)]).await;
        assert_eq!(output.lines().count(), 1, "one problem: {output}");
    }
}

#[tokio::test]
async fn clients_without_a_valid_certificate_are_refused() {
    let (files, clients, strangers) = (TlsFiles::make(), TlsFiles::make(), TlsFiles::make());
    let authority = clients.ca();
    let proxy = serving(&files, &[("tls-client-ca", text(&authority))]).await;
    let ca = files.ca();
    let none = TlsClient::new(&[&ca]);
    assert!(!none.is_served(proxy.addr).await, "no certificate");
    let wrong = TlsClient::with_identity(&ca, &strangers.certificate(), &strangers.key());
    assert!(!wrong.is_served(proxy.addr).await, "a foreign certificate");
    let expired = TlsFiles::expired();
    let late = TlsClient::with_identity(&ca, &expired.certificate(), &expired.key());
    // This proxy trusts the authority, so only the expiry is a reason to refuse the certificate.
    let trusting = serving(&files, &[("tls-client-ca", text(&expired.ca()))]).await;
    assert!(!late.is_served(trusting.addr).await, "an expired one");
    let right = TlsClient::with_identity(&ca, &clients.certificate(), &clients.key());
    assert!(right.is_served(proxy.addr).await);
    assert!(right.is_served(proxy.addr).await, "a resumed session");
}

#[tokio::test]
async fn plain_http_gets_an_error_that_names_https() {
    let files = TlsFiles::make();
    let proxy = serving(&files, &[]).await;
    let answer = Client::new(proxy.addr).post("/lock/acquire", ACQUIRE).await;
    assert_eq!(answer.status, 400);
    assert!(answer.message().contains("https://"), "{answer:?}");
    let mut noise = Wire::open(proxy.addr).await;
    noise.send([0, 1, 2, 3]).await;
    noise.ended().await;
}

#[tokio::test]
async fn incomplete_handshakes_time_out_and_delay_no_other_client() {
    let files = TlsFiles::make();
    let proxy = serving(&files, &[]).await;
    let mut slow = Vec::new();
    for number in 0..60 {
        let mut wire = Wire::open(proxy.addr).await;
        // Half of the connections send the start of a long record, the others nothing.
        if number % 2 == 0 {
            wire.send([22, 3, 1, 16, 0, 1]).await;
        }
        slow.push(wire);
    }
    let client = TlsClient::new(&[&files.ca()]);
    let (served, took) = timed(client.is_served(proxy.addr)).await;
    assert!(served && took < Duration::from_secs(9), "{took:?}");
    let ((), took) = timed(async {
        for wire in &mut slow {
            wire.closed().await;
        }
    })
    .await;
    assert!(took > Duration::from_secs(1), "the timeout was not reached: {took:?}");
}
