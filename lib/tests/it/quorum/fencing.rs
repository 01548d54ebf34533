//! Hazard: fencing tokens that fall or repeat, also with wrong clocks.

use crate::support::prelude::*;

const HOUR: i64 = 3_600;

async fn acquire_and_release(client: &Redlock) -> FencingToken {
    let grant = client.acquire("r", once().retries(3)).await.unwrap();
    client.release(&grant).await.unwrap();
    grant.token()
}

#[tokio::test(start_paused = true)]
async fn tokens_rise_with_wrong_client_clocks() {
    // A node does not fence a token that is further ahead of its clock than the maximum lease (5 min).
    for skews in [
        [0, 0, 0],
        [0, HOUR, -HOUR],
        [60, -60, 0],
        [299, -299, 10],
        [-30 * HOUR, 30 * HOUR, 0],
        [400_000 * HOUR, -400_000 * HOUR, 240],
    ] {
        let world = World::of(5).await;
        let clients = (1..).zip(skews);
        let clients = clients.map(|(seed, skew)| world.client_with_clock(seed, skew));
        let clients = join_all(clients).await;
        let mut last = FencingToken::ZERO;
        for round in 0..30 {
            for ((client, _), skew) in clients.iter().zip(skews) {
                let token = acquire_and_release(client).await;
                let case = format!("skew {skew} of {skews:?}, round {round}");
                assert!(token > last, "{token} after {last}: {case}");
                last = token;
            }
            tokio::time::advance(ms(7)).await;
        }
        assert_eq!(world.left(), 0);
    }
}

#[tokio::test(start_paused = true)]
async fn a_wrong_clock_causes_no_further_attempts() {
    for skew in [0, 60, -60, HOUR, -30 * HOUR, 400_000 * HOUR] {
        let (world, honest) = simulated(3).await;
        acquire_and_release(&honest).await;
        let (client, _) = world.client_with_clock(2, skew).await;
        let grant = client.acquire("r", once()).await.unwrap();
        assert_eq!(grant.attempts(), 1, "skew {skew}");
        assert!(grant.token().as_u64() < 1 << 53, "JSON can represent it");
        // The client now knows the time of the nodes, and needs no second proposal.
        client.release(&grant).await.unwrap();
        let before = world.commands();
        let _grant = client.acquire("another", once()).await.unwrap();
        sleep(ms(100)).await;
        assert_eq!(world.commands() - before, 3, "skew {skew}");
    }
}

#[tokio::test(start_paused = true)]
async fn the_undo_of_a_higher_token_keeps_the_lock_of_a_later_attempt() {
    // The wall clock of a new client is ahead, so its first attempt has a high number. Then it follows
    // the nodes' clocks, and its second attempt has a lower one. The first attempt has taken node 2,
    // which refuses the undo until the second attempt has won there.
    let (world, rival) = simulated(3).await;
    world.faulty[2].refuse_once();
    let _grant = rival.acquire("r", once().lease(ms(300))).await.unwrap();

    let (client, _) = world.client_with_clock(2, 100).await;
    let started = Instant::now();
    world.faulty[2].plan(move |command| match command {
        Op::Acquire { mode: AcquireMode::Plain, .. } => Some(Mishap::Cut(FaultKind::Disconnected)),
        Op::Undo { .. } | Op::UndoShare { .. } if started.elapsed() < 3 * SECOND => {
            Some(Mishap::Error(FaultKind::Disconnected))
        }
        _ => None,
    });
    world.faulty[0].plan(without_copies(move |command| {
        let refused = is_acquire(command) && started.elapsed() > ms(100);
        refused.then_some(Mishap::Refused(FaultKind::Refused))
    }));
    let options = once().retries(5).delay(SECOND);
    let grant = client.acquire("r", options).await.unwrap();
    assert_eq!(world.held_by("r", grant.owner()), 2);
    assert!(client.pending_cleanups() > 0, "the undo is late");
    assert!(client.drained(9 * SECOND).await);
    // The undo of the first attempt must not delete the lock of the second.
    let held = world.held_by("r", grant.owner());
    assert_eq!(held, 2, "{:?}", world.holders("r"));
    assert!(grant.is_valid());
    world.heal();
    assert_contended(&rival.acquire("r", AcquireOptions::new().retries(0)).await);
}

#[tokio::test]
async fn acquires_that_share_a_write_succeed_although_one_token_is_too_low() {
    let (cluster, client) = real(3).await;
    let all_at_once = async || {
        let acquire = |number| client.acquire(format!("r{number}"), once());
        let grants: Vec<_> = join_all((0..50).map(acquire)).await;
        let grants: Vec<_> = grants.into_iter().map(Result::unwrap).collect();
        for grant in &grants {
            held_everywhere(&cluster, grant).await;
            client.release(grant).await.unwrap();
        }
        grants
    };
    drop(all_at_once().await);
    assert!(calls(&cluster.servers()[0], "zadd") < 25, "the tokens share a command");

    // A rival whose clock is ahead has had one of the locks.
    let floor = acquire_and_release(&client).await.as_u64() + 1_000_000;
    for server in cluster.servers() {
        server.command(&["ZADD", "everlock~tokens", &floor.to_string(), "r7"]);
    }
    assert!(all_at_once().await[7].token().as_u64() > floor);
    nothing_left(&cluster).await;
}
