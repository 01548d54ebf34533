//! Hazard: an ACL permits only the keys of one application, and everlock's own keys are elsewhere.

use crate::support::prelude::*;

#[tokio::test]
async fn a_prefix_keeps_all_keys_within_an_acl_also_during_a_rebuild() {
    let servers = RedisCluster::start(3);
    for server in servers.servers() {
        server.command(&[
            "ACL",
            "SETUSER",
            "app",
            "on",
            ">pw",
            "~app:*",
            "&everlock~free:app:*",
            "+@all",
        ]);
    }
    let url =
        |server: &RedisServer| format!("redis://app:pw@127.0.0.1:{}?prefix=app:", server.port());
    let connect = async || {
        let builder = Redlock::builder().node_urls(servers.servers().iter().map(url));
        builder.initialise_new(Some(MAX_LEASE)).connect().await.unwrap()
    };
    let (client, rival) = (connect().await, connect().await);
    let options = || AcquireOptions::new().lease(MAX_LEASE);
    let held = client.acquire("held", options().fifo(true)).await.unwrap();
    // The release of an extended lock leaves a record among the tokens, which is no key.
    let released = client.acquire("released", options()).await.unwrap();
    client.extend(&released, MAX_LEASE).await.unwrap();
    client.release(&released).await.unwrap();
    assert!(client.drained(SETTLED).await);

    let emptied = &servers.servers()[0];
    emptied.command(&["FLUSHALL"]);
    let has_lock = async || emptied.keys().contains(&"app:Evermind:anonymous:held".to_owned());
    assert!(all_vote(&client, 4 * SETTLED).await && has_lock().await, "{:?}", emptied.keys());
    assert!(emptied.keys().iter().all(|key| key.starts_with("app:")), "{:?}", emptied.keys());

    // Only a wake-up ends this wait in time.
    let waiting = rival.acquire("held", options().delay(MAX_LEASE).wait(MAX_LEASE));
    let releasing = async {
        let channels = || emptied.command(&["PUBSUB", "CHANNELS"]);
        assert!(eventually(SETTLED, async || channels().contains("free:app:Evermind")).await);
        client.release(&held).await.unwrap();
    };
    let (next, ()) = tokio::join!(tokio::time::timeout(4 * SETTLED, waiting), releasing);
    assert!(next.unwrap().unwrap().token() > held.token());
}
