//! Hazard: a server evicts only some keys of a lock. The others then block a free permit, or give one to two holders.
//!
//! A real eviction begins the pause. The tests delete the keys that it should take, since the server chooses by chance.

use super::reclaims::{evict_another_key, reclaim};
use crate::support::prelude::*;

const LEASE: Duration = Duration::from_secs(8);

fn permit() -> AcquireOptions {
    once().lease(LEASE).permits(3)
}

async fn start() -> (RedisServer, Redlock) {
    let server = RedisServer::builder().config("maxmemory-policy", "volatile-ttl").start();
    let builder = bare().node_urls([server.url()]).node_timeout(SLOW_STEP);
    let client = builder.initialise_with(with_format(4, LEASE)).connect().await.unwrap();
    (server, client)
}

#[tokio::test]
async fn a_permit_that_is_released_in_the_pause_is_free_whichever_keys_were_evicted() {
    let ((server, client), mut cases) = (start().await, Vec::new());
    for evicted in 0..8 {
        for first in ["release", "reclaim", "attempt"] {
            let name = format!("{evicted}-{first}");
            let stays = client.acquire(&*name, permit()).await.unwrap();
            let leaves = client.acquire(&*name, permit()).await.unwrap();
            cases.push((name, evicted, first, stays, leaves));
        }
    }
    evict_another_key(&server);
    for (name, evicted, first, stays, leaves) in &cases {
        for (bit, suffix) in [(1, ""), (2, "~holders"), (4, "~slots")] {
            if evicted & bit != 0 {
                assert_eq!(server.command(&["DEL", &format!("{name}{suffix}")]), "1");
            }
        }
        match *first {
            "reclaim" => reclaim(&client, stays).await,
            "attempt" => drop(client.acquire(&**name, permit()).await.unwrap_err()),
            _ => {}
        }
        client.release(leaves).await.unwrap();
    }
    let votes = async || {
        join_all(cases.iter().map(|(.., stays, _)| reclaim(&client, stays))).await;
        sleep(ms(500)).await;
        client.acquire("new", permit()).await.is_ok()
    };
    assert!(eventually(MINUTE, votes).await);
    for (name, ..) in &cases {
        let _free = client.acquire(&**name, permit().take(2)).await.expect(name);
        let held = client.acquire(&**name, permit()).await;
        assert!(matches!(held, Err(Error::Contended { .. })), "{name}: {held:?}");
    }
}

#[tokio::test]
async fn a_holder_without_a_receipt_is_not_extended_beside_a_rival() {
    let (server, client) = start().await;
    let first = client.acquire("r", permit().take(3)).await.unwrap();
    let extend =
        || client.extend(LockRef::from((first.resource(), first.owner())).permits(3), LEASE);
    evict_another_key(&server);
    assert_eq!(server.command(&["DEL", "r~slots"]), "1");
    let votes = async || {
        _ = extend().await;
        sleep(ms(500)).await;
        client.acquire("new", permit()).await.is_ok()
    };
    assert!(eventually(MINUTE, votes).await);
    let (extended, rival) = (extend().await, client.acquire("r", permit()).await);
    assert!(extended.is_ok() != rival.is_ok(), "{extended:?}, {rival:?}");
}

/// A short pause ends before the lease does.
#[tokio::test]
async fn nothing_blocks_a_writer_once_the_only_holder_has_left() {
    let (server, client) = start().await;
    let released = client.acquire("released", permit()).await.unwrap();
    let lost = client.acquire("lost", permit()).await.unwrap();
    assert_eq!(server.command(&["DEL", "released~holders", "lost~holders"]), "2");
    client.release(&released).await.unwrap_err();
    client.extend(&lost, LEASE).await.unwrap_err();
    for name in ["released", "lost"] {
        let _writer = client.acquire(name, once().lease(LEASE)).await.expect(name);
    }
}

#[tokio::test]
async fn the_ticket_of_a_dead_waiter_does_not_outlive_its_expiry() {
    let (server, client) = start().await;
    // This is left of that waiter's ticket if `r~beats` is evicted.
    server.command(&["ZADD", "r~queue", "1", "0000000000000001"]);
    let next = AcquireOptions::new().lease(LEASE).fifo(true).wait(SLOW_STEP);
    let _granted = client.acquire("r", next).await.unwrap();
}
