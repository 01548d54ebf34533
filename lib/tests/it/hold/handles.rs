//! Hazard: named handles let too many in, give up by themselves, or hide the loss of a lock.

use std::pin::pin;

use everlock::sync::{RwLock, Semaphore};

use crate::support::prelude::*;

const CLIENTS: usize = 50;

/// Counts the holders of a lock.
#[derive(Default)]
struct Holders {
    now: AtomicU32,
    most: AtomicU32,
}

impl Holders {
    async fn hold(&self, time: Duration) {
        let now = self.now.fetch_add(1, Ordering::SeqCst) + 1;
        self.most.fetch_max(now, Ordering::SeqCst);
        sleep(time).await;
        self.now.fetch_sub(1, Ordering::SeqCst);
    }

    fn most(&self) -> u32 {
        self.most.load(Ordering::SeqCst)
    }
}

/// Three servers of which one is dead, and the clients of two processes.
async fn rivals_with_a_dead_node() -> (RedisCluster, [Redlock; 2]) {
    let cluster = RedisCluster::start(3);
    let connect = async || {
        let builder = builder(&cluster).node_timeout(SECOND * 5).patience(SLOW_STEP);
        builder.initialise_new(Some(MAX_LEASE)).connect().await.unwrap()
    };
    let clients = [connect().await, connect().await];
    cluster.kill(0);
    (cluster, clients)
}

/// Runs a task for each of many callers, which use the clients in turn.
async fn crowd<F>(clients: &[Redlock], caller: impl Fn(usize, Redlock) -> F)
where
    F: Future<Output = Result<(), Error>> + Send + 'static,
{
    let callers = (0..CLIENTS).zip(clients.iter().cycle());
    let tasks: JoinSet<_> =
        callers.map(|(number, client)| caller(number, client.clone())).collect();
    for result in timeout(MINUTE, tasks.join_all()).await.expect("all callers get their turn") {
        result.unwrap();
    }
}

#[tokio::test]
async fn a_mutex_has_one_holder_at_a_time_with_rising_tokens() {
    let (cluster, clients) = rivals_with_a_dead_node().await;
    let (holders, last) = (Arc::new(Holders::default()), Arc::new(AtomicU64::new(0)));
    crowd(&clients, |number, client| {
        let (holders, last) = (Arc::clone(&holders), Arc::clone(&last));
        async move {
            let work = async move |held: Held| {
                let token = held.token().as_u64();
                assert!(last.swap(token, Ordering::SeqCst) < token);
                holders.hold(ms(1)).await;
            };
            let mutex = client.mutex("r");
            if number % 3 > 0 {
                return mutex.with_lock(work).await;
            }
            let guard = mutex.lock().await?;
            work(guard.held()).await;
            guard.release().await
        }
    })
    .await;
    assert_eq!(holders.most(), 1);
    nothing_left(&cluster).await;
}

#[tokio::test]
async fn a_semaphore_gives_out_all_of_its_permits_and_no_more() {
    let (_cluster, clients) = rivals_with_a_dead_node().await;
    let semaphores = clients.each_ref().map(|client| client.semaphore("r", 3));
    let permits = join_all(semaphores.iter().cycle().take(3).map(Semaphore::acquire)).await;
    assert!(permits.iter().all(Result::is_ok));
    assert!(semaphores[1].try_acquire().await.unwrap().is_none());
    drop(permits);

    let holders = Arc::new(Holders::default());
    crowd(&clients, |_, client| {
        let holders = Arc::clone(&holders);
        let work = async move |_| {
            // The first holders stay until all permits are held.
            while holders.most() < 3 {
                holders.hold(ms(5)).await;
            }
            holders.hold(ms(2)).await;
        };
        async move { client.semaphore("r", 3).with_permit(work).await }
    })
    .await;
    assert_eq!(holders.most(), 3);
}

