//! Stories in which another server answers at a node's address, or the only clock jumps.
//!
//! The maximum lease is 30 s, and the stale time 25 s. So the short pause of a single node lasts 32 s.

use std::any::Any;
use std::sync::Arc;
use std::time::Duration;

use everlock::{AcquireOptions, Grant, Redlock};
use everlock_testkit::TokioClock;
use everlock_testkit::simulated::{Data, Server};
use everlock_testkit::workload::single::{MAX_LEASE, STALE_TIME, init_options};
use tokio::time::{Instant, sleep};

use crate::plan::{Link, Plan};
use crate::servers::Successor;
use crate::time::{SECOND, simulate};
use crate::wire::Trouble;
use crate::world::World;
use crate::zones::WEST;

const LEASE: Duration = Duration::from_secs(30);
const INTERVAL: Duration = Duration::from_millis(250);

/// Two processes. With a single node, the URLs have `init`.
async fn open(nodes: usize, has_names: bool) -> Arc<World> {
    let plan = Plan::quiet(&vec![WEST; nodes], &[WEST, WEST]);
    World::open_with(&Plan { seed: 1, stale_time: STALE_TIME, ..plan }, has_names).await
}

fn once() -> AcquireOptions {
    AcquireOptions::new().lease(LEASE).retries(0)
}

/// Asks for a lock until it is granted. Returns the grant, and the time until then in seconds.
async fn gets(client: &Redlock, name: &str) -> (Grant, u64) {
    let began = Instant::now();
    loop {
        if let Ok(grant) = client.acquire(name, once()).await {
            return (grant, began.elapsed().as_secs());
        }
        assert!(began.elapsed() < 120 * SECOND, "{name} is never granted");
        sleep(INTERVAL).await;
    }
}

/// Gives each node a server on another machine, and initialises these as a new cluster.
async fn new_cluster(world: &World, is_declared_new: bool) -> Vec<Arc<Server>> {
    let elsewhere = |old: &Arc<Server>| old.successor(Data::default(), |it| it.machine += 1);
    let servers: Vec<_> = world.servers.all().iter().map(elsewhere).collect();
    let options = init_options(MAX_LEASE).new_servers(is_declared_new);
    world.servers.operator(servers.clone()).init_with(options).await.unwrap();
    servers
}

/// Stops the old servers, and leads all processes to these.
fn switch_to(world: &World, servers: Vec<Arc<Server>>) {
    for (node, server) in servers.into_iter().enumerate() {
        world.servers.of(node).kill();
        world.servers.set(node, server);
    }
    world.servers.announce(|_| true);
}

/// Process 0 renews a lock for as long as its look-ups find the old servers. Process 1 must get it from their successors,
/// but only after that.
async fn rival_outwaits_stale_holder(world: &World, stale_for: Duration) {
    let holder = world.client(0);
    let grant = gets(&holder, "job").await.0;
    world.servers.announce(|it| it.number == 1);
    let holding = async {
        let end = Instant::now() + stale_for;
        while Instant::now() + INTERVAL < end {
            sleep(INTERVAL).await;
            holder.extend(&grant, LEASE).await.unwrap();
        }
        // The holder learns nothing more, so it can't lengthen the wait.
        world.servers.fail_look_ups(|it| it.number == 0, 200 * SECOND);
        Instant::now() + LEASE - SECOND
    };
    let waiting = async { (gets(&world.client(1), "job").await.0, Instant::now()) };
    let (held_until, (second, granted_at)) = tokio::join!(holding, waiting);
    assert!(held_until < granted_at, "two holders for {:?}", held_until - granted_at);
    assert!(second.token() > grant.token());
}

#[test]
fn a_successor_that_votes_already_or_soon_outwaits_the_held_locks() {
    for (nodes, is_declared_new) in [(1, true), (1, false), (3, true), (3, false)] {
        simulate(async {
            let world = open(nodes, true).await;
            let servers = new_cluster(&world, is_declared_new).await;
            // Without `new_servers`, the first pause ends about 10 s after the move.
            sleep(60 * SECOND).await;
            let first = gets(&world.client(0), "job").await.0;
            switch_to(&world, servers);
            let (second, seconds) = gets(&world.client(0), "job").await;
            assert!((30..75).contains(&seconds), "{nodes} nodes, {is_declared_new}: {seconds} s");
            assert!(second.token() > first.token());
        });
    }
}

/// The client that knows the old servers meets their successors one by one.
#[test]
fn a_client_that_knows_only_the_successors_does_not_rebuild_them_from_each_other() {
    simulate(async {
        let world = open(3, true).await;
        let servers = new_cluster(&world, true).await;
        _ = gets(&world.client(0), "job").await;
        let (old, moved_at) = (world.servers.all(), Instant::now());
        servers.into_iter().enumerate().for_each(|(node, it)| world.servers.set(node, it));
        world.start(1).await;
        let stranger = world.client(1);
        for (node, server) in old.iter().enumerate() {
            // The first node is slow for that client, so the other one has time to rebuild the second.
            if node == 1 {
                let wire = world.wire(Link::Node { proxy: 0, node: 0 });
                wire.suffer(Trouble::Delay, world.notes.now() + 1_500_000);
            }
            server.kill();
            let addresses = world.servers.addresses.lock().clone();
            for address in addresses.iter().filter(|it| it.node == node) {
                *address.server.lock() = world.servers.of(node);
            }
            for _ in 0..12 {
                _ = tokio::join!(stranger.acquire("other", once()), stranger.readiness());
                sleep(INTERVAL).await;
            }
        }
        _ = gets(&stranger, "job").await;
        assert!(moved_at.elapsed() > LEASE, "{:?}", moved_at.elapsed());
    });
}

