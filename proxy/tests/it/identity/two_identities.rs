//! API keys of one licence exclude each other, also if one has Polar's `user_id` and one its `customer_id`.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use everlock_testkit::{FakePolar, PolarFault, PolarLicence, RedisCluster, eventually};
use futures_util::future::join_all;
use serde_json::{Value, json};

use super::licences::{CUSTOMER, LICENCE, licence, licensed, made};
use super::setup::{Holder, SECRET, issue};
use crate::support::{Proxy, SOON, init};

/// The `user_id` of all licences of [`FakePolar`].
const USER: &str = "77777777-7777-4777-8777-777777777777";
const LICENCE_ID: &str = "0192f0c1-7a52-7cc4-9d0e-3f5a2b1c4d5e";
/// Release 0.1.0 created this from the licence.
const FIRST_RELEASE_KEY: &str = "everlock_aiaho53xo53xor3xq53xo53xo53xoaabslymc6ssptcj2dr7livrytk62mfihsu75c2ficyki7cdlwtttsj7emssnmpubqe75glui4jnylnrodqbk2jo5wbh5brinhcb5h4ge3ckhlsi";

struct Deployment {
    nodes: RedisCluster,
    polar: FakePolar,
    /// The client with the `user_id`. Its proxy has not seen the licence yet.
    old: Holder,
    /// The client with the `customer_id`, on another proxy.
    new: Holder,
    proxies: [Proxy; 2],
}

impl Deployment {
    async fn start() -> Self {
        let listed = PolarLicence { id: LICENCE_ID.to_owned(), ..licence(LICENCE, None) };
        let (nodes, polar) = (RedisCluster::start(5), FakePolar::start([listed]).await);
        let urls = nodes.urls();
        init(&urls).await;
        let proxies = [licensed(&urls, &polar, &[]).await, licensed(&urls, &polar, &[]).await];
        let old = Holder::new(proxies[0].client(), FIRST_RELEASE_KEY);
        let new = Holder::new(proxies[1].client(), &made(&proxies[1].client(), LICENCE).await);
        Self { nodes, polar, old, new, proxies }
    }

    /// The old and the new client on a proxy that has started while Polar is down.
    async fn restarted_without_polar(&self) -> (Proxy, Holder, Holder) {
        self.polar.set_fault(PolarFault::Broken);
        let proxy = licensed(&self.nodes.urls(), &self.polar, &[]).await;
        let [old, new] = [&self.old, &self.new].map(|holder| Holder {
            client: proxy.client(),
            authorization: holder.authorization.clone(),
        });
        (proxy, old, new)
    }

    /// Leaves the usage record as if only earlier releases had seen the licence, with these fields.
    fn reset_record(&self, fields: &[&str]) {
        let record = format!("Evermind~usage:{LICENCE_ID}:total");
        for node in self.nodes.servers() {
            node.command(&["DEL", &record]);
            for field in fields {
                node.command(&["HSET", &record, field, "1"]);
            }
        }
    }

    /// Holds the lock `k` under the `user_id` alone, as an earlier release does for the old client.
    async fn hold_as_earlier_release(&self) {
        let request = body("u", &json!({"lease": 60_000}));
        assert_eq!(self.only(USER).await.post("/lock/acquire", &request).await.status, 200);
    }

    /// A client that uses only the names of this identity, as all clients do on proxies of earlier releases.
    async fn only(&self, identity: &str) -> Holder {
        Holder::new(self.proxies[1].client(), &issue(identity, SECRET).await)
    }
}

/// The body of a request for the lock `k`, with more fields.
fn body(uuid: &str, more: &Value) -> Value {
    let mut body = json!({"key": "k", "uuid": uuid});
    body.as_object_mut().unwrap().extend(more.as_object().unwrap().clone());
    body
}

#[tokio::test]
async fn a_lock_is_listed_once_and_revoked_under_both_names() {
    let deployment = Deployment::start().await;
    let Deployment { old, new, .. } = &deployment;
    let request = body("u", &json!({"lease": 60_000, "wait": 5_000}));
    assert_eq!(old.post("/lock/acquire", &request).await.status, 200);
    let locks = new.post("/lock/list", &json!({})).await.json["locks"].take();
    assert_eq!(locks.as_array().unwrap().len(), 1, "{locks}");
    let revoke = json!({"key": "k", "acquisition": locks[0]["holders"][0]["acquisition"]});
    assert_eq!(new.post("/lock/revoke", &revoke).await.status, 200);
    for holder in [old, new, &deployment.only(USER).await] {
        assert_eq!(holder.extend("k", "u").await.code(), "revoked");
    }
    assert_eq!(old.release("k", "u").await.status, 200);

    deployment.hold_as_earlier_release().await;
    assert_eq!(new.post("/lock/revoke", &json!({"key": "k"})).await.status, 200);
    assert_eq!(old.extend("k", "u").await.code(), "revoked");
}

