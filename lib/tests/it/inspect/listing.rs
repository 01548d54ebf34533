//! Hazard: a list misses a held lock, shows one twice, shows that of another identity, or continues at a wrong place.

use everlock::operator::ListedLock;
use everlock_testkit::ClusterMode;

use crate::support::prelude::*;

/// More than two pages.
const MANY: usize = 1_500;

async fn hold(client: &Redlock, prefix: &str, count: usize) -> Vec<String> {
    let mut names: Vec<_> = (0..count).map(|number| format!("{prefix}{number}")).collect();
    for some in names.chunks(50) {
        let options = || AcquireOptions::new().lease(MINUTE).wait(MINUTE);
        for grant in join_all(some.iter().map(|name| client.acquire(name, options()))).await {
            drop(grant.unwrap());
        }
    }
    client.drained(SLOW_STEP).await;
    names.sort();
    names
}

pub(crate) async fn listed(client: &Redlock, prefix: &str) -> Vec<ListedLock> {
    let mut page = client.list(prefix, None).await.unwrap();
    let mut locks = page.locks;
    while let Some(cursor) = page.cursor {
        page = client.list(prefix, Some(&cursor)).await.unwrap();
        assert!(page.locks.len() < 1_200, "{}", page.locks.len());
        locks.extend(page.locks);
    }
    locks.sort_by(|one, other| one.name.cmp(&other.name));
    locks
}

async fn names(client: &Redlock, prefix: &str) -> Vec<String> {
    listed(client, prefix).await.iter().map(|lock| lock.name.as_str().to_owned()).collect()
}

#[track_caller]
fn is_bad_cursor<T: std::fmt::Debug>(result: Result<T, Error>, why: &str) {
    let error = result.unwrap_err();
    assert!(matches!(error, Error::Config(ConfigError::BadCursor { .. })), "{error}");
    assert!(error.to_string().contains(why), "{error}");
}

#[tokio::test]
async fn each_held_lock_is_listed_once_also_from_a_bare_quorum_and_with_dead_nodes() {
    let (cluster, client) = real(5).await;
    let all = hold(&client, "k:", MANY).await;
    full_turn(&client, "k:released").await;
    for (node, key) in [(0, "k:1"), (1, "k:1"), (0, "k:2"), (2, "k:2"), (3, "k:3"), (4, "k:3")] {
        cluster[node].command(&["DEL", key]);
    }
    // A key that a client has left on a minority is no lock.
    drop(client.acquire("k:stale", once().lease(MINUTE)).await.unwrap());
    client.drained(SLOW_STEP).await;
    (1..5).for_each(|node| drop(cluster[node].command(&["DEL", "k:stale"])));
    assert_eq!(names(&client, "").await, all);

    let cursor = client.list("", None).await.unwrap().cursor.unwrap();
    is_bad_cursor(client.list("k:", Some(&cursor)).await, "with this prefix");
    for garbage in ["", "0", "ä", &cursor[1..]] {
        is_bad_cursor(client.list("", Some(garbage)).await, "list again without a cursor");
    }
    cluster.kill(0);
    is_bad_cursor(client.list("", Some(&cursor)).await, "a node has failed");
    cluster.pause(3);
    assert_eq!(names(&client, "k:").await, all);
    cluster.kill(1);
    assert_unavailable(&client.list("", None).await);
}

