//! Hazard: a lock is released by force without permission, by another site, or from another holder.

use everlock_testkit::RedisCluster;
use serde_json::{Value, json};

use super::{ADMIN, TOKEN, admin_of, dev};
use crate::support::{Answer, Client, Proxy, SOON};

const OWN: (&str, &str) = ("x-everlock-console", "1");
const FORCE: [&str; 3] = [ADMIN[0], ADMIN[1], "--allow-force-release"];

async fn post(admin: &Client, route: &str, headers: &[(&str, &str)], body: &Value) -> Answer {
    admin.send("POST", &format!("/console/{route}"), headers, body.to_string()).await
}

/// Acquires the lock. Returns its fencing token.
async fn hold(proxy: &Proxy) -> u64 {
    let body =
        json!({"key": "customer-key", "uuid": "secret-uuid", "lease": 60_000, "wait": 10_000});
    proxy.client().acquire(body).await.json["fencingToken"].as_u64().unwrap()
}

/// Inspects the lock. Returns the request that releases its holder.
async fn request(admin: &Client, headers: &[(&str, &str)]) -> Value {
    let seen = post(admin, "inspect", headers, &json!({"key": "customer-key"})).await;
    assert_eq!(seen.json["verdict"], "held", "{seen:?}");
    assert!(!seen.text.contains("secret-uuid"), "{seen:?}");
    let (holder, token) = (&seen.json["holder"], &seen.json["token"]);
    json!({"key": "customer-key", "confirm": "customer-key", "holder": holder, "token": token})
}

#[tokio::test]
async fn only_the_inspected_holder_is_released_also_with_a_node_down() {
    let nodes = RedisCluster::start(3);
    let mut proxy = Proxy::over(&nodes, &FORCE).await.ready().await;
    let admin = Client::new(admin_of(&mut proxy).await);
    nodes.kill(2);
    let first = hold(&proxy).await;
    let outdated = request(&admin, &[OWN]).await;
    assert!((first - 1_000_000..=first).contains(&outdated["token"].as_u64().unwrap()));
    assert_eq!(proxy.client().release("customer-key", "secret-uuid").await.status, 200);
    let token = hold(&proxy).await;
    assert_eq!(post(&admin, "force-release", &[OWN], &outdated).await.status, 409);

    let current = request(&admin, &[OWN]).await;
    for (field, status) in [("confirm", 400), ("holder", 409), ("identity", 409)] {
        let mut wrong = current.clone();
        wrong[field] = "other".into();
        assert_eq!(post(&admin, "force-release", &[OWN], &wrong).await.status, status, "{field}");
    }
    let released = post(&admin, "force-release", &[OWN], &current).await;
    assert_eq!((released.status, &released.json["released"]), (200, &json!(true)), "{released:?}");
    let seen = post(&admin, "inspect", &[OWN], &current).await.json;
    assert_eq!((&seen["verdict"], &seen["nodes"][0]["says"]), (&json!("free"), &json!("free")));
    assert_eq!(proxy.client().extend("customer-key", "secret-uuid", 1).await.status, 404);
    let next = proxy.client().try_acquire("customer-key", "next").await;
    assert!(next.json["fencingToken"].as_u64().unwrap() > token);
    proxy.process.wait_for_line(|line| line.contains("was ended by force"), SOON).await;
    let log = proxy.process.output();
    assert!(!log.contains("customer-key") && !log.contains("secret-uuid"), "{log}");
}

#[tokio::test]
async fn it_needs_the_setting_and_the_token() {
    let (proxy, admin) = dev(&ADMIN, &[("EVERLOCK_ADMIN_TOKEN", TOKEN)]).await;
    hold(&proxy).await;
    let bearer = format!("Bearer {TOKEN}");
    let operator = [OWN, ("authorization", &bearer)];
    let body = request(&admin, &operator).await;
    for route in ["activity", "locks", "inspect", "revoke", "force-release"] {
        assert_eq!(post(&admin, route, &[OWN], &body).await.status, 401, "{route}");
    }
    assert_eq!(admin.get("/events").await.status, 401);
    for route in ["revoke", "force-release"] {
        let refused = post(&admin, route, &operator, &body).await;
        assert!(refused.status == 403 && refused.message().contains("--allow-force-release"));
    }
    assert_eq!(request(&admin, &operator).await, body);
}

#[tokio::test]
async fn requests_of_other_sites_are_refused() {
    let (proxy, admin) = dev(&FORCE, &[]).await;
    hold(&proxy).await;
    let body = request(&admin, &[OWN]).await;
    for route in ["activity", "locks", "inspect", "revoke", "force-release"] {
        for (headers, status) in [
            (&[][..], 403),
            (&[OWN, ("origin", "http://other.example")], 403),
            (&[OWN, ("origin", "null")], 403),
            (&[OWN, ("sec-fetch-site", "same-site")], 403),
            (&[OWN, ("host", "other.example"), ("origin", "http://other.example")], 400),
        ] {
            assert_eq!(post(&admin, route, headers, &body).await.status, status, "{headers:?}");
        }
        let preflight = admin.send("OPTIONS", &format!("/console/{route}"), &[], "").await;
        assert_eq!(
            (preflight.status, preflight.header("access-control-allow-origin")),
            (405, None)
        );
    }
    let origin = format!("http://{}", admin.addr());
    let own = [OWN, ("origin", &origin), ("sec-fetch-site", "same-origin")];
    let unnamed = post(&admin, "revoke", &own, &body).await;
    assert!(unnamed.message().contains("acquisition is missing"), "{unnamed:?}");
    assert_eq!(post(&admin, "force-release", &own, &body).await.status, 200);
}

#[tokio::test]
async fn the_console_shows_a_leftover_and_deletes_it() {
    let nodes = RedisCluster::start(3);
    let mut proxy = Proxy::over(&nodes, &FORCE).await.ready().await;
    let admin = Client::new(admin_of(&mut proxy).await);
    let key = "Evermind:anonymous:customer-key";
    nodes[2].command(&["SET", key, "1700000000000000+1700000000000000 secret-uuid#old"]);
    nodes[2].command(&["ZADD", "everlock~tokens", "1", key]);
    let lock = post(&admin, "locks", &[OWN], &json!({})).await.json["held"][0].clone();
    assert_eq!((&lock["kind"], &lock["leftovers"][0]["note"]), (&json!("leftover"), &json!("old")));
    let body = json!({"key": lock["key"], "confirm": lock["key"], "latest": lock["latest"]});
    assert_eq!(post(&admin, "force-release", &[OWN], &body).await.status, 200);
    assert_eq!(nodes[2].get(key), None);
}