#[tokio::test]
async fn each_kind_of_lock_excludes_the_other_key_and_both_keys_can_end_it() {
    let Deployment { old, new, nodes: _nodes, polar: _polar, proxies: _proxies } =
        Deployment::start().await;
    let kinds = [json!({}), json!({"fifo": true}), json!({"also": ["l"]}), json!({"permits": 1})];
    for (index, mut kind) in kinds.into_iter().enumerate() {
        kind["key"] = format!("k{index}").into();
        let with = |uuid, field: &str, value: u64| {
            let mut body = body(uuid, &kind);
            body[field] = value.into();
            body
        };
        for (holder, rival) in [(&old, &new), (&new, &old)] {
            for ending in [holder, rival] {
                let granted = holder.post("/lock/acquire", &with("u", "wait", 5_000)).await;
                assert_eq!(granted.status, 200, "{kind}: {granted:?}");
                if kind["also"].is_array() {
                    assert!(granted.json["fencingTokens"]["l"].is_u64(), "{granted:?}");
                }
                let refused = rival.post("/lock/acquire", &with("rival", "wait", 0)).await;
                assert_eq!(refused.status, 409, "{kind}: {refused:?}");
                for path in ["/lock/extend", "/lock/release"] {
                    let answer = ending.post(path, &with("u", "lease", 60_000)).await;
                    assert_eq!(answer.status, 200, "{kind} {path}: {answer:?}");
                }
            }
        }
    }
}

#[tokio::test]
async fn locks_of_earlier_releases_stay_held() {
    let all = Deployment::start().await;
    let (user, customer) = (all.only(USER).await, all.only(CUSTOMER).await);
    let first = user.post("/lock/acquire", &body("u", &json!({"lease": 60_000}))).await;
    assert_eq!(first.status, 200);
    // The proxy of this client has to ask Polar first.
    let new =
        Holder { client: all.old.client.clone(), authorization: all.new.authorization.clone() };
    for rival in [&new, &all.old] {
        assert_eq!(rival.try_acquire("k", "rival").await.status, 409);
        assert_eq!(rival.post("/lock/status", &json!({"key": "k"})).await.json["locked"], true);
    }
    assert_eq!(all.old.extend("k", "u").await.status, 200);
    assert_eq!(customer.try_acquire("k", "rival").await.status, 409, "it has both names now");
    assert_eq!(all.old.release("k", "u").await.status, 200);

    // A proxy that knows only one of the identities sees the lock, too.
    let second = all.old.post("/lock/acquire", &body("v", &json!({}))).await;
    assert!(second.json["fencingToken"].as_u64() > first.json["fencingToken"].as_u64());
    for rival in [&user, &customer] {
        assert_eq!(rival.try_acquire("k", "rival").await.status, 409);
    }
    assert_eq!(user.extend("k", "v").await.status, 200);
}

#[tokio::test]
async fn waiters_get_a_lock_of_an_earlier_release_after_its_release() {
    let all = Deployment::start().await;
    let user = all.only(USER).await;
    for (key, waiter) in [("a", &all.new), ("b", &all.old)] {
        assert_eq!(user.try_acquire(key, "u").await.status, 200);
        let request = json!({"key": key, "uuid": "w", "wait": 20_000, "lease": 30_000});
        let releasing = async {
            let name = format!("Evermind:{CUSTOMER}:{key}");
            assert!(eventually(SOON, || async { all.nodes.count(&name, "w") >= 3 }).await);
            assert_eq!(all.old.release(key, "u").await.status, 200);
        };
        let (granted, ()) = tokio::join!(waiter.post("/lock/acquire", &request), releasing);
        assert_eq!(granted.status, 200, "{granted:?}");
    }
}

#[tokio::test]
async fn fifty_clients_take_turns_while_a_node_is_down() {
    let all = Deployment::start().await;
    all.nodes.kill(0);
    let (is_held, last_token) = (AtomicBool::new(false), AtomicU64::new(0));
    let clients = [&all.old, &all.new].into_iter().cycle().zip(0..50);
    let turns = clients.map(async |(client, number): (&Holder, u32)| {
        let uuid = format!("client {number}");
        let request = body(&uuid, &json!({"wait": 60_000, "lease": 60_000}));
        let granted = client.post("/lock/acquire", &request).await;
        assert_eq!(granted.status, 200, "{granted:?}");
        assert!(!is_held.swap(true, Ordering::Relaxed), "two holders");
        let token = granted.json["fencingToken"].as_u64().unwrap();
        assert!(last_token.swap(token, Ordering::Relaxed) < token);
        assert_eq!(client.extend("k", &uuid).await.status, 200);
        is_held.store(false, Ordering::Relaxed);
        assert_eq!(client.release("k", &uuid).await.status, 200);
    });
    join_all(turns).await;
}

