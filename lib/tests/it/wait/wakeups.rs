//! Hazard: a release in one process does not wake the waiters of another one.

use std::task::{Context, Waker};

use crate::support::prelude::*;

#[tokio::test]
async fn a_release_wakes_a_waiter_in_another_process() {
    let (cluster, one) = real(5).await;
    let other = client(&cluster, MAX_LEASE).await;
    for round in 0..20 {
        let guard = one.lock("r", patient()).await.unwrap();
        let before = guard.token();
        let waiting = acquiring(&other, patient());
        assert!(listened_for(&cluster, 5).await);
        if round % 2 == 0 {
            guard.release().await.unwrap();
        } else {
            drop(guard);
        }
        let won = woken(waiting).await;
        assert!(won.token() > before);
        other.release(&won).await.unwrap();
    }
    // Without waiters, the clients unsubscribe after a while.
    assert!(eventually(4 * SETTLED, || listened_for(&cluster, 0)).await);
    nothing_left(&cluster).await;
}

#[tokio::test]
async fn a_cancelled_acquire_wakes_a_waiter_in_another_process() {
    let (cluster, one) = real(3).await;
    let attempts = Counter::of(|event| matches!(event, Event::Attempted { .. }));
    let other = builder(&cluster).observer(attempts.clone());
    let other = other.connect().await.unwrap();
    // The attempt is sent, but the future does not read the responses.
    let mut cancelled = Box::pin(one.acquire("r", patient()));
    let mut context = Context::from_waker(Waker::noop());
    assert!(cancelled.as_mut().poll(&mut context).is_pending());
    let granted = async || locks_left(&cluster).len() == 3;
    assert!(eventually(SETTLED, granted).await);
    let waiting = acquiring(&other, patient());
    assert!(listened_for(&cluster, 3).await);
    // One attempt at the beginning and one after the subscription. Both see a lease of a minute.
    let refused = async || attempts.count() >= 2;
    assert!(eventually(SETTLED, refused).await);
    sleep(SECOND / 2).await;
    drop(cancelled);
    let _grant = woken(waiting).await;
}

#[tokio::test]
async fn a_waiter_misses_no_release_while_it_reconnects() {
    let (cluster, one) = real(3).await;
    let other = client(&cluster, MAX_LEASE).await;
    for _ in 0..5 {
        let held = one.acquire("r", patient()).await.unwrap();
        let waiting = acquiring(&other, patient());
        assert!(listened_for(&cluster, 3).await);
        for server in cluster.servers() {
            server.command(&["CLIENT", "KILL", "TYPE", "pubsub"]);
        }
        // The waiter must notice the release, also if it comes before the new subscription.
        one.release(&held).await.unwrap();
        other.release(&woken(waiting).await).await.unwrap();
    }
}

#[tokio::test]
async fn waiters_are_woken_with_resp2_and_on_servers_without_hello() {
    let files = everlock_testkit::TlsFiles::make();
    let cluster = RedisCluster::start_with(3, |node, server| match node {
        0 => server.password("secret").config("rename-command", "HELLO \"\""),
        1 => server
            .tls(&files.certificate(), &files.key(), &files.ca())
            .config("tls-auth-clients", "no"),
        _ => server,
    });
    let socket = cluster[2].dir().join("side.sock");
    let urls = [
        cluster[0].url(),
        cluster[1].url() + "?protocol=resp2",
        format!("unix://{}?protocol=resp2", socket.display()),
    ];
    let builder = || bare().node_urls(&urls).node_tls(trusting(&files)).initialise_new(None);
    let (one, other) = (builder().connect().await.unwrap(), builder().connect().await.unwrap());
    wakes(&one, &other, &cluster).await;
    for server in cluster.servers() {
        assert!(!server.command(&["CLIENT", "LIST"]).contains("resp=3"));
        server.command(&["CLIENT", "KILL", "TYPE", "pubsub"]);
    }
    wakes(&one, &other, &cluster).await;
    drop((one, other));
    assert!(eventually(4 * SETTLED, || listened_for(&cluster, 0)).await);
}
