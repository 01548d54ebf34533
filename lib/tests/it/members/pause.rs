//! Hazard: while a single server waits after a loss of data, a request reports a false loss or a false success.

use crate::support::prelude::*;

async fn connect(server: &RedisServer, format: u32) -> Redlock {
    let builder = bare().node_urls([server.url()]).node_timeout(SLOW_STEP);
    builder.initialise_with(with_format(format, MAX_LEASE)).connect().await.unwrap()
}

#[tokio::test]
async fn work_that_ends_within_its_validity_succeeds() {
    for format in [3, 4] {
        let server = RedisServer::start();
        let client = connect(&server, format).await;
        let reader = client.lock("upgraded", once().upgradable()).await.unwrap();
        let guards = [
            reader.upgrade().await.unwrap(),
            client.lock("permit", once().permits(2)).await.unwrap(),
            client.lock("job", once().min_hold(MINUTE)).await.unwrap(),
            client.lock_all(["one", "other"], once()).await.unwrap(),
        ];
        let work = async |_| server.command(&["FLUSHALL"]);
        assert_eq!(client.mutex("r").lease(MINUTE).with_lock(work).await.unwrap(), "OK");
        for guard in guards {
            guard.release().await.unwrap();
        }
    }
}

#[tokio::test]
async fn operators_are_told_when_to_try_again() {
    for command in ["list", "revoke", "occupants", "force"] {
        let server = RedisServer::start();
        let client = connect(&server, 4).await;
        let grant = client.acquire("r", once()).await.unwrap();
        let is_put_off = async || {
            let error = match command {
                "list" => client.list("", None).await.unwrap_err(),
                "revoke" => client.revoke("r", None).await.unwrap_err(),
                "occupants" => client.occupants("r").await.unwrap_err(),
                _ => client.force_release("r", None).await.unwrap_err(),
            };
            let left = error.report().unwrap().votes_in().unwrap_or_default();
            assert!((MINUTE..MAX_LEASE + MINUTE).contains(&left), "{command}: {error}");
        };
        server.command(&["FLUSHALL"]);
        is_put_off().await;
        if command == "force" {
            assert!(
                eventually(SLOW_STEP, async || client.extend(&grant, MINUTE).await.is_ok()).await
            );
            is_put_off().await;
            assert!(server.get("r").is_some());
        }
    }
}
