//! Hazard: a program that runs only briefly ends before it has heard from the node that has lost its data.

use crate::support::prelude::*;

#[tokio::test]
async fn a_node_whose_first_answer_is_late_is_rebuilt_before_the_exit() {
    let (cluster, holder) = real_for_a_crowd(3).await;
    let grant = holder.acquire("r", once()).await.unwrap();
    held_everywhere(&cluster, &grant).await;
    drop(holder);
    cluster.restart(0);
    cluster.pause(0);
    let job = builder(&cluster).node_timeout(SECOND * 3).connect().await.unwrap();
    cluster.resume(0);
    job.finish_rebuilds(SLOW_STEP).await;
    assert_eq!(cluster.count("r", grant.owner().as_str()), 3);
}

#[tokio::test]
async fn a_node_that_never_answers_does_not_keep_the_program_from_ending() {
    let (cluster, _) = real_for_a_crowd(3).await;
    cluster.pause(0);
    let job = builder(&cluster).node_timeout(MINUTE / 2).connect().await.unwrap();
    timeout(SLOW_STEP, job.finish_rebuilds(MINUTE)).await.unwrap();
}
