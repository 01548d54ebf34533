//! An error about a certificate names its real cause, and its remedy works.

use std::path::Path;
use std::process::Command;

use everlock_testkit::{RedisCluster, TempDir, TlsFiles};

use crate::support::{Proxy, refused, run, words};

const NEW_KEY: &str = "-newkey ec -pkeyopt ec_paramgen_curve:prime256v1 -nodes -subj /CN=localhost";

/// A folder with the files `crt` and `key`, from `openssl req -x509` with these options.
fn self_signed(options: &str) -> TempDir {
    let dir = TempDir::new("self-signed");
    let line = format!("req -x509 {NEW_KEY} -keyout key -out crt {options}");
    let made = Command::new("openssl").args(words(&line)).current_dir(dir.path()).output().unwrap();
    assert!(made.status.success(), "{made:?}");
    dir
}

/// Whether a node and a proxy with this certificate grant a lock, and the output of each command.
async fn locks(certificate: &Path, key: &Path, ca: &Path) -> Vec<(bool, String)> {
    let nodes = RedisCluster::start_with(1, |_, server| {
        server.tls(certificate, key, ca).config("tls-auth-clients", "no")
    });
    let [certificate, key, ca] = [certificate, key, ca].map(Path::display);
    let proxy = Proxy::dev(&format!("--tls-cert {certificate} --tls-key {key}"), &[]).await;
    let mut results = Vec::new();
    for way in [
        format!("--node {}?init=test&ssl_ca_certs={ca} --node-timeout 5s", nodes[0].url()),
        format!("--base-url https://{} --proxy-ca {ca}", proxy.addr),
    ] {
        let line = format!("lock k {way} --patience 0s -- true").replace("127.0.0.1", "localhost");
        let (status, output) = run(&words(&line), &[]).await;
        results.push((status.success(), output));
    }
    results
}

async fn locks_with_self_signed(options: &str) -> Vec<(bool, String)> {
    let dir = self_signed(options);
    let [certificate, key] = ["crt", "key"].map(|name| dir.path().join(name));
    locks(&certificate, &key, &certificate).await
}

#[tokio::test]
async fn the_options_in_the_error_make_a_certificate_that_works() {
    for (options, cause) in [
        ("-addext basicConstraints=CA:TRUE", "is marked as an authority"),
        ("-addext basicConstraints=CA:FALSE", "has no subjectAltName"),
    ] {
        let results = locks_with_self_signed(options).await;
        assert!(results.iter().all(|(works, said)| !works && said.contains(cause)), "{results:?}");
        let advised = results[0].1.split('`').find(|it| it.starts_with("-addext")).unwrap();
        let results = locks_with_self_signed(&advised.replace("HOST", "localhost")).await;
        assert!(results.iter().all(|(works, _)| *works), "{results:?}");
    }
}

#[tokio::test]
async fn a_certificate_that_has_expired_is_not_blamed_on_its_authority() {
    let files = TlsFiles::expired();
    for (works, said) in locks(&files.certificate(), &files.key(), &files.ca()).await {
        assert!(!works && said.contains("renew the server's certificate"), "{said}");
    }
}

#[tokio::test]
async fn a_certificate_of_version_1_is_not_blamed_on_its_key() {
    // OpenSSL 3.2 and later make that version only on request.
    let help = Command::new("openssl").args(["req", "-help"]).output().unwrap();
    let has_option =
        String::from_utf8_lossy(&[help.stdout, help.stderr].concat()).contains("-x509v1");
    let dir =
        self_signed(if has_option { "-config /dev/null -x509v1" } else { "-config /dev/null" });
    let dir = dir.path().display();
    let node = "cluster status --node rediss://127.0.0.1:1";
    let proxy = "serve --dev --listen 127.0.0.1:0";
    refused(&[
        (&format!("{proxy} --tls-cert {dir}/crt --tls-key {dir}/key"), "version 1"),
        (&format!("{node} --node-cert {dir}/crt --node-key {dir}/key"), "version 3"),
    ])
    .await;
}
