//! Hazard: a client that initialises its server by the URL gives a lock a second holder, or changes a deployment.

use everlock::cluster::Limits;

use crate::support::prelude::*;

fn with_init(server: &RedisServer, value: &str) -> RedlockBuilder {
    bare().node_urls([format!("{}?init={value}", server.url())]).node_timeout(SLOW_STEP)
}

#[tokio::test]
async fn fifty_clients_for_tests_initialise_once_and_never_pause() {
    let server = RedisServer::start();
    let notices = Counter::of(|event| matches!(event, Event::Initialised { .. }));
    let pauses = Counter::of(|event| matches!(event, Event::NodeGuarded { .. }));
    let connect =
        async |observer| with_init(&server, "test").observer(observer).connect().await.unwrap();
    let clients = join_all((0..50).map(|_| connect(notices.clone()))).await;
    let short = || AcquireOptions::new().lease(MINUTE).wait(2 * SECOND);
    let grants = join_all(clients.iter().map(|client| client.acquire("r", short()))).await;
    let tokens: Vec<_> = grants.into_iter().flatten().map(|grant| grant.token()).collect();
    assert_eq!((tokens.len(), notices.count()), (1, 1));
    drop(clients);

    let (mut client, mut last) = (connect(pauses.clone()).await, tokens[0]);
    for round in 0..6 {
        match round / 2 {
            0 => drop(server.command(&["FLUSHALL"])),
            1 => server.restart(),
            _ => {
                server.command(&["DEL", "r", "everlock~tokens"]);
                server.command(&["SAVE"]);
                server.restart();
            }
        }
        if round % 2 == 0 {
            client = connect(pauses.clone()).await;
        }
        let grant = client.acquire("r", short()).await.unwrap();
        assert!(grant.token() > last, "round {round}");
        last = grant.token();
    }
    assert_eq!(pauses.count(), 0);
}

#[tokio::test]
async fn a_client_that_starts_before_its_emptied_server_waits_for_the_pause() {
    let server = RedisServer::start();
    operator([format!("{}?init=3s", server.url())]).init_new(None).await.unwrap();
    let holder = with_init(&server, "3s").connect().await.unwrap();
    let forgotten = holder.acquire("r", once().lease(3 * SECOND)).await.unwrap();
    drop(holder);
    server.kill();
    let client = with_init(&server, "3s").connect().await.unwrap();
    server.restart();
    let grant =
        client.acquire("r", AcquireOptions::new().lease(SECOND).wait(MINUTE)).await.unwrap();
    assert!(!forgotten.is_valid() && grant.token() > forgotten.token());
    assert!(client.has_reclaims() && client.max_lease() == Some(3 * SECOND));
}

#[tokio::test]
async fn a_conflict_is_refused_by_name_and_changes_nothing() {
    let servers = RedisCluster::start(2);
    let server = &servers[0];
    for builder in [
        with_init(server, "soon"),
        with_init(server, "30s").node_urls([servers[1].url()]),
        with_init(server, "30s").initialise_new(Some(MINUTE)),
        with_init(server, "30s").initialise_with(with_format(3, 30 * SECOND)),
        bare().node_urls([format!("redis+cluster://{}?init=test", server.addr())]),
    ] {
        let error = builder.connect().await.unwrap_err().to_string();
        assert!(error.contains("the URL's init"), "{error}");
    }
    with_init(server, "30s").cluster().unwrap().status().await;
    assert!(servers.servers().iter().all(|server| server.get("everlock~marker").is_none()));

    operator([server.url()]).init_new(Some(MINUTE)).await.unwrap();
    let marker = server.get("everlock~marker");
    for value in ["test", "30s"] {
        let error = with_init(server, value).connect().await.unwrap_err().to_string();
        assert!(error.contains(&format!("init={value}")) && error.contains("init=60s"), "{error}");
        assert_eq!(server.get("everlock~marker"), marker);
    }
}

#[tokio::test]
async fn a_url_that_can_be_read_in_two_ways_begins_no_deployment() {
    let server = RedisServer::start();
    for (value, remedy) in [
        ("test&prefix=a:&prefix=b:", "prefix with two values: remove one"),
        ("3.600s", "write init=3600s or init=3600ms"),
        ("600.000ms", "write init=600000ms or init=600ms"),
        ("30s&stale=60.000ms", "write stale=60000ms or stale=60ms"),
        ("30S", "write init=30s"),
    ] {
        let refused = with_init(&server, value).connect().await.expect_err(value);
        assert!(refused.to_string().contains(remedy), "{refused}");
        assert_eq!(server.keys(), [""; 0], "{value}");
    }
    let client = with_init(&server, "test&prefix=a:&prefix=a:").connect().await.unwrap();
    full_turn(&client, "r").await;
    assert!(server.keys().iter().all(|key| key.starts_with("a:")));
}

#[tokio::test]
async fn a_running_client_follows_new_limits() {
    let server = RedisServer::start();
    let client = with_init(&server, "test").connect().await.unwrap();
    let grant = client.acquire("r", AcquireOptions::new().lease(MINUTE)).await.unwrap();
    let limits = Limits::new().max_lease(MINUTE).recovery_wait(MINUTE);
    with_init(&server, "test").cluster().unwrap().set(limits).await.unwrap();
    assert!(eventually(SLOW_STEP, async || client.max_lease() == Some(MINUTE)).await);
    client.node_status(SECOND).await;
    client.extend(&grant, MINUTE).await.unwrap();
    server.command(&["FLUSHALL"]);
    assert_unavailable(&client.acquire("r", AcquireOptions::new().wait(SECOND)).await);
}
