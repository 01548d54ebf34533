//! Waiters hold nothing, and others don't starve them.

use super::permits;
use crate::support::prelude::*;

/// Tasks that take a lock in turn without a pause, until the set is dropped.
fn busy(
    clients: &[Redlock],
    name: &'static str,
    options: &AcquireOptions,
    tasks: usize,
) -> JoinSet<()> {
    let mut busy = JoinSet::new();
    for (task, client) in clients.iter().cycle().take(tasks).cloned().enumerate() {
        let options = options.clone().retries(100_000).wait(10 * MINUTE);
        busy.spawn(async move {
            loop {
                let guard = client.lock(name, options.clone()).await.unwrap();
                sleep(ms(40 + 7 * task as u64)).await;
                guard.release().await.unwrap();
            }
        });
    }
    busy
}

#[tokio::test]
async fn a_waiting_writer_stops_readers_and_holds_nothing() {
    let (cluster, one) = real(3).await;
    let other = client(&cluster, MAX_LEASE).await;
    let noted = OwnerId::fresh().with_note("report").unwrap();
    let reader = one.acquire("r", once().shared().owner(noted)).await.unwrap();
    let owner = OwnerId::fresh();
    let writing = acquiring(&other, patient().exclusive().owner(owner.clone()));
    assert!(
        eventually(SETTLED, async || one.status("r").await.unwrap().writers_waiting == 1).await
    );
    assert!(other.drained(SETTLED).await);
    assert_contended(&one.acquire("r", once().shared()).await);
    assert!(one.extend((reader.resource(), &owner), MINUTE).await.is_err());
    let status = one.status("r").await.unwrap();
    assert_eq!((status.holder, status.holders[0].note.as_deref()), (None, Some("report")));

    // The next reader is woken when the writer gives up.
    let reading = acquiring(&one, patient().shared());
    assert!(listened_for(&cluster, 3).await);
    writing.abort();
    assert!(woken(reading).await.token() > reader.token());
}

