//! Hazard: a client needs a restart after a password has changed, or after a token has expired.

use std::fs::write;

use everlock::Credentials;
use everlock_testkit::TempDir;

use crate::support::prelude::*;

fn with_user(nodes: usize) -> RedisCluster {
    RedisCluster::start_with(nodes, |_, server| {
        server.password("not-ours").acl_user("locker", "first", "~* &* +@all")
    })
}

fn without_password(server: &RedisServer) -> String {
    format!("redis://locker@{}", server.addr())
}

#[tokio::test]
async fn a_password_file_is_read_for_each_connection() {
    let (cluster, folder) = (with_user(3), TempDir::new("password"));
    let file = folder.path().join("password");
    let urls = [
        without_password(&cluster[0]),
        without_password(&cluster[1]) + "?protocol=resp2",
        // The password of a URL is kept.
        cluster[2].url(),
    ];
    let builder = || bare().node_urls(&urls).node_password_file(&file).initialise_new(None);
    let missing = builder().connect().await.unwrap_err();
    assert!(missing.to_string().contains("password file can't be read"), "{missing}");
    assert_eq!(builder().node_problems(), [missing]);
    write(&file, "first\n").unwrap();
    let client = builder().connect().await.unwrap();
    let grant = client.acquire("r", once()).await.unwrap();
    write(&file, "\u{feff}sec ond#\r\n").unwrap();
    for server in cluster.servers() {
        server.command(&["ACL", "SETUSER", "locker", "resetpass", ">sec ond#"]);
        server.command(&["CLIENT", "KILL", "USER", "locker"]);
    }
    assert!(all_vote(&client, SLOW_STEP).await);
    client.extend(&grant, MINUTE).await.unwrap();
}

#[tokio::test]
async fn an_open_connection_logs_in_again_before_its_token_ends() {
    let cluster = with_user(1);
    let (server, token) = (&cluster[0], Arc::new(Mutex::new(("locker", "first"))));
    let (present, address) = (Arc::clone(&token), server.addr().to_string());
    let url = format!("redis://{address}");
    let provide = move |node: NodeId| {
        assert_eq!(node.as_str(), address);
        let (user, token) = *present.lock().unwrap();
        async move { Ok::<_, String>(Credentials::password(token).user(user)) }
    };
    let downs = Counter::of(|event| matches!(event, Event::NodeDown { .. }));
    let builder = bare().node_urls([url]).node_credentials(provide).observer(downs.clone());
    let client = builder.initialise_new(None).connect().await.unwrap();
    server.command(&["ACL", "SETUSER", "later", "on", ">second", "~*", "&*", "+@all"]);
    *token.lock().unwrap() = ("later", "second");
    let is_renewed = async || !server.command(&["CLIENT", "LIST"]).contains("user=locker");
    assert!(eventually(SLOW_STEP, is_renewed).await);
    // This closes the connections of the user, as the end of a token does.
    server.command(&["ACL", "DELUSER", "locker"]);
    full_turn(&client, "r").await;
    assert_eq!(downs.count(), 0);
}

#[tokio::test]
async fn a_provider_may_be_slower_than_a_connection_and_its_errors_are_shown() {
    let cluster = with_user(1);
    let builder = || bare().node_urls([without_password(&cluster[0])]);
    let failing = builder().node_credentials(async |_| Err("no token today"));
    let error = failing.connect().await.unwrap_err().to_string();
    assert!(error.contains("the provider of credentials has failed: no token today"), "{error}");
    operator(cluster.urls()).init_new(None).await.unwrap();
    let slow = builder().node_credentials(async |_| {
        sleep(ms(1_500)).await;
        Ok::<_, String>(Credentials::password("first"))
    });
    let client = slow.node_timeout(ms(250)).connect().await.unwrap();
    assert!(all_vote(&client, SLOW_STEP).await);
}

#[tokio::test]
async fn an_empty_user_or_password_of_a_provider_is_none() {
    for (server, password) in
        [(RedisServer::start(), ""), (RedisServer::builder().password("pw").start(), "pw")]
    {
        let url = format!("redis://{}?init=test&protocol=resp2", server.addr());
        let provide =
            move |_| async move { Ok::<_, String>(Credentials::password(password).user("")) };
        let builder = bare().node_urls([url]).node_timeout(SLOW_STEP);
        let client = builder.node_credentials(provide).connect().await.unwrap();
        full_turn(&client, "r").await;
    }
}
