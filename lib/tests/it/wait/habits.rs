//! Hazard: on real servers, a process starves or holds up its rivals because of the way in which it waits.
//!
//! The tests count locks and measure no time. The contests of the deployment simulation check the order.

use std::thread;

use everlock::observer::AttemptOutcome;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;

use super::crowds::{places, unequal};
use crate::support::prelude::*;

const HOLD: Duration = Duration::from_millis(100);

/// Takes the lock `r` in a loop, and counts its locks.
async fn keep_taking(client: Redlock, options: AcquireOptions, taken: Arc<AtomicUsize>) {
    loop {
        let guard = client.lock("r", options.clone()).await.unwrap();
        taken.fetch_add(1, Ordering::Relaxed);
        sleep(HOLD).await;
        guard.release().await.unwrap();
    }
}

/// Clients that take the lock in a loop until they are dropped, and the number of their locks. Each has had a turn.
async fn rivals(
    cluster: &RedisCluster,
    count: usize,
    options: &AcquireOptions,
) -> (JoinSet<()>, Arc<AtomicUsize>) {
    let taken = Arc::new(AtomicUsize::new(0));
    let clients = join_all((0..count).map(|_| client_in_a_crowd(cluster))).await;
    let take = |client| keep_taking(client, options.clone(), Arc::clone(&taken));
    let running = clients.into_iter().map(take).collect();
    assert!(eventually(MINUTE, async || taken.load(Ordering::Relaxed) > count).await);
    (running, taken)
}

/// Asks again and again, until it has had five locks. Meanwhile, the rivals may get the lock `most` times.
async fn gets_five_locks<T>(
    ask: impl AsyncFn() -> Option<T>,
    (taken, most): (&AtomicUsize, usize),
) {
    let (before, mut own) = (taken.load(Ordering::Relaxed), 0);
    while own < 5 {
        if let Some(_guard) = ask().await {
            own += 1;
            sleep(HOLD).await;
        }
        let others = taken.load(Ordering::Relaxed) - before;
        assert!(others <= most, "it has had {own} locks, and its rivals {others}");
    }
}

async fn within(client: &Redlock, options: AcquireOptions) -> Option<everlock::Guard> {
    match client.lock("r", options.wait(HOLD * 5 / 2)).await {
        Err(Error::Contended { .. }) => None,
        result => Some(result.unwrap()),
    }
}

#[tokio::test]
async fn a_client_that_asks_again_goes_before_one_that_has_come_later() {
    for options in [patient(), patient().permits(1), patient().exclusive(), patient().upgradable()]
    {
        let (cluster, holder) = real_for_a_crowd(1).await;
        let (early, late) = tokio::join!(client_in_a_crowd(&cluster), client_in_a_crowd(&cluster));
        let has_places =
            async |count| eventually(SLOW_STEP, async || places(&cluster[0]) == count).await;
        let held = holder.acquire("r", once()).await.unwrap();
        let first_wait = acquiring(&early, options.clone());
        assert!(has_places(1).await);
        // The order is exact only to within a round trip, which is long on a busy machine.
        sleep(SECOND).await;
        let later = acquiring(&late, options.clone());
        assert!(has_places(2).await);
        first_wait.abort();
        assert!(has_places(1).await, "it has no place between its waits");
        assert!(within(&early, options.clone()).await.is_none());
        assert!(has_places(1).await);

        let last_wait = acquiring(&early, options.clone());
        assert!(has_places(2).await);
        sleep(5 * HOLD).await;
        holder.release(&held).await.unwrap();
        early.release(&woken(last_wait).await).await.unwrap();
        late.release(&woken(later).await).await.unwrap();
    }
}

#[tokio::test]
async fn a_client_that_repeats_a_short_wait_gets_its_turns() {
    for (options, count) in [(patient(), 4), (patient().permits(2), 9)] {
        let (cluster, client) = real_for_a_crowd(1).await;
        let (_running, taken) = rivals(&cluster, count, &options).await;
        gets_five_locks(async || within(&client, options.clone()).await, (&taken, 12 * count))
            .await;
    }
}

#[tokio::test]
async fn a_client_that_repeats_a_cancelled_wait_gets_its_turns_beside_a_dead_node() {
    let (cluster, client) = real_for_a_crowd(3).await;
    let (_running, taken) = rivals(&cluster, 4, &patient()).await;
    cluster.kill(2);
    let mutex = client.mutex("r");
    let ask = async || timeout(HOLD * 5 / 2, mutex.lock()).await.ok().map(Result::unwrap);
    gets_five_locks(ask, (&taken, 48)).await;
}

