//! Hazard: requests that are executed after their timeout, and leave a lock behind.
//!
//! While a server is stopped, its kernel still receives requests. The server executes them when it continues,
//! also those of connections that have been closed since.

use crate::support::prelude::*;

#[tokio::test]
async fn requests_of_closed_connections_leave_no_key() {
    let (cluster, failing) = real(5).await;
    // The undos keep this thread busy. Like another process, the other client reads its replies on a thread of its own.
    let elsewhere =
        tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build().unwrap();
    let other = elsewhere.spawn(builder(&cluster).connect()).await.unwrap().unwrap();
    for node in [0, 2, 4] {
        cluster.pause(node);
    }
    for wave in 0..4 {
        let acquiring =
            (0..250).map(|number| failing.acquire(format!("r-{wave}-{number}"), once()));
        for result in join_all(acquiring).await {
            assert_unavailable(&result);
        }
    }
    // Long enough for the client to close the connections.
    sleep(3 * SECOND).await;
    for node in [0, 2, 4] {
        cluster.resume(node);
    }
    // Other requests succeed while each of the three nodes gets a thousand undos.
    let turns = elsewhere.spawn(async move {
        for number in 0..10 {
            let options = AcquireOptions::new().wait(SETTLED);
            let grant = other.acquire(format!("other-{number}"), options).await;
            other.release(&grant.unwrap()).await.unwrap();
        }
    });
    turns.await.unwrap();
    // The leases end later than this.
    let left = || locks_left(&cluster).len();
    let cleared = eventually(30 * SECOND, async || left() == 0);
    assert!(cleared.await, "left: {}", left());
    // No request may arrive later.
    sleep(SECOND).await;
    assert_eq!(left(), 0);
    assert!(failing.drained(SLOW_STEP).await);
    full_turn(&failing, "r-0-0").await;
    elsewhere.shutdown_background();
}

#[tokio::test(start_paused = true)]
async fn a_failed_release_by_name_is_completed_in_the_background() {
    let (world, client) = simulated(3).await;
    // The lock was acquired by a client with a clock that is ahead, so the release needs a second request.
    let ahead = world.clock().wall().plus(SECOND).as_micros();
    for node in &world.memory {
        let vote = node.apply(&acquire_command("r", "u", ahead)).vote;
        assert_eq!(vote, Vote::Granted);
    }
    for node in &world.faulty {
        let mut releases = 0;
        node.plan(move |command| {
            releases += u32::from(is_release(command));
            (releases == 2).then_some(Mishap::Refused(FaultKind::Refused))
        });
    }
    let (name, owner) = (Resource::new("r").unwrap(), OwnerId::new("u").unwrap());
    assert_unavailable(&client.release((&name, &owner)).await);
    world.heal();
    assert!(client.drained(10 * SECOND).await);
    assert_eq!(world.left(), 0, "{:?}", world.holders("r"));
}

/// The release is repeated with the number of another client, whose clock is ahead.
#[tokio::test(start_paused = true)]
async fn a_repeated_release_by_name_keeps_the_next_lock_of_the_owner() {
    let world = World::of(3).await;
    let (client, links) = world.client_with_links(2).await;
    let ahead = world.clock().wall().plus(SECOND / 2).as_micros();
    for node in &world.memory {
        let vote = node.apply(&acquire_command("r", "u", ahead)).vote;
        assert_eq!(vote, Vote::Granted);
    }
    let failing = Mishap::Error(FaultKind::Loading);
    links[2].plan(only(is_release, failing));
    let (name, owner) = (Resource::new("r").unwrap(), OwnerId::new("u").unwrap());
    client.release((&name, &owner)).await.unwrap();
    links[0].always(failing);
    let grant = client.acquire("r", once().owner(owner.clone())).await.unwrap();
    links[2].heal();
    sleep(SECOND).await;
    assert!(grant.is_valid());
    assert_eq!(world.held_by("r", &owner), 2);
}

#[tokio::test(start_paused = true)]
async fn a_release_covers_an_extension_whose_replies_were_lost() {
    let (world, client) = simulated(3).await;
    let grant = client.acquire("r", once().lease(2 * SECOND)).await.unwrap();
    for node in &world.faulty {
        node.plan(only(is_extension, Mishap::ReplyLost));
    }
    assert_unavailable(&client.extend(&grant, MINUTE).await);
    sleep(3 * SECOND).await;
    assert!(!grant.is_valid() && world.left() == 3);
    client.release(&grant).await.unwrap();
    assert_eq!(world.left(), 0, "{:?}", world.holders("r"));
}

#[tokio::test]
async fn a_slow_node_gets_all_locks_that_the_others_have_granted() {
    // More than the client sends to a node at once. The rest waits after the acquires have returned.
    const LOCKS: usize = 1_500;
    let cluster = RedisCluster::start(3);
    let slow = FaultProxy::in_front_of(&cluster[2]).await;
    let mut urls = cluster.urls();
    urls[2] = slow.url();
    let builder = bare().node_urls(urls).initialise_new(Some(MAX_LEASE));
    // Long enough for a busy machine to send the waiting commands.
    let builder = builder.node_timeout(3 * SECOND);
    let client = builder.connect().await.unwrap();
    slow.replies(Flow::Delay(ms(400)));
    let acquiring = (0..LOCKS).map(|number| client.acquire(format!("r{number}"), once()));
    for grant in join_all(acquiring).await {
        let _grant = grant.unwrap();
    }
    let on_slow = || locks_on(&cluster[2]).len();
    let complete = eventually(2 * SECOND, async || on_slow() == LOCKS);
    assert!(complete.await, "{} of {LOCKS}", on_slow());
}

#[tokio::test]
async fn missing_scripts_are_loaded_while_many_requests_wait_for_the_network() {
    // The first ones fill the buffers of the network. Each of the others is sent in its own write.
    const LONG: usize = 2_500;
    const SHORT: usize = 130;
    let cluster = RedisCluster::start(3);
    let builder = builder(&cluster).initialise_new(Some(MAX_LEASE));
    let client = builder.node_timeout(3 * SECOND).connect().await.unwrap();
    let held = client.acquire("held", once()).await.unwrap();
    held_everywhere(&cluster, &held).await;
    assert_eq!(cluster[2].command(&["SCRIPT", "FLUSH"]), "OK");
    cluster.pause(2);
    client.extend(&held, MINUTE).await.unwrap();
    let long = "x".repeat(1_000);
    let acquiring = (0..LONG).map(|number| client.acquire(format!("{long}{number}"), once()));
    for grant in join_all(acquiring).await {
        let _grant = grant.unwrap();
    }
    for number in 0..SHORT {
        let _grant = client.acquire(format!("r{number}"), once()).await.unwrap();
        sleep(ms(6)).await;
    }
    cluster.resume(2);
    let on_slow = || locks_on(&cluster[2]).len();
    let complete = eventually(2 * SECOND, async || on_slow() == 1 + LONG + SHORT);
    assert!(complete.await, "{} of {}", on_slow(), 1 + LONG + SHORT);
}
