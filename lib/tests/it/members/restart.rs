//! Hazard: nodes that restart, lose data, or were never initialised.

use crate::support::prelude::*;

const MAX_LEASE: Duration = Duration::from_secs(2);

#[tokio::test]
async fn the_cleanup_of_a_dropped_client_does_not_initialise_new_servers() {
    let cluster = RedisCluster::start(3);
    let client = client(&cluster, MAX_LEASE).await;
    let grant = client.acquire("r", once().lease(SECOND)).await.unwrap();
    cluster[0].kill();
    client.release(&grant).await.unwrap();
    drop(client);
    cluster.restart(0);
    // The release is repeated on the server.
    let released = async || cluster[0].command(&["INFO", "commandstats"]).contains("cmdstat_eval");
    assert!(eventually(5 * SECOND, released).await);
    assert_eq!(cluster[0].get("everlock~marker"), None);
}

#[tokio::test]
async fn guarded_nodes_release_but_do_not_vote() {
    // Two of three nodes keep their data, but were not configured to sync each write, so they are guarded.
    let cluster = RedisCluster::start_with(3, |_, node| node.durable().config("appendfsync", "no"));
    let client = client(&cluster, MINUTE).await;
    let grant = client.acquire("r", once()).await.unwrap();
    held_everywhere(&cluster, &grant).await;
    cluster.restart(0);
    cluster.restart(1);
    let both = async || {
        let votes = client.readiness().await.nodes;
        let is_guarded =
            |vote: &Vote| matches!(vote, Vote::Guarded { remaining, .. } if remaining.is_some());
        votes[..2].iter().all(|(_, vote)| is_guarded(vote))
    };
    assert!(eventually(2 * SECOND, both).await);
    assert!(!client.readiness().await.is_ready());
    assert_unavailable(&client.acquire("another", once()).await);
    assert_unavailable(&client.extend(&grant, SECOND).await);
    assert_eq!(cluster.count("r", grant.owner().as_str()), 3);
    client.release(&grant).await.unwrap();
    nothing_left(&cluster).await;
}

#[tokio::test]
async fn clients_that_connect_during_the_init_guard_no_node() {
    let cluster = RedisCluster::start(5);
    let early = [(); 4].map(|()| tokio::spawn(builder(&cluster).connect()));
    let opened = operator(cluster.urls()).init_new(Some(MINUTE)).await.unwrap();
    assert_eq!(opened.guarded, []);
    for connecting in early {
        // A client that connects before there is any marker fails.
        if let Err(error) = connecting.await.unwrap() {
            assert_eq!(error, ConfigError::NotInitialised);
        }
    }
    let client = builder(&cluster).connect().await.unwrap();
    assert!(all_vote(&client, SECOND).await);
}

#[tokio::test]
async fn missing_and_uninitialised_nodes_are_refused() {
    assert_eq!(refusal(Vec::<String>::new()).await, ConfigError::NoNodes);
    let cluster = RedisCluster::start(3);
    let error = refusal(cluster.urls()).await;
    assert_eq!(error, ConfigError::NotInitialised);
    // Rust prints an error that `main` returns like this.
    let shown = format!("{error:?}");
    assert!(shown.contains("run `everlock cluster init` with"), "{shown}");
}

/// Neither the operator nor a client can use these nodes, and the message says why.
async fn are_unfit(urls: &[String], why: &str) {
    let by_operator = operator(urls).init_new(Some(MINUTE)).await.unwrap_err();
    for error in [by_operator, refusal(urls).await] {
        let is_unfit = matches!(error, ConfigError::UnfitNodes { .. });
        let error = error.to_string();
        assert!(is_unfit && error.contains(why), "{urls:?}: {error}");
    }
}

#[tokio::test]
async fn two_names_of_one_server_are_refused() {
    let cluster = RedisCluster::start(2);
    let [first, second] = cluster.urls().try_into().unwrap();
    let with_database = format!("{first}1");
    let by_name = first.replace("127.0.0.1", "localhost");
    for twin in [first.clone(), by_name, with_database] {
        are_unfit(&[first.clone(), second.clone(), twin], "same server").await;
    }
}

