//! Hazard: clients that don't start, or start slowly, while a minority of nodes is down or unusable.

use std::io::{Read as _, Write as _};
use std::net::TcpListener;

use everlock::internal::is_ready;

use crate::support::prelude::*;

fn becomes_a_replica(server: &RedisServer) {
    assert_eq!(server.command(&["REPLICAOF", "127.0.0.1", "1"]), "OK");
}

/// The warning about each node, in the order of the servers; empty if there is none.
fn warnings(client: &Redlock, cluster: &RedisCluster) -> Vec<String> {
    let all = client.warnings();
    let of = |server: &RedisServer| {
        let about = format!("127.0.0.1:{} is not used", server.port());
        let mut about = all.iter().filter(|warning| warning.contains(&about));
        about.next().cloned().unwrap_or_default()
    };
    cluster.servers().iter().map(of).collect()
}

#[tokio::test]
async fn an_unusable_minority_is_reported_until_it_is_repaired() {
    let cluster = RedisCluster::start_durable(5);
    drop(client(&cluster, MAX_LEASE).await);
    let set = |value| cluster[4].command(&["CONFIG", "SET", "maxmemory-policy", value]);
    becomes_a_replica(&cluster[1]);
    set("allkeys-lru");
    let started = builder(&cluster).connect().await.unwrap();
    let found = warnings(&started, &cluster);
    assert!(found[1].contains("it is a replica"), "{found:?}");
    assert!(found[4].contains("allkeys-lru"), "{found:?}");
    assert_eq!(started.warnings().len(), 2, "{found:?}");
    full_turn(&started, "r").await;
    // `init` also tolerates the minority, and the status agrees with the clients.
    let operator = operator(cluster.urls());
    let done = operator.init_new(None).await.unwrap();
    assert_eq!((done.is_new, done.away.len()), (false, 2));
    let status = operator.status().await;
    let refused: Vec<_> = status.iter().map(|node| node.refused.is_some()).collect();
    assert_eq!(refused, [false, true, false, false, true]);
    assert!(is_ready(&status));

    becomes_a_replica(&cluster[2]);
    assert!(!is_ready(&operator.status().await));
    let error = refusal(cluster.urls()).await.to_string();
    for node in [1, 2, 4] {
        let named = format!("127.0.0.1:{}", cluster[node].port());
        assert!(error.contains(&named), "{error}");
    }
    for node in [1, 2] {
        cluster[node].command(&["REPLICAOF", "NO", "ONE"]);
    }
    set("noeviction");
    // The client checks an unusable server again within a second.
    let usable = async || started.warnings().is_empty();
    let repaired = eventually(SLOW_STEP, usable).await;
    assert!(repaired, "{:?}", started.warnings());
}

#[tokio::test]
async fn a_node_of_another_cluster_is_reported_and_never_counts() {
    let (own, other) = (RedisCluster::start(3), RedisCluster::start(3));
    for cluster in [&own, &other] {
        let operator = operator(cluster.urls());
        operator.init_new(Some(MAX_LEASE)).await.unwrap();
    }
    for place in 0..3 {
        let mut urls = own.urls();
        urls[place] = other.urls()[place].clone();
        let client = bare().node_urls(urls.clone()).connect().await.unwrap();
        let found = warnings(&client, &other);
        assert!(found[place].contains("belongs to cluster"), "{found:?}");
        let grant = client.acquire("r", once()).await.unwrap();
        client.drained(SECOND).await;
        assert_eq!(other[place].get("r"), None);
        client.release(&grant).await.unwrap();
        let done = operator(urls).init_new(None).await.unwrap();
        assert_eq!(done.away.len(), 1, "{done:?}");
        // With one node of its own left, the client has no quorum.
        own.pause((place + 1) % 3);
        assert_unavailable(&client.acquire("r", once()).await);
        own.resume((place + 1) % 3);
    }
    let new = RedisServer::start();
    let mixed = [own[0].url(), other[0].url(), new.url()];
    let error = refusal(mixed).await;
    assert!(matches!(error, ConfigError::UnfitNodes { .. }), "{error}");
}

