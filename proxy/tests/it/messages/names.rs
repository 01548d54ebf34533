//! An identity or a prefix makes two locks of one name.

use everlock_testkit::{RedisCluster, RedisServer};

use super::{Job, Message, everlock, lock_says, says, succeeds};
use crate::identity::setup::{SECRET, SECRETS_ENV, guarded, issue};
use crate::support::{Proxy, init};

#[tokio::test]
async fn api_keys_are_turned_on_one_proxy_at_a_time() {
    let nodes = RedisCluster::start(3);
    let mut proxies = vec![Proxy::over(&nodes, &[]).await.ready().await];
    proxies.push(Proxy::over_urls(&nodes.urls(), &[]).await.ready().await);
    let addresses: Vec<_> = proxies.iter().map(|proxy| proxy.addr.to_string()).collect();
    let (_, output) = everlock("keys issue --identity anonymous", &[(SECRETS_ENV, SECRET)]).await;
    let (key, warning) = output.split_once('\n').unwrap();
    Message::check("Names: a key for anonymous", warning);

    let (env, urls) = ([("EVERLOCK_API_KEY", key)], nodes.urls().join(","));
    let job =
        Job::start(&format!("--lease 9s --url http://{}", addresses.join(",http://")), &env).await;
    for address in &addresses {
        drop(proxies.remove(0));
        let serve = ["serve", "--auth", "keys", "--listen", address, "--node", &urls];
        proxies.push(Proxy::spawn(&serve, &[(SECRETS_ENV, SECRET)]).await.ready().await);
        // The job outlasts a whole lease in each state.
        succeeds(&format!("lock other --identity anonymous --node {urls} -- sleep 10")).await;
        for address in &addresses {
            job.excludes(&format!("--url http://{address}"), &env).await;
        }
        job.excludes(&format!("--identity anonymous --node {urls}"), &[]).await;
    }
    says("Login: no API key", &format!("lock job --url http://{} -- true", addresses[0])).await;
}

#[tokio::test]
async fn a_direct_command_beside_api_keys_must_name_its_identity() {
    let nodes = RedisCluster::start(1);
    init(&nodes.urls()).await;
    let (proxy, key) = (guarded(&nodes.urls(), SECRET, &[]).await, issue("acme", SECRET).await);
    let (env, url) = ([("EVERLOCK_API_KEY", key.as_str())], nodes[0].url());
    let job = Job::start(&format!("--url http://{}", proxy.addr), &env).await;
    for (title, env) in [
        ("Names: an API key without a proxy", &env[..]),
        ("Names: no identity beside API keys", &[]),
    ] {
        let (code, output) = everlock(&format!("lock job --node {url} -- true"), env).await;
        let said = Message::check(title, &format!("{output}[exit code {code}]"));
        let as_before = format!("lock job --node {url} {} -- true", said.advice(0));
        assert_eq!(everlock(&as_before, env).await, (0, String::new()));
        job.excludes(&format!("--node {url} {}", said.advice(1).replace("ID", "acme")), env).await;
        job.excludes(&format!("--node {url}{}", said.advice(2).replace("ID", "acme")), env).await;
    }
    let status = format!("status job --prefix staging --url http://{}", proxy.addr);
    Message::check("Names: another prefix", &everlock(&status, &env).await.1);
}

#[tokio::test]
async fn a_parameter_inside_the_prefix_keeps_its_meaning_and_gets_a_warning() {
    let server = RedisServer::start();
    let url = server.url() + "?init=test&prefix=app:";
    let job = Job::on(&url).await;
    for separator in ["?", ";"] {
        let said = lock_says(
            &format!("Names: {separator} after the prefix"),
            &format!("{url}{separator}failover=fenced"),
        )
        .await;
        job.excludes_on(&format!("{url}{}fenced", said.to_write())).await;
    }
    assert!(server.keys().iter().any(|key| key.starts_with("app:;failover=fenced")));
    let uuid =
        succeeds(&format!("lock other --no-note --node {url} -- printenv EVERLOCK_UUID")).await;
    assert_eq!(uuid.trim().len(), 36, "{uuid}");
}

#[tokio::test]
async fn a_prefix_with_the_remains_of_a_file_is_refused() {
    let server = RedisServer::start();
    let url = server.url() + "?init=test&prefix=app:";
    let table = include_str!("../../../../testing/scenarios/prefixes.json");
    let table: serde_json::Value = serde_json::from_str(table).unwrap();
    let (rows, line) = (|name: &str| table[name].as_array().unwrap(), format!("--node {url}"));
    for (number, row) in rows("accepted").iter().enumerate() {
        let env = [("EVERLOCK_PREFIX", row["prefix"].as_str().unwrap())];
        assert_eq!(everlock(&format!("acquire {number} --lease 1m {line}"), &env).await.0, 0);
        let key =
            format!("app:Evermind:anonymous:{}{number}", row["before_names"].as_str().unwrap());
        assert!(server.get(&key).is_some(), "{row}");
    }
    for row in rows("refused") {
        let env = [("EVERLOCK_PREFIX", row["prefix"].as_str().unwrap())];
        for command in ["acquire job", "list"] {
            let (code, output) = everlock(&format!("{command} {line}"), &env).await;
            assert!(
                code == 2 && output.contains(row["cause"].as_str().unwrap()),
                "{row}: {output}"
            );
        }
    }
    let env = [("EVERLOCK_PREFIX", "'app'")];
    let said = everlock(&format!("acquire job {line}"), &env).await.1;
    let said = Message::check("Names: a prefix in quotes", &said);
    let as_before = format!("acquire {}job --prefix= {line}", said.to_write().trim_matches('"'));
    assert_eq!(everlock(&as_before, &env).await.0, 0);
    assert!(server.get("app:Evermind:anonymous:'app':job").is_some());
}
