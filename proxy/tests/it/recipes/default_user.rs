//! Servers that sync every write, and whose default user is turned off.

use everlock_testkit::RedisCluster;

use super::{assert_says, fails, succeeds};

/// Restarts all servers while a permit is held. Returns them, their flag, and the refusal of a rival.
async fn restarted(count: usize, default_user: &str) -> (RedisCluster, String, String) {
    let servers = RedisCluster::start_with(count, |_, server| {
        server.durable().config("user", default_user).acl_user("app", "secret", "~* &* +@all")
    });
    let urls: Vec<_> =
        servers.servers().iter().map(|it| it.url_as("app", "secret") + "?aof=trusted").collect();
    let nodes = format!("--node {}", urls.join(","));
    succeeds(&format!("cluster init --new {nodes}")).await;
    let acquire = format!("acquire k --permits 1 --lease 2m --wait 0s {nodes}");
    succeeds(&acquire).await;
    (0..count).for_each(|server| servers.restart(server));
    let refusal = fails(&acquire).await;
    (servers, nodes, refusal)
}

#[tokio::test]
async fn a_restart_that_skips_writes_of_the_append_only_file_gives_no_second_holder() {
    for count in [1, 3] {
        let (servers, _, refusal) = restarted(count, "default off").await;
        // Redis 6.2 loads the whole file.
        let has_skipped = servers[0].log().contains("error to its AOF-loading-client");
        assert_says(&refusal, if has_skipped { "paused" } else { "held by others" });
    }
}

#[tokio::test]
async fn with_the_default_user_of_the_manual_a_restart_causes_no_pause() {
    const USER: &str = "default off resetpass ~* &* +@all";
    let reference = include_str!("../../../../docs/reference/redis.md");
    let example = include_str!("../../../../docs/guides/deploy.md");
    assert!(reference.contains(USER) && example.contains(USER));
    let rules = reference.split_once(">PASSWORD").unwrap().1.lines().next().unwrap();
    assert_says(example, rules);
    for count in [1, 3] {
        let (_servers, nodes, refusal) = restarted(count, USER).await;
        assert_says(&refusal, "held by others");
        succeeds(&format!("acquire new {nodes}")).await;
    }
}