#[test]
fn a_server_that_has_just_started_behind_a_balancer_is_no_restart_while_the_old_one_answers() {
    simulate(async {
        let world = open(1, false).await;
        _ = gets(&world.client(1), "other").await;
        // The next look-up is due within 2 s, so the uptime alone would not show the move.
        sleep(SECOND).await;
        world.servers.replace(0, WEST, Successor::Empty);
        rival_outwaits_stale_holder(&world, 24 * SECOND).await;
    });
}

#[test]
fn a_standby_behind_a_balancer_is_no_restart_although_the_old_connection_is_closed() {
    simulate(async {
        let world = open(1, false).await;
        let old = world.servers.of(0);
        world.servers.replace(0, WEST, Successor::Empty);
        sleep(10 * SECOND).await;
        world.servers.announce(|it| it.number == 1);
        (1..1_000).for_each(|connection| old.close(connection));
        rival_outwaits_stale_holder(&world, 24 * SECOND).await;
    });
}

#[test]
fn the_pause_behind_a_name_also_covers_a_previous_answer_of_dns() {
    for nodes in [1, 3] {
        simulate(async {
            let world = open(nodes, true).await;
            (0..nodes).for_each(|node| world.servers.replace(node, WEST, Successor::Empty));
            rival_outwaits_stale_holder(&world, 30 * SECOND).await;
        });
    }
}

#[test]
fn a_restart_in_place_has_the_short_pause_although_a_new_client_comes_first() {
    for (has_names, keeps_data) in [(true, true), (true, false), (false, false)] {
        simulate(async {
            let world = open(1, has_names).await;
            let (old, holder) = (world.servers.of(0), world.client(0));
            let guard = holder.lock("job", once()).await.unwrap();
            let data = if keeps_data { old.snapshot() } else { Data::default() };
            old.kill();
            sleep(3 * SECOND).await;
            switch_to(&world, vec![old.successor(data, |_| ())]);
            world.servers.fail_look_ups(|_| true, SECOND / 2);
            let began = Instant::now();
            world.start(1).await;
            _ = gets(&world.client(1), "other").await;
            assert!(began.elapsed() < 34 * SECOND, "{has_names}: {:?}", began.elapsed());
            guard.release().await.unwrap();
        });
    }
}

#[test]
fn after_a_jump_of_the_only_clock_neither_a_busy_nor_an_idle_client_grants_a_held_lock() {
    for (rival, rest) in [(0, 0), (1, 0), (1, 20)] {
        simulate(async {
            let world = open(1, false).await;
            sleep(600 * SECOND).await;
            _ = gets(&world.client(0), "job").await;
            let clock: Arc<dyn Any + Send + Sync> = world.servers.of(0).setup.clock.clone();
            clock.downcast_ref::<TokioClock>().unwrap().jump(if rest == 0 {
                60_000_000
            } else {
                5_000_000
            });
            sleep(rest * SECOND).await;
            let seconds = u64::from(rest) + gets(&world.client(rival), "job").await.1;
            assert!((29..=36).contains(&seconds), "process {rival}: {seconds} s");
        });
    }
}

#[test]
fn a_rolling_replacement_costs_no_pause_although_a_client_has_missed_all_of_it() {
    simulate(async {
        let world = open(3, true).await;
        let guard = world.client(0).lock("job", once()).await.unwrap();
        world.servers.fail_look_ups(|it| it.number == 1, 30 * SECOND);
        for node in 0..3 {
            world.servers.of(node).kill();
            world.servers.replace(node, WEST, Successor::Empty);
            world.servers.announce(|_| true);
            world.servers.until_all_vote().await;
        }
        sleep(30 * SECOND).await;
        for process in [1, 0] {
            assert_eq!(gets(&world.client(process), &format!("new-{process}")).await.1, 0);
        }
        guard.release().await.unwrap();
    });
}

#[test]
fn a_client_that_arrives_after_an_operator_has_ended_the_pause_begins_no_other() {
    simulate(async {
        let world = open(1, true).await;
        world.servers.replace(0, WEST, Successor::Replica);
        world.servers.announce(|it| it.number == 0);
        assert!(
            tokio::time::timeout(8 * SECOND, async {
                sleep(3 * SECOND).await;
                gets(&world.client(0), "first").await
            })
            .await
            .is_err()
        );
        _ = gets(&world.client(1), "stale").await;
        world.servers.operator(world.servers.all()).resume().await.unwrap();
        sleep(3 * SECOND).await;
        world.servers.announce(|_| true);
        sleep(3 * SECOND).await;
        for process in [1, 0] {
            assert_eq!(gets(&world.client(process), &format!("new-{process}")).await.1, 0);
        }
    });
}
