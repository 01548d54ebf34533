//! Hazard: attempts that wait for a node that hangs keep the other nodes from a holder, or give up on a slow one.

use crate::support::over;
use crate::support::prelude::*;

const AWAY: Mishap = Mishap::Refused(FaultKind::Refused);

fn kinds() -> [AcquireOptions; 3] {
    [once(), once().fifo(true), once().permits(1)]
}

async fn is_asked(server: &RedisServer) -> bool {
    let token = || server.command(&["ZSCORE", "everlock~tokens", "r"]);
    eventually(SLOW_STEP, async || token().parse::<u64>().is_ok()).await
}

async fn is_free(server: &RedisServer) -> bool {
    eventually(SLOW_STEP, async || server.get("r").is_none()).await
}

/// Tries to extend a grant each 50 ms, until that succeeds or the validity ends.
async fn renew(client: &Redlock, grant: &Grant) {
    while let Err(error) = client.extend(grant, MINUTE).await {
        assert!(matches!(error, Error::Unavailable { .. }) && grant.is_valid(), "{error}");
        sleep(ms(50)).await;
    }
}

#[tokio::test(start_paused = true)]
async fn fifty_rivals_that_wait_for_the_node_do_not_keep_the_free_ones() {
    for (kind, apart) in kinds().into_iter().flat_map(|it| [(it.clone(), ms(0)), (it, ms(19))]) {
        let (world, _, _) = pair_of_format(3, 5).await;
        let (client, own_links) = world.client_with_links(99).await;
        let mut rivals = Vec::new();
        for seed in 3..53 {
            // A connection to a real server is given up after this time.
            let links = world.links(2 * SECOND);
            let rival = over(&links).clock(Arc::new(world.clock()));
            rivals.push((rival.entropy(Arc::new(Dice::new(seed))).connect().await.unwrap(), links));
        }
        own_links[3..].iter().for_each(|node| node.always(AWAY));
        let grant = client.acquire("r", kind.clone().lease(2 * SECOND)).await.unwrap();
        own_links[0].always(Mishap::Stopped);
        let mut waiting = Vec::new();
        let arrive = async {
            for (rival, links) in &rivals {
                links[0].always(Mishap::Stopped);
                waiting.push(acquiring(rival, kind.clone().retries(1_000)));
                sleep(apart).await;
            }
        };
        let hold = async {
            let inspect = Op::Inspect { lock: grant.resource().clone() };
            let mut taken = 0;
            for _ in 0..800 {
                sleep(ms(1)).await;
                taken += usize::from(world.memory[3].apply(&inspect).vote != Vote::Absent);
            }
            assert!((1..160).contains(&taken), "taken for {taken} of 800 ms");
            own_links[3..].iter().for_each(FaultyNode::heal);
            renew(&client, &grant).await;
        };
        tokio::join!(arrive, hold);
        assert!(!waiting.iter().any(JoinHandle::is_finished));
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_attempt_frees_real_servers_while_it_waits() {
    for kind in kinds() {
        let (cluster, _) = real(3).await;
        let rival = builder(&cluster).node_timeout(30 * SECOND).connect().await.unwrap();
        cluster[1].command(&["SET", "r", "another Redlock client", "PX", "110000"]);
        cluster[0].command(&["CLIENT", "PAUSE", "60000", "WRITE"]);
        let waiting = acquiring(&rival, kind);
        assert!(is_asked(&cluster[2]).await && is_free(&cluster[2]).await);
        assert!(!waiting.is_finished());
    }
}

#[tokio::test(start_paused = true)]
async fn an_attempt_that_has_freed_its_nodes_does_not_win_with_their_votes() {
    for kind in kinds() {
        let (world, _, rival) = pair_of_format(3, 3).await;
        let (client, links) = world.client_with_links(3).await;
        let later = world.clock().wall().plus(SECOND).as_micros();
        world.memory[0].apply(&acquire_command("r", "dead", later));
        links[1].always(Mishap::ReplyDelayed(ms(100)));
        let late = acquiring(&client, kind);
        sleep(ms(50)).await;
        let grant = rival.acquire("r", once()).await.unwrap();
        assert_contended(&late.await.unwrap());
        assert!(rival.extend(&grant, MINUTE).await.is_ok());
    }
}

#[tokio::test(start_paused = true)]
async fn a_single_try_succeeds_with_a_slow_node_beside_a_dead_clients_key() {
    for kind in kinds().into_iter().chain([once().shared(), once().permits(3)]) {
        let (world, client, rival) = pair_of_format(3, 3).await;
        let later = world.clock().wall().plus(SECOND).as_micros();
        world.memory[0].apply(&acquire_command("r", "dead", later));
        world.faulty[1].always(Mishap::ReplyDelayed(ms(100)));
        let grant = client.acquire("r", kind).await.unwrap();
        assert_contended(&rival.acquire("r", once()).await);
        assert!(grant.is_valid());
        assert!(client.extend(&grant, MINUTE).await.is_ok());
    }
}

#[tokio::test(start_paused = true)]
async fn the_last_round_of_a_single_try_is_repeated_if_it_was_undone_too_soon() {
    const LAST: usize = 4;
    let (world, client, _) = pair_of_format(3, 3).await;
    let now = world.clock().wall().as_micros();
    world.memory[0].apply(&acquire_command("r", "dead", now + 1_000_000));
    let rounds = [1, 2].map(|node| {
        let (memory, rounds) = (world.memory[node].clone(), Arc::new(Mutex::new(0)));
        let counted = Arc::clone(&rounds);
        world.faulty[node].plan(move |command| {
            let Op::Acquire { token, .. } = command else { return None };
            let mut round = counted.lock().unwrap();
            *round += 1;
            if *round < LAST {
                // A rival was faster, so the token is too low.
                let higher = token.as_u64() + 10;
                memory.apply(&acquire_command("r", "rival", higher));
                memory.apply(&undo_command("r", "rival", higher));
            }
            (*round >= LAST && node == 1).then_some(Mishap::ReplyDelayed(ms(100)))
        });
        rounds
    });
    assert!(client.acquire("r", once()).await.unwrap().is_valid());
    assert_eq!(rounds.map(|it| *it.lock().unwrap()), [LAST + 1; 2]);
}

#[tokio::test(start_paused = true)]
async fn a_single_try_outlasts_a_collision_while_a_node_hangs() {
    let (world, _, _) = pair_of_format(3, 3).await;
    let links = world.links(2 * SECOND);
    let client = over(&links).clock(Arc::new(world.clock())).entropy(Arc::new(Dice::new(3)));
    let client = client.connect().await.unwrap();
    let number = world.clock().wall().as_micros();
    world.memory[0].apply(&acquire_command("r", "rival", number));
    links[1].always(Mishap::Stopped);
    // The rival waits for the same node, and is undone after the client has given that up.
    let undo = async {
        sleep(ms(550)).await;
        world.memory[0].apply(&undo_command("r", "rival", number));
    };
    let (grant, ()) = tokio::join!(client.acquire("r", once()), undo);
    assert!(grant.unwrap().is_valid());
}

#[tokio::test(start_paused = true)]
async fn only_the_first_round_of_a_waiter_keeps_the_free_node() {
    let (world, _, _) = pair_of_format(3, 3).await;
    let links = world.links(MINUTE);
    let client = over(&links).clock(Arc::new(world.clock())).entropy(Arc::new(Dice::new(3)));
    let client = client.connect().await.unwrap();
    let number = world.clock().wall().as_micros();
    world.memory[0].apply(&acquire_command("r", "holder", number));
    links[1].always(Mishap::Stopped);
    let _waiting = acquiring(&client, once().retries(1_000));
    let inspect = Op::Inspect { lock: "r".try_into().unwrap() };
    let mut taken = Vec::new();
    for time in 1..3_000 {
        sleep(ms(1)).await;
        taken.extend((world.memory[2].apply(&inspect).vote != Vote::Absent).then_some(time));
    }
    assert!(taken.last().is_some_and(|time| *time <= 3), "{taken:?}");
}

#[tokio::test(start_paused = true)]
async fn the_early_undo_of_a_waiter_is_not_published_since_that_could_wake_itself() {
    let (world, _, _) = pair_of_format(3, 3).await;
    let (client, links) = world.client_with_links(3).await;
    let later = world.clock().wall().plus(SECOND).as_micros();
    world.memory[0].apply(&acquire_command("r", "dead", later));
    links[2].always(Mishap::ReplyDelayed(ms(100)));
    let published = Arc::new(Mutex::new(Vec::new()));
    let undos = Arc::clone(&published);
    links[1].plan(move |command| {
        if let Op::Undo { publish, .. } = command {
            undos.lock().unwrap().push(*publish);
        }
        None
    });
    let _waiting = acquiring(&client, once().retries(10));
    sleep(ms(50)).await;
    let published = published.lock().unwrap();
    assert!(!published.is_empty() && !published.contains(&true), "{published:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_request_that_is_repeated_for_a_missing_script_is_undone_again() {
    let (cluster, _) = real(5).await;
    let (slow, mut urls) = (FaultProxy::in_front_of(&cluster[3]).await, cluster.urls());
    urls[3] = slow.url();
    let client = bare().node_urls(urls).node_timeout(30 * SECOND).connect().await.unwrap();
    for node in [0, 1] {
        cluster[node].command(&["SET", "r", "another Redlock client", "PX", "110000"]);
    }
    cluster[2].pause();
    cluster[3].command(&["SCRIPT", "FLUSH"]);
    slow.replies(Flow::Stall);
    cluster[4].command(&["CLIENT", "PAUSE", "60000", "WRITE"]);
    let waiting = acquiring(&client, once().fifo(true));
    let was_refused = async || cluster[3].command(&["INFO", "errorstats"]).contains("NOSCRIPT");
    assert!(eventually(SLOW_STEP, was_refused).await);
    // Before it is refused, this client loads the scripts, so the undo is executed before the request.
    bare().node_urls([cluster[3].url()]).connect().await.unwrap_err();
    cluster[2].resume();
    assert!(is_asked(&cluster[2]).await && is_free(&cluster[2]).await);
    slow.replies(Flow::Pass);
    assert!(is_asked(&cluster[3]).await);
    waiting.abort();
    assert!(is_free(&cluster[3]).await);
}
