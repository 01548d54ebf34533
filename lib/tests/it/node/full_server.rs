//! Hazard: a full server has lost its scripts and refuses `SCRIPT LOAD`, so holders can neither renew nor release.

use everlock_testkit::FullValkey;

use crate::support::prelude::*;

/// The rules of the user in the manual, which lack `EVAL` and `EVAL_RO`.
fn documented_rules() -> &'static str {
    let mut lines = include_str!("../../../../docs/reference/redis.md").lines();
    lines.find_map(|line| line.strip_prefix("user everlock on >PASSWORD ")).unwrap()
}

struct Scene {
    server: RedisServer,
    valkey: FullValkey,
    link: FaultProxy,
    client: Redlock,
    /// A whole lock and a permit.
    held: [Grant; 2],
}

impl Scene {
    async fn with_rules(rules: &str) -> Self {
        let server = RedisServer::builder().durable().acl_user("app", "pw", rules).start();
        let valkey = FullValkey::in_front_of(&server).await;
        let link = FaultProxy::start(valkey.addr).await;
        let url = format!("redis://app:pw@{}?init=120s", link.addr());
        let builder = || Redlock::builder().node_urls([&url]).node_timeout(SLOW_STEP);
        builder().cluster().unwrap().init_new(Some(MAX_LEASE)).await.unwrap();
        let client = builder().connect().await.unwrap();
        let lock = client.acquire("lock", once()).await.unwrap();
        let permit = client.acquire("permit", once().permits(3)).await.unwrap();
        Self { server, valkey, link, client, held: [lock, permit] }
    }

    async fn renews_soon(&self) {
        for grant in &self.held {
            let renews = async || self.client.extend(grant, MINUTE).await.is_ok();
            let has_renewed = eventually(SLOW_STEP, renews).await;
            assert!(has_renewed, "{:?}", self.client.extend(grant, MINUTE).await);
        }
    }

    async fn releases(&self) {
        for grant in &self.held {
            self.client.release(grant).await.unwrap();
        }
        assert_eq!(locks_on(&self.server), [""; 0]);
    }
}

#[tokio::test]
async fn the_first_request_of_a_holder_loads_the_scripts_into_a_full_server() {
    let scene = Scene::with_rules("~* &* +@all").await;
    if !FullValkey::suits(&scene.server) {
        return;
    }
    for grant in &scene.held {
        scene.valkey.fill(&scene.server);
        scene.client.extend(grant, 100 * SECOND).await.unwrap();
        assert!(grant.remaining() > MINUTE);
    }
    assert_unavailable(&scene.client.acquire("new", once()).await);
    scene.valkey.fill(&scene.server);
    assert!(scene.client.status("lock").await.unwrap().holder.is_some());
    scene.valkey.fill(&scene.server);
    scene.releases().await;
}

#[tokio::test]
async fn holders_renew_and_release_after_a_full_server_has_restarted() {
    let scene = Scene::with_rules("~* &* +@all").await;
    if !FullValkey::suits(&scene.server) {
        return;
    }
    scene.link.door(Door::Closed).await;
    scene.server.restart();
    scene.valkey.fill(&scene.server);
    scene.link.door(Door::Open).await;
    scene.renews_soon().await;
    scene.releases().await;
}

#[tokio::test]
async fn a_user_without_eval_ro_needs_it_only_for_that_refusal_and_is_told_so() {
    let scene = Scene::with_rules(documented_rules()).await;
    scene.server.command(&["SCRIPT", "FLUSH"]);
    scene.client.extend(&scene.held[0], MINUTE).await.unwrap();
    assert!(!scene.server.command(&["ACL", "LOG"]).contains("eval"));
    if !FullValkey::suits(&scene.server) {
        return;
    }
    scene.valkey.fill(&scene.server);
    let error = scene.client.extend(&scene.held[0], MINUTE).await.unwrap_err();
    assert!(error.to_string().contains("give the user +eval_ro"), "{error}");
    assert_unavailable::<()>(&Err(error));
    assert_eq!(scene.server.command(&["ACL", "SETUSER", "app", "+eval_ro"]), "OK");
    scene.renews_soon().await;
    scene.releases().await;
}
