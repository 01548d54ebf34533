//! Hazard: a Redis Cluster refuses keys of several slots, fails over, and moves slots.

mod ignored_settings;
mod layouts;
mod moves;
mod tombstones;
mod wakeups;

use everlock::cluster::Limits;
use everlock::internal::Placement;
use everlock_testkit::ClusterMode;

use crate::support::prelude::*;

/// The time for a failover and all rebuilds, on a busy machine.
const RECOVERED: Duration = Duration::from_secs(40);

fn long() -> AcquireOptions {
    AcquireOptions::new().lease(MAX_LEASE)
}

fn at(url: &str) -> RedlockBuilder {
    // A busy machine must not look like a node that fails.
    bare().node_urls([url]).node_timeout(2 * SECOND).patience(10 * SECOND)
}

async fn initialised(url: &str) -> Redlock {
    let options = new_servers().limits(Limits::new().max_lease(MAX_LEASE));
    at(url).initialise_with(options).connect().await.unwrap()
}

async fn placement(url: &str) -> Placement {
    operator([url]).placement().await.unwrap().unwrap()
}

/// Holds enough locks for each group to have some.
async fn hold_many(client: &Redlock) -> Vec<Grant> {
    let all = (0..50).map(|number| client.acquire(format!("held:{number}"), long()));
    join_all(all).await.into_iter().map(Result::unwrap).collect()
}

/// Checks that the holder can extend each lock, and that the rival gets none of them.
async fn are_held(holder: &Redlock, rival: &Redlock, grants: &[Grant]) {
    let all = grants.iter().map(async |grant| {
        let refused = rival.acquire(grant.resource(), long().retries(0)).await.unwrap_err();
        assert!(
            matches!(refused, Error::Contended { .. } | Error::Unavailable { .. }),
            "{refused}"
        );
        let extended = eventually(SETTLED, async || holder.extend(grant, MAX_LEASE).await.is_ok());
        assert!(extended.await, "{:?}", holder.extend(grant, MAX_LEASE).await);
    });
    join_all(all).await;
}

async fn free_names_are_granted(client: &Redlock, round: &str) {
    let all = (0..50).map(async |number| {
        let grant = client.acquire(format!("{round}:{number}"), long()).await.unwrap();
        client.release(&grant).await.unwrap();
    });
    join_all(all).await;
}

/// The lock keys on a server.
fn locks(server: &RedisServer) -> usize {
    server.keys().iter().filter(|key| !key.contains('~')).count()
}

#[tokio::test(flavor = "multi_thread")]
async fn each_kind_of_lock_works_and_names_spread_over_all_primaries() {
    let redis = ClusterMode::start(4, 0);
    assert_eq!(refusal([redis.url()]).await, ConfigError::NotInitialised);
    assert!(!placement(&redis.url()).await.is_initialised);
    let url = redis.url();
    let (client, rival) = tokio::join!(initialised(&url), initialised(&url));
    let placed = placement(&redis.url()).await;
    assert!(placed.is_initialised && placed.moves.is_empty());
    assert_eq!(placed.primaries.iter().map(|it| it.nodes).collect::<Vec<_>>(), [3; 4]);
    assert_eq!(client.group_readiness().await.iter().filter(|it| it.is_ready()).count(), 4);

    let grants = hold_many(&client).await;
    are_held(&client, &rival, &grants).await;
    let counts = || (0..4).map(|index| locks(&redis.server(index))).collect::<Vec<_>>();
    assert!(eventually(SETTLED, async || counts().iter().sum::<usize>() == 150).await);
    assert!(counts().iter().all(|count| (25..=50).contains(count)), "{:?}", counts());
    assert!(rival.status("held:7").await.unwrap().holder.is_some());
    for grant in &grants {
        rival.release((grant.resource(), grant.owner())).await.unwrap();
    }

    // A user's braces change nothing.
    let names = ["{a}:1", "{b}:2", "c", "{}", "d}{"];
    let together = client.lock_all(names, long()).await.unwrap();
    for name in names {
        assert_contended(&rival.acquire(name, long().retries(0)).await);
    }
    drop(together);
    rival.lock_all(names, long().wait(SETTLED)).await.unwrap().release().await.unwrap();

    let permit = || client.acquire("semaphore", long().permits(2).wait(SETTLED));
    let permits = [permit().await.unwrap(), permit().await.unwrap()];
    assert_contended(&rival.acquire("semaphore", long().permits(2).retries(0)).await);
    assert_contended(&rival.acquire("semaphore", long().exclusive().retries(0)).await);
    for permit in &permits {
        client.release(permit).await.unwrap();
    }
    let writer = rival.acquire("semaphore", long().exclusive().wait(SETTLED)).await.unwrap();
    rival.release(&writer).await.unwrap();

    let tokens = std::sync::Mutex::new(Vec::new());
    let turns = (0..50).map(async |number| {
        let client = if number % 2 == 0 { &client } else { &rival };
        let grant = client.acquire("queue", long().fifo(true).wait(RECOVERED)).await.unwrap();
        tokens.lock().unwrap().push(grant.token());
        client.release(&grant).await.unwrap();
    });
    join_all(turns).await;
    assert!(tokens.into_inner().unwrap().is_sorted_by(|one, next| one < next));
}

#[tokio::test(flavor = "multi_thread")]
async fn locks_survive_the_failovers_of_all_primaries_in_turn() {
    let redis = ClusterMode::start(3, 1);
    let (client, rival) = (initialised(&redis.url()).await, initialised(&redis.url()).await);
    let grants = hold_many(&client).await;
    for primary in 0..3 {
        let server = redis.server(primary);
        match primary {
            0 => server.kill(),
            1 => server.pause(),
            _ => drop(redis.fail_over(primary)),
        }
        free_names_are_granted(&rival, "during").await;
        are_held(&client, &rival, &grants).await;
        if primary < 2 {
            redis.wait_for_failover(primary);
        }
        if primary == 1 {
            server.resume();
            // Until it learns of the failover, the old server may answer in place of one that is not rebuilt yet.
            redis.settle();
        }
        assert!(all_vote(&client, RECOVERED).await, "{:?}", client.readiness().await);
        assert!(all_vote(&rival, RECOVERED).await, "{:?}", rival.readiness().await);
    }
    // The first server of the URL is dead.
    let new = at(&redis.url()).connect().await.unwrap();
    are_held(&client, &new, &grants).await;
    client.release(&grants[0]).await.unwrap();
    assert!(new.acquire("held:0", long()).await.unwrap().token() > grants[0].token());
}
