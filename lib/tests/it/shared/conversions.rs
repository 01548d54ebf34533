//! Upgrades and downgrades let no other writer in between.

use crate::support::prelude::*;

/// A reader upgrades and downgrades, while another reader holds the lock and a writer waits for it.
async fn convert(one: &Redlock, other: &Redlock) {
    let (page, rivals) = (one.rw_lock("r"), other.rw_lock("r"));
    let upgradable = page.upgradable_read().await.unwrap();
    assert_contended(&other.acquire("r", once().upgradable()).await);
    let reader = rivals.read().await.unwrap();
    let writing = [acquiring(other, patient()), acquiring(one, patient())];
    let upgrading = tokio::spawn(upgradable.upgrade());
    let all_wait = async || other.status("r").await.unwrap().writers_waiting == 3;
    assert!(eventually(SETTLED, all_wait).await && !upgrading.is_finished());
    let token = reader.token();
    reader.release().await.unwrap();

    let writer = timeout(SLOW_STEP, upgrading).await.unwrap().unwrap().unwrap();
    assert!(writer.token() > token && other.status("r").await.unwrap().holder.is_some());
    assert!(rivals.try_read().await.unwrap().is_none());
    let held = writer.held();
    let reader = writer.downgrade().await.unwrap();
    assert!(!held.is_valid() && reader.token() > held.token());
    sleep(ms(100)).await;
    assert!(!writing.iter().any(JoinHandle::is_finished));
    writing[1].abort();
    reader.release().await.unwrap();
    let [writing, _] = writing;
    other.release(&woken(writing).await).await.unwrap();

    let writer = page.write().await.unwrap();
    let reading = acquiring(other, patient().shared());
    let _reader = writer.downgrade().await.unwrap();
    assert_contended(&other.acquire("r", once()).await);
    woken(reading).await.permit().unwrap();
}

#[tokio::test]
async fn a_lock_is_converted_with_two_dead_nodes() {
    let (cluster, one) = real_for_a_crowd(5).await;
    let other = client_in_a_crowd(&cluster).await;
    cluster.kill(0);
    cluster.kill(1);
    convert(&one, &other).await;
}

#[tokio::test(start_paused = true)]
async fn a_lock_is_converted_in_memory() {
    let (_world, one, other) = pair_of_format(3, 3).await;
    convert(&one, &other).await;
}

