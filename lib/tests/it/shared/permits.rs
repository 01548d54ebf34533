//! Hazard: more holders than permits, or permits that stay unused.

use everlock::internal::MAX_PERMITS;

use crate::support::prelude::*;

fn permits(count: u32) -> AcquireOptions {
    AcquireOptions::new().permits(count).lease(MINUTE)
}

/// The keys of permits that are held, on the servers that run.
fn permits_left(cluster: &RedisCluster) -> Vec<String> {
    let keys = cluster.servers()[2..].iter().flat_map(RedisServer::keys);
    keys.filter(|key| key.contains("~holders")).collect()
}

/// Uses the lock in several tasks of two clients, while a minority of the nodes is down. `options` returns
/// the options of each turn and the weight of its holder. The sum of all weights must not exceed `limit`.
async fn share(limit: usize, options: fn(usize) -> (AcquireOptions, usize)) {
    let cluster = RedisCluster::start(5);
    let one = client(&cluster, MAX_LEASE).await;
    let clients = [one, client(&cluster, MAX_LEASE).await];
    cluster.kill(0);
    cluster.kill(1);
    let (inside, most) = (AtomicUsize::new(0), AtomicUsize::new(0));
    let tasks = (0..12).map(async |task| {
        for round in 0..5 {
            let (options, weight) = options(task + round);
            let options = options.lease(MINUTE).wait(MINUTE);
            let guard = clients[task % 2].lock("s", options).await.unwrap();
            let now = inside.fetch_add(weight, Ordering::SeqCst) + weight;
            assert!(now <= limit, "{now} of {limit}");
            if weight == 1 {
                most.fetch_max(now, Ordering::SeqCst);
            }
            sleep(ms(20)).await;
            // On a slow machine, the next holder needs longer than that to acquire the lock.
            let is_shared = async || weight > 1 || most.load(Ordering::SeqCst) > 1;
            eventually(SECOND, is_shared).await;
            inside.fetch_sub(weight, Ordering::SeqCst);
            guard.release().await.unwrap();
        }
    });
    join_all(tasks).await;
    assert!(most.into_inner() > 1, "the lock is shared");
    let free = eventually(SETTLED, async || permits_left(&cluster).is_empty());
    assert!(free.await);
}

#[tokio::test]
async fn there_are_never_more_holders_than_permits() {
    share(3, |_| (permits(3), 1)).await;
}