#[tokio::test]
async fn a_lock_shows_its_note_its_times_and_its_waiters() {
    let (cluster, client) = real(3).await;
    let owner = OwnerId::new("s3cret#web-1").unwrap();
    let grant = client.acquire("r", once().lease(MINUTE).owner(owner)).await.unwrap();
    let lock = listed(&client, "").await.remove(0);
    let holder = &lock.holders[0];
    assert_eq!((lock.holders.len(), lock.waiters, holder.is_revoked), (1, 0, false));
    assert_eq!(
        (holder.note.as_deref(), lock.kind.to_string().as_str()),
        (Some("web-1"), "exclusive")
    );
    assert!(holder.held_for.unwrap() < MINUTE && holder.remaining.unwrap() >= grant.remaining());
    assert!(!format!("{lock:?}").contains("s3cret"));

    let waiters = async |count| listed(&client, "r").await[0].waiters == count;
    let other = builder(&cluster).connect().await.unwrap();
    let _plain = acquiring(&other, patient());
    assert!(eventually(SETTLED, || waiters(1)).await);
    let _queued = [(); 3].map(|()| acquiring(&other, patient().fifo(true)));
    assert!(eventually(SETTLED, || waiters(3)).await);
}

#[tokio::test]
async fn a_prefix_is_plain_text_and_stays_within_the_identity() {
    let cluster = RedisCluster::start(1);
    let of = async |identity: &str| {
        let builder =
            Redlock::builder().node_urls([format!("{}?prefix=app:[1]", cluster[0].url())]);
        builder.identity(identity).initialise_new(Some(MAX_LEASE)).connect().await.unwrap()
    };
    let (own, other) = (of("a").await, of("ab").await);
    let keys = ["*", "?x", "[a]", "\\", "a", "größe"];
    for key in keys {
        drop(own.acquire(key, once()).await.unwrap());
    }
    hold(&other, "a", 2).await;
    assert_eq!(names(&own, "").await, keys);
    for key in keys {
        let first: String = key.chars().take(1).collect();
        assert_eq!(names(&own, &first).await, [key]);
    }
}

#[tokio::test(start_paused = true)]
async fn any_client_can_continue_a_list_for_ten_minutes() {
    let (_world, one, other) = simulated_pair(3).await;
    let all = hold(&one, "k", MANY).await;
    assert_eq!(names(&other, "").await, all);
    let cursor = one.list("", None).await.unwrap().cursor.unwrap();
    assert_ne!(other.list("", Some(&cursor)).await.unwrap().locks, []);
    sleep(11 * MINUTE).await;
    is_bad_cursor(other.list("", Some(&cursor)).await, "older than ten minutes");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_redis_cluster_lists_and_revokes_the_locks_of_all_groups() {
    let redis = ClusterMode::start(3, 0);
    let builder = bare().node_urls([redis.url()]).node_timeout(2 * SECOND).patience(10 * SECOND);
    let client = builder.initialise_with(new_servers()).connect().await.unwrap();
    let all = hold(&client, "{k}:", MANY).await;
    assert_eq!(names(&client, "{k}").await, all);

    let grant = client.acquire("r", once().lease(MINUTE)).await.unwrap();
    client.drained(SLOW_STEP).await;
    let _waiting = acquiring(&client, patient());
    assert!(eventually(SETTLED, async || listed(&client, "r").await[0].waiters == 1).await);
    client.revoke("r", None).await.unwrap();
    assert!(matches!(client.extend(&grant, MINUTE).await, Err(Error::Revoked { .. })));
}

#[tokio::test(start_paused = true)]
async fn a_waiter_that_has_got_the_lock_no_longer_counts_and_is_woken_in_its_next_wait() {
    let (_world, one, other) = simulated_pair(3).await;
    let mut grant = one.acquire("r", once().lease(MINUTE)).await.unwrap();
    for (holder, waiter) in [(&one, &other), (&other, &one), (&one, &other)] {
        let options = AcquireOptions::new().lease(MINUTE).wait(MINUTE).delay(30 * SECOND);
        let waiting = acquiring(waiter, options);
        sleep(SECOND / 5).await;
        assert_eq!(listed(holder, "r").await[0].waiters, 1);
        holder.release(&grant).await.unwrap();
        grant = timeout(SECOND, waiting).await.unwrap().unwrap().unwrap();
        sleep(SECOND / 5).await;
        assert_eq!(listed(holder, "r").await[0].waiters, 0);
    }
}
