//! Servers that are announced by their IP addresses, with a certificate for the URL's host name only.

use everlock_testkit::{ClusterMode, Sentinels, TlsFiles};

use super::{PATIENT, operate};
use crate::support::{cluster, run};

async fn works_only_by_name(url: &str, files: &TlsFiles) {
    let (ca, other) = (files.ca(), TlsFiles::without_address());
    let (other_ca, by_name) = (other.ca(), [url.replace("127.0.0.1", "localhost")]);
    let trust = ["--node-ca", ca.to_str().unwrap()];
    for (urls, flags) in
        [(&[url.to_owned()], trust), (&by_name, ["--node-ca", other_ca.to_str().unwrap()])]
    {
        let (status, output) = cluster("init", urls, &flags).await;
        assert!(!status.success() && output.contains("certificate"), "{urls:?}: {output}");
    }
    operate("init", &by_name, &[&trust[..], &["--wait", "30s"]].concat()).await;
    let lock = [&["lock", "k", "--node", &by_name[0]][..], &trust, &PATIENT, &["--", "true"]];
    let (status, output) = run(&lock.concat(), &[]).await;
    assert!(status.success(), "{output}");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_primaries_of_a_redis_cluster_may_have_the_certificate_of_its_url() {
    let files = TlsFiles::without_address();
    let servers = ClusterMode::builder().tls(&files).start();
    works_only_by_name(&servers.url(), &files).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_primary_may_have_the_certificate_of_its_sentinels() {
    let files = TlsFiles::without_address();
    let servers = Sentinels::builder().replicas(0).tls(&files).start();
    works_only_by_name(&servers.url(), &files).await;
}
