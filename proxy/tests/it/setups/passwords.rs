//! A password of the nodes that changes while the proxy runs.

use std::time::Duration;

use everlock_testkit::{RedisCluster, eventually};
use serde_json::json;

use super::operate;
use crate::identity::Scratch;
use crate::identity::setup::{Holder, SECRET, SECRETS_ENV, guarded, issue};
use crate::support::{SOON, refused, run};

#[tokio::test]
async fn locks_and_api_keys_follow_the_password_file() {
    let nodes = RedisCluster::start_with(3, |_, server| {
        server.acl_user("everlock", "s3cret", "~* &* +@all")
    });
    let servers = nodes.servers().iter();
    let urls: Vec<_> =
        servers.map(|server| server.url_as("everlock", "x").replace(":x@", "@")).collect();
    let file = Scratch::with("\u{feff}s3cret\r\n", "password");
    let flag = ["--node-password-file", file.path()];
    operate("init", &urls, &flag).await;
    let proxy = guarded(&urls, SECRET, &flag).await.ready().await;
    let (key, other) = (issue("acme", SECRET).await, issue("acme", SECRET).await);
    let holder = Holder::new(proxy.client(), &key);
    assert_eq!(holder.try_acquire("before", "u").await.status, 200);

    std::fs::write(file.path(), "s3cret2\n").unwrap();
    for server in nodes.servers() {
        server.command(&["ACL", "SETUSER", "everlock", ">s3cret2", "<s3cret"]);
        server.command(&["CLIENT", "KILL", "USER", "everlock"]);
    }
    let list = urls.join(" ");
    let env = [
        ("EVERLOCK_NODES", &*list),
        ("EVERLOCK_NODE_PASSWORD_FILE", file.path()),
        (SECRETS_ENV, SECRET),
    ];
    let (status, output) = run(&["keys", "revoke", &other], &env).await;
    assert!(status.success(), "{output}");
    Holder::new(proxy.client(), &other).until_refused(401).await;
    assert!(
        eventually(SOON, || async { holder.try_acquire("after", "u").await.status == 200 }).await
    );
    assert!(!proxy.process.output().contains("s3cret"));
    let line = format!("serve --node {} --node-password-file {}.missing", urls[0], file.path());
    refused(&[(&line, "flag --node-password-file: the nodes' password file")]).await;
}

/// The commands of the runbook that change a running server, without `redis-cli` and quotes.
fn runbook() -> Vec<Vec<&'static str>> {
    let page = include_str!("../../../../docs/guides/maintenance.md");
    let section =
        page.split("\n## ").find(|it| it.starts_with("Changing the Redis password")).unwrap();
    let commands = section.split('`').filter_map(|code| code.strip_prefix("redis-cli "));
    let commands = commands.filter(|command| command.contains("everlock"));
    commands
        .map(|command| command.split(' ').map(|word| word.trim_matches('\'')).collect())
        .collect()
}

#[tokio::test]
async fn a_job_keeps_its_lock_through_the_runbook() {
    let nodes =
        RedisCluster::start_with(3, |_, server| server.acl_user("everlock", "OLD", "~* &* +@all"));
    let servers = nodes.servers().iter();
    let urls: Vec<_> =
        servers.map(|server| server.url_as("everlock", "x").replace(":x@", "@")).collect();
    let file = Scratch::with("OLD\n", "password");
    let flag = ["--node-password-file", file.path()];
    operate("init", &urls, &flag).await;
    let proxy = guarded(&urls, SECRET, &flag).await.ready().await;
    let holder = Holder::new(proxy.client(), &issue("acme", SECRET).await);
    assert_eq!(holder.try_acquire("job", "u").await.status, 200);
    let renewal = json!({"key": "job", "uuid": "u", "lease": 10_000});
    let is_renewed = || async { holder.post("/lock/extend", &renewal).await.status == 200 };

    let [add, remove, close] = &runbook()[..] else { panic!("{:?}", runbook()) };
    for command in [add, remove, close] {
        for server in nodes.servers() {
            let answer = server.command(command);
            assert!(
                answer == "OK" || answer.parse::<u32>().is_ok_and(|closed| closed > 0),
                "{answer}"
            );
            assert!(eventually(SOON, is_renewed).await, "after {command:?}");
        }
        if command == add {
            std::fs::write(file.path(), "NEW\n").unwrap();
            tokio::time::sleep(Duration::from_secs(5)).await;
        }
    }
    assert_eq!(holder.try_acquire("job", "rival").await.status, 409);
    assert_eq!(holder.release("job", "u").await.status, 200);
}
