//! Hazard: an identity can use the locks of another one.

use everlock_testkit::eventually;
use proptest::prelude::*;
use serde_json::json;

use crate::support::{Local, SOON};

use super::setup::{Holder, SECRET, Scratch, issue};

/// The parts of the attacker's keys.
const PARTS: [&str; 22] = [
    ":",
    "::",
    "~",
    "~fence",
    "~queue",
    "~usage",
    "~revoked",
    "Evermind",
    "Evermind:",
    "victim",
    "victim:",
    "attacker",
    "attacker:",
    ":victim:k",
    "k",
    "\0",
    "\n",
    "..",
    "/",
    "{",
    "ä",
    "*",
];

async fn two_identities() -> (Local, Holder, Holder) {
    let file = Scratch::with(SECRET, "isolation-secrets");
    let flags = [("auth", "keys"), ("api-key-secret-file", file.path())];
    let proxy = Local::start(&flags).await;
    let (victim, attacker) = (issue("victim", SECRET).await, issue("attacker", SECRET).await);
    let [victim, attacker] = [victim, attacker].map(|key| Holder::new(proxy.client(), &key));
    (proxy, victim, attacker)
}

/// Uses the key as the attacker, and asserts that this doesn't affect the victim's locks.
async fn attack(victim: &Holder, attacker: &Holder, key: &str) {
    for own in ["k", key] {
        let taken = victim.try_acquire(own, "secret-uuid").await;
        assert_eq!(taken.status, 200, "{own:?}: {taken:?}");
        for under in [key, own] {
            // Another identity can't use the lock even with its uuid.
            assert_eq!(attacker.extend(under, "secret-uuid").await.status, 404, "{under:?}");
            assert_eq!(attacker.release(under, "secret-uuid").await.status, 404, "{under:?}");
            let body = json!({ "key": under });
            let state = attacker.post("/lock/status", &body).await;
            assert_eq!(state.json["locked"], false, "{under:?}: {state:?}");
            let answer = attacker.try_acquire(under, "other-uuid").await;
            assert_eq!(answer.status, 200, "{under:?}: {answer:?}");
            assert_eq!(attacker.release(under, "other-uuid").await.status, 200);
        }
        assert_eq!(victim.extend(own, "secret-uuid").await.status, 200, "{own:?}");
        assert_eq!(victim.release(own, "secret-uuid").await.status, 200);
    }
}

#[tokio::test]
async fn pairs_of_hostile_parts_do_not_affect_other_identities() {
    let (_proxy, victim, attacker) = two_identities().await;
    for one in PARTS {
        for other in PARTS {
            attack(&victim, &attacker, &format!("{one}{other}")).await;
        }
    }
}

#[test]
fn random_keys_do_not_affect_other_identities() {
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let (_proxy, victim, attacker) = runtime.block_on(two_identities());
    let parts = prop::collection::vec(prop::sample::select(&PARTS[..]), 1..6);
    let hostile = parts.prop_map(|parts| parts.concat());
    let any = any::<String>()
        .prop_filter("keys have 1 to 512 bytes", |key| (1..=512).contains(&key.len()));
    let config =
        ProptestConfig { cases: 128, failure_persistence: None, ..ProptestConfig::default() };
    proptest!(config, |(key in prop_oneof![hostile, any])| {
        runtime.block_on(attack(&victim, &attacker, &key));
    });
}

#[tokio::test]
async fn each_identity_lists_and_revokes_only_its_own_locks() {
    let (_proxy, victim, attacker) = two_identities().await;
    assert_eq!(victim.try_acquire("k", "secret-uuid").await.status, 200);
    for part in PARTS.iter().chain(&[""]) {
        let listed = attacker.post("/lock/list", &json!({ "prefix": part })).await;
        assert_eq!(listed.json, json!({"locks": [], "cursor": null}), "{part:?}");
    }
    let own = victim.post("/lock/list", &json!({})).await;
    assert!(own.json["locks"][0]["key"] == "k" && !own.text.contains("secret"), "{own:?}");
    let body =
        json!({"key": "k", "acquisition": own.json["locks"][0]["holders"][0]["acquisition"]});
    assert_eq!(attacker.post("/lock/revoke", &body).await.code(), "not_held");
    let refused = attacker.post("/lock/list", &json!({"cursor": "next"})).await;
    assert!(refused.status == 400 && refused.message().contains("cursor"), "{refused:?}");
    assert_eq!(victim.extend("k", "secret-uuid").await.status, 200);
    assert_eq!(victim.post("/lock/revoke", &body).await.status, 200);
}

#[tokio::test]
async fn each_identity_has_its_own_queues() {
    let (_proxy, victim, attacker) = two_identities().await;
    let hold = json!({"key": "k", "uuid": "a", "lease": 60_000});
    assert_eq!(victim.post("/lock/acquire", &hold).await.status, 200);
    let ask = |uuid: &str, wait: u64| json!({"key": "k", "uuid": uuid, "fifo": true, "wait": wait});
    let (key, waits) = (json!({"key": "k"}), ask("waiter", 60_000));
    let meanwhile = async {
        let is_queued =
            || async { victim.post("/lock/status", &key).await.json["queueLength"] == 1 };
        assert!(eventually(SOON, is_queued).await);
        assert_eq!(attacker.post("/lock/status", &key).await.json["queueLength"], 0);
        assert_eq!(attacker.post("/lock/acquire", &ask("b", 0)).await.status, 200);
        assert_eq!(victim.release("k", "a").await.status, 200);
    };
    let (waited, ()) = tokio::join!(victim.post("/lock/acquire", &waits), meanwhile);
    assert_eq!(waited.status, 200, "{waited:?}");
}