#[tokio::test]
async fn a_minority_that_is_down_or_hung_causes_no_delay() {
    let (cluster, _) = real(5).await;
    let time_to_lock = async |builder: RedlockBuilder| {
        let started = Instant::now();
        let client = builder.connect().await.unwrap();
        let grant = client.acquire("r", AcquireOptions::new()).await.unwrap();
        client.release(&grant).await.unwrap();
        client.drained(10 * SECOND).await;
        started.elapsed()
    };
    cluster.kill(0);
    cluster.pause(3);
    for builder in [builder(&cluster), builder(&cluster).initialise_new(None)] {
        let took = time_to_lock(builder).await;
        // A client that waited for one of the two nodes would need at least a second.
        assert!(took < ms(900), "{took:?}");
    }
    cluster.restart(0);
    cluster.resume(3);
    let client = builder(&cluster).connect().await.unwrap();
    // All nodes vote but the restarted one, which is guarded.
    let others = async || {
        let votes = client.readiness().await.nodes;
        votes[1..].iter().all(|(_, vote)| *vote == Vote::Pong)
    };
    assert!(eventually(SETTLED, others).await);
}

#[tokio::test]
async fn many_old_tokens_do_not_delay_a_new_client() {
    let cluster = RedisCluster::start(3);
    let (proxies, earlier) = behind_proxies(&cluster, MAX_LEASE).await;
    drop(earlier);
    let tokens = || cluster.servers().iter().map(|it| it.command(&["ZCARD", "everlock~tokens"]));
    for server in cluster.servers() {
        let fill = "for i = 1, 60000 do redis.call('ZADD', KEYS[1], 1, i) end return 'OK'";
        assert_eq!(server.command(&["EVAL", fill, "1", "everlock~tokens"]), "OK");
    }
    // Until the markers must be raised, which also deletes old tokens.
    sleep(4 * SECOND).await;
    for proxy in &proxies {
        proxy.both(Flow::Delay(ms(25)));
    }
    let client = bare().node_urls(proxies.iter().map(FaultProxy::url)).connect().await.unwrap();
    full_turn(&client, "r").await;
    let deleted = async || tokens().all(|count| count.len() < 3);
    assert!(eventually(20 * SECOND, deleted).await, "{:?}", tokens().collect::<Vec<_>>());
}

#[tokio::test]
async fn the_status_is_not_ready_when_a_majority_of_clocks_has_jumped() {
    let cluster = RedisCluster::start_with_clocks(3);
    let operator = operator(cluster.urls());
    operator.init_new(Some(MAX_LEASE)).await.unwrap();
    assert!(is_ready(&operator.status().await));
    cluster.set_clock_offset(0, 60_000);
    let status = operator.status().await;
    assert!(is_ready(&status), "the other two clocks agree");
    cluster.set_clock_offset(1, -1_000);
    assert!(!is_ready(&operator.status().await));
}

#[tokio::test]
async fn a_refused_password_is_reported_with_the_error_of_the_server() {
    let cluster = RedisCluster::start_with(3, |_, server| server.password("right"));
    drop(client(&cluster, MAX_LEASE).await);
    let mut urls = cluster.urls();
    urls[1] = cluster[1].url_as("default", "wrong");
    let client = bare().node_urls(urls.clone()).connect().await.unwrap();
    let found = warnings(&client, &cluster);
    assert!(found[1].contains("WRONGPASS"), "{found:?}");
    full_turn(&client, "r").await;
    urls[2] = cluster[2].url_as("nobody", "right");
    let error = refusal(urls).await.to_string();
    assert_eq!(["127.", "WRONGPASS"].map(|it| error.matches(it).count()), [2, 1], "{error}");
    for password in ["wrong", "right"] {
        assert!(!error.contains(password), "{error}");
    }
}

/// A server that refuses each connection with an error, as Redis does before it closes the connection.
fn refusing(error: &'static str) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("redis://{}", listener.local_addr().unwrap());
    std::thread::spawn(move || {
        for connection in listener.incoming() {
            let written = connection.and_then(|mut connection| {
                connection.write_all(format!("-{error}\r\n").as_bytes())?;
                // The client must be able to read the error before the connection is closed.
                connection.shutdown(std::net::Shutdown::Write)
            });
            if written.is_err() {
                return;
            }
        }
    });
    url
}

