//! Hazard: a candidate gives up its wait, or a leader does not learn of its loss.

use everlock::lease::{Lease, LeaseOptions};

use crate::support::prelude::*;

#[tokio::test(start_paused = true)]
async fn a_candidate_waits_through_a_term_and_an_outage_which_ends_the_leader() {
    let (world, client) = simulated(3).await;
    let [leader, candidate] = ["a", "b"].map(String::from).each_ref().map(|owner| {
        Box::new(client.lease(LeaseOptions::named("r", owner).build().unwrap()).unwrap())
            as Box<dyn Lease>
    });
    let first = leader.wait_with_token().await.unwrap();
    let (mut waiting, mut lost) = (candidate.wait(), leader.lost());
    assert!(timeout(MINUTE, &mut waiting).await.is_err());
    assert!(timeout(SECOND, &mut lost).await.is_err());

    world.always(Mishap::Refused(FaultKind::Unreachable));
    assert!(timeout(MINUTE, &mut waiting).await.is_err());
    for lost in [lost, leader.lost()] {
        assert_eq!(timeout(SECOND, lost).await, Ok(LossReason::Expired));
    }
    world.heal();
    timeout(MINUTE, waiting).await.unwrap().unwrap();
    assert!(candidate.token() > Some(first));

    candidate.release().await.unwrap();
    assert!(timeout(MINUTE, candidate.lost()).await.is_err());
}