#[tokio::test]
async fn an_old_key_acquires_only_if_its_customer_is_known() {
    let all = Deployment::start().await;
    assert_eq!(all.only(USER).await.try_acquire("held", "u").await.status, 200);
    all.polar.set_fault(PolarFault::Broken);
    assert_eq!(all.old.try_acquire("k", "u").await.code(), "licence_unavailable");
    assert_eq!(all.old.extend("held", "u").await.status, 200);
    assert_eq!(all.old.release("held", "u").await.status, 200);

    // The API key has the `user_id`, so Polar need not.
    all.polar.set_fault(PolarFault::Without("user_id"));
    assert!(eventually(SOON, || async { all.old.try_acquire("k", "u").await.status == 200 }).await);
    assert_eq!(all.new.try_acquire("k", "rival").await.status, 409);
    let reported = eventually(SOON, || async { all.polar.metered(CUSTOMER, "attempts") == 2 });
    assert!(reported.await, "{:?}", all.polar.events());
}

#[tokio::test]
async fn a_lock_of_an_earlier_release_stays_held_if_a_node_loses_it() {
    let all = Deployment::start().await;
    all.hold_as_earlier_release().await;
    let name = format!("Evermind:{USER}:k");
    assert!(eventually(SOON, || async { all.nodes.count(&name, "u") == 5 }).await);
    // The lock is on a bare quorum, and one of these nodes loses its data.
    for node in &all.nodes.servers()[3..] {
        node.command(&["DEL", &name]);
    }
    all.nodes[2].command(&["FLUSHALL"]);
    let refused = all.new.try_acquire("k", "rival").await;
    assert!(matches!(refused.status, 409 | 503), "{refused:?}");
    assert_eq!(all.new.try_acquire("free", "rival").await.status, 200);
}

#[tokio::test]
async fn a_new_key_respects_the_user_id_after_a_restart_without_polar() {
    let all = Deployment::start().await;
    all.hold_as_earlier_release().await;
    let (_proxy, old, new) = all.restarted_without_polar().await;
    assert_eq!(new.try_acquire("k", "rival").await.status, 409);
    assert_eq!(new.try_acquire("free", "rival").await.status, 200);
    assert_eq!(old.release("k", "u").await.status, 200);
    assert_eq!(new.try_acquire("k", "rival").await.status, 200);
}

#[tokio::test]
async fn an_old_key_extends_both_names_after_a_restart_without_polar() {
    let all = Deployment::start().await;
    let granted = all.old.post("/lock/acquire", &body("u", &json!({"lease": 30_000}))).await;
    assert_eq!(granted.status, 200);
    let (_proxy, old, _) = all.restarted_without_polar().await;
    assert_eq!(old.post("/lock/extend", &body("u", &json!({"lease": 60_000}))).await.status, 200);
    let name = format!("Evermind:{CUSTOMER}:k");
    let extended = all.nodes.servers().iter().filter(|node| node.ttl_ms(&name) > 30_000);
    assert!(extended.count() >= 3);
}

#[tokio::test]
async fn a_new_key_is_refused_only_while_an_unknown_user_id_may_hold_locks() {
    let all = Deployment::start().await;
    all.reset_record(&[]);
    let (proxy, _, new) = all.restarted_without_polar().await;
    assert_eq!(new.try_acquire("a", "rival").await.status, 200, "no old key has been used");
    drop(proxy);

    all.hold_as_earlier_release().await;
    all.reset_record(&["c:0123456789abcdef"]);
    let (_proxy, old, new) = all.restarted_without_polar().await;
    assert_eq!(new.try_acquire("k", "rival").await.code(), "licence_unavailable");
    // The extension lacks the `customer_id`, but stores the `user_id` of its API key.
    assert_eq!(old.extend("k", "u").await.code(), "licence_unavailable");
    assert_eq!(new.try_acquire("k", "rival").await.status, 409);
    assert_eq!(new.try_acquire("b", "rival").await.status, 200);
}

#[tokio::test]
async fn a_refused_repetition_leaves_the_name_that_its_owner_holds() {
    let deployment = Deployment::start().await;
    let (customer, user) = (deployment.only(CUSTOMER).await, deployment.only(USER).await);
    let once = json!({"lease": 60_000, "wait": 0});
    assert_eq!(customer.post("/lock/acquire", &body("u", &once)).await.status, 200);
    assert_eq!(user.post("/lock/acquire", &body("other", &once)).await.status, 200);
    assert_eq!(deployment.old.post("/lock/acquire", &body("u", &once)).await.status, 409);
    assert_eq!(customer.post("/lock/extend", &body("u", &once)).await.status, 200);
}