#[tokio::test]
async fn a_refused_connection_is_reported_with_the_error_of_the_server() {
    let full = RedisServer::start();
    full.command(&["CONFIG", "SET", "maxclients", "1"]);
    // The server may still count the connection that has set the limit.
    let _taken = loop {
        let mut connection = std::net::TcpStream::connect(full.addr()).unwrap();
        let mut reply = [0];
        let sent = connection.write_all(b"PING\r\n");
        if sent.and_then(|()| connection.read_exact(&mut reply)).is_ok() && reply == *b"+" {
            break connection;
        }
    };
    let denied = "DENIED Redis is running in protected mode because protected mode is enabled";
    for (url, error) in [
        (full.url(), "max number of clients reached"),
        (format!("{}1", full.url()), "max number of clients reached"),
        (refusing(denied), denied),
        ("redis://no-such-host.invalid".to_owned(), "lookup"),
    ] {
        let client = bare().node_urls([&url]).connect().await.unwrap();
        let vote = async || client.readiness().await.nodes[0].1.to_string();
        let reported = async || vote().await.contains(error);
        let reported = eventually(SETTLED, reported).await;
        assert!(reported, "{url}: {}", vote().await);
    }
}

#[test]
fn a_client_works_in_another_runtime_after_its_own_has_ended() {
    let runtime = || tokio::runtime::Runtime::new().unwrap();
    let (cluster, client) = runtime().block_on(real(3));
    runtime().block_on(async {
        full_turn(&client, "r").await;
        let lease = SECOND / 2;
        let guard = client.lock("r", once().lease(lease)).await.unwrap();
        sleep(2 * lease).await;
        assert!(guard.is_valid(), "the guard renews it");
        drop(guard);
        nothing_left(&cluster).await;
    });
}

#[test]
fn with_custom_nodes_a_wait_ends_also_after_the_runtime_of_the_client() {
    let runtime = || tokio::runtime::Runtime::new().unwrap();
    let (_world, client) = runtime().block_on(simulated(3));
    runtime().block_on(async {
        let _held = client.acquire("r", once()).await.unwrap();
        let waiting = client.acquire("r", AcquireOptions::new().wait(SECOND / 10));
        assert_contended(&timeout(SETTLED, waiting).await.unwrap());
    });
}

#[tokio::test]
async fn urls_can_select_a_socket_a_database_and_a_protocol() {
    let cluster = RedisCluster::start(3);
    let socket = |server: &RedisServer| server.dir().join("side.sock").display().to_string();
    let urls = [
        format!("{}1?protocol=resp3", cluster[0].url()),
        format!("redis+unix://{}?db=1", socket(&cluster[1])),
        format!("unix:{}?db=1&protocol=3", socket(&cluster[2])),
    ];
    let builder = bare().node_urls(urls).initialise_new(None);
    let client = builder.connect().await.unwrap();
    assert!(all_vote(&client, BACK).await);
    full_turn(&client, "r").await;
    for server in cluster.servers() {
        assert_eq!(server.keys(), Vec::<String>::new(), "not in database 1");
    }
}

#[tokio::test]
async fn a_client_loads_only_the_scripts_that_a_server_lacks() {
    let (cluster, _first) = real_for_a_crowd(1).await;
    let received = || cluster[0].info("total_net_input_bytes").unwrap().parse::<u64>().unwrap();
    let one_lock = async || {
        let before = received();
        let client = builder(&cluster).node_timeout(SLOW_STEP).connect().await.unwrap();
        client.release(&client.acquire("r", once()).await.unwrap()).await.unwrap();
        received() - before
    };
    let with_scripts = one_lock().await;
    cluster[0].command(&["SCRIPT", "FLUSH"]);
    let without = one_lock().await;
    assert!(10 * with_scripts < without, "{with_scripts} and {without} bytes");
}
