//! Hazard: on real servers, a process starves among nearer rivals, or a waiter leaves its place behind.
//!
//! The tests count locks and measure no time. The deployment simulation checks the order and the idle time.

use everlock_testkit::{ClusterMode, Flow};

use crate::support::prelude::*;

async fn connect(urls: impl IntoIterator<Item = String>) -> Redlock {
    bare()
        .node_urls(urls)
        .node_timeout(SLOW_STEP)
        .initialise_new(Some(MAX_LEASE))
        .connect()
        .await
        .unwrap()
}

/// The first of these clients is farther from the servers by `distance`.
pub(super) async fn unequal(
    cluster: &RedisCluster,
    count: usize,
    distance: Duration,
) -> (Vec<FaultProxy>, Vec<Redlock>) {
    let links = join_all(cluster.servers().iter().map(FaultProxy::in_front_of)).await;
    let mut clients = vec![connect(links.iter().map(FaultProxy::url)).await];
    for link in &links {
        link.requests(Flow::Delay(distance));
    }
    clients.extend(join_all((1..count).map(|_| connect(cluster.urls()))).await);
    (links, clients)
}

/// The locks of each client, if all ask again and again until they have got `total` together.
async fn shares(
    clients: &[Redlock],
    options: &AcquireOptions,
    (total, hold): (usize, Duration),
    drops: bool,
) -> Vec<usize> {
    let taken = AtomicUsize::new(0);
    let contend = async |client: &Redlock| {
        let mut own = 0;
        loop {
            let guard = client.lock("r", options.clone()).await.unwrap();
            if taken.fetch_add(1, Ordering::Relaxed) >= total {
                guard.release().await.unwrap();
                return own;
            }
            own += 1;
            sleep(hold).await;
            if !drops {
                guard.release().await.unwrap();
            }
        }
    };
    join_all(clients.iter().map(contend)).await
}

/// The number of places on a server's waiting lists.
pub(super) fn places(server: &RedisServer) -> usize {
    let count = |key: &String| server.command(&["ZCARD", key]).trim().parse::<usize>().unwrap() / 2;
    server.keys().iter().filter(|key| key.contains("~waiting")).map(count).sum()
}

#[tokio::test]
async fn a_farther_client_gets_half_of_the_average_of_a_mutex_of_permits_and_of_a_writer() {
    let cluster = RedisCluster::start(1);
    for (options, count) in [(patient(), 2), (patient().permits(2), 3), (patient().exclusive(), 2)]
    {
        for drops in [true, false] {
            let (_links, clients) = unequal(&cluster, count, ms(2)).await;
            let shares = shares(&clients, &options, (24 * count, ms(50)), drops).await;
            assert!(shares.iter().all(|it| *it >= 12), "{options:?}, dropped: {drops}: {shares:?}");
        }
    }
}

#[tokio::test]
async fn clients_with_long_holds_take_turns() {
    let cluster = RedisCluster::start(3);
    let (_links, clients) = unequal(&cluster, 2, ms(2)).await;
    let shares = shares(&clients, &patient(), (10, SECOND), true).await;
    assert!(shares.iter().all(|it| *it >= 3), "{shares:?}");
}

#[tokio::test]
async fn a_distant_waiter_with_fifo_gets_its_turns_among_ten_near_ones() {
    let cluster = RedisCluster::start(1);
    let (_links, clients) = unequal(&cluster, 11, ms(20)).await;
    let shares = shares(&clients, &patient().fifo(true), (330, ms(5)), false).await;
    assert!(shares[0] >= 5, "{shares:?}");
}

#[tokio::test]
async fn waiters_are_served_beside_those_without_pub_sub_and_with_a_dead_node() {
    let (cluster, holder) = real_for_a_crowd(3).await;
    for server in cluster.servers() {
        server.command(&["ACL", "SETUSER", "deaf", "on", ">secret", "~*", "+@all", "-@pubsub"]);
    }
    let urls = |login| cluster.urls().into_iter().map(move |url| url.replace("//", login));
    let clients =
        join_all(["//", "//deaf:secret@"].repeat(5).into_iter().map(urls).map(connect)).await;
    cluster.kill(2);
    let held = holder.acquire("r", once()).await.unwrap();
    let options = patient().retries(1_000).delay(ms(100));
    let releasing = async {
        assert!(eventually(SLOW_STEP, async || places(&cluster[0]) == 5).await);
        holder.release(&held).await.unwrap();
    };
    let served =
        clients.iter().map(async |client| client.lock("r", options.clone()).await.map(drop));
    assert!(tokio::join!(join_all(served), releasing).0.iter().all(Result::is_ok));
}

#[tokio::test(flavor = "multi_thread")]
async fn waiters_in_a_redis_cluster_are_listed_and_called() {
    let redis = ClusterMode::start(3, 0);
    let holder = connect([redis.url()]).await;
    let held = holder.acquire("r", once()).await.unwrap();
    let mut waiting = JoinSet::new();
    for _ in 0..5 {
        let client = connect([redis.url()]).await;
        waiting.spawn(async move { client.lock("r", patient()).await.unwrap().release().await });
    }
    assert!(eventually(SLOW_STEP, async || redis.servers().iter().all(|it| places(it) == 5)).await);
    holder.release(&held).await.unwrap();
    assert!(timeout(SLOW_STEP, waiting.join_all()).await.unwrap().iter().all(Result::is_ok));
}

#[tokio::test]
async fn waiters_that_are_killed_frozen_or_cancelled_leave_nothing_behind() {
    let (cluster, holder) = real_for_a_crowd(1).await;
    let held = holder.acquire("r", once()).await.unwrap();
    let mut waiters = Vec::new();
    for count in 1..=4 {
        let (links, clients) = unequal(&cluster, 1, Duration::ZERO).await;
        waiters.push((acquiring(&clients[0], patient()), links, clients));
        assert!(eventually(SLOW_STEP, async || places(&cluster[0]) == count).await);
    }
    let (last, _links, clients) = waiters.pop().unwrap();
    waiters[0].1[0].both(Flow::Swallow);
    waiters[0].1[0].reset_connections();
    waiters[1].1[0].both(Flow::Stall);
    waiters[2].0.abort();
    holder.release(&held).await.unwrap();
    clients[0].release(&woken(last).await).await.unwrap();
    assert!(eventually(SLOW_STEP, async || places(&cluster[0]) == 0).await);
    nothing_left(&cluster).await;
}
