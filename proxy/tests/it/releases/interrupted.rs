//! Hazard: an upgrade that ends halfway loses a lock or a token, or can't be continued.

use std::collections::BTreeSet;

use everlock::{AcquireOptions, LockRef, OwnerId, Resource};
use everlock_testkit::{RedisCluster, RedisServer};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;

use super::data_set::{MARKER, VOTING, cluster, connect, load};
use crate::support::SOON;

/// More fences than the upgrade converts at once.
const FILL: &str = "for i = 1, 1500 do \
    redis.call('SET', 'fill~fence:' .. i, '1000000000000000 0000000000000000 000  -') end";

/// Only scripts write.
const WRITE: &str = "EVALSHA";

/// Relays the first connection to a server. It closes it in place of the request that follows `writes` writes.
async fn relay(server: &RedisServer, mut writes: usize, tasks: &mut JoinSet<()>) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("redis://{}", listener.local_addr().unwrap());
    let (mut replies, mut requests) = TcpStream::connect(server.addr()).await.unwrap().into_split();
    tasks.spawn(async move {
        let (mut client, mut back) = listener.accept().await.unwrap().0.into_split();
        drop(listener);
        let forward = async {
            let mut buffer = vec![0; 1 << 20];
            while let Ok(length @ 1..) = client.read(&mut buffer).await {
                let text = String::from_utf8_lossy(&buffer[..length]);
                if text.contains(WRITE) {
                    let Some(left) = writes.checked_sub(1) else { return };
                    writes = left;
                }
                requests.write_all(&buffer[..length]).await.unwrap();
            }
        };
        tokio::select! {
            () = forward => {}
            _ = tokio::io::copy(&mut replies, &mut back) => {}
        }
    });
    url
}

/// How far the upgrade of a node has got.
fn stage(server: &RedisServer) -> &'static str {
    let fences = server.keys().iter().filter(|key| key.starts_with("fill~fence")).count();
    if server.command(&["TYPE", MARKER]) == "hash" {
        assert_eq!(fences, 1_500, "old clients need all fences");
        return "untouched";
    }
    assert_eq!(server.get("everlock~gate"), None, "old clients would still get votes");
    let marker = server.command(&["GET", MARKER]);
    match (marker.starts_with("upgrading"), fences) {
        (false, 0) => later_stage(server),
        (false, _) => panic!("it votes without all tokens"),
        (true, 0) => "converted",
        (true, 1_500) => "stopped",
        (true, _) => "partly converted",
    }
}

/// The same from format 2 on.
fn later_stage(server: &RedisServer) -> &'static str {
    let marker = server.command(&["GET", MARKER]);
    let sign = server.get("Evermind~permits:acme:one permit");
    let is_converted = sign.map(|sign| sign.starts_with("0000000000000001"));
    match (marker.split(' ').nth(18), is_converted) {
        (None, _) => "format 2",
        (Some("0"), Some(true)) => "with entries",
        (Some("0"), _) => "unfinished",
        _ => "upgraded",
    }
}

#[tokio::test]
async fn an_upgrade_can_end_after_each_write() {
    let (mut stages, mut had_quorum) = (BTreeSet::new(), BTreeSet::new());
    // Each node is one write behind the one before it, so that each round mixes other stages.
    for round in 0..30_usize {
        // The clients of the last round may still repeat their releases, so each round has its own servers.
        let nodes = RedisCluster::start(5);
        let facts = load("b389d16", &nodes);
        let (mut relays, mut urls) = (JoinSet::new(), Vec::new());
        for (index, server) in nodes.servers().iter().enumerate() {
            server.command(&["EVAL", FILL, "0"]);
            server.command(&["SET", "everlock~gate", "a copy of the marker"]);
            urls.push(relay(server, round.saturating_sub(index), &mut relays).await);
        }
        let is_complete = cluster(&urls).upgrade().await.is_ok_and(|it| it.is_complete());
        relays.shutdown().await;
        stages.extend(nodes.servers().iter().map(stage));
        let has_acquired = match connect(&nodes.urls()).await {
            Ok(client) => facts.try_as_rival(&client).await,
            Err(error) => {
                assert!(error.to_string().contains("everlock cluster upgrade"), "{error}");
                false
            }
        };
        had_quorum.insert(has_acquired);

        assert!(cluster(&nodes.urls()).upgrade().await.unwrap().is_complete());
        for server in &nodes.servers()[..VOTING] {
            facts.assert_on(server);
            assert_eq!(stage(server), "upgraded");
        }
        facts.assert_usable(&nodes.urls()).await;
        if is_complete {
            break;
        }
    }
    let all = [
        "untouched",
        "stopped",
        "partly converted",
        "converted",
        "format 2",
        "unfinished",
        "upgraded",
    ];
    assert_eq!((stages, had_quorum), (all.into(), [false, true].into()));
}

#[tokio::test]
async fn an_upgrade_with_permits_can_end_after_each_write() {
    let (mut stages, name) = (BTreeSet::new(), Resource::new("one permit").unwrap());
    let (owner, permit) =
        (OwnerId::new("owner of one permit").unwrap(), AcquireOptions::new().retries(0));
    for round in 0..30_usize {
        let nodes = RedisCluster::start(5);
        let facts = load("bc491ef", &nodes);
        let (mut relays, mut urls) = (JoinSet::new(), Vec::new());
        for (index, server) in nodes.servers().iter().enumerate() {
            urls.push(relay(server, round.saturating_sub(index / 2), &mut relays).await);
        }
        let is_complete = cluster(&urls).upgrade().await.is_ok_and(|it| it.is_complete());
        relays.shutdown().await;
        stages.extend(nodes.servers().iter().map(later_stage));
        if let Ok(client) = connect(&nodes.urls()).await {
            for options in [permit.clone().permits(1), permit.clone().exclusive()] {
                assert!(client.acquire(&name, options).await.is_err(), "round {round}");
            }
            assert!(client.drained(SOON).await);
        }

        let upgrade = cluster(&nodes.urls()).upgrade().await.unwrap();
        assert!(upgrade.is_complete(), "{upgrade:?}");
        facts.assert_usable(&nodes.urls()).await;
        let client = connect(&nodes.urls()).await.unwrap();
        assert!(client.acquire(&name, permit.clone().permits(1)).await.is_err());
        client.release(LockRef::from((&name, &owner)).permits(1)).await.unwrap();
        drop(client.acquire(&name, AcquireOptions::new().exclusive()).await.unwrap());
        if is_complete {
            break;
        }
    }
    assert_eq!(stages, ["format 2", "unfinished", "with entries", "upgraded"].into());
}
