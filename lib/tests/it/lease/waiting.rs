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

#[tokio::test(flavor = "multi_thread")]
async fn a_leader_and_a_holder_without_its_grant_outlive_a_restart() {
    let (server, time) = (RedisServer::start(), 12 * SECOND);
    // This spares the pause of a first start.
    operator([server.url()]).init_with(with_format(4, time)).await.unwrap();
    let url = format!("{}?init=12s", server.url());
    let client = bare().node_urls([url]).node_timeout(SLOW_STEP).connect().await.unwrap();
    let lease = client.lease(LeaseOptions::named("leader", "a").build().unwrap()).unwrap();
    let token = lease.wait_with_token().await.unwrap();
    let grant = client.acquire("r", once().lease(time)).await.unwrap();
    let receipt = everlock::Receipt::parse(&grant.receipt().unwrap().to_string()).unwrap();
    let lock = LockRef::from((&Resource::new("r").unwrap(), grant.owner()));
    let lock = lock.valid_until(SystemClock.now() + grant.remaining()).with_receipt(&receipt);

    server.restart();
    let extended = eventually(time, async || client.extend(lock.clone(), time).await.is_ok());
    let (is_extended, lost) = tokio::join!(extended, timeout(time, lease.lost()));
    assert!(is_extended && lost.is_err(), "{lost:?}");
    assert_eq!(lease.token(), Some(token));
}
