//! An address moves to another server, and the old one runs on.

use std::time::Duration;

use everlock_testkit::{ProcessUnderTest, RedisServer, TestDns, eventually};
use tokio::net::{TcpListener, TcpStream};
use tokio::time::{Instant, sleep};

use super::site::OTHER_MACHINE;
use super::{ask, everlock, pause, replica_of, succeeds};
use crate::support::{BINARY, Proxy, SOON, words};

/// The lease is the maximum lease, and one proxy stays on the old server for nearly all of the stale time.
const LIMITS: &str = "init=4s&stale=10s";
const LEASE: Duration = Duration::from_secs(4);
const STALE_FOR: Duration = Duration::from_secs(9);

/// Lets the port of the `old` server lead to the `new` one on the other machine.
async fn on_other_machine(old: &RedisServer, new: &RedisServer) {
    let (listener, new) =
        (TcpListener::bind((OTHER_MACHINE, old.port())).await.unwrap(), new.addr());
    tokio::spawn(async move {
        while let Ok((mut client, _)) = listener.accept().await {
            let Ok(mut server) = TcpStream::connect(new).await else { continue };
            tokio::spawn(
                async move { tokio::io::copy_bidirectional(&mut client, &mut server).await },
            );
        }
    });
}

/// Initialises a server, and returns its URL with a host name.
async fn named(server: &RedisServer, query: &str) -> String {
    succeeds(&format!("cluster init --new --node {}?{query}", server.url())).await;
    TestDns::named(&format!("{}?{query}", server.url()))
}

async fn proxy(url: &str, dns: &TestDns) -> Proxy {
    Proxy::over_with(&[url.to_owned()], &[], &dns.env()).await
}

/// A holder keeps taking the lock on the old server. A rival on the new one must get it, but only after that holder.
async fn rival_outwaits_holder(old: &RedisServer, new: &RedisServer, is_rival_new: bool) {
    let (url, [stale, fresh]) =
        (named(old, LIMITS).await, [(); 2].map(|()| TestDns::new(Duration::ZERO)));
    let holder = proxy(&url, &stale).await.ready().await;
    let running = if is_rival_new { None } else { Some(proxy(&url, &fresh).await.ready().await) };
    on_other_machine(old, new).await;
    new.command(&["REPLICAOF", "NO", "ONE"]);
    fresh.answer(OTHER_MACHINE, Duration::ZERO);
    let (moved_at, mut held_until) = (Instant::now(), Instant::now());
    let rival = match running {
        Some(running) => running,
        None => proxy(&url, &fresh).await,
    };
    loop {
        let sent = Instant::now();
        if moved_at.elapsed() < STALE_FOR && ask(&holder, "holder", LEASE).await.status == 200 {
            held_until = sent + LEASE;
        }
        if ask(&rival, "rival", LEASE).await.status == 200 && held_until > moved_at {
            break;
        }
        assert!(moved_at.elapsed() < 2 * SOON, "{}", rival.process.output());
        sleep(Duration::from_millis(200)).await;
    }
    assert!(held_until < Instant::now(), "there are two holders");
    assert!(held_until > moved_at + STALE_FOR, "the holder has left the old server early");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_promoted_replica_outwaits_the_longest_lease_of_a_client_with_stale_dns() {
    let old = RedisServer::start();
    rival_outwaits_holder(&old, &replica_of(&old).await, false).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_empty_successor_does_so_too_whether_a_running_or_a_new_client_finds_it() {
    let servers = [(); 4].map(|()| RedisServer::start());
    tokio::join!(
        rival_outwaits_holder(&servers[0], &servers[1], false),
        rival_outwaits_holder(&servers[2], &servers[3], true)
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_job_ends_before_the_server_that_its_name_has_left_grants_its_lock() {
    let (old, new, dns) =
        (RedisServer::start(), RedisServer::start(), TestDns::new(Duration::ZERO));
    let url = named(&old, "init=30s").await;
    let line = format!("lock job --lease 10s --kill-after 1s --node {url} -- sh -c");
    let args = [words(&line), vec!["echo running; exec sleep 600"]].concat();
    let mut job = ProcessUnderTest::spawn(BINARY, &args, &dns.env());
    job.wait_for_line(|line| line == "running", SOON).await;
    on_other_machine(&old, &new).await;
    dns.answer(OTHER_MACHINE, Duration::ZERO);
    let line = format!("lock job --wait 35s --node {} -- true", old.url());
    assert_eq!(everlock(&line, &[]).await.0, 0);
    assert_eq!(job.wait_exit(Duration::from_secs(3)).await.code(), Some(76));
    assert!(job.stderr().contains("no old primary still grants"), "{}", job.stderr());
    assert!((183..=213).contains(&pause(&new.url(), &[]).await));
}

#[tokio::test(flavor = "multi_thread")]
async fn behind_a_host_name_only_a_client_that_knows_the_server_gives_a_restart_the_short_pause() {
    let dns = TestDns::new(Duration::ZERO);
    for (query, is_known, expected) in
        [("init=30s", true, 32), ("init=30s", false, 220), ("init=30s&failover=fenced", false, 40)]
    {
        let server = RedisServer::start();
        let url = named(&server, query).await;
        let known = if is_known { Some(proxy(&url, &dns).await.ready().await) } else { None };
        server.restart();
        let first = match known {
            Some(known) => known,
            None => proxy(&url, &dns).await,
        };
        let is_paused = async || ask(&first, "u", LEASE).await.message().contains("paused for");
        assert!(eventually(SOON, is_paused).await);
        // This new client lengthens no pause that has begun.
        let left = pause(&url, &dns.env()).await;
        assert!((expected - 15..=expected + 1).contains(&left), "{query}: {left}");
    }
}