#[tokio::test]
async fn a_lock_is_converted_by_its_name() {
    let (_cluster, client) = real(3).await;
    let (name, owner) = (Resource::new("r").unwrap(), OwnerId::fresh());
    let as_owner = || once().owner(owner.clone());
    assert_not_held(&client.acquire(&name, as_owner().upgrade().retries(100)).await);
    assert_not_held(&client.acquire(&name, as_owner().downgrade().retries(100)).await);
    let _reader = client.acquire(&name, as_owner().upgradable()).await.unwrap();
    // The second request is a repetition after a lost response.
    for _ in 0..2 {
        let _writer = client.acquire(&name, as_owner().upgrade()).await.unwrap();
    }
    client.extend((&name, &owner), MINUTE).await.unwrap();
    client.release((&name, &owner)).await.unwrap();
    let _writer = client.acquire(&name, as_owner().retries(10)).await.unwrap();
    for _ in 0..2 {
        let _reader = client.acquire(&name, as_owner().downgrade()).await.unwrap();
    }
    client.release(LockRef::from((&name, &owner)).permits(100)).await.unwrap();
    let _free = client.acquire(&name, once().retries(10)).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_conversion_that_is_dropped_leaves_nothing() {
    let (world, client, _) = pair_of_format(3, 3).await;
    let page = client.rw_lock("r");
    for polls in 0..6 {
        let upgrading = page.upgradable_read().await.unwrap().upgrade();
        drop(polled(std::pin::pin!(upgrading), polls, yield_now).await);
        let downgrading = page.write().await.unwrap().downgrade();
        drop(polled(std::pin::pin!(downgrading), polls, yield_now).await);
        sleep(SECOND).await;
        assert_eq!(world.left(), 0, "after {polls} polls");
    }
}

/// Replays a downgrade on one node after its owner has become the writer again.
#[tokio::test(start_paused = true)]
async fn a_late_downgrade_leaves_the_next_lock_of_its_owner() {
    for is_upgrade in [false, true] {
        let (world, client, rival) = pair_of_format(3, 3).await;
        let as_owner = || once().owner(OwnerId::new("owner").unwrap());
        let _writer = client.acquire("r", as_owner()).await.unwrap();
        let late = Arc::new(Mutex::new(None));
        let seen = Arc::clone(&late);
        world.faulty[2].plan(move |command| {
            if is_acquire(command) {
                seen.lock().unwrap().get_or_insert(command.clone());
            }
            None
        });
        let reader = client.acquire("r", as_owner().downgrade()).await.unwrap();
        sleep(ms(100)).await;
        client.release(&reader).await.unwrap();
        sleep(SECOND).await;
        let mut kind = as_owner();
        if is_upgrade {
            let _reader = client.acquire("r", as_owner().upgradable()).await.unwrap();
            kind = kind.upgrade();
        }
        let writer = client.acquire("r", kind).await.unwrap();
        sleep(2 * SECOND).await;
        world.memory[2].apply(&late.lock().unwrap().take().unwrap());
        world.faulty[0].always(Mishap::Refused(FaultKind::Refused));
        client.extend(&writer, MINUTE).await.unwrap();
        rival.acquire("r", once().shared()).await.unwrap_err();
    }
}

#[tokio::test]
async fn a_server_converts_no_lock_with_a_higher_number() {
    let (cluster, client) = real(1).await;
    let as_owner = || once().owner(OwnerId::new("owner").unwrap());
    let later = "9000000000000000+9000000000000000 owner";
    cluster[0].command(&["SET", "key", later, "PX", "110000"]);
    client.acquire("key", as_owner().downgrade()).await.unwrap_err();
    assert_eq!(cluster[0].get("key").as_deref(), Some(later));

    for (name, field) in [("upgrade", "xowner"), ("reader", "sowner")] {
        let _reader = client.acquire(name, as_owner().upgradable()).await.unwrap();
        // The upgrade leaves a read entry with a higher number.
        let holders = &format!("{name}~holders");
        let read = || cluster[0].command(&["HGET", holders, field]);
        let raise = || cluster[0].command(&["HSET", holders, field, &format!("9{}", &read()[1..])]);
        if name == "reader" {
            assert!(client.drained(SETTLED).await);
            raise();
        }
        let _writer = client.acquire(name, as_owner().upgrade()).await.unwrap();
        assert!(client.drained(SETTLED).await);
        raise();
        let later = read();
        client.acquire(name, as_owner().downgrade()).await.unwrap_err();
        assert_eq!(read(), later);
    }
}

#[tokio::test(start_paused = true)]
async fn a_conversion_is_unavailable_while_a_silent_node_may_have_the_lock() {
    let own = || once().owner(OwnerId::new("owner").unwrap());
    for (first, conversion) in [(own().upgradable(), own().upgrade()), (own(), own().downgrade())] {
        let (world, _, _) = pair_of_format(3, 3).await;
        let (a, of_a) = world.client_with_links(3).await;
        let (b, of_b) = world.client_with_links(4).await;
        of_a[2].always(Mishap::Refused(FaultKind::Refused));
        of_b[0].always(Mishap::Refused(FaultKind::Refused));
        let _grant = a.acquire("r", first).await.unwrap();
        assert_unavailable(&b.acquire("r", conversion.clone()).await);
        of_b[0].heal();
        let _converted = b.acquire("r", conversion).await.unwrap();
    }
}
