//! Nodes whose certificates change while the proxy runs. `testing/docs/renewal` follows the runbook for that.

use std::fs::{read, remove_file, write};
use std::path::Path;

use everlock_testkit::{RedisCluster, TempDir, TlsFiles, eventually};
use serde_json::json;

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

/// Renews the authority in `trusted`, which this variable names, while a lock is held.
async fn follows(variable: (&str, &Path), trusted: &Path, withdraw: impl Fn(&TlsFiles)) {
    let (files, new) = (TlsFiles::make(), TlsFiles::make());
    let nodes = RedisCluster::start_with(1, |_, server| {
        server.tls(&files.certificate(), &files.key(), &files.ca()).config("tls-auth-clients", "no")
    });
    let reconnect = || nodes[0].command(&["CLIENT", "KILL", "TYPE", "normal"]);
    let [old_ca, new_ca] = [files.ca(), new.ca()].map(|it| read(it).unwrap());
    write(trusted, &old_ca).unwrap();
    let (urls, place) = (nodes.urls(), variable.1.to_str().unwrap());
    operate("init", &urls, &["--node-ca", trusted.to_str().unwrap()]).await;
    let mut env = vec![("EVERLOCK_NODES", &*urls[0]), ("SSL_CERT_FILE", ""), ("SSL_CERT_DIR", "")];
    env.retain(|(name, _)| *name != variable.0);
    env.push((variable.0, place));
    let mut proxy = Proxy::spawn(&["serve", "--listen", "127.0.0.1:0"], &env).await.ready().await;
    let client = proxy.client();
    let lock = json!({"key": "k", "uuid": "u", "lease": 120_000, "wait": 10_000});
    assert_eq!(client.acquire(lock).await.status, 200);
    let renewal = json!({"key": "k", "uuid": "u", "lease": 120_000});
    let extend = async || client.post("/lock/extend", renewal.to_string()).await;
    let keeps_its_lock = async || {
        let is_extended = eventually(SOON, async || extend().await.status == 200).await;
        assert!(is_extended, "{:?}", extend().await);
    };

    write(trusted, [&old_ca[..], &new_ca].concat()).unwrap();
    for file in [TlsFiles::certificate, TlsFiles::key] {
        write(file(&files), read(file(&new)).unwrap()).unwrap();
    }
    let certificate = files.certificate().display().to_string();
    assert_eq!(nodes[0].command(&["CONFIG", "SET", "tls-cert-file", &certificate]), "OK");
    reconnect();
    keeps_its_lock().await;

    write(trusted, [&old_ca[..], &new_ca[..new_ca.len() / 2]].concat()).unwrap();
    reconnect();
    keeps_its_lock().await;
    let warns = |line: &str| line.contains(place) && line.contains("last good ones stay in use");
    proxy.process.wait_for_line(warns, SOON).await;

    withdraw(&files);
    reconnect();
    let remedy = format!("add that authority to {place}, which needs no restart");
    let is_refused = async || extend().await.status == 503;
    assert!(eventually(SOON, is_refused).await);
    proxy.process.wait_for_line(|line| line.contains(&remedy), SOON).await;
    write(trusted, &new_ca).unwrap();
    keeps_its_lock().await;
}

#[tokio::test]
async fn the_authorities_in_ssl_cert_file_are_followed() {
    let folder = TempDir::new("authorities");
    let file = folder.path().join("ca.crt");
    let withdraw = |old: &TlsFiles| write(&file, read(old.ca()).unwrap()).unwrap();
    follows(("SSL_CERT_FILE", &file), &file, withdraw).await;
}

#[tokio::test]
async fn the_authorities_in_ssl_cert_dir_are_followed() {
    let folder = TempDir::new("authorities");
    let file = folder.path().join("ca.crt");
    follows(("SSL_CERT_DIR", folder.path()), &file, |_| remove_file(&file).unwrap()).await;
}
