//! Hazard: an operator's command gives a second holder, or leaves the cluster without locks.

use everlock::cluster::{InitOptions, Limits, Recovery};

use crate::support::prelude::*;

const DAY: Duration = Duration::from_hours(24);

fn flush(servers: &[RedisServer]) {
    for server in servers {
        server.command(&["FLUSHALL"]);
    }
}

/// Whether the rest of each server's wait is in this range. The end of the wait is the fifth word of a marker.
fn markers_wait(servers: &[RedisServer], range: std::ops::Range<Duration>) -> bool {
    servers.iter().all(|server| {
        let marker = server.get("everlock~marker").unwrap_or_default();
        let end = marker.split(' ').nth(4).and_then(|it| it.parse::<u64>().ok());
        let left = end.unwrap_or_default().saturating_sub(SystemClock.wall().as_micros());
        range.contains(&Duration::from_micros(left))
    })
}

#[tokio::test]
async fn two_lists_that_share_one_node_do_not_both_get_a_quorum() {
    let (cluster, _running) = real(3).await;
    let others = RedisCluster::start(2);
    let urls = [cluster[0].url(), others[0].url(), others[1].url()];
    let error = operator(urls.clone()).init_new(None).await.unwrap_err().to_string();
    assert!(error.contains("may still grant locks"), "{error}");
    refusal(urls).await;
    assert!(
        others
            .servers()
            .iter()
            .all(|server| server.keys().iter().all(|key| key != "everlock~marker"))
    );
}

#[tokio::test]
async fn an_unattended_init_of_emptied_nodes_waits_until_it_is_resumed() {
    let cluster = RedisCluster::start(3);
    let grant = client(&cluster, MAX_LEASE).await.acquire("r", once()).await.unwrap();
    flush(cluster.servers());
    let operator = operator(cluster.urls());
    let done = operator.init_with(InitOptions::new()).await.unwrap();
    assert!(done.guarded.len() == 3 && done.guarded.iter().all(|(_, left)| *left > 4 * MINUTE));
    let rival = builder(&cluster).connect().await.unwrap();
    assert_unavailable(&rival.acquire("r", once()).await);
    assert!(operator.resume().await.unwrap().is_complete());
    let next = rival.acquire("r", once().retries(5).fifo(true)).await.unwrap();
    assert!(next.token() > grant.token());
}

#[tokio::test]
async fn a_running_client_follows_a_cluster_that_was_initialised_again() {
    let cluster = RedisCluster::start(3);
    let (links, running) = behind_proxies(&cluster, MAX_LEASE).await;
    // Otherwise it would notice the loss first, and guard the nodes.
    for link in &links {
        link.both(Flow::Stall);
    }
    flush(cluster.servers());
    assert!(operator(cluster.urls()).init_new(Some(MINUTE)).await.unwrap().is_new);
    join_all(links.iter().map(FaultProxy::heal)).await;
    assert!(all_vote(&running, SLOW_STEP).await, "{:?}", running.readiness().await);
    let _grant = running.acquire("r", once()).await.unwrap();
    assert!(eventually(SLOW_STEP, async || running.max_lease() == Some(MINUTE)).await);
}

#[tokio::test]
async fn locks_return_after_a_majority_was_emptied_although_only_short_clients_run() {
    let cluster = RedisCluster::start(3);
    operator(cluster.urls()).init_new(Some(SECOND)).await.unwrap();
    flush(&cluster.servers()[..2]);
    let status = operator(cluster.urls()).status().await;
    assert!(!status[0].votes() && !status[1].votes());
    let acquires = async || {
        let client = builder(&cluster).connect().await.unwrap();
        client.acquire("r", once().lease(SECOND)).await.is_ok()
    };
    assert!(eventually(SLOW_STEP, acquires).await);
}

#[tokio::test]
async fn the_limits_change_in_service() {
    let (cluster, client) = real(3).await;
    let week = || once().lease(7 * DAY);
    let error = client.acquire("r", week()).await.unwrap_err().to_string();
    assert!(error.contains("need not cover the work"), "{error}");
    let operator = operator(cluster.urls());
    let set = operator.set(Limits::new().max_lease(7 * DAY)).await.unwrap();
    assert_eq!((set.max_lease, set.recovery_wait), (7 * DAY, 7 * DAY));
    assert!(eventually(SLOW_STEP, async || client.max_lease() == Some(7 * DAY)).await);
    let grant = client.acquire("r", week()).await.unwrap();
    held_everywhere(&cluster, &grant).await;
    // Deployment files may keep the first value.
    for max_lease in [MAX_LEASE, 7 * DAY] {
        assert_eq!(operator.init_new(Some(max_lease)).await.unwrap().cluster.max_lease, 7 * DAY);
    }
    operator.set(Limits::new().max_lease(SECOND)).await.unwrap();
    assert!(client.acquire("other", once()).await.is_err(), "also before the client has noticed");
    flush(&cluster.servers()[..2]);
    let overview = operator.repair(SECOND).await.unwrap();
    let Recovery::Waiting { votes_in, .. } = &overview.nodes[0].recovery else {
        panic!("{overview:?}")
    };
    assert!(*votes_in > Some(6 * DAY), "the lease of a week keeps its protection: {overview:?}");
}

