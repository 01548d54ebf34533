//! Hazard: a server seems to have kept its data through a restart, since `appendonly` was turned on afterwards.

use crate::support::prelude::*;

const MAX_LEASE: Duration = Duration::from_secs(6);

/// A server that syncs every write may have to wait for a busy disk.
fn builder(cluster: &RedisCluster) -> RedlockBuilder {
    crate::support::redis::builder(cluster).node_timeout(2 * SECOND)
}

async fn client(cluster: &RedisCluster, max_lease: Duration) -> Redlock {
    builder(cluster).initialise_new(Some(max_lease)).connect().await.unwrap()
}

fn set(server: &RedisServer, name: &str, value: &str) {
    assert_eq!(server.command(&["CONFIG", "SET", name, value]), "OK");
}

/// What a start script does for a server whose configuration has no persistence.
fn turn_on_persistence(server: &RedisServer) {
    set(server, "appendfsync", "always");
    set(server, "appendonly", "yes");
}

async fn until_rewritten(server: &RedisServer) {
    let is = |field, value| server.info(field).as_deref() == Some(value);
    let is_done =
        async || !is("aof_last_rewrite_time_sec", "-1") && is("aof_rewrite_in_progress", "0");
    assert!(eventually(20 * SECOND, is_done).await, "{}", server.log());
}

async fn rewrite(server: &RedisServer) {
    server.command(&["BGREWRITEAOF"]);
    until_rewritten(server).await;
}

/// The state of the first rewrite when a client finds the new run.
#[derive(Clone, Copy, Debug)]
enum Rewrite {
    Scheduled,
    Running,
    Done,
}

async fn a_rival_waits_for_the_lease(nodes: usize, state: Rewrite) {
    let cluster = RedisCluster::start(nodes);
    for server in cluster.servers() {
        turn_on_persistence(server);
        until_rewritten(server).await;
    }
    let holder = client(&cluster, MAX_LEASE).await;
    for server in cluster.servers() {
        assert_eq!(server.command(&["SAVE"]), "OK");
    }
    let grant = holder.acquire("r", once().lease(MAX_LEASE)).await.unwrap();
    drop(holder);
    (0..nodes).for_each(|node| cluster.kill(node));
    for server in cluster.servers() {
        server.restart();
        if !matches!(state, Rewrite::Done) {
            // In microseconds. The child process then needs this long for each key.
            set(server, "rdb-key-save-delay", "3000000");
        }
        if matches!(state, Rewrite::Scheduled) {
            server.command(&["BGSAVE"]);
        }
        turn_on_persistence(server);
        if matches!(state, Rewrite::Done) {
            until_rewritten(server).await;
            assert_eq!(server.command(&["CONFIG", "RESETSTAT"]), "OK");
        }
        assert!(server.get("everlock~marker").is_some() && server.get("r").is_none());
    }
    let rival = builder(&cluster).connect().await.unwrap();
    let next = loop {
        if let Ok(next) = rival.acquire("r", once().lease(SECOND)).await {
            break next;
        }
        assert!(grant.valid_until() + MINUTE > SystemClock.now(), "locks don't return");
        sleep(ms(50)).await;
    };
    assert!(!grant.is_valid(), "two holders on {nodes} nodes with a rewrite that is {state:?}");
    assert!(next.token() > grant.token());
}

#[tokio::test]
async fn one_server_that_loads_its_snapshot_before_a_script_turns_on_appendonly_has_lost_data() {
    let states = [Rewrite::Scheduled, Rewrite::Running, Rewrite::Done];
    join_all(states.map(|state| a_rival_waits_for_the_lease(1, state))).await;
}

#[tokio::test]
async fn so_have_three_such_servers() {
    a_rival_waits_for_the_lease(3, Rewrite::Done).await;
}

/// Restarts all servers. The lock `r` must still be held, and other locks must not pause.
async fn a_restart_causes_no_pause(cluster: &RedisCluster) {
    (0..cluster.len()).for_each(|node| cluster.kill(node));
    (0..cluster.len()).for_each(|node| cluster.restart(node));
    let rival = builder(cluster).connect().await.unwrap();
    assert!(all_vote(&rival, 20 * SECOND).await);
    let refused = rival.acquire("r", once()).await;
    assert!(matches!(refused, Err(Error::Contended { .. })), "{refused:?}");
    let grant = rival.acquire("another", once()).await.unwrap();
    rival.release(&grant).await.unwrap();
}

#[tokio::test]
async fn a_routine_rewrite_and_then_a_restart_cause_no_pause() {
    for nodes in [1, 3] {
        let cluster = RedisCluster::start_durable(nodes);
        let grant = client(&cluster, MINUTE).await.acquire("r", once()).await.unwrap();
        for _ in 0..2 {
            join_all(cluster.servers().iter().map(rewrite)).await;
            // This client checks the servers after their rewrites.
            let client = builder(&cluster).connect().await.unwrap();
            assert!(all_vote(&client, 20 * SECOND).await);
            client.extend(&grant, MINUTE).await.unwrap();
            drop(client);
            a_restart_causes_no_pause(&cluster).await;
        }
    }
}

#[tokio::test]
async fn a_rewrite_before_any_client_has_seen_the_new_run_costs_one_rebuild_only() {
    let cluster = RedisCluster::start_durable(3);
    let holder = client(&cluster, MINUTE).await;
    held_everywhere(&cluster, &holder.acquire("r", once()).await.unwrap()).await;
    drop(holder);
    cluster.restart(0);
    // Only a rebuild brings the lock back.
    assert_eq!(cluster[0].command(&["DEL", "r"]), "1");
    rewrite(&cluster[0]).await;
    let client = builder(&cluster).connect().await.unwrap();
    assert!(all_vote(&client, 20 * SECOND).await);
    assert!(cluster[0].get("r").is_some());
    drop(client);
    // Without its peer, the rebuilt server could not be rebuilt again.
    (0..3).for_each(|node| cluster.kill(node));
    (0..2).for_each(|node| cluster.restart(node));
    let client = builder(&cluster).connect().await.unwrap();
    assert!(
        eventually(20 * SECOND, async || client.acquire("another", once()).await.is_ok()).await
    );
}
