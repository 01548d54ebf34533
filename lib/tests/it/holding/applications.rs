//! Hazard: an application can't test its own code, or is not told how to begin.

use crate::support::prelude::*;

const HOUR: Duration = Duration::from_hours(1);

async fn in_memory() -> Redlock {
    Redlock::builder().memory_nodes(3).connect().await.unwrap()
}

#[tokio::test(start_paused = true)]
async fn nodes_in_memory_follow_paused_time() {
    let client = in_memory().await;
    client.mutex("job").min_hold(HOUR).lock().await.unwrap().release().await.unwrap();
    let stuck = client.mutex("stuck").max_hold(HOUR / 2).lock().await.unwrap();
    sleep(20 * MINUTE).await;
    assert!(stuck.is_valid());
    sleep(39 * MINUTE).await;
    assert!(!stuck.is_valid() && client.mutex("job").try_lock().await.unwrap().is_none());
    sleep(2 * MINUTE).await;
    assert!(client.mutex("job").try_lock().await.unwrap().is_some());
}

#[test]
fn their_time_goes_on_after_a_paused_runtime_has_ended() {
    let runtime = |is_paused| {
        let mut builder = tokio::runtime::Builder::new_current_thread();
        builder.enable_all().start_paused(is_paused).build().unwrap()
    };
    let client = runtime(true).block_on(async {
        let client = in_memory().await;
        sleep(HOUR).await;
        drop(client.acquire("r", once().lease(ms(100))).await.unwrap());
        client
    });
    let next = async { timeout(SLOW_STEP, client.mutex("r").lock()).await };
    drop(runtime(false).block_on(next).unwrap().unwrap());
}

#[tokio::test]
async fn the_error_on_a_fresh_server_names_the_method_that_initialises_it() {
    let cluster = RedisCluster::start(1);
    let error = refusal(cluster.urls()).await.to_string();
    assert!(error.contains("`initialise`") && error.contains("`everlock cluster init`"), "{error}");
}

#[tokio::test(start_paused = true)]
async fn a_lock_is_passed_on_between_sections_with_the_same_note_only() {
    let (_world, client) = simulated(3).await;
    let section = async |note: &str| {
        let work = async |held: Held| {
            sleep(ms(1)).await;
            let shown = client.status("r").await.unwrap().holder.unwrap().note;
            assert_eq!(shown.unwrap_or_default(), note);
            held.owner().clone()
        };
        client.mutex("r").note(note).with_lock(work).await.unwrap()
    };
    let owners = join_all(["a", "a", "a", "b", "b", ""].map(section)).await;
    assert!(owners[1] == owners[2] && owners[3] == owners[4]);
}
