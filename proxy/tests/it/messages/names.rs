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
        succeeds(&format!("lock other --node {urls} -- sleep 10")).await;
        for address in &addresses {
            job.excludes(&format!("--url http://{address}"), &env).await;
        }
        job.excludes_on(&urls).await;
    }
    says("Login: no API key", &format!("lock job --url http://{} -- true", addresses[0])).await;
}

#[tokio::test]
async fn a_direct_command_says_that_it_ignores_the_api_key() {
    let nodes = RedisCluster::start(1);
    init(&nodes.urls()).await;
    let (proxy, key) = (guarded(&nodes.urls(), SECRET, &[]).await, issue("acme", SECRET).await);
    let (env, url) = ([("EVERLOCK_API_KEY", key.as_str())], nodes[0].url());
    let job = Job::start(&format!("--url http://{}", proxy.addr), &env).await;
    let said = Message::check(
        "Names: an API key without a proxy",
        &everlock(&format!("list --node {url}"), &env).await.1,
    );
    job.excludes(&format!("--node {url} {}", said.advice(0).replace("ID", "acme")), &env).await;
    let silenced = format!("lock job --node {url} {} -- true", said.advice(1));
    assert_eq!(everlock(&silenced, &env).await, (0, String::new()));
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
