//! Hazard: wrong certificates, or TLS on one side only, make clients hang.

use std::fs::read;

use everlock::NodeTls;
use everlock_testkit::TlsFiles;

use crate::support::prelude::*;

/// The faults of all nodes, which the client must report soon.
async fn reported(urls: Vec<String>, tls: NodeTls) -> Vec<Fault> {
    let started = Instant::now();
    let builder = Redlock::builder().node_urls(urls).node_tls(tls);
    let client = builder.connect().await.unwrap();
    assert_unavailable(&client.acquire("r", once()).await);
    let took = started.elapsed();
    assert!(took < 4 * SECOND, "{took:?}");
    let votes = client.readiness().await.nodes.into_iter();
    let fault = |(node, vote)| match vote {
        Vote::Failed(fault) => fault,
        other => panic!("{node} has no fault: {other}"),
    };
    votes.map(fault).collect()
}

#[tokio::test]
async fn nodes_with_a_trusted_certificate_work() {
    let files = TlsFiles::make();
    let cluster = with_tls(3, &files, "no");
    works(builder(&cluster).node_tls(trusting(&files)), &cluster).await;
}

#[tokio::test]
async fn the_client_shows_its_certificate() {
    let files = TlsFiles::make();
    let cluster = with_tls(3, &files, "yes");
    let (certificate, key) = (read(files.certificate()).unwrap(), read(files.key()).unwrap());
    let identity = trusting(&files).identity(certificate, key);
    works(builder(&cluster).node_tls(identity), &cluster).await;
    let without = reported(cluster.urls(), trusting(&files)).await;
    assert_eq!(without.len(), 3);
}

#[tokio::test]
async fn pem_files_may_be_saved_by_notepad_and_powershell() {
    let files = TlsFiles::make();
    let cluster = with_tls(1, &files, "yes");
    let marked = |path| format!("\u{feff}{}", std::fs::read_to_string(path).unwrap());
    let key: Vec<_> = marked(files.key()).encode_utf16().flat_map(u16::to_le_bytes).collect();
    let tls = NodeTls::default().ca(marked(files.ca())).identity(marked(files.certificate()), key);
    works(builder(&cluster).node_timeout(SLOW_STEP).node_tls(tls), &cluster).await;
}

#[tokio::test]
async fn a_certificate_of_another_authority_is_a_fault() {
    let (files, others) = (TlsFiles::make(), TlsFiles::make());
    let cluster = with_tls(3, &files, "no");
    for tls in [trusting(&others), NodeTls::default()] {
        for fault in reported(cluster.urls(), tls).await {
            let kinds = [FaultKind::Unreachable, FaultKind::Disconnected];
            assert!(kinds.contains(&fault.kind), "{fault:?}");
            assert!(fault.detail.contains("certificate"), "{fault}");
        }
    }
}

#[tokio::test]
async fn tls_on_one_side_only_is_a_fault() {
    let files = TlsFiles::make();
    let (plain, secure) = (RedisCluster::start(3), with_tls(3, &files, "no"));
    let changed = |cluster: &RedisCluster, from, to| -> Vec<_> {
        let urls = cluster.urls().into_iter();
        urls.map(|url| url.replace(from, to)).collect()
    };
    let secured = changed(&plain, "redis://", "rediss://");
    reported(secured, trusting(&files)).await;
    let unsecured = changed(&secure, "rediss://", "redis://");
    reported(unsecured, NodeTls::default()).await;
}

#[tokio::test]
async fn invalid_certificates_are_refused_before_connecting() {
    let (files, others) = (TlsFiles::make(), TlsFiles::make());
    let pem = |path| String::from_utf8(read(path).unwrap()).unwrap();
    let (certificate, key) = (pem(files.certificate()), pem(files.key()));
    let authority = |ca: &str| NodeTls::default().ca(ca);
    let mine = |certificate: &str, key: &str| trusting(&files).identity(certificate, key);
    let other_key = pem(others.key());
    for (tls, problem) in [
        (authority(""), "authority is no certificate"),
        (authority("no PEM"), "authority is no certificate"),
        (authority(&key), "authority is no certificate"),
        (authority(&pem(files.ca())[..200]), "authority is no certificate"),
        (mine("", &key), "client's certificate"),
        (mine(&certificate, ""), "client's key is no"),
        (mine(&certificate, &other_key), "not that of its certificate"),
    ] {
        // No server listens there, and the client does not connect.
        let builder = || Redlock::builder().node_urls(["rediss://127.0.0.1:1"]);
        let problems = builder().node_tls(tls.clone()).node_problems();
        let [found @ ConfigError::BadTls { .. }] = problems.as_slice() else {
            panic!("{problem}: {problems:?}");
        };
        assert!(found.to_string().contains(problem), "{found}");
        let refused = builder().node_tls(tls).connect().await.unwrap_err();
        assert_eq!(refused, *found);
    }
    let fine = Redlock::builder().node_tls(mine(&certificate, &key));
    assert_eq!(fine.node_problems(), []);
}

#[test]
fn all_invalid_urls_are_reported_without_their_passwords() {
    // The first URL and the last one are fine.
    let urls = "redis://:s3cret@a:1 http://user:s3cret@b redis://:s3cret@a:1/2 redis:// rediss://c#s3cret \
        redis://a:notaport redis://d/notadb s3cret unix:///run/redis.sock";
    let problems = Redlock::builder().node_urls(urls.split(' ')).node_problems();
    let problems: Vec<_> = problems.iter().map(ToString::to_string).collect();
    assert_eq!(problems.len(), 7, "{problems:?}");
    for (number, text) in (2..).zip(&problems) {
        let text = text.strip_prefix(&format!("node {number}: "));
        let text = text.unwrap_or_else(|| panic!("node {number}: {problems:?}"));
        let known = match number {
            3 => vec!["the same server as node 1"],
            7 => vec!["the URL's database is no number"],
            _ => vec!["not the URL of a Redis server", "percent-encoded"],
        };
        assert!(known.iter().any(|part| text.contains(part)), "{text}");
        assert!(!text.contains("s3cret"), "{text}");
    }
}
