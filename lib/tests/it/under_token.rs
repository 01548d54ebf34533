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
    let votes: Vec<_> = status.iter().map(everlock::cluster::NodeStatus::votes).collect();
    assert_eq!(votes, [true, true, false]);
}
