//! Hazard: a late request with the token of an earlier grant ends a later grant of the same owner.

use crate::support::prelude::*;

#[tokio::test]
async fn a_token_refers_to_its_own_grant_although_a_node_is_dead() {
    let (servers, client) = real(3).await;
    servers.kill(2);
    let (name, owner) = (Resource::new("r").unwrap(), OwnerId::fresh());
    let options = || once().lease(MAX_LEASE).owner(owner.clone());
    let under = |grant: &Grant| LockRef::under(&name, &owner, grant.token());

    let first = client.acquire(&name, options()).await.unwrap();
    client.extend(under(&first), MAX_LEASE).await.unwrap();
    client.release(under(&first)).await.unwrap();
    assert_not_held(&client.release(under(&first)).await);

    sleep(ms(50)).await;
    let second = client.acquire(&name, options()).await.unwrap();
    assert_not_held(&client.release(under(&first)).await);
    let extended = client.extend(under(&first), MAX_LEASE).await;
    assert!(matches!(extended, Err(Error::HeldByAnother { .. })), "{extended:?}");
    client.release(under(&second)).await.unwrap();

    let status = client.node_status(SLOW_STEP).await;
    let votes: Vec<_> = status.iter().map(everlock::internal::NodeStatus::votes).collect();
    assert_eq!(votes, [true, true, false]);
}

#[tokio::test]
async fn a_token_refers_to_its_own_permit_or_upgrade() {
    let (_servers, client) = real(3).await;
    let (name, owner) = (Resource::new("r").unwrap(), OwnerId::fresh());
    let options = || once().lease(MAX_LEASE).owner(owner.clone());
    let under = |grant: &Grant| LockRef::under(&name, &owner, grant.token());

    let first = client.acquire(&name, options().permits(2)).await.unwrap();
    client.release(under(&first).permits(2)).await.unwrap();
    sleep(ms(50)).await;
    let second = client.acquire(&name, options().permits(2)).await.unwrap();
    assert_not_held(&client.release(under(&first).permits(2)).await);
    client.extend(under(&first).permits(2), MAX_LEASE).await.unwrap_err();
    client.extend(under(&second).permits(2), MAX_LEASE).await.unwrap();
    client.release(under(&second).permits(2)).await.unwrap();

    sleep(ms(50)).await;
    let _reader = client.acquire(&name, options().upgradable()).await.unwrap();
    let writer = client.acquire(&name, options().upgrade()).await.unwrap();
    client.release(under(&second)).await.unwrap_err();
    client.extend(under(&writer), MAX_LEASE).await.unwrap();
    client.release(under(&writer)).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_release_under_a_token_continues_if_it_is_dropped() {
    let (world, client, _) = pair_of_format(3, 3).await;
    let grant = client.acquire("r", once()).await.unwrap();
    world.always(Mishap::ReplyDelayed(ms(20)));
    let release = client.release(LockRef::under(grant.resource(), grant.owner(), grant.token()));
    timeout(ms(5), release).await.unwrap_err();
    sleep(SECOND).await;
    assert_eq!(world.left(), 0);
}
