//! Hazard: a full server refuses to load the scripts that check API keys, so holders can't renew their locks.

use everlock_testkit::{FullValkey, RedisServer, eventually};
use serde_json::json;

use super::setup::{Holder, SECRET, guarded, issue};
use crate::support::{SOON, init};

#[tokio::test]
async fn a_holder_with_an_api_key_renews_and_releases_on_a_full_server_without_scripts() {
    let server = RedisServer::start();
    if !FullValkey::suits(&server) {
        return;
    }
    let valkey = FullValkey::in_front_of(&server).await;
    let urls = [format!("redis://{}", valkey.addr)];
    init(&urls).await;
    let flags = ["--node-timeout", "5s"];
    let (first, key) =
        (guarded(&urls, SECRET, &flags).await.ready().await, issue("acme", SECRET).await);
    let lock = json!({"key": "k", "uuid": "u", "lease": 40_000});
    assert_eq!(Holder::new(first.client(), &key).post("/lock/acquire", &lock).await.status, 200);

    valkey.fill(&server);
    // A new proxy knows nothing of deleted keys yet, so it must read them.
    let second = guarded(&urls, SECRET, &flags).await;
    let holder = Holder::new(second.client(), &key);
    let renews = eventually(SOON, async || holder.extend("k", "u").await.status == 200).await;
    assert!(renews, "{:?}", holder.extend("k", "u").await);
    assert_eq!(holder.release("k", "u").await.status, 200);
}