#[tokio::test]
async fn cluster_mode_is_refused() {
    let cluster = RedisCluster::start_with(3, |node, server| match node {
        1 => server.config("cluster-enabled", "yes"),
        _ => server,
    });
    are_unfit(&cluster.urls(), "cluster mode").await;
}

#[tokio::test]
async fn a_client_can_only_lower_the_maximum_lease() {
    let (cluster, _) = real(1).await;
    let above = builder(&cluster).max_lease(2 * MINUTE + SECOND).connect();
    assert!(matches!(above.await, Err(ConfigError::OutOfBounds { .. })));
    let below = builder(&cluster).max_lease(SECOND).connect().await.unwrap();
    assert_eq!(below.max_lease(), Some(SECOND));
    assert_refused(&below.acquire("r", once().lease(2 * SECOND)).await);
}

#[derive(Default)]
struct Warnings(Mutex<Vec<String>>);

impl Observer for Warnings {
    fn event(&self, event: &Event<'_>) {
        if let Event::NodeUp { warnings, .. } = event {
            self.0.lock().unwrap().extend_from_slice(warnings);
        }
    }
}

#[tokio::test]
async fn an_eviction_policy_is_reported_if_it_is_allowed() {
    let cluster = RedisCluster::start(1);
    let policy = "allkeys-lru";
    cluster[0].command(&["CONFIG", "SET", "maxmemory-policy", policy]);
    let opening = builder(&cluster).initialise_new(None).connect().await;
    let error = opening.unwrap_err().to_string();
    assert!(error.contains(policy) && error.contains("noeviction"));

    let warnings = Arc::new(Warnings::default());
    let allowed = builder(&cluster).allow_eviction(true).initialise_new(None);
    let client = allowed.observer(warnings.clone()).connect().await;
    assert!(client.unwrap().readiness().await.is_ready());
    let seen = warnings.0.lock().unwrap().concat();
    assert!(seen.contains(policy), "{seen}");
}

#[tokio::test]
async fn a_node_does_not_vote_while_it_may_evict_keys() {
    let cluster = RedisCluster::start_durable(3);
    let client = client(&cluster, MINUTE).await;
    let set = |policy| {
        let done = cluster[1].command(&["CONFIG", "SET", "maxmemory-policy", policy]);
        assert_eq!(done, "OK");
    };
    let vote = async || client.readiness().await.nodes[1].1.clone();
    assert_eq!(vote().await, Vote::Pong);
    set("allkeys-random");
    // A client checks its nodes every five seconds.
    let out = async || vote().await.to_string().contains("allkeys-random");
    assert!(eventually(SLOW_STEP, out).await, "{:?}", vote().await);
    let grant = client.acquire("r", once()).await.unwrap();
    client.release(&grant).await.unwrap();
    set("noeviction");
    assert!(eventually(SLOW_STEP, async || vote().await == Vote::Pong).await);
}

#[tokio::test]
async fn an_even_number_of_nodes_works_with_a_warning() {
    let (_cluster, client) = real(2).await;
    assert_eq!(client.warnings().len(), 1);
    let grant = client.acquire("r", once()).await.unwrap();
    client.release(&grant).await.unwrap();
}

#[tokio::test]
async fn nodes_that_all_restart_with_old_data_vote_after_the_recovery_wait() {
    let cluster = RedisCluster::start(3);
    let client = client(&cluster, MAX_LEASE).await;
    for server in cluster.servers() {
        server.command(&["SAVE"]);
    }
    let grant = client.acquire("r", once().lease(MAX_LEASE)).await.unwrap();
    (0..3).for_each(|node| cluster.kill(node));
    (0..3).for_each(|node| cluster.restart(node));
    let mut next = None;
    while next.is_none() {
        assert!(grant.valid_until() + SLOW_STEP > SystemClock.now(), "locks don't return");
        next = client.acquire("r", once().lease(SECOND)).await.ok();
        sleep(ms(50)).await;
    }
    assert!(!grant.is_valid() && next.unwrap().token() > grant.token());
}
