//! Hazard: a server lacks a command, or hides facts. It must be refused at the start if locks need them, and work
//! otherwise.

use crate::support::hosted::{Fields, Hosted};
use crate::support::prelude::*;

fn renamed(nodes: usize, commands: &[&str]) -> RedisCluster {
    RedisCluster::start_with(nodes, |_, server| {
        let rename = |server: everlock_testkit::RedisBuilder, name| {
            server.config("rename-command", &format!("{name} \"\""))
        };
        commands.iter().fold(server, rename)
    })
}

fn denied(nodes: usize, rules: &str) -> (RedisCluster, Vec<String>) {
    let rules = format!("~* &* +@all {rules}");
    let cluster = RedisCluster::start_with(nodes, |_, server| server.acl_user("app", "pw", &rules));
    let urls = cluster.servers().iter().map(|server| server.url_as("app", "pw")).collect();
    (cluster, urls)
}

/// Neither `init` nor a client accepts the server, and both say why.
async fn is_refused(urls: &[String], why: &str) {
    for error in [operator(urls).init_new(None).await.unwrap_err(), refusal(urls).await] {
        let is_unfit = matches!(error, ConfigError::UnfitNodes { .. });
        assert!(is_unfit && error.to_string().contains(why), "{why}: {error}");
    }
}

#[tokio::test]
async fn a_server_without_a_needed_command_is_refused_with_the_remedy() {
    for (command, lacks) in
        [("SCRIPT", "scripts"), ("EVALSHA", "scripts"), ("ZADD", "ZADD GT"), ("TIME", "TIME")]
    {
        let cluster = renamed(1, &[command]);
        is_refused(&cluster.urls(), &format!("lacks {lacks}: use Redis 6.2 or later")).await;
        assert_eq!(cluster[0].keys(), [""; 0]);
    }
}

#[tokio::test]
async fn a_user_without_a_needed_command_is_refused() {
    for rule in ["-info", "-script", "-evalsha", "-zadd", "-time"] {
        let (_cluster, urls) = denied(1, rule);
        is_refused(&urls, "no permission").await;
    }
}

#[tokio::test]
async fn a_server_with_a_fixed_run_id_is_refused_even_if_eviction_is_allowed() {
    let server = RedisServer::start();
    let hidden: [Fields; 4] = [
        &[("run_id", "run_id:0"), ("maxmemory_policy", ""), ("evicted_keys", "")],
        &[("run_id", "run_id:0000000000000000000000000000000000000000")],
        &[("run_id", "run_id:unknown")],
        &[("run_id", "")],
    ];
    for fields in hidden {
        let hosted = Hosted::start(server.addr(), fields).await;
        is_refused(&[hosted.url()], "no run id").await;
        let allowing = bare().node_urls([hosted.url()]).allow_eviction(true).initialise_new(None);
        let error = allowing.connect().await.unwrap_err().to_string();
        assert!(error.contains("a restart or a failover could not be noticed"), "{error}");
        assert_eq!(server.keys(), [""; 0]);
    }
}

#[tokio::test]
async fn a_server_that_hides_both_its_policy_and_its_evictions_needs_eviction_allowed() {
    for format in [3, 4] {
        let server = RedisServer::start();
        let fields = &[("maxmemory_policy", ""), ("evicted_keys", "")];
        let hosted = Hosted::start(server.addr(), fields).await;
        let why = "neither its eviction policy nor its evictions";
        is_refused(&[hosted.url()], why).await;
        let allowing = bare().node_urls([hosted.url()]).allow_eviction(true);
        let client = allowing.initialise_with(with_format(format, MAX_LEASE)).connect().await;
        full_turn(&client.unwrap(), "r").await;
        is_refused(&[hosted.url()], why).await;
    }
}

#[tokio::test]
async fn a_server_that_shows_either_its_policy_or_its_evictions_works() {
    let hidden: [Fields; 2] = [&[("maxmemory_policy", "")], &[("evicted_keys", "")]];
    for fields in hidden {
        let server = RedisServer::start();
        let hosted = Hosted::start(server.addr(), fields).await;
        let client =
            bare().node_urls([hosted.url()]).initialise_new(Some(MAX_LEASE)).connect().await;
        full_turn(&client.unwrap(), "r").await;
    }
}

#[tokio::test]
async fn servers_without_config_and_client_keep_a_lock_through_a_restart() {
    let without = renamed(3, &["CONFIG", "CLIENT"]);
    let (forbidden, as_user) = denied(3, "-config -client");
    for (cluster, urls) in [(&without, without.urls()), (&forbidden, as_user)] {
        let connect = || bare().node_urls(&urls).initialise_new(Some(MAX_LEASE)).connect();
        let (holder, rival) = (connect().await.unwrap(), connect().await.unwrap());
        let grant = holder.acquire("r", once().lease(MAX_LEASE)).await.unwrap();
        held_everywhere(cluster, &grant).await;
        cluster.restart(0);
        assert!(all_vote(&holder, SLOW_STEP).await && all_vote(&rival, SLOW_STEP).await);
        assert_eq!(cluster.count("r", grant.owner().as_str()), 3);
        assert!(matches!(rival.acquire("r", once()).await, Err(Error::Contended { .. })));
        holder.release(&grant).await.unwrap();
        nothing_left(cluster).await;
        assert!(rival.acquire("r", once()).await.unwrap().token() > grant.token());
    }
}
