//! Nodes whose certificates change while the proxy runs. `testing/docs/renewal` follows the runbook for that.

use std::fs::{read, write};

use everlock_testkit::{RedisCluster, TlsFiles, eventually};

use super::operate;
use crate::identity::Scratch;
use crate::identity::setup::{Holder, SECRET, guarded, issue};
use crate::support::{Proxy, SOON};

/// Waits until requests for a lock are refused with this message.
async fn until_told(holder: &Holder, message: &str) {
    let is_told = async || {
        let answer = holder.try_acquire("probe", "u").await;
        answer.status == 503 && answer.json.to_string().contains(message)
    };
    assert!(eventually(2 * SOON, is_told).await, "{:?}", holder.try_acquire("probe", "u").await);
}

#[tokio::test]
async fn errors_name_the_certificate_and_their_remedy_needs_no_restart() {
    let (files, new, expired) = (TlsFiles::make(), TlsFiles::make(), TlsFiles::expired());
    let nodes = RedisCluster::start_with(3, |_, server| {
        server.tls(&files.certificate(), &files.key(), &files.ca())
    });
    let renew = |new: &TlsFiles| {
        for file in [TlsFiles::certificate, TlsFiles::key] {
            write(file(&files), read(file(new)).unwrap()).unwrap();
        }
        let certificate = files.certificate().display().to_string();
        for server in nodes.servers() {
            assert_eq!(server.command(&["CONFIG", "SET", "tls-cert-file", &certificate]), "OK");
            server.command(&["CLIENT", "KILL", "TYPE", "normal"]);
        }
    };
    let trusted = Scratch::with(&read(files.ca()).unwrap(), "ca.crt");
    let (urls, flag) = (nodes.urls(), ["--node-ca", trusted.path()]);
    operate("init", &urls, &flag).await;
    let mut with_keys = guarded(&urls, SECRET, &flag).await.ready().await;
    let open = Proxy::over_urls(&urls, &flag).await.ready().await;
    let key = issue("acme", SECRET).await;
    let holders = [&with_keys, &open].map(|proxy| Holder::new(proxy.client(), &key));

    renew(&new);
    // The proxy with API keys refuses these first, once its list of the deleted ones is too old.
    until_told(&holders[0], "auth_unavailable").await;
    for holder in &holders {
        until_told(holder, "must add that authority to the file of the proxy's --node-ca").await;
    }
    let warns = |line: &str| line.contains("WARN") && line.contains("an unknown authority");
    with_keys.process.wait_for_line(warns, SOON).await;

    write(trusted.path(), [new.ca(), expired.ca()].map(|it| read(it).unwrap()).concat()).unwrap();
    for holder in &holders {
        let is_granted = async || holder.try_acquire("after", "u").await.status == 200;
        assert!(eventually(SOON, is_granted).await, "{:?}", holder.try_acquire("after", "u").await);
    }

    renew(&expired);
    until_told(&holders[0], "failed the TLS handshake with the proxy").await;
    let warns =
        |line: &str| line.contains("that is refused") && line.contains("renew the server's");
    with_keys.process.wait_for_line(warns, SOON).await;
}
