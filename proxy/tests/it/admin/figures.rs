//! The figures of a busy key are true while it is held, and while others wait for long.

use everlock_testkit::eventually;
use serde_json::{Value, json};

use super::{ADMIN, dev};
use crate::support::{Client, SOON};

/// The row of the only key in `/insights`.
async fn row(admin: &Client) -> Value {
    admin.get("/insights").await.json["keys"][0].take()
}

#[tokio::test]
async fn a_lock_counts_as_held_before_its_release_and_once_for_all_readers() {
    let (proxy, admin) = dev(&ADMIN, &[]).await;
    let client = proxy.client();
    let readers =
        ["a", "b"].map(|uuid| json!({"key": "k", "uuid": uuid, "shared": true, "lease": 240_000}));
    for reader in &readers {
        assert_eq!(client.acquire(reader.clone()).await.status, 200);
    }
    let share = async || {
        let row = row(&admin).await;
        row["occupiedMs"].as_f64().unwrap() / row["windowMs"].as_f64().unwrap()
    };
    assert!(eventually(SOON, async || share().await > 0.9).await);
    for reader in &readers {
        assert_eq!(client.post("/lock/release", reader.to_string()).await.status, 200);
    }
    let row = row(&admin).await;
    assert!(row["occupiedMs"].as_u64() < row["heldMs"].as_u64(), "{row}");
    assert!(eventually(SOON, async || share().await < 0.7).await);
}

#[tokio::test]
async fn the_advice_counts_a_lock_that_is_never_released() {
    let (proxy, admin) = dev(&ADMIN, &[]).await;
    let held = json!({"key": "job:7", "uuid": "a", "lease": 240_000});
    assert_eq!(proxy.client().acquire(held).await.status, 200);
    let is_saturated = async || {
        admin.get("/insights").await.json["groups"][0]["advice"]["utilisation"]["saturated"] == true
    };
    assert!(eventually(SOON, is_saturated).await);
}

#[tokio::test]
async fn the_requests_of_a_long_wait_are_one_acquire() {
    let (proxy, admin) = dev(&ADMIN, &[]).await;
    let client = proxy.client();
    let acquire = async |uuid: &str| {
        client
            .acquire(json!({"key": "k", "uuid": uuid, "wait": 600, "lease": 240_000}))
            .await
            .status
    };
    assert_eq!(
        [acquire("holder").await, acquire("patient").await, acquire("patient").await],
        [200, 409, 409]
    );
    assert_eq!(client.release("k", "holder").await.status, 200);
    assert_eq!(acquire("patient").await, 200);
    let figures = async || {
        let row = row(&admin).await;
        ["acquires", "acquired", "contended"].map(|field| row[field].as_u64().unwrap())
    };
    assert_eq!(figures().await, [2, 2, 0]);
    assert!(row(&admin).await["waitMs"].as_u64() >= Some(1_000));
    assert_eq!(acquire("gives up").await, 409);
    assert!(eventually(SOON, async || figures().await == [3, 2, 1]).await);
}