#[tokio::test]
async fn readers_share_the_lock_and_a_writer_has_it_alone() {
    share(1_000, |turn| match turn % 5 {
        0 => (AcquireOptions::new().exclusive(), 1_000),
        _ => (AcquireOptions::new().shared(), 1),
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn a_permit_is_refused_only_while_all_are_held() {
    let (_world, client, _) = simulated_pair(5).await;
    let once = || permits(4).retries(0);
    for _ in 0..20 {
        let mut held = Vec::new();
        for _ in 0..4 {
            held.push(client.lock("s", once()).await.unwrap());
        }
        assert_contended(&client.lock("s", once()).await);
        held.swap_remove(2).release().await.unwrap();
        held.push(client.lock("s", once()).await.unwrap());
        for permit in held {
            permit.release().await.unwrap();
        }
    }
}

#[tokio::test(start_paused = true)]
async fn impossible_numbers_of_permits_are_refused() {
    let (_world, client) = simulated(3).await;
    for options in [permits(0), permits(MAX_PERMITS + 1), permits(2).exclusive()] {
        assert_refused(&client.lock("t", options).await);
    }
}

#[tokio::test(start_paused = true)]
async fn a_permit_is_extended_and_released_by_name_elsewhere() {
    let (_world, one, other) = simulated_pair(5).await;
    let (name, owner) = (Resource::new("s").unwrap(), OwnerId::fresh());
    let options = || permits(2).retries(0).owner(owner.clone());
    let grant = one.acquire(&name, options()).await.unwrap();
    let again = one.acquire(&name, options()).await.unwrap();
    assert_eq!(grant.permit(), again.permit(), "a repeated request");
    assert!(again.token() > grant.token());

    let held = || LockRef::from((&name, &owner)).permits(2);
    for _ in 0..4 {
        sleep(MINUTE / 2).await;
        other.extend(held(), MINUTE).await.unwrap();
    }
    other.release(held()).await.unwrap();
    assert_not_held(&other.extend(held(), MINUTE).await);
}

#[tokio::test(start_paused = true)]
async fn a_writer_waits_for_readers_and_new_readers_wait_for_the_writer() {
    let (_world, one, other) = simulated_pair(5).await;
    let waits = |time| AcquireOptions::new().lease(MINUTE).wait(time);
    let reads = |time| waits(time).shared();
    let reader = one.lock("s", reads(MINUTE)).await.unwrap();
    let second = other.lock("s", reads(MINUTE)).await.unwrap();
    let writes_now = waits(Duration::ZERO).exclusive();
    assert_contended(&other.lock("s", writes_now).await);

    let options = waits(10 * MINUTE).exclusive();
    let writing = tokio::spawn(async move { other.lock("s", options).await });
    sleep(2 * MINUTE).await;
    assert!(!writing.is_finished() && reader.is_valid() && second.is_valid());
    assert_contended(&one.lock("s", reads(Duration::ZERO)).await);

    drop(reader);
    second.release().await.unwrap();
    let writer = writing.await.unwrap().unwrap();
    assert_contended(&one.lock("s", reads(MINUTE)).await);
    let token = writer.token();
    writer.release().await.unwrap();
    let reader = one.lock("s", reads(MINUTE)).await.unwrap();
    // There is one sequence for readers and writers.
    assert!(reader.token() > token);
}

#[tokio::test(start_paused = true)]
async fn readers_that_never_pause_do_not_starve_a_writer() {
    let (world, writer, _) = simulated_pair(5).await;
    let mut readers = JoinSet::new();
    for seed in 2..=7 {
        let client = world.client(seed).await;
        readers.spawn(async move {
            let options = || AcquireOptions::new().wait(MINUTE).shared();
            loop {
                let reader = client.lock("s", options()).await.unwrap();
                sleep(ms(40)).await;
                reader.release().await.unwrap();
            }
        });
    }
    for _ in 0..20 {
        sleep(ms(100)).await;
        let options = AcquireOptions::new().wait(5 * SECOND);
        let held = writer.lock("s", options.exclusive()).await.unwrap();
        held.release().await.unwrap();
    }
    assert!(readers.try_join_next().is_none(), "a reader failed");
}

#[tokio::test(start_paused = true)]
async fn a_suspended_waiter_for_a_permit_begins_again() {
    let (_world, one, other) = simulated_pair(3).await;
    let held = one.lock("s", permits(1)).await.unwrap();
    let waiting = tokio::spawn(async move { other.lock("s", permits(1).wait(10 * MINUTE)).await });
    sleep(5 * SECOND).await;
    // Shorter than the lease of the permit.
    tokio::time::advance(20 * SECOND).await;
    sleep(5 * SECOND).await;
    assert!(!waiting.is_finished() && held.is_valid());
    held.release().await.unwrap();
    drop(waiting.await.unwrap().unwrap());
}

#[tokio::test(start_paused = true)]
async fn requests_for_all_permits_take_turns_and_others_pass_them() {
    let (world, client, _) = simulated_pair(3).await;
    world.always(Mishap::ReplyDelayed(ms(30)));
    let granted = AtomicUsize::new(0);
    let take_all = async |number: usize| {
        let options = once().permits(10_000).take(10_000);
        drop(client.acquire(format!("k{number}"), options).await.unwrap());
        granted.fetch_add(1, Ordering::Relaxed);
    };
    let other = async {
        drop(client.acquire("other", once().permits(10_000)).await.unwrap());
        granted.load(Ordering::Relaxed)
    };
    let (_, before) = tokio::join!(biased; join_all((0..16).map(take_all)), other);
    assert!(before <= 1, "{before}");
}

#[tokio::test]
async fn a_dead_node_does_not_end_the_rest_of_a_slow_one() {
    let cluster = RedisCluster::start(3);
    let builder = builder(&cluster).node_timeout(ms(500)).initialise_new(Some(MAX_LEASE));
    let client = builder.connect().await.unwrap();
    cluster.kill(2);
    cluster.pause(1);
    let take_all = || client.acquire("r", once().permits(1_000).take(1_000));
    assert_unavailable(&take_all().await);
    let ended = Instant::now();
    let resume = async {
        sleep(SECOND).await;
        cluster.resume(1);
    };
    drop(tokio::join!(take_all(), resume));
    // The rest is four times as long as the round and the time until a quorum has caught up, up to 5 s.
    assert!(ended.elapsed() > 5 * SECOND, "{:?}", ended.elapsed());
}

/// The server runs for a tenth of the time, so each request for all permits outlasts the node timeout.
#[tokio::test]
async fn holders_outlast_requests_for_all_permits_on_a_server_that_is_short_of_cpu() {
    let (cluster, client) = real(1).await;
    let hold =
        async |number| client.mutex(format!("r{number}")).lease(10 * SECOND).lock().await.unwrap();
    let guards = join_all((0..5).map(hold)).await;
    let take_all = async |name, retries| loop {
        let options = once().permits(10_000).take(10_000).retries(retries);
        drop(client.lock(name, options).await);
        sleep(ms(10)).await;
    };
    let throttle = async {
        for _ in 0..130 {
            cluster.pause(0);
            sleep(ms(90)).await;
            cluster.resume(0);
            sleep(ms(10)).await;
        }
    };
    tokio::select! {
        _ = join_all([take_all("once", 0), take_all("waiting", 10)]) => {}
        () = throttle => {}
    }
    assert!(guards.iter().all(|guard| guard.is_valid()));
}