#[tokio::test]
async fn readers_hold_a_lock_together_and_never_with_a_writer() {
    let (_cluster, clients) = rivals_with_a_dead_node().await;
    let locks = clients.each_ref().map(|client| client.rw_lock("r"));
    let readers = join_all(locks.iter().cycle().take(CLIENTS).map(RwLock::read)).await;
    assert!(readers.iter().all(|reader| reader.as_ref().unwrap().is_valid()));
    assert!(locks[0].try_write().await.unwrap().is_none());
    drop(readers);

    let inside = Arc::new(tokio::sync::RwLock::new(()));
    crowd(&clients, |number, client| {
        let (lock, inside) = (client.rw_lock("r"), Arc::clone(&inside));
        async move {
            if number % 17 == 0 {
                let write = async move |_| {
                    let _alone = inside.try_write().expect("the writer is alone");
                    sleep(ms(2)).await;
                };
                return lock.with_write(write).await;
            }
            let read = async move |_| {
                let _shared = inside.try_read().expect("no writer is there");
                sleep(ms(2)).await;
            };
            lock.with_read(read).await
        }
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn handles_wait_until_they_are_cancelled_or_their_time_is_over() {
    let (world, one, other) = simulated_pair(3).await;
    let guard = one.mutex("r").lock().await.unwrap();
    let mutex = other.mutex("r");
    assert!(mutex.try_lock().await.unwrap().is_none());
    assert!(timeout(SECOND, mutex.lock()).await.is_err());

    let started = Instant::now();
    assert_contended(&mutex.clone().max_wait(SECOND * 5).lock().await);
    assert!((SECOND * 5..SECOND * 6).contains(&started.elapsed()), "{:?}", started.elapsed());

    let mut waiting = pin!(mutex.lock());
    assert!(timeout(MINUTE * 2, &mut waiting).await.is_err());
    guard.release().await.unwrap();
    timeout(ms(50), waiting).await.unwrap().unwrap().release().await.unwrap();
    world.is_clean(&other).await;
}

#[tokio::test(start_paused = true)]
async fn missing_nodes_are_an_error_and_not_a_held_lock() {
    let (world, client) = simulated(3).await;
    world.always(Mishap::Refused(FaultKind::Refused));
    assert_unavailable(&client.mutex("r").try_lock().await);
    assert_unavailable(&client.mutex("r").lock().await);
}

#[tokio::test(start_paused = true)]
async fn a_loss_is_an_error_whether_a_renewal_or_the_release_finds_it() {
    let (world, client) = simulated(3).await;
    let mutex = client.mutex("r").lease(SECOND);
    for time in [Duration::ZERO, SECOND * 2] {
        let work = async |held: Held| {
            sleep(ms(20)).await;
            world.lose(&held, 0..3);
            sleep(time).await;
        };
        assert_lost(&mutex.with_lock(work).await);
        let guard = mutex.lock().await.unwrap();
        work(guard.held()).await;
        assert_lost(&guard.release().await);
    }
    let too_long = mutex.max_hold(SECOND).with_lock(async |held| held.lost().await).await;
    assert_lost(&too_long);
}

#[tokio::test(start_paused = true)]
async fn work_that_is_done_counts_even_if_the_release_must_be_repeated() {
    let (world, client) = simulated(3).await;
    let work = async |_| {
        world.always(Mishap::Refused(FaultKind::Refused));
        7
    };
    assert_eq!(client.mutex("r").with_lock(work).await.unwrap(), 7);
    world.heal();
    sleep(SECOND * 3).await;
    world.is_clean(&client).await;
}

#[tokio::test(start_paused = true)]
async fn cancelling_a_lost_token_reports_no_loss() {
    let (world, client) = simulated(3).await;
    let guard = client.mutex("r").lock().await.unwrap();
    let other = guard.lost_token();
    guard.lost_token().cancel();
    assert!(timeout(SECOND, guard.lost()).await.is_err());
    assert!(!other.is_cancelled());
    world.lose(&guard, 0..3);
    assert_eq!(guard.lost().await, LossReason::Gone);
    assert!(other.is_cancelled() && guard.lost_token().is_cancelled());
}

#[tokio::test(start_paused = true)]
async fn requests_with_one_note_exclude_each_other() {
    let (_world, client) = simulated(3).await;
    let mutex = client.mutex("r").note("web-1");
    let _guard = mutex.lock().await.unwrap();
    assert!(mutex.try_lock().await.unwrap().is_none());
}

#[tokio::test(start_paused = true)]
async fn a_mutex_with_several_names_takes_all_of_them_or_none() {
    let (world, client) = simulated(3).await;
    let both = client.mutex("r").also("s");
    let rival = client.mutex("s").lock().await.unwrap();
    assert!(both.try_lock().await.unwrap().is_none());
    assert!(client.mutex("r").try_lock().await.unwrap().is_some());
    drop(rival);
    assert_eq!(both.with_lock(async |held| held.tokens().len()).await.unwrap(), 2);
    let lose_one = async |held: Held| {
        client.release((&Resource::new("s").unwrap(), held.owner())).await.unwrap();
    };
    assert_lost(&both.with_lock(lose_one).await);
    world.is_clean(&client).await;
}

#[tokio::test(start_paused = true)]
async fn an_invalid_handle_fails_at_once_and_names_the_cause() {
    let (_world, client) = simulated(3).await;
    let errors = [
        (client.mutex("").lock().await.err(), "resource is empty"),
        (client.mutex("r").also("").lock().await.err(), "resource is empty"),
        (client.mutex("r").lease(ms(1)).try_lock().await.err(), "lease is 1 ms"),
        (client.rw_lock("r").note("x".repeat(92)).read().await.err(), "note has 92 bytes"),
        (client.semaphore("r", 0).acquire().await.err(), "permits is 0"),
    ];
    for (error, cause) in errors {
        let message = error.unwrap().to_string();
        assert!(message.starts_with(cause), "{message}");
    }
    assert!(client.mutex("r").note("x".repeat(91)).lock().await.is_ok());
}
