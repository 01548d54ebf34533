//! Slots move between primaries while locks are held.

use everlock::cluster::Recovery;

use super::*;

#[tokio::test(flavor = "multi_thread")]
async fn a_slot_that_moves_gives_no_vote_and_loses_no_lock() {
    let redis = ClusterMode::start(3, 0);
    let (client, rival) = (initialised(&redis.url()).await, initialised(&redis.url()).await);
    let grants = hold_many(&client).await;
    let placed = placement(&redis.url()).await;
    let slot = placed.groups[0][0].slot;
    let (from, to) = (redis.primary_of(slot), redis.primary_of(placed.groups[0][1].slot));

    let moving = redis.begin_move(slot, to);
    assert_eq!(moving.move_keys(3), 3);
    are_held(&client, &rival, &grants).await;
    free_names_are_granted(&rival, "moving").await;
    moving.finish();
    assert!(all_vote(&client, RECOVERED).await, "{:?}", client.readiness().await);

    // Two nodes of the group share a primary now. That works, and the placement names one to move.
    are_held(&client, &rival, &grants).await;
    let moves = placement(&redis.url()).await.moves;
    assert_eq!(moves.len(), 1, "{moves:?}");
    assert_eq!((moves[0].group, &moves[0].to), (0, &placed.primaries[from].address));
    redis.move_slot(moves[0].slot, from);
    let repaired = async || operator([redis.url()]).repair(RECOVERED).await.unwrap().is_complete();
    assert!(eventually(RECOVERED, repaired).await);
    assert_eq!(placement(&redis.url()).await.moves, []);

    // The two moved nodes are the quorum.
    assert!(all_vote(&client, RECOVERED).await && all_vote(&rival, RECOVERED).await);
    redis.server(redis.primary_of(placed.groups[0][2].slot)).kill();
    are_held(&client, &rival, &grants).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_group_waits_if_two_of_its_slots_move_while_no_client_runs() {
    // These servers survive a restart, but that says nothing about a slot from another server.
    let durable =
        RedisServer::builder().config("appendonly", "yes").config("appendfsync", "always");
    let redis = ClusterMode::builder().server(durable).start();
    let cluster = operator([redis.url()]);
    cluster.init_with(new_servers().groups(2)).await.unwrap();
    drop(cluster);
    let group = placement(&redis.url()).await.groups.remove(1);
    redis.move_slot(group[0].slot, 1);
    redis.move_slot(group[1].slot, 0);

    let cluster = operator([redis.url()]);
    let overview = cluster.repair(SECOND).await.unwrap();
    let votes = overview.nodes.iter().map(|it| (it.group, it.recovery == Recovery::Votes));
    let expected = [(0, true), (0, true), (0, true), (1, false), (1, false), (1, true)];
    assert_eq!(votes.collect::<Vec<_>>(), expected);
    assert!(!overview.has_quorum());
    assert!(cluster.resume().await.unwrap().is_complete());
    let limits = Limits::new().max_lease(60 * 60 * SECOND);
    assert_eq!(cluster.set(limits).await.unwrap().max_lease, 60 * 60 * SECOND);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_slot_is_rebuilt_after_a_move_that_was_aborted() {
    let redis = ClusterMode::start(3, 0);
    let client = at(&redis.url()).initialise_with(new_servers().groups(1)).connect().await;
    let client = client.unwrap();
    let grants = hold_many(&client).await;
    let slot = placement(&redis.url()).await.groups[0][0].slot;
    let (source, target) = (redis.server(0), redis.server(1));
    assert!(eventually(SETTLED, async || locks(&source) == grants.len()).await);

    let moving = redis.begin_move(slot, 1);
    let key = source.keys().into_iter().find(|key| key.ends_with("held:7")).unwrap();
    source.command(&["MIGRATE", "127.0.0.1", &target.port().to_string(), &key, "0", "5000"]);
    assert_eq!(locks(&source), grants.len() - 1);
    assert!(eventually(SETTLED, async || missing_votes(&client).await == 1).await);
    moving.abort();
    assert!(eventually(RECOVERED, async || source.keys().contains(&key)).await);
    assert!(all_vote(&client, RECOVERED).await, "{:?}", client.readiness().await);
}
