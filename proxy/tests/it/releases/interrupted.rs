//! Hazard: an upgrade that ends halfway loses a lock or a token, or can't be continued.

use std::collections::BTreeSet;

use everlock_testkit::{RedisCluster, RedisServer};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;

use super::data_set::{MARKER, VOTING, cluster, connect, load};

/// More fences than the upgrade converts at once.
const FILL: &str = "for i = 1, 1500 do \
    redis.call('SET', 'fill~fence:' .. i, '1000000000000000 0000000000000000 000  -') end";

/// Each call of a script that writes has this text in an argument.
const WRITE: &str = "upgrading 1";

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
    // From format 2 on, a node votes.
    let votes = server.command(&["GET", MARKER]).starts_with(['2', '3']);
    match (votes, fences) {
        (true, 0) => "upgraded",
        (true, _) => panic!("it votes without all tokens"),
        (false, 0) => "converted",
        (false, 1_500) => "stopped",
        (false, _) => "partly converted",
    }
}

#[tokio::test]
async fn an_upgrade_can_end_after_each_write() {
    let (mut stages, mut had_quorum) = (BTreeSet::new(), BTreeSet::new());
    // Each node is one write behind the one before it, so that each round mixes other stages.
    for round in 0..20_usize {
        // The clients of the last round may still repeat their releases, so each round has its own servers.
        let nodes = RedisCluster::start(5);
        let facts = load("b389d16", &nodes);
        let (mut relays, mut urls) = (JoinSet::new(), Vec::new());
        for (index, server) in nodes.servers().iter().enumerate() {
            server.command(&["EVAL", FILL, "0"]);
            server.command(&["SET", "everlock~gate", "a copy of the marker"]);
            urls.push(relay(server, round.saturating_sub(index), &mut relays).await);
        }
        let is_complete = cluster(&urls).upgrade().await.unwrap().is_complete();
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
    let all = ["untouched", "stopped", "partly converted", "converted", "upgraded"];
    assert_eq!((stages, had_quorum), (all.into(), [false, true].into()));
}