#[tokio::test]
async fn a_short_recovery_wait_ends_the_outage_of_a_single_node() {
    let cluster = RedisCluster::start(1);
    let limits = Limits::new().max_lease(DAY).recovery_wait(SECOND);
    let builder = builder(&cluster).initialise_with(new_servers().limits(limits));
    let client = builder.patience(SLOW_STEP).connect().await.unwrap();
    let first = client.acquire("r", once().lease(SECOND)).await.unwrap();
    flush(cluster.servers());
    let next = client.acquire("r", AcquireOptions::new().wait(SLOW_STEP)).await.unwrap();
    assert!(!first.is_valid() && next.token() > first.token());
}

#[tokio::test]
async fn a_client_that_knows_newer_limits_lengthens_the_waits_that_began_with_the_old_ones() {
    let cluster = RedisCluster::start(3);
    let (old_links, outdated) = behind_proxies(&cluster, MAX_LEASE).await;
    for link in &old_links {
        link.both(Flow::Stall);
    }
    operator(cluster.urls()).set(Limits::new().max_lease(DAY).recovery_wait(DAY)).await.unwrap();
    let links = join_all(cluster.servers().iter().map(FaultProxy::in_front_of)).await;
    let holder = bare().node_urls(links.iter().map(FaultProxy::url)).connect().await.unwrap();
    let grant = holder.acquire("r", once().lease(DAY)).await.unwrap();
    for link in &links {
        link.both(Flow::Stall);
    }
    flush(cluster.servers());
    join_all(old_links.iter().map(FaultProxy::heal)).await;
    // The operator has other addresses, so it would guess the nodes' positions, and a wrong guess lengthens a wait.
    let have_begun = async || markers_wait(cluster.servers(), MINUTE..2 * MAX_LEASE);
    assert!(eventually(SLOW_STEP, have_begun).await);
    let operator = operator(cluster.urls());
    let all_wait = async |from: Duration, to: Duration| {
        let Ok(overview) = operator.overview().await else { return false };
        overview.nodes.iter().all(|node| {
            matches!(node.recovery, Recovery::Waiting { votes_in: Some(left), .. } if (from..to).contains(&left))
        })
    };
    // The other nodes get the newer limits from the first one.
    links[0].heal().await;
    let outlast = async || all_wait(grant.remaining(), 2 * DAY).await;
    assert!(eventually(SLOW_STEP, outlast).await, "{:?}", outdated.readiness().await);
}

#[tokio::test]
async fn a_node_that_has_kept_the_newer_limits_lengthens_the_waits_of_a_majority() {
    let cluster = RedisCluster::start(3);
    let (links, outdated) = behind_proxies(&cluster, MAX_LEASE).await;
    for link in &links {
        link.both(Flow::Stall);
    }
    operator(cluster.urls()).set(Limits::new().max_lease(DAY).recovery_wait(DAY)).await.unwrap();
    flush(&cluster.servers()[1..]);
    join_all(links[1..].iter().map(FaultProxy::heal)).await;
    let both_wait = |from, to| markers_wait(&cluster.servers()[1..], from..to);
    assert!(eventually(SLOW_STEP, async || both_wait(MINUTE, 2 * MAX_LEASE)).await);
    links[0].heal().await;
    let outlast = async || both_wait(DAY / 2, 2 * DAY);
    assert!(eventually(SLOW_STEP, outlast).await, "{:?}", outdated.readiness().await);
}

#[tokio::test]
async fn limits_that_can_not_be_set_change_nothing() {
    let (cluster, _client) = real(3).await;
    let operator = operator(cluster.urls());
    let refused = async |limits| operator.set(limits).await.unwrap_err().to_string();
    assert!(refused(Limits::new().max_lease(8 * DAY)).await.contains("604800000 ms"));
    assert!(refused(Limits::new().recovery_wait(DAY)).await.contains("recovery wait"));
    cluster.kill(2);
    assert!(refused(Limits::new().max_lease(DAY)).await.contains("all nodes are needed"));
    assert_eq!(operator.overview().await.unwrap().max_lease, MAX_LEASE);
}
