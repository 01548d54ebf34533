//! Hazard: a misspelt field has no effect, and the client does not notice.

use serde_json::{Value, json};

use crate::support::{Answer, Client, Local};

async fn post(client: &Client, route: &str, body: &Value) -> Answer {
    client.post(&format!("/lock/{route}"), body.to_string()).await
}

fn warning(name: &str, likely: &str) -> String {
    format!("'{name}' is not a field of this request, and is ignored: did you mean {likely}?")
}

#[tokio::test]
async fn every_lock_route_names_the_likely_field() {
    let proxy = Local::start(&[]).await;
    let client = proxy.client();
    for (route, status, body, name, likely) in [
        ("acquire", 200, json!({"key": "k", "uuid": "u", "ttl": 60_000}), "ttl", "lease"),
        (
            "acquire",
            409,
            json!({"key": "k", "wait": 0, "retry_attempts": 0}),
            "retry_attempts",
            "retryAttempts",
        ),
        ("acquire", 400, json!({"name": "k"}), "name", "key"),
        ("extend", 200, json!({"key": "k", "uuid": "u", "lease": 50, "by": 1}), "by", "extendBy"),
        ("extend", 400, json!({"key": "k", "uuid": "u", "ttl": 1}), "ttl", "lease"),
        ("status", 200, json!({"key": "k", "Key": "k"}), "Key", "key"),
        (
            "release",
            200,
            json!({"key": "k", "uuid": "u", "soft_fail": true}),
            "soft_fail",
            "softFail",
        ),
        (
            "release",
            404,
            json!({"key": "k", "uuid": "u", "soft_fail": true}),
            "soft_fail",
            "softFail",
        ),
    ] {
        let answer = post(&client, route, &body).await;
        assert_eq!(answer.status, status, "{body}: {answer:?}");
        assert_eq!(answer.json["warnings"], json!([warning(name, likely)]), "{body}");
    }
}

#[tokio::test]
async fn the_config_of_an_acquire_is_a_request_to_the_other_routes() {
    let proxy = Local::start(&[]).await;
    let client = proxy.client();
    let request = json!({"key": "k", "lease": 60_000, "wait": 0, "exclusive": true});
    let acquired = client.acquire(request).await;
    assert_eq!(acquired.json.get("warnings"), None);
    let mut config = acquired.json["config"].clone();
    config["extendBy"] = 60_000.into();
    for route in ["extend", "status", "release"] {
        let answer = post(&client, route, &config).await;
        assert_eq!((answer.status, answer.json.get("warnings")), (200, None), "{answer:?}");
        if route == "extend" {
            assert!(answer.json["validity"].as_u64().unwrap() > 60_000, "extendBy wins");
        }
    }
}

#[tokio::test]
async fn a_body_from_a_file_may_begin_with_a_byte_order_mark() {
    let proxy = Local::start(&[]).await;
    let answer =
        proxy.client().post("/lock/acquire", "\u{feff}{\"key\":\"k\",\"ttl\":1}\r\n").await;
    assert_eq!(
        (answer.status, &answer.json["warnings"][0]),
        (200, &warning("ttl", "lease").into())
    );
}
