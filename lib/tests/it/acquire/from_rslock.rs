//! Hazard: a row of the guide's table for rslock maps a call to one that behaves otherwise.

use rslock::{LockError, LockManager};

use crate::support::prelude::*;

const TTL: Duration = Duration::from_secs(3);

async fn both() -> (RedisCluster, LockManager, Redlock) {
    let (cluster, ours) = real_for_a_crowd(3).await;
    let mut theirs = LockManager::new(cluster.urls());
    theirs.set_retry(3, ms(50));
    (cluster, theirs, ours)
}

#[tokio::test]
async fn each_waits_for_the_lock_of_the_other_until_it_is_released() {
    let (_cluster, theirs, ours) = both().await;
    let mutex = ours.mutex("r").time_limit(MINUTE);
    let old = theirs.acquire("r", MINUTE).await.unwrap();
    assert!(matches!(theirs.lock("r", MINUTE).await, Err(LockError::Unavailable)));
    assert_contended(&mutex.clone().max_wait(ms(50) * 2).lock().await);
    let new = tokio::join!(mutex.lock(), old.release()).0.unwrap();
    assert!(matches!(theirs.lock("r", MINUTE).await, Err(LockError::Unavailable)));
    let (old, released) = tokio::join!(theirs.acquire_no_guard("r", MINUTE), new.release());
    released.unwrap();
    theirs.unlock(&old.unwrap()).await;
    timeout(SLOW_STEP, mutex.lock()).await.unwrap().unwrap().release().await.unwrap();
}

#[tokio::test]
async fn both_locks_end_at_the_time_of_their_last_extension() {
    let (cluster, theirs, ours) = both().await;
    let old = theirs.acquire_no_guard("old", TTL).await.unwrap();
    let new = ours.mutex("new").time_limit(TTL).lock().await.unwrap();
    assert!(old.validity_time < 3000 && new.remaining() < TTL);
    let old = theirs.extend(&old, TTL * 2).await.unwrap();
    new.set_time_limit(TTL * 2).await.unwrap();
    sleep(TTL).await;
    assert!(!theirs.is_freed(&old).await.unwrap() && new.is_valid());
    sleep(TTL).await;
    nothing_left(&cluster).await;
    assert!(matches!(theirs.is_freed(&old).await, Err(LockError::RedisKeyNotFound)));
    assert!(matches!(theirs.extend(&old, TTL).await, Err(LockError::Unavailable)));
    assert!(!new.is_valid());
    assert_lost(&new.set_time_limit(TTL).await);
}

#[tokio::test]
async fn both_renew_a_lock_while_a_routine_runs() {
    let (cluster, theirs, ours) = both().await;
    let routine = async |name: &str| {
        sleep(TTL + SECOND).await;
        cluster.servers().iter().filter(|server| server.get(name).is_some()).count() >= 2
    };
    let mutex = ours.mutex("new").lease(TTL);
    let (old, new) = tokio::join!(
        theirs.using(b"old", TTL, async || routine("old").await),
        mutex.with_lock(async |_| routine("new").await),
    );
    assert!(old.unwrap() && new.unwrap());
    nothing_left(&cluster).await;
}

#[tokio::test]
async fn only_our_dropped_guard_frees_its_lock_unless_it_has_a_minimum_hold() {
    let (cluster, theirs, ours) = both().await;
    drop(theirs.acquire("old", MINUTE).await.unwrap());
    drop(ours.mutex("new").time_limit(MINUTE).lock().await.unwrap());
    drop(ours.mutex("throttle").min_hold(MINUTE).lock().await.unwrap());
    assert!(ours.drained(SLOW_STEP).await);
    let left = locks_left(&cluster);
    let is_left = |name: &str| left.iter().any(|key| key == name);
    assert_eq!(["old", "new", "throttle"].map(is_left), [true, false, true]);
}

#[tokio::test]
async fn both_fail_without_a_quorum() {
    let (cluster, theirs, ours) = both().await;
    cluster.kill(0);
    cluster.kill(1);
    assert!(matches!(theirs.lock("old", MINUTE).await, Err(LockError::Unavailable)));
    assert_unavailable(&ours.mutex("new").time_limit(MINUTE).lock().await);
}
