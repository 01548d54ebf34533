//! Hazard: the work for many holders or names grows faster than their number, or keeps the server from its other clients.

use super::listing::listed;
use crate::support::prelude::*;

async fn readers(client: &Redlock, name: &str, count: usize) -> Vec<Grant> {
    let mut all = Vec::new();
    while all.len() < count {
        let options = || patient().lease(2 * MINUTE).shared();
        let some = (0..20).map(|_| client.acquire(name, options()));
        all.extend(join_all(some).await.into_iter().map(Result::unwrap));
    }
    all
}

/// The commands that the server has executed, also in scripts.
fn commands(server: &RedisServer) -> u64 {
    server.info("total_commands_processed").unwrap().parse().unwrap()
}

#[tokio::test]
async fn many_readers_are_read_in_parts_also_while_they_renew_and_are_revoked_at_a_steady_cost() {
    let (cluster, client) = real_for_a_crowd(1).await;
    let (server, many) = (&cluster[0], readers(&client, "many", 2_500).await);
    for number in 0..5 {
        readers(&client, &format!("few{number}"), 240).await;
    }

    let (scripts, entries) = (calls(server, "evalsha"), calls(server, "hget:"));
    let all = listed(&client, "").await;
    let (scripts, entries) = (calls(server, "evalsha") - scripts, calls(server, "hget:") - entries);
    assert!(
        entries >= 3_700 && entries / scripts < 1_100,
        "{entries} entries in {scripts} scripts"
    );
    let counts: Vec<_> = all.iter().map(|lock| lock.holders.len()).collect();
    assert_eq!(counts, [240, 240, 240, 240, 240, 2_500]);

    let renewing = async {
        for grant in many.iter().cycle() {
            client.extend(grant, 2 * MINUTE).await.unwrap();
        }
    };
    tokio::select! {
        () = renewing => unreachable!(),
        all = listed(&client, "many") => assert_eq!(all[0].holders.len(), 2_500),
    }

    let cost = async |name, count| {
        let before = commands(server);
        assert_eq!(client.revoke(name, None).await.unwrap().holders.len(), count);
        (commands(server) - before) / count as u64
    };
    let (few, many) = (cost("few0", 240).await, cost("many", 2_500).await);
    assert!(
        many <= few + 1,
        "{few} commands for each of 240 readers, and {many} for each of 2,500"
    );
}

/// A comparison of each name with all others would take many minutes.
#[tokio::test]
async fn a_request_for_very_many_names_is_refused() {
    let client = Redlock::builder().memory_nodes(1).connect().await.unwrap();
    let names: Vec<_> = (0..300_000).map(|number| format!("order:{number}")).collect();
    let error = client.lock_all(names, once()).await.unwrap_err();
    assert_eq!(error.to_string(), "the number of locks is 300000: it takes 1 to 100");
}

#[tokio::test]
async fn a_status_that_cannot_read_the_readers_fails_instead_of_showing_none() {
    let (cluster, client) = real_for_a_crowd(3).await;
    let _readers = readers(&client, "r", 20).await;
    client.drained(SLOW_STEP).await;
    let forbid = |node: usize| cluster[node].command(&["ACL", "SETUSER", "default", "-hgetall"]);
    forbid(0);
    forbid(1);
    assert_unavailable(&client.status("r").await);
}

/// The most arguments of any command that the server has logged.
fn most_arguments(server: &RedisServer) -> usize {
    let log = server.command(&["SLOWLOG", "GET", "10000"]);
    let more = |line: &str| line.strip_prefix("... (")?.split(' ').next()?.parse().ok();
    log.lines().filter_map(more).max().unwrap()
}

