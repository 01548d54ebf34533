//! Hazard: a node from a pool of deadpool-redis, or from its configuration, lacks what one from a URL has.

use deadpool_redis::{Config, ConnectionAddr, ConnectionInfo, Hook, HookError, Pool, Runtime};

use crate::support::prelude::*;

/// A pool whose hook sends these commands.
fn hooked(url: String, commands: &'static [&'static [&'static str]]) -> Pool {
    let hook = Hook::async_fn(move |connection, _| {
        Box::pin(async move {
            for command in commands {
                let sent = redis::Cmd::new().arg(command).exec_async(connection).await;
                sent.map_err(HookError::Backend)?;
            }
            Ok(())
        })
    });
    let builder = Config::from_url(url).builder().unwrap().max_size(2).runtime(Runtime::Tokio1);
    builder.post_create(hook).build().unwrap()
}

#[tokio::test]
async fn a_burst_of_releases_wakes_all_waiters_on_pools() {
    let (cluster, holder) = real(3).await;
    let mut builder = bare();
    for (url, end) in cluster.urls().into_iter().zip(["", "?protocol=resp3", "?protocol=resp3"]) {
        builder = builder.node_pool_with_url(&url, hooked(format!("{url}{end}"), &[]));
    }
    let pooled = builder.connect().await.unwrap();
    let (mut grants, mut waiters) = (Vec::new(), Vec::new());
    for name in (0..50).map(|number| format!("r{number}")) {
        grants.push(holder.acquire(name.as_str(), once()).await.unwrap());
        let pooled = pooled.clone();
        waiters.push(tokio::spawn(async move { pooled.acquire(name, patient()).await }));
    }
    // Each lock has one channel for releases, and one for the calls of its waiting list.
    let listens = |it: &RedisServer| it.command(&["PUBSUB", "CHANNELS"]).lines().count() == 100;
    assert!(eventually(SLOW_STEP, async || cluster.servers().iter().all(listens)).await);
    // Each new subscription causes one more attempt.
    sleep(SECOND / 2).await;
    let released = join_all(grants.iter().map(|grant| holder.release(grant))).await;
    assert!(released.iter().all(Result::is_ok));
    join_all(waiters.into_iter().map(woken)).await;
}

#[tokio::test]
async fn a_hook_can_log_in_but_not_change_the_database() {
    let cluster = RedisCluster::start_with(1, |_, server| server.password("secret"));
    let url = format!("redis://{}", cluster[0].addr());
    let pool = hooked(url.clone(), &[&["AUTH", "secret"], &["SELECT", "3"]]);
    works(bare().node_pool_with_url(&url, pool.clone()), &cluster).await;
    let waiter = bare().node_pool_with_url(url, pool).connect().await.unwrap();
    wakes(&client(&cluster, MAX_LEASE).await, &waiter, &cluster).await;
}

#[tokio::test]
async fn hooks_run_on_a_new_connection_and_a_full_pool_causes_no_wait() {
    let (cluster, _) = real(1).await;
    let pool = hooked(cluster[0].url(), &[&["CLIENT", "SETNAME", "hooked"]]);
    let mut idle = pool.get().await.unwrap();
    redis::cmd("CLIENT").arg(&["SETNAME", "idle"]).exec_async(&mut idle).await.unwrap();
    drop(idle);
    let first = bare().node_pool_with_url(cluster[0].url(), pool.clone()).connect().await.unwrap();
    full_turn(&first, "r").await;
    assert!(cluster[0].command(&["CLIENT", "LIST"]).contains("name=hooked"));
    let _all = (pool.get().await.unwrap(), pool.get().await.unwrap());
    full_turn(&bare().node_pool_with_url(cluster[0].url(), pool).connect().await.unwrap(), "r")
        .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_hook_may_block_in_place() {
    let ((cluster, _), calls) = (real_for_a_crowd(1).await, Arc::new(AtomicUsize::new(0)));
    let counted = Arc::clone(&calls);
    let hook = Hook::sync_fn(move |_, _| {
        tokio::task::block_in_place(|| tokio::runtime::Handle::current().block_on(sleep(ms(1))));
        counted.fetch_add(1, Ordering::SeqCst);
        Ok(())
    });
    let pool = Config::from_url(cluster[0].url()).builder().unwrap().runtime(Runtime::Tokio1);
    let builder =
        bare().node_pool_with_url(cluster[0].url(), pool.post_create(hook).build().unwrap());
    let connecting = timeout(SLOW_STEP, builder.node_timeout(SLOW_STEP).connect());
    full_turn(&connecting.await.unwrap().unwrap(), "r").await;
    assert_ne!(calls.load(Ordering::SeqCst), 0);
}

#[tokio::test]
async fn the_timeout_of_a_pool_is_used_and_reported() {
    let server = RedisServer::start();
    server.pause();
    let builder = Config::from_url(server.url()).builder().unwrap().runtime(Runtime::Tokio1);
    let pool = builder.create_timeout(Some(ms(20))).build().unwrap();
    let client = bare().node_pool_with_url(server.url(), pool).connect().await.unwrap();
    let error = client.acquire("r", once()).await.unwrap_err().to_string();
    assert!(error.contains("its pool: Timeout"), "{error}");
}

#[tokio::test]
async fn a_configuration_is_the_same_node_as_its_url() {
    let cluster = RedisCluster::start_with(2, |_, server| server.password("secret"));
    let addr = ConnectionAddr::Tcp("127.0.0.1".to_owned(), cluster[1].port());
    let mut connection = ConnectionInfo { addr, ..ConnectionInfo::default() };
    connection.redis.password = Some("secret".to_owned());
    let mut config = Config::from_connection_info(connection);
    let builder = || bare().node_config(&Config::from_url(cluster[0].url()));
    works(builder().node_config(&config), &cluster).await;
    config.url = Some(cluster[1].url());
    let twice = builder().node_urls([cluster[0].url()]).node_config(&config).node_problems();
    let problems = format!("{twice:?}");
    assert!(
        problems.contains("2: the same server")
            && problems.contains("3: the configuration has both")
    );
}

#[cfg(feature = "sentinel")]
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_pool_for_sentinel_and_its_configuration_follow_a_failover() {
    use deadpool_redis::sentinel::{Config, SentinelNodeConnectionInfo, SentinelServerType};
    use everlock_testkit::Sentinels;

    let node = Sentinels::builder().server(RedisServer::builder().password("data"));
    let node = node.sentinel(RedisServer::builder().password("other")).down_after(MINUTE).start();
    let mut login = ConnectionInfo::default().redis;
    login.password = Some("data".to_owned());
    let primary = SentinelNodeConnectionInfo { tls_mode: None, redis_connection_info: Some(login) };
    let urls = [format!("redis://:other@{}", node.addresses())];
    let config = Config::from_urls(urls, Sentinels::NAME.to_owned(), SentinelServerType::Master);
    let config = config.with_node_connection_info(Some(primary));
    let others = RedisCluster::start(2);
    let configured = builder(&others).node_sentinel_config(&config).initialise_new(None);
    let configured = configured.connect().await.unwrap();
    let pool = config.create_pool(Some(Runtime::Tokio1)).unwrap();
    let alone = bare().node_sentinel_pool("pooled", pool.clone()).connect().await.unwrap_err();
    assert!(alone.to_string().contains("can't be the only node"), "{alone}");
    let pooled = builder(&others).node_sentinel_pool("pooled", pool).connect().await.unwrap();
    let grant = pooled.acquire("r", once()).await.unwrap();
    tokio::task::block_in_place(|| node.fail_over());
    assert!(all_vote(&pooled, SLOW_STEP).await && all_vote(&configured, SLOW_STEP).await);
    others.kill(0);
    assert_contended(&configured.acquire("r", once()).await);
    pooled.extend(&grant, MINUTE).await.unwrap();
}

#[cfg(feature = "sentinel")]
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_configuration_for_sentinel_warns_of_the_parameters_that_it_ignores() {
    use deadpool_redis::sentinel::{Config, SentinelServerType};
    use everlock_testkit::Sentinels;

    let node = Sentinels::builder().down_after(MINUTE).start();
    let unhurried = || bare().node_timeout(3 * SECOND);
    let ignored = |client: &Redlock| {
        let warnings = client.warnings().into_iter();
        warnings.filter(|warning| warning.contains("no effect")).collect::<Vec<_>>()
    };
    let configured = async |query: &str| {
        let urls = [format!("redis://{}{query}", node.addresses())];
        let config =
            Config::from_urls(urls, Sentinels::NAME.to_owned(), SentinelServerType::Master);
        unhurried().node_sentinel_config(&config).connect().await.unwrap()
    };

    // This is the warning's advice. The parameter takes effect, since it initialises the server.
    let advised = unhurried().node_urls([node.url() + "?init=test"]).connect().await.unwrap();
    assert_eq!(ignored(&advised), [""; 0]);
    let limits = everlock::cluster::Limits::new().recovery_wait(MINUTE);
    operator([node.url()]).set(limits).await.unwrap();
    assert_eq!(ignored(&configured("").await), [""; 0]);
    for query in ["?init=30s", "?init=30s&pause=5s", "?failover=fenced"] {
        let client = configured(query).await;
        let warnings = ignored(&client);
        let has_advice = matches!(&warnings[..], [it] if it.contains("redis+sentinel://"));
        assert!(has_advice, "{query}: {warnings:?}");
        client.mutex("r").lock().await.unwrap().release().await.unwrap();
    }
}
