//! Hazard: a node misses the release of a job, and the lock stays for its lease instead of its minimum hold.

use super::late_ends::{CUT, as_owner, rebuild};
use crate::support::prelude::*;

const MINIMUM: Duration = Duration::from_secs(10);

/// A job on three nodes, whose client has released it. The release has met this mishap on the last node.
async fn released_job(mishap: Mishap) -> (World, Redlock, Redlock, Vec<FaultyNode>) {
    let (world, other, _) = pair_of_format(3, 3).await;
    let (client, links) = world.client_with_links(3).await;
    let job = Typed::job(as_owner(), MINIMUM).acquire(&client, "r").await.unwrap();
    sleep(ms(100)).await;
    links[2].plan(only(is_release, mishap));
    client.release(LockRef::from(&job).min_hold(MINIMUM)).await.unwrap();
    (world, other, client, links)
}

#[tokio::test(start_paused = true)]
async fn a_rebuild_within_the_minimum_copies_only_the_rest_of_it() {
    let (world, other, _client, _links) = released_job(CUT).await;
    rebuild(&world, 0, &other).await;
    assert_contended(&other.acquire("r", once()).await);
    sleep(MINIMUM).await;
    drop(other.acquire("r", once()).await.unwrap());
}

#[tokio::test(start_paused = true)]
async fn the_late_release_of_a_job_ends_the_copies_of_rebuilds() {
    let (world, other, _client, links) = released_job(CUT).await;
    sleep(MINIMUM).await;
    rebuild(&world, 0, &other).await;
    rebuild(&world, 1, &other).await;
    assert_eq!(world.left(), 3);
    links[2].heal();
    sleep(MINIMUM * 2).await;
    assert_eq!(world.left(), 0);
}

#[tokio::test(start_paused = true)]
async fn a_job_that_finishes_between_the_passes_of_a_rebuild_is_finished_on_the_node() {
    let (world, other, _) = pair_of_format(3, 3).await;
    let (client, links) = world.client_with_links(3).await;
    let job = Typed::job(as_owner(), MINIMUM).acquire(&client, "r").await.unwrap();
    sleep(ms(100)).await;
    links[0].always(CUT);
    let release = async {
        sleep(ms(200)).await;
        client.release(LockRef::from(&job).min_hold(MINIMUM)).await.unwrap();
    };
    tokio::join!(rebuild(&world, 0, &other), release);
    assert_eq!(world.left(), 3);
    sleep(MINIMUM).await;
    assert_eq!(world.left(), 0);
}

#[tokio::test(start_paused = true)]
async fn a_late_copy_does_not_lengthen_a_job_that_has_finished() {
    let (world, other, _) = pair_of_format(3, 3).await;
    let (client, links) = world.client_with_links(3).await;
    links[2].plan(|command| {
        let is_copy = is_copy(command);
        let mishap = if is_copy { Mishap::RequestDelayed(MINIMUM * 2) } else { CUT };
        Some(if is_acquire(command) { Mishap::ReplyLost } else { mishap })
    });
    let job = Typed::job(as_owner(), MINIMUM).acquire(&client, "r").await.unwrap();
    sleep(SECOND).await;
    let held = LockRef::from((job.resource(), job.owner()));
    other.release(held.min_hold(MINIMUM)).await.unwrap();
    // Its client can't delete a stray copy any more.
    for link in &links {
        link.always(CUT);
    }
    sleep(MINIMUM * 3).await;
    assert_eq!(world.left(), 0);
}