#[tokio::test]
async fn upgradable_readers_of_one_client_leave_turns_to_a_farther_one_and_to_a_writer() {
    let cluster = RedisCluster::start(1);
    let (_links, clients) = unequal(&cluster, 3, ms(20)).await;
    let [other, busy, writer] = &clients[..] else { panic!("there are three clients") };
    let taken = Arc::new(AtomicUsize::new(0));
    let take = |_| keep_taking(busy.clone(), patient().upgradable(), Arc::clone(&taken));
    let _running: JoinSet<_> = (0..3).map(take).collect();
    assert!(eventually(MINUTE, async || taken.load(Ordering::Relaxed) > 0).await);

    let (other, writer) = (other.rw_lock("r"), writer.rw_lock("r"));
    let ask = async || Some(other.upgradable_read().await.unwrap());
    timeout(MINUTE, gets_five_locks(ask, (&taken, 80))).await.expect("the reader gets its turns");
    let read = gets_five_locks(ask, (&taken, 80));
    let write = gets_five_locks(async || Some(writer.write().await.unwrap()), (&taken, 80));
    timeout(MINUTE, async { tokio::join!(read, write) }).await.expect("both get their turns");
}

#[tokio::test]
async fn plain_readers_get_the_lock_together_with_an_upgradable_one_that_has_waited() {
    let (cluster, writer) = real_for_a_crowd(1).await;
    let (near, other) = tokio::join!(client_in_a_crowd(&cluster), client_in_a_crowd(&cluster));
    let held = writer.acquire("r", once().exclusive()).await.unwrap();
    let upgradable = acquiring(&near, patient().upgradable());
    assert!(listened_for(&cluster, 1).await);
    let readers = [&near, &near, &other].map(|client| acquiring(client, patient().shared()));
    sleep(HOLD).await;
    writer.release(&held).await.unwrap();
    let grants = join_all(readers.into_iter().chain([upgradable]).map(woken)).await;
    assert!(grants.iter().all(Grant::is_valid));
}

#[tokio::test]
async fn a_blocked_runtime_takes_the_lock_once_and_its_waiters_go_on_afterwards() {
    let (cluster, rival) = real_for_a_crowd(1).await;
    let wins =
        Counter::of(|event| matches!(event, Event::Attempted { outcome: AttemptOutcome::Won, .. }));
    let builder = builder(&cluster).node_timeout(SLOW_STEP);
    let client = builder.observer(wins.clone()).connect().await.unwrap();
    let held = rival.mutex("r").lock().await.unwrap();
    let wait = |_| {
        let mutex = client.mutex("r");
        async move { mutex.lock().await?.release().await }
    };
    let waiting: JoinSet<_> = (0..10).map(wait).collect();
    assert!(listened_for(&cluster, 1).await);
    sleep(SECOND).await;

    // The library's thread releases the lock, and wins it for the first waiter. That has 2.25 s to take it.
    drop(held);
    let blocked = Instant::now();
    while wins.count() == 0 && blocked.elapsed() < SLOW_STEP {
        thread::sleep(HOLD);
    }
    thread::sleep(4 * SECOND);
    assert_eq!(wins.count(), 1);
    assert_eq!(cluster[0].get("r"), None);

    let results = timeout(SLOW_STEP, waiting.join_all()).await.expect("the waiters go on");
    assert!(results.iter().all(Result::is_ok), "{results:?}");
}

/// The commands of the server for each of 50 locks, those in scripts included.
async fn commands_of_a_lock(server: &RedisServer, client: &Redlock) -> u64 {
    let (mutex, before) = (client.mutex("r"), calls(server, ""));
    for _ in 0..50 {
        mutex.lock().await.unwrap().release().await.unwrap();
    }
    (calls(server, "") - before) / 50
}

/// The manual states this cost.
#[tokio::test]
async fn a_subscriber_of_all_channels_costs_up_to_40_commands_a_lock_until_it_leaves() {
    let (cluster, client) = real_for_a_crowd(1).await;
    let mut monitor = TcpStream::connect(cluster[0].addr()).await.unwrap();
    monitor.write_all(b"PSUBSCRIBE *\r\n").await.unwrap();
    monitor.read_u8().await.unwrap();
    let watched = commands_of_a_lock(&cluster[0], &client).await;
    drop(monitor);
    assert!(watched <= 40, "{watched} commands");
    let is_cheap = async || commands_of_a_lock(&cluster[0], &client).await <= 10;
    assert!(eventually(SLOW_STEP, is_cheap).await);
}