#[tokio::test(start_paused = true)]
async fn the_reservation_of_a_writer_that_died_expires() {
    let (world, one, _) = pair_of_format(3, 3).await;
    let (other, links) = world.client_with_links(2).await;
    let _reader = one.acquire("r", once().shared()).await.unwrap();
    let _writing = acquiring(&other, patient());
    sleep(10 * SECOND).await;
    assert_contended(&one.acquire("r", once().shared()).await);
    for link in &links {
        link.always(Mishap::RequestLost);
    }
    sleep(4 * SECOND).await;
    let _reader = one.acquire("r", once().shared()).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn the_number_of_permits_changes_under_load() {
    let (_world, one, other) = pair_of_format(3, 5).await;
    for (old, new) in [(3, 5), (5, 3)] {
        let mut load = busy(std::slice::from_ref(&other), "s", &permits(old), 8);
        sleep(SECOND).await;
        let guard = one.lock("s", permits(new).retries(50)).await.unwrap();
        for _ in 0..50 {
            sleep(ms(13)).await;
            assert!(one.status("s").await.unwrap().permits_held <= 3);
        }
        assert!(load.try_join_next().is_none(), "a holder failed");
        load.shutdown().await;
        guard.release().await.unwrap();
        sleep(SECOND).await;
        let all = one.lock("s", permits(new).take(new)).await.unwrap();
        all.release().await.unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn single_permits_do_not_starve_a_request_for_several() {
    let (world, one, other) = pair_of_format(3, 5).await;
    let mut load = busy(&[other, world.client(3).await], "s", &permits(4), 12);
    for count in [2, 3, 4] {
        sleep(SECOND).await;
        let guard = one.semaphore("s", 4).max_wait(2 * SECOND).acquire_many(count).await.unwrap();
        assert_eq!(guard.permits().len(), count as usize);
    }
    assert!(load.try_join_next().is_none(), "a holder failed");
}

#[tokio::test(start_paused = true)]
async fn a_repeated_request_does_not_wait_behind_others() {
    let (_world, one, other) = pair_of_format(3, 3).await;
    let options = permits(1).owner(OwnerId::fresh());
    let first = one.acquire("r", options.clone()).await.unwrap();
    let _waiting = [acquiring(&other, patient().permits(1)), acquiring(&other, patient())];
    sleep(SECOND).await;
    assert!(other.acquire("r", options).await.unwrap().token() > first.token());
}

#[tokio::test]
async fn a_release_wakes_all_readers_that_wait() {
    let (cluster, one) = real(3).await;
    let other = client(&cluster, MAX_LEASE).await;
    for fifo in [false, true] {
        let writer = one.acquire("r", patient()).await.unwrap();
        let readers: Vec<_> =
            (0..50).map(|_| acquiring(&other, patient().shared().fifo(fifo))).collect();
        assert!(listened_for(&cluster, 3).await);
        one.release(&writer).await.unwrap();
        for grant in join_all(readers.into_iter().map(woken)).await {
            other.release(&grant).await.unwrap();
        }
    }
}

#[tokio::test(start_paused = true)]
async fn busy_locks_do_not_starve_a_request_for_all_of_them() {
    let (_world, one, other) = pair_of_format(3, 5).await;
    let rivals = [other];
    let _load = ["a", "b", "c"].map(|name| busy(&rivals, name, &once(), 4));
    for _ in 0..5 {
        sleep(SECOND).await;
        let options = AcquireOptions::new().lease(10 * SECOND).wait(10 * SECOND);
        let guard = one.lock_all(["c", "a", "b"], options).await.unwrap();
        assert!(guard.remaining() > ms(9_800), "{guard:?}");
    }
}

/// Fifty requests wait behind an upgrade of the same client, whose read lock is then released.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn waiters_do_not_fail_with_an_upgrade_whose_read_lock_has_ended() {
    let (cluster, rival) = real_for_a_crowd(3).await;
    let client = builder(&cluster).node_timeout(SLOW_STEP).connect().await.unwrap();
    cluster.kill(2);
    let as_owner = |options: AcquireOptions| options.owner(OwnerId::new("owner").unwrap());
    let other = rival.acquire("r", once().shared().lease(MAX_LEASE)).await.unwrap();
    let reader = rival.acquire("r", as_owner(once()).upgradable().lease(MAX_LEASE)).await.unwrap();
    let upgrading = acquiring(&client, as_owner(patient()).upgrade().delay(ms(20)).retries(1_000));
    let waits = async || rival.status("r").await.unwrap().writers_waiting > 0;
    assert!(eventually(SETTLED, waits).await);
    let write = async |_| {
        let grant = client.acquire("r", patient()).await?;
        client.release(&grant).await
    };
    let end_readers = async {
        sleep(ms(200)).await;
        rival.release(&reader).await.unwrap();
        assert!(upgrading.await.unwrap().is_err());
        rival.release(&other).await.unwrap();
    };
    let (written, ()) = tokio::join!(timeout(SETTLED, join_all((0..50).map(write))), end_readers);
    for released in written.unwrap() {
        released.unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn a_waiter_goes_on_at_once_after_an_upgrade_whose_read_lock_has_ended() {
    let (_world, client, rival) = pair_of_format(3, 3).await;
    let as_owner = |options: AcquireOptions| options.owner(OwnerId::new("owner").unwrap());
    let other = rival.acquire("r", once().shared()).await.unwrap();
    let reader = rival.acquire("r", as_owner(once()).upgradable()).await.unwrap();
    let upgrading = acquiring(&client, as_owner(patient()).upgrade());
    let writing = acquiring(&client, patient());
    sleep(ms(100)).await;
    let (first, second) = tokio::join!(rival.release(&reader), rival.release(&other));
    assert!(first.is_ok() && second.is_ok());
    assert_not_held(&upgrading.await.unwrap());
    client.release(&woken(writing).await).await.unwrap();
}
