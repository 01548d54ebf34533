//! Hazard: one name means different locks to two clients, or to two operations.

use everlock::lease::{Lease as _, LeaseOptions};

use crate::support::prelude::*;

const KEY: &str = "Evermind:anonymous:a:b";

fn held(world: &World, key: &str) -> bool {
    world.holders(key).iter().all(Option::is_some)
}

async fn with_prefix(world: &World, prefix: &str) -> Redlock {
    let builder = world.builder().global_prefix(prefix);
    builder.connect().await.unwrap()
}

#[tokio::test(start_paused = true)]
async fn every_operation_finds_the_same_lock_by_its_name() {
    let world = World::of(3).await;
    let client = with_prefix(&world, "Evermind").await;
    let grant = client.acquire("a:b", once()).await.unwrap();
    assert!(held(&world, KEY));
    assert_eq!(grant.resource().as_str(), "a:b");
    let (name, owner) = (Resource::new("a:b").unwrap(), grant.owner().clone());
    client.extend((&name, &owner), SECOND).await.unwrap();
    client.extend(&grant, SECOND).await.unwrap();
    for (_, vote) in client.inspect("a:b").await.unwrap() {
        assert!(matches!(vote, Vote::Holder { .. }), "{vote}");
    }
    let other = with_prefix(&world, "Evermind").await;
    assert_contended(&other.acquire("a:b", once()).await);
    // The grant has the name without the prefix. A client with another prefix can release the grant, too.
    client.release((grant.resource(), &owner)).await.unwrap();
    assert_eq!(world.left(), 0);
    let grant = client.acquire("a:b", once()).await.unwrap();
    let elsewhere = with_prefix(&world, "Other").await;
    elsewhere.release(&grant).await.unwrap();
    assert_eq!(world.left(), 0);

    let guard = client.lock("a:b", once()).await.unwrap();
    assert!(held(&world, KEY));
    let options = AcquireOptions::new().wait(SECOND).fifo(true);
    let (waiting, ()) = tokio::join!(other.acquire("a:b", options), async {
        sleep(SECOND / 2).await;
        assert_eq!(client.queue_length("a:b").await.unwrap(), 1);
        drop(guard);
    });
    other.release(&waiting.unwrap()).await.unwrap();
    let section = client.with_lock("a:b", once(), async |_| held(&world, KEY));
    assert!(section.await.unwrap().value);
    let options = LeaseOptions::builder("a:b", "node").build().unwrap();
    let lease = client.lease(options).unwrap();
    assert!(lease.acquire().await.unwrap());
    assert!(held(&world, KEY));
    lease.release().await.unwrap();
    world.is_clean(&client).await;
}

#[tokio::test(start_paused = true)]
async fn locks_are_separated_by_prefix_and_identity() {
    let world = World::of(3).await;
    let billing = world.builder().global_prefix("P").identity("billing");
    let clients = [
        billing.connect().await.unwrap(),
        with_prefix(&world, "P").await,
        with_prefix(&world, "").await,
    ];
    for (client, key) in clients.iter().zip(["P:billing:r", "P:anonymous:r", "r"]) {
        assert!(!held(&world, key), "{key}");
        let _grant = client.acquire("r", once()).await.unwrap();
        assert!(held(&world, key), "{key}");
    }
    // Both names are the same key.
    assert_contended(&clients[2].acquire("P:billing:r", once()).await);
    for builder in
        [world.builder().global_prefix("a:b"), world.builder().global_prefix("P").identity("")]
    {
        let error = builder.connect().await.unwrap_err();
        assert!(matches!(error, ConfigError::OutOfBounds { .. }), "{error}");
    }
}

#[tokio::test(start_paused = true)]
async fn reserved_names_are_refused_only_without_a_prefix() {
    let world = World::of(3).await;
    let client = with_prefix(&world, "P").await;
    let grant = client.acquire("a~queue:b", once()).await.unwrap();
    client.release(&grant).await.unwrap();
    let bare = with_prefix(&world, "").await;
    let (name, owner) = (Resource::new("a~queue:b").unwrap(), OwnerId::fresh());
    let lease = LeaseOptions::builder(name.as_str(), "node").build();
    for error in [
        bare.acquire(&name, once()).await.unwrap_err(),
        bare.extend((&name, &owner), SECOND).await.unwrap_err(),
        bare.release((&name, &owner)).await.unwrap_err(),
        bare.inspect(&name).await.unwrap_err(),
        bare.queue_length(&name).await.unwrap_err(),
        bare.lease(lease.unwrap()).unwrap_err().into(),
    ] {
        assert!(matches!(error, Error::Config(_)), "{error}");
        assert_eq!(error.code(), "invalid_request");
    }
}
