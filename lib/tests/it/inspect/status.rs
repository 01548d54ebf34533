//! Hazard: the status shows a wrong holder or queue length.

use crate::support::prelude::*;

#[tokio::test]
async fn the_status_of_a_lock_has_its_holder_and_its_queue() {
    let (cluster, redlock) = real(5).await;
    cluster.kill(0);
    cluster.kill(1);
    let status = redlock.status("import").await.unwrap();
    assert_eq!((status.holder, status.queue_length), (None, 0));

    let owner = OwnerId::fresh().with_note("web-1, import #7").unwrap();
    let options = AcquireOptions::new().lease(MINUTE);
    let noted = options.clone().owner(owner);
    let grant = redlock.acquire("import", noted).await.unwrap();
    let (waiter, waits) = (redlock.clone(), options.clone().fifo(true).wait(MINUTE));
    let waiting = tokio::spawn(async move { waiter.acquire("import", waits).await });
    let waits = async || redlock.status("import").await.unwrap().queue_length == 1;
    assert!(eventually(SETTLED, waits).await, "the queue has one waiter");
    let holder = redlock.status("import").await.unwrap().holder.unwrap();
    assert_eq!(holder.note.as_deref(), Some("web-1, import #7"));
    let remaining = holder.remaining.unwrap();
    assert!(remaining <= MINUTE && remaining + SECOND >= grant.remaining());
    assert!(holder.held_for.unwrap() < MINUTE);

    redlock.release(&grant).await.unwrap();
    let next = waiting.await.unwrap().unwrap();
    let holder = redlock.status("import").await.unwrap().holder.unwrap();
    assert_eq!(holder.note, None);
    redlock.release(&next).await.unwrap();

    let shared = || options.clone().retries(0).shared();
    let reader = redlock.acquire("import", shared()).await.unwrap();
    let _other = redlock.acquire("import", shared()).await.unwrap();
    let status = redlock.status("import").await.unwrap();
    assert_eq!((status.holder, status.permits_held), (None, 2));
    redlock.release(&reader).await.unwrap();
    assert_eq!(redlock.status("import").await.unwrap().permits_held, 1);
    cluster.kill(2);
    assert_unavailable(&redlock.status("import").await);
}

#[test]
fn a_note_is_bounded_with_its_owner_id() {
    let id = OwnerId::new("a").unwrap();
    assert_eq!(id.with_note("b").unwrap().as_str(), "a#b");
    assert!(id.with_note(&"b".repeat(126)).is_ok());
    assert!(id.with_note(&"b".repeat(127)).is_err());
}