#[tokio::test]
async fn a_rebuild_and_a_move_copy_many_readers_in_parts() {
    let (cluster, client) = real_for_a_crowd(3).await;
    let counts = [2_500, 600, 600, 600, 20];
    for (number, count) in counts.into_iter().enumerate() {
        readers(&client, &format!("r{number}"), count).await;
    }
    client.drained(SLOW_STEP).await;
    let has_all = async |server: &RedisServer| {
        let entries = |number| format!("r{number}~holders");
        let stored = |number| server.command(&["HKEYS", &entries(number)]).lines().count();
        // The newest entry has another field, which may stay after that has moved.
        counts.iter().enumerate().all(|(number, count)| stored(number).abs_diff(*count) <= 1)
    };
    let new = RedisCluster::start(1);
    for server in [&cluster[0], &new[0]] {
        server.command(&["CONFIG", "SET", "slowlog-max-len", "10000"]);
        server.command(&["CONFIG", "SET", "slowlog-log-slower-than", "1000"]);
    }

    cluster[0].command(&["FLUSHALL"]);
    let votes = async || client.readiness().await.nodes.iter().all(|(_, it)| *it == Vote::Pong);
    assert!(eventually(MINUTE, async || has_all(&cluster[0]).await && votes().await).await);
    drop(client);
    operator(cluster.urls()).move_to(&operator(new.urls())).finish().await.unwrap();
    assert!(has_all(&new[0]).await);
    // An entry has five arguments.
    assert!(most_arguments(&cluster[0]).max(most_arguments(&new[0])) < 5_100);
    let client = builder(&new).node_timeout(SLOW_STEP).connect().await.unwrap();
    let listed: Vec<_> = listed(&client, "").await.iter().map(|it| it.holders.len()).collect();
    assert_eq!(listed, counts);
}

#[tokio::test]
async fn waiting_writers_and_a_repeated_release_do_not_read_all_others() {
    let (cluster, client) = real_for_a_crowd(1).await;
    let server = &cluster[0];
    let permit = client.acquire("pool", once().lease(MINUTE).permits(3)).await.unwrap();
    let nobody = (permit.resource(), &OwnerId::fresh());
    let error = client.release(LockRef::from(nobody).permits(3)).await.unwrap_err();
    assert!(matches!(error, Error::HeldByAnother { retry_after: Some(_), .. }), "{error:?}");
    assert_eq!(calls(server, "hgetall"), 0);

    let _readers = readers(&client, "r", 20).await;
    // A writer without its own owner id may join the client's queue without an attempt, and so without a reservation.
    let writer = |_| client.acquire("r", patient().exclusive().owner(OwnerId::fresh()));
    let writers = join_all((0..100).map(writer));
    let watch = async {
        let waiting = async || client.status("r").await.unwrap().writers_waiting;
        assert!(eventually(SLOW_STEP, async || waiting().await == 100).await);
        let (renewals, reads) = (calls(server, "pexpire"), calls(server, "zrangebyscore"));
        assert!(eventually(SLOW_STEP, async || calls(server, "pexpire") > renewals + 200).await);
        assert!(calls(server, "zrangebyscore") - reads < 150);
    };
    tokio::select! {
        _ = writers => unreachable!(),
        () = watch => {}
    }
}

#[tokio::test]
async fn a_long_queue_becomes_a_skip_list_and_keeps_its_order() {
    let (cluster, client) = real_for_a_crowd(1).await;
    let first = client.acquire("r", once()).await.unwrap();
    let mut waiters = Vec::new();
    for length in 1..=20 {
        let own = client.clone();
        waiters.push(tokio::spawn(async move {
            let grant = own.acquire("r", patient().fifo(true)).await.unwrap();
            own.release(&grant).await.map(|_| grant.token())
        }));
        let has_joined = async || client.status("r").await.unwrap().queue_length == length;
        assert!(eventually(SLOW_STEP, has_joined).await);
    }
    for key in ["r~queue", "r~beats"] {
        assert_eq!(cluster[0].command(&["OBJECT", "ENCODING", key]).trim(), "skiplist");
    }
    client.release(&first).await.unwrap();
    assert!(join_all(waiters).await.into_iter().map(|it| it.unwrap().unwrap()).is_sorted());
}
