//! The command lines and settings of every release work with today's program.
//!
//! `tests/command_lines/RELEASE.txt` has the commands of a release's documentation and deployment files, with
//! the addresses of local servers. `sh` runs each line in a temporary directory, and it must succeed. A line
//! that ends with `&` starts a proxy in place of the last one, and sets `$PROXY` and `$ADMIN`.
//! `RELEASE.toml` is the file `everlock.toml` there. The files of a release never change.

use std::collections::BTreeMap;
use std::path::Path;

use everlock_testkit::{
    FakePolar, PolarLicence, ProcessUnderTest, RedisCluster, TempDir, TlsFiles,
};

use crate::admin::admin_of;
use crate::support::{BINARY, Proxy, SOON, node_flags};

const LICENCE_KEY: &str = "LICENCE-0123456789abcdef0123456789abcdef";

#[tokio::test]
async fn those_of_b389d16_work() {
    replay("b389d16").await;
}

#[tokio::test]
async fn those_of_bc491ef_work() {
    replay("bc491ef").await;
}

#[tokio::test]
async fn those_of_5d5406dc_work() {
    replay("5d5406dc").await;
}

#[tokio::test]
async fn those_of_599c39fc_work() {
    replay("599c39fc").await;
}

#[tokio::test]
async fn those_of_29ca1033_work() {
    replay("29ca1033").await;
}

#[tokio::test]
async fn those_of_9f631794_work() {
    replay("9f631794").await;
}

#[tokio::test]
async fn those_of_cbba1c53_work() {
    replay("cbba1c53").await;
}

#[tokio::test]
async fn those_of_bebad139_work() {
    replay("bebad139").await;
}

async fn replay(release: &str) {
    let fixture = |extension: &str| {
        let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/command_lines");
        std::fs::read_to_string(folder.join(release).with_extension(extension)).unwrap()
    };
    let (nodes, polar) = (RedisCluster::start(3), FakePolar::start([licence()]).await);
    let (dir, tls, urls) = (TempDir::new("commands"), TlsFiles::make(), nodes.urls());
    let settings = fixture("toml").replace("[\"$NODES\"]", &format!("{urls:?}"));
    std::fs::write(dir.path().join("everlock.toml"), settings).unwrap();
    std::os::unix::fs::symlink(BINARY, dir.path().join("everlock")).unwrap();
    for (from, name) in [
        (tls.ca(), "ca.pem"),
        (tls.certificate(), "chain.pem"),
        (tls.key(), "key.pem"),
        (polar.ca(), "polar.pem"),
    ] {
        std::fs::copy(from, dir.path().join(name)).unwrap();
    }
    let mut env = BTreeMap::from([
        ("DIR", dir.path().display().to_string()),
        ("PATH", format!("{}:{}", dir.path().display(), std::env::var("PATH").unwrap())),
        ("NODES", node_flags(&urls).join(" ")),
        ("URLS", urls.join(",")),
        ("POLAR_URL", polar.url()),
        ("POLAR_ORGANISATION", FakePolar::ORGANISATION.to_owned()),
        ("POLAR_TOKEN", FakePolar::TOKEN.to_owned()),
        ("POLAR_BENEFIT", FakePolar::BENEFIT.to_owned()),
        ("LICENCE_KEY", LICENCE_KEY.to_owned()),
    ]);
    let commands = fixture("txt").replace("\\\n", "");
    let mut proxy = None;
    for line in commands.lines().filter(|line| !line.is_empty() && !line.starts_with('#')) {
        let Some(serve) = line.strip_suffix('&') else {
            let mut process = shell(line, &env);
            let status = process.wait_exit(SOON).await;
            assert!(status.success(), "{line}\n{}", process.output());
            continue;
        };
        drop(proxy.take());
        let process = shell(&format!("exec env {serve}"), &env);
        let started = proxy.insert(Proxy::listening(process).await);
        if started.process.stderr().contains("the admin listener is open") {
            env.insert("ADMIN", admin_of(started).await.to_string());
        }
        env.insert("PROXY", started.addr.to_string());
        // This replaces the default address.
        env.insert("EVERMIND_BASE_URL", format!("http://{}", started.addr));
    }
    assert!(proxy.is_some(), "no line starts a proxy");
}

fn shell(line: &str, env: &BTreeMap<&str, String>) -> ProcessUnderTest {
    let env: Vec<_> = env.iter().map(|(name, value)| (*name, &**value)).collect();
    ProcessUnderTest::spawn("sh", &["-c", &format!("cd \"$DIR\" || exit; {line}")], &env)
}

fn licence() -> PolarLicence {
    PolarLicence {
        key: LICENCE_KEY.to_owned(),
        id: "7c0d4f0e-3a52-4f6b-9d1c-5e8a2b6f4c11".to_owned(),
        customer_id: "2b9e6c1a-8d47-4e3f-a5b0-1f7c3d9e8a22".to_owned(),
        benefit_id: FakePolar::BENEFIT.to_owned(),
        status: "granted".to_owned(),
        limit_usage: None,
        usage: 0,
        expires_at: None,
    }
}
