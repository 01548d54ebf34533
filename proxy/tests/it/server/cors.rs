//! Requests from web pages (CORS).

use everlock_testkit::RedisCluster;
use serde_json::json;

use crate::identity::setup::{SECRET, guarded, issue};
use crate::support::{Answer, Client, Local, Proxy, init};

const PAGE: &str = "https://app.example.com";
const OTHER: &str = "https://other.example.com";
const EXPOSED: &str = "retry-after, server-timing, x-request-id";

/// Sends a preflight request, as browsers do.
async fn preflight(client: &Client, origin: &str, path: &str, method: &str) -> Answer {
    let headers = [
        ("origin", origin),
        ("access-control-request-method", method),
        ("access-control-request-headers", "authorization,content-type"),
    ];
    client.send("OPTIONS", path, &headers, "").await
}

#[tokio::test]
async fn allowed_origins_can_use_every_route() {
    let flags = [("allow-origin", "http://localhost:3000"), ("allow-origin", PAGE)];
    let proxy = Local::start(&flags).await;
    let client = proxy.client();
    for (path, method, methods) in [
        ("/lock/acquire", "POST", "POST"),
        ("/lock/extend", "POST", "POST"),
        ("/lock/release", "POST", "POST"),
        ("/usage", "GET", "GET, HEAD"),
        ("/readyz", "GET", "GET, HEAD"),
    ] {
        let answer = preflight(&client, PAGE, path, method).await;
        assert_eq!(answer.status, 204, "{path}: {answer:?}");
        for (name, value) in [
            ("access-control-allow-origin", PAGE),
            ("access-control-allow-methods", methods),
            ("access-control-allow-headers", "authorization,content-type"),
        ] {
            assert_eq!(answer.header(name), Some(value), "{path} {name}");
        }
        let refused = preflight(&client, OTHER, path, method).await;
        assert_eq!(refused.status, 405, "{path}: {refused:?}");
        assert_eq!(refused.header("access-control-allow-origin"), None);
    }
    let page = [("origin", PAGE), ("sec-fetch-site", "cross-site")];
    for (body, status) in [
        (json!({"key": "k", "uuid": "u"}), 200),
        (json!({"key": "k", "wait": 0}), 409),
        (json!({}), 400),
    ] {
        let answer = client.send("POST", "/lock/acquire", &page, body.to_string());
        let answer = answer.await;
        assert_eq!(answer.status, status, "{answer:?}");
        assert_eq!(answer.header("access-control-allow-origin"), Some(PAGE));
        let exposed = answer.header("access-control-expose-headers");
        assert_eq!(exposed, Some(EXPOSED));
    }
}

#[tokio::test]
async fn a_star_allows_all_origins() {
    let proxy = Local::start(&[("allow-origin", "*")]).await;
    let client = proxy.client();
    let answer = preflight(&client, OTHER, "/lock/acquire", "POST").await;
    let allowed = answer.header("access-control-allow-origin");
    assert_eq!((answer.status, allowed), (204, Some("*")));
}

#[tokio::test]
async fn other_origins_cannot_change_a_lock() {
    let closed = Local::start(&[]).await;
    let open = Local::start(&[("allow-origin", PAGE)]).await;
    let body = r#"{"key":"k","uuid":"u"}"#;
    for (proxy, origin) in [(&closed, PAGE), (&open, OTHER)] {
        let client = proxy.client();
        let answer = preflight(&client, origin, "/lock/acquire", "POST").await;
        assert_eq!(answer.status, 405, "{answer:?}");
        // Browsers send this request without a preflight, because it has no content type.
        for site in ["cross-site", "same-site"] {
            let page = [("origin", origin), ("sec-fetch-site", site)];
            let answer = client.send("POST", "/lock/acquire", &page, body).await;
            assert_eq!((answer.status, answer.code()), (403, "forbidden"));
            assert_eq!(answer.header("access-control-allow-origin"), None);
        }
        // Links to the OpenAPI document work, and so do clients other than browsers.
        let link = [("sec-fetch-site", "cross-site")];
        assert_eq!(client.send("GET", "/openapi.json", &link, "").await.status, 200);
        assert_eq!(client.try_acquire("k", "u").await.status, 200);
    }
}

/// The headers of a page that calls its own origin. Without HTTPS, browsers send no `Sec-Fetch-Site`.
const REBOUND: [(&str, &str); 2] =
    [("host", "rebound.example:8080"), ("origin", "http://rebound.example:8080")];

#[tokio::test]
async fn without_api_keys_a_page_cannot_use_the_proxy_under_its_own_name() {
    let nodes = RedisCluster::start(1);
    let proxy = Proxy::over(&nodes, &["--allow-origin", PAGE]).await.ready().await;
    let client = proxy.client();
    assert_eq!(client.acquire(json!({"key": "k", "uuid": "u", "lease": 60_000})).await.status, 200);
    let named = ("host", "locks.example:8080");
    for page in [
        &REBOUND[..],
        &[REBOUND[0], REBOUND[1], ("sec-fetch-site", "same-origin")],
        &[REBOUND[0], ("origin", "null")],
        &[named, ("origin", OTHER)],
        &[named, ("origin", "http://localhost.example")],
        &[named, ("origin", "http://192.0.2.1")],
    ] {
        for (path, body) in [
            ("/lock/list", "{}"),
            ("/lock/revoke", r#"{"key":"k"}"#),
            ("/lock/release", r#"{"key":"k","uuid":"u"}"#),
            ("/lock/acquire", r#"{"key":"new"}"#),
        ] {
            let answer = client.send("POST", path, page, body).await;
            assert_eq!((answer.status, answer.code()), (403, "forbidden"), "{page:?} {path}");
            assert!(answer.message().contains("--allow-origin"), "{answer:?}");
        }
    }
    for caller in [
        &[named][..],
        &[named, ("origin", PAGE)],
        &[("origin", "http://localhost:3000")],
        &[("origin", "http://[::1]:3000")],
        &[("host", "192.0.2.1"), ("origin", "http://192.0.2.1:8080")],
        &[named, ("origin", "https://192.0.2.1"), ("sec-fetch-site", "same-origin")],
    ] {
        let body = r#"{"key":"k","uuid":"u","lease":60000}"#;
        let answer = client.send("POST", "/lock/extend", caller, body).await;
        assert_eq!(answer.status, 200, "{caller:?}: {answer:?}");
    }
}

#[tokio::test]
async fn with_api_keys_a_page_of_the_same_origin_needs_no_flag() {
    let nodes = RedisCluster::start(1);
    init(&nodes.urls()).await;
    let proxy = guarded(&nodes.urls(), SECRET, &[]).await.ready().await;
    let (client, bearer) = (proxy.client(), format!("Bearer {}", issue("acme", SECRET).await));
    assert_eq!(client.send("POST", "/lock/list", &REBOUND, "{}").await.status, 401);
    let page = [REBOUND[0], REBOUND[1], ("authorization", &bearer)];
    assert_eq!(client.send("POST", "/lock/list", &page, "{}").await.status, 200);
}