#[tokio::test]
async fn an_extension_is_refused_while_another_owner_has_the_customers_name() {
    let all = Deployment::start().await;
    all.hold_as_earlier_release().await;
    let (customer, user) = (all.only(CUSTOMER).await, all.only(USER).await);
    let request = body("rival", &json!({"lease": 60_000}));
    assert_eq!(customer.post("/lock/acquire", &request).await.status, 200);
    for holder in [&all.old, &all.new] {
        assert_eq!(holder.extend("k", "u").await.code(), "held_by_another");
    }
    assert_eq!(user.try_acquire("k", "third").await.status, 409, "a refusal releases nothing");
    assert_eq!(all.old.release("k", "u").await.status, 200);
    assert_eq!(customer.extend("k", "rival").await.status, 200);
}

#[tokio::test]
async fn a_step_of_the_customers_name_alone_is_accepted() {
    let all = Deployment::start().await;
    let customer = all.only(CUSTOMER).await;
    for also in [json!(null), json!(["j"])] {
        let request = body("u", &json!({"lease": 60_000, "wait": 5_000, "also": also}));
        let after = |answer: &crate::support::Answer| {
            body("u", &json!({"also": also, "lease": 60_000, "step": answer.json["step"]}))
        };
        let first = customer.post("/lock/acquire", &request).await;
        let released = all.old.post("/lock/release", &after(&first)).await;
        assert_eq!(released.status, 200, "{released:?}");

        let second = customer.post("/lock/acquire", &request).await;
        assert_ne!(all.old.post("/lock/release", &after(&first)).await.status, 200);
        let extended = all.old.post("/lock/extend", &after(&second)).await;
        assert_eq!(extended.status, 200, "{extended:?}");
        assert_eq!(all.old.post("/lock/release", &after(&extended)).await.status, 200);
    }
}

#[tokio::test]
async fn a_receipt_of_the_customers_name_alone_outlives_a_loss_of_data() {
    let listed = PolarLicence { id: LICENCE_ID.to_owned(), ..licence(LICENCE, None) };
    let (nodes, polar) = (RedisCluster::start(1), FakePolar::start([listed]).await);
    init(&nodes.urls()).await;
    let proxy = licensed(&nodes.urls(), &polar, &[]).await;
    let linked = Holder::new(proxy.client(), &made(&proxy.client(), LICENCE).await);
    let customer = Holder::new(proxy.client(), &issue(CUSTOMER, SECRET).await);
    let granted = customer.post("/lock/acquire", &body("u", &json!({"lease": 60_000}))).await;
    let (step, receipt) = (&granted.json["step"], &granted.json["receipt"]);
    assert!(receipt.is_string(), "{granted:?}");

    nodes[0].command(&["FLUSHALL"]);
    let more = json!({"lease": 60_000, "validFor": 30_000, "step": step, "receipt": receipt});
    let request = body("u", &more);
    let is_extended = || async { linked.post("/lock/extend", &request).await.status == 200 };
    assert!(eventually(SOON, is_extended).await);
    assert_eq!(nodes.count(&format!("Evermind:{CUSTOMER}:k"), "u"), 1);
}

#[tokio::test]
async fn a_step_names_the_lock_under_both_names() {
    let deployment = Deployment::start().await;
    let Deployment { old, new, .. } = &deployment;
    let request = body("u", &json!({"lease": 60_000, "wait": 5_000, "also": ["j"]}));
    let after = |answer: &crate::support::Answer| {
        body("u", &json!({"also": ["j"], "lease": 60_000, "step": answer.json["step"]}))
    };
    let acquired = old.post("/lock/acquire", &request).await;
    assert_eq!(new.post("/lock/extend", &after(&acquired)).await.status, 200);
    let outdated = old.post("/lock/release", &after(&acquired)).await;
    assert_eq!(outdated.code(), "step_outdated");
    assert_eq!(new.post("/lock/release", &after(&outdated)).await.status, 200);
    let again = old.post("/lock/acquire", &request).await;
    assert_ne!(new.post("/lock/release", &after(&outdated)).await.status, 200);
    let extended = new.post("/lock/extend", &after(&again)).await;
    assert_eq!(old.post("/lock/release", &after(&extended)).await.status, 200);
    for identity in [CUSTOMER, USER] {
        let rival = deployment.only(identity).await;
        assert_eq!(
            rival.post("/lock/acquire", &body("v", &json!({"wait": 5_000}))).await.status,
            200
        );
    }
}
