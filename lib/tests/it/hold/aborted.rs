//! Hazard: a request whose caller has left changes what its owner does next.

use crate::support::prelude::*;

#[tokio::test(start_paused = true)]
async fn a_late_extension_does_not_keep_the_next_round_from_its_undo() {
    let (world, client, _) = pair_of_format(3, 3).await;
    let (stalled, links) = world.client_with_links(7).await;
    let (name, grant) = (Resource::new("r").unwrap(), client.acquire("r", once()).await.unwrap());
    for link in &links {
        link.always(Mishap::RequestDelayed(ms(40)));
    }
    timeout(ms(5), stalled.extend((&name, grant.owner()), MINUTE)).await.unwrap_err();
    client.release((&name, grant.owner())).await.unwrap();
    let next = Typed::of(once().owner(grant.owner().clone()))
        .acquire_tentatively(&client, name.as_str())
        .await
        .unwrap();
    sleep(ms(100)).await;
    drop(next);
    sleep(ms(100)).await;
    assert_eq!(world.held_by("r", grant.owner()), 0);
}

#[tokio::test(start_paused = true)]
async fn a_waiter_that_has_left_adopts_nothing() {
    let (world, client, _) = pair_of_format(3, 3).await;
    let (far, links) = world.client_with_links(7).await;
    let (held, owner) = (client.acquire("r", once()).await.unwrap(), OwnerId::new("me").unwrap());
    let mut waiter = Box::pin(far.acquire("r", patient().owner(owner.clone())));
    timeout(ms(50), waiter.as_mut()).await.unwrap_err();
    for link in &links {
        link.always(Mishap::RequestDelayed(ms(40)));
    }
    client.release(&held).await.unwrap();
    // The waiter's attempt is under way while its owner gets the lock through another client.
    sleep(ms(20)).await;
    drop(waiter);
    let grant = client.acquire("r", once().owner(owner.clone())).await.unwrap();
    sleep(ms(500)).await;
    let held = LockRef::from((&Resource::new("r").unwrap(), &owner)).after(&grant.step());
    assert_eq!(client.release_step(held).await.unwrap().1, None);
}
