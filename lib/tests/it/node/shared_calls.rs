//! Hazard: a lock fails because its renewal or release shares a script call with others.

use everlock::sync::MutexGuard;
use everlock_testkit::ClusterMode;

use crate::support::prelude::*;

const GUARDS: usize = 50;
const LEASE: Duration = Duration::from_secs(4);
/// The rights that the manual of 0.5.0 gives everlock's user.
const RELEASED_ACL: &str = "resetchannels &everlock~free:* resetkeys ~Evermind:* ~Evermind~* ~everlock~* -@all +evalsha \
    +script|exists +script|load +info +ping +client|id +client|kill +subscribe +unsubscribe +publish +pubsub|numsub +time \
    +get +set +del +exists +pttl +pexpire +hget +hset +hdel +hgetall +zadd +zcard +zcount +zrange +zrangebyscore +zrank \
    +zrem +zremrangebyrank +zscore +zscan +scan +sadd +srem +srandmember";

async fn connect<U: Into<String>>(urls: impl IntoIterator<Item = U>) -> Redlock {
    let builder = Redlock::builder().node_urls(urls).node_timeout(2 * SECOND).patience(10 * SECOND);
    builder.initialise_new(Some(MAX_LEASE)).connect().await.unwrap()
}

fn add_user(server: &RedisServer) -> String {
    let user = format!("ACL SETUSER everlock on >secret {RELEASED_ACL}");
    assert_eq!(server.command(&user.split(' ').collect::<Vec<_>>()), "OK");
    format!("redis://everlock:secret@{}", server.addr())
}

async fn hold_all(client: &Redlock) -> Vec<MutexGuard> {
    let lock = async |number| client.mutex(format!("r{number}")).lease(LEASE).lock().await.unwrap();
    join_all((0..GUARDS).map(lock)).await
}

/// Holds the locks beyond their lease against a rival, and passes them on to it.
async fn outlast_their_lease(guards: Vec<MutexGuard>, rival: &Redlock) {
    sleep(LEASE + SECOND).await;
    let is_refused = async |guard: &MutexGuard| {
        guard.is_valid() && rival.mutex(guard.resource()).try_lock().await.unwrap().is_none()
    };
    assert_eq!(join_all(guards.iter().map(is_refused)).await, [true; GUARDS]);
    let tokens: Vec<_> = guards.iter().map(|guard| guard.token()).collect();
    let released = join_all(guards.into_iter().map(everlock::sync::MutexGuard::release)).await;
    assert!(released.iter().all(Result::is_ok), "{released:?}");
    let next = timeout(LEASE / 2, hold_all(rival)).await.expect("all are free");
    assert!(next.iter().zip(tokens).all(|(guard, last)| guard.token() > last));
    join_all(next.into_iter().map(async |guard| guard.release().await.unwrap())).await;
}

#[tokio::test]
async fn guards_share_their_renewals_with_the_rights_of_the_last_release() {
    let cluster = RedisCluster::start(1);
    let url = add_user(&cluster[0]);
    let (client, rival) = (connect([&url]).await, connect([&url]).await);
    let guards = hold_all(&client).await;
    let (first, before) = (guards[0].valid_until(), calls(&cluster[0], "evalsha"));
    let are_renewed = async || guards.iter().all(|guard| guard.valid_until() > first + SECOND);
    assert!(eventually(SETTLED, are_renewed).await);
    let scripts = calls(&cluster[0], "evalsha") - before;
    assert!(scripts < GUARDS as u64 / 2, "{scripts} calls");
    outlast_their_lease(guards, &rival).await;
    let refusals = cluster[0].command(&["ACL", "LOG"]);
    assert!(!refusals.contains("lua"), "{refusals}");
}

#[tokio::test]
async fn guards_share_their_renewals_beside_a_dead_node() {
    let cluster = RedisCluster::start(3);
    let (client, rival) = (connect(cluster.urls()).await, connect(cluster.urls()).await);
    let guards = hold_all(&client).await;
    assert!(client.drained(SETTLED).await);
    cluster[0].kill();
    outlast_their_lease(guards, &rival).await;
}

#[tokio::test]
async fn guards_share_their_renewals_in_a_redis_cluster() {
    let redis = ClusterMode::start(3, 0);
    let (client, rival) = (connect([redis.url()]).await, connect([redis.url()]).await);
    outlast_their_lease(hold_all(&client).await, &rival).await;
}

#[tokio::test]
async fn only_the_lock_that_is_revoked_or_replaced_fails_among_others() {
    let cluster = RedisCluster::start(1);
    let client = client_in_a_crowd(&cluster).await;
    let acquire = async |number| client.acquire(format!("r{number}"), once()).await.unwrap();
    let grants = join_all((0..6).map(acquire)).await;
    let extend_all = async || join_all(grants.iter().map(|it| client.extend(it, MINUTE))).await;
    assert!(extend_all().await.iter().all(Result::is_ok));
    cluster[0].command(&["DEL", "r1", "r2"]);
    cluster[0].command(&["HSET", "r2", "of", "another application"]);
    assert!(
        extend_all().await.iter().map(Result::is_ok).eq([true, false, false, true, true, true])
    );
    client.revoke("r4", None).await.unwrap();
    let extended = extend_all().await;
    assert!(
        matches!(
            extended[..],
            [
                Ok(_),
                Err(Error::NotHeld { .. }),
                Err(Error::NotALock { .. }),
                Ok(_),
                Err(Error::Revoked { .. }),
                Ok(_)
            ]
        ),
        "{extended:?}"
    );
    let released = join_all(grants.iter().map(|it| client.release(it))).await;
    assert!(released.iter().map(Result::is_ok).eq([true, false, false, true, true, true]));
    assert_eq!(locks_left(&cluster), ["r2"]);
}
