//! Locks on a server that may evict any key.

use std::cell::Cell;
use std::time::Duration;

use everlock::{AcquireOptions, FencingToken, Grant, Redlock};
use everlock_testkit::{RedisServer, eventually};
use futures_util::future::join_all;
use tokio::time::sleep;

use super::{assert_says, evict, fails, initialised, succeeds};
use crate::identity::setup::{SECRET, SECRETS_ENV};
use crate::support::{SOON, run, words};

const LEASE: Duration = Duration::from_secs(4);

fn cache(policy: &str) -> RedisServer {
    RedisServer::builder().config("maxmemory-policy", policy).start()
}

/// Fills the cache with the data of another application, until it has evicted the marker. Then it makes room.
fn fill(server: &RedisServer) {
    let used: u64 = server.info("used_memory").unwrap().parse().unwrap();
    server.command(&["CONFIG", "SET", "maxmemory", &(used + 500_000).to_string()]);
    let has_evicted = (1..400).any(|number| {
        let _ = server.try_command(&[
            b"SET",
            format!("page:{number}").as_bytes(),
            &vec![0; number * 20_000],
        ]);
        server.command(&["EXISTS", "everlock~marker"]) == "0"
    });
    server.command(&["CONFIG", "SET", "maxmemory", "0"]);
    assert!(has_evicted);
}

/// One run of a job, with a client of its own. `last` is the latest grant of its name.
async fn job(url: &str, name: usize, last: &Cell<Option<Grant>>) -> Option<FencingToken> {
    let client =
        Redlock::builder().node_urls([url]).node_timeout(LEASE / 2).connect().await.unwrap();
    let options = AcquireOptions::new().lease(LEASE).wait(SOON).delay(Duration::from_secs(1));
    let grant = client.acquire(name.to_string(), options).await.ok().filter(Grant::is_valid)?;
    if let Some(earlier) = last.replace(Some(grant.clone())) {
        assert!(!earlier.is_valid(), "two holders: {earlier:?} and {grant:?}");
        assert!(earlier.token() < grant.token(), "{earlier:?} and then {grant:?}");
    }
    // Some work for longer than a pause.
    for _ in 0..=name {
        sleep(LEASE / 4).await;
        let _ = client.extend(&grant, LEASE).await;
    }
    let _ = client.release(&grant).await;
    Some(grant.token())
}

async fn fifty_jobs_meet_pressure_and_room_in_turn(policy: &str) {
    let server = cache(policy);
    let url = initialised(&server.url(), "4s").await;
    succeeds(&format!("cluster resume --node {url}")).await;
    let (holders, newest): ([Cell<_>; 10], Cell<Option<FencingToken>>) = Default::default();
    let machines = join_all((0..50).map(async |number| {
        loop {
            let token = job(&url, number % 10, &holders[number % 10]).await;
            newest.set(newest.get().max(token));
        }
    }));
    let application = async {
        for round in 0..4 {
            let now = server.info("server_time_usec").unwrap().parse().unwrap();
            let is_granted = async || newest.get() > Some(FencingToken::new(now));
            assert!(eventually(3 * SOON, is_granted).await, "no lock after {round} evictions");
            fill(&server);
        }
    };
    tokio::select! {
        _ = machines => {}
        () = application => {}
    }
}

#[tokio::test]
async fn jobs_are_safe_under_allkeys_lru() {
    fifty_jobs_meet_pressure_and_room_in_turn("allkeys-lru").await;
}

#[tokio::test]
async fn jobs_are_safe_under_allkeys_random() {
    fifty_jobs_meet_pressure_and_room_in_turn("allkeys-random").await;
}

#[tokio::test]
async fn each_command_says_what_a_cache_can_not_keep() {
    let (server, other) = (cache("allkeys-lru"), RedisServer::start());
    let (plain, url) = (server.url(), server.url() + "?init=30s");
    assert_says(&fails(&format!("cluster init --new --node {plain}")).await, "?init=");
    for command in ["init", "status"] {
        assert_says(
            &succeeds(&format!("cluster {command} --node {url}")).await,
            "may lose holders, revocations",
        );
        succeeds(&format!("cluster resume --node {url}")).await;
    }
    succeeds(&format!("lock k --node {url} -- true")).await;
    succeeds(&format!("lock k --node {plain}?init=test&prefix=test: -- true")).await;
    assert_says(
        &fails(&format!("cluster move --node {url} --to {}", other.url())).await,
        "the record of the move",
    );
    let serve = format!("serve --listen 127.0.0.1:0 --auth keys --node {url}");
    assert_says(&run(&words(&serve), &[(SECRETS_ENV, SECRET)]).await.1, "deleted API keys");
    succeeds(&format!(
        "cluster init --new --format 3 --max-lease 30s --allow-eviction --node {plain}?prefix=old:"
    ))
    .await;
    assert_says(
        &fails(&format!("lock k --node {url}&prefix=old: -- true")).await,
        "needs format 4",
    );

    evict(&server);
    for (command, cause) in [("cluster status", "has evicted"), ("acquire k", "has lost its data")]
    {
        assert_says(&fails(&format!("{command} --allow-eviction --node {plain}")).await, cause);
    }
    server.command(&["CONFIG", "RESETSTAT"]);
    assert_says(
        &succeeds(&format!("cluster init --new --node {url}")).await,
        "may have lost grants",
    );
}
