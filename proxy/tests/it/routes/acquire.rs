//! `POST /lock/acquire`

use std::time::Duration;

use everlock_testkit::{RedisCluster, eventually};
use serde_json::json;

use crate::support::{Answer, Local, Proxy, timed};

#[tokio::test]
async fn the_documented_requests_work() {
    let proxy = Local::start(&[]).await;
    let client = proxy.client();
    let headers = [("Content-Type", "application/json"), ("Authorization", "Bearer YOUR_API_KEY")];
    let acquire =
        r#"{"key":"<your resource key>","lease":5000,"retryAttempts":5,"retryDelay":500}"#;
    let answer = client.send("POST", "/lock/acquire", &headers, acquire).await;
    assert_eq!(answer.status, 200, "{answer:?}");
    let uuid = answer.json["config"]["uuid"].as_str().unwrap().to_owned();
    assert_eq!(uuid::Uuid::parse_str(&uuid).unwrap().get_version_num(), 7);
    let documented = format!(
        r#"{{"acquired":true,"lockAcquisitionAttempts":1,"config":{{"key":"<your resource key>","lease":5000,"retryAttempts":5,"retryDelay":500,"uuid":"{uuid}","#
    );
    assert!(answer.text.starts_with(&documented), "{}", answer.text);
    assert!(answer.json["message"].is_null());

    let extend = format!(r#"{{"key":"<your resource key>","extendBy":3000,"uuid":"{uuid}"}}"#);
    let answer = client.send("POST", "/lock/extend", &headers, extend).await;
    assert_eq!(answer.status, 200);
    assert!(answer.text.starts_with(r#"{"extended":true,"message":null"#), "{}", answer.text);

    let release = format!(r#"{{"key":"<your resource key>","uuid":"{uuid}"}}"#);
    let answer = client.send("POST", "/lock/release", &headers, release).await;
    assert_eq!((answer.status, answer.text.as_str()), (200, r#"{"released":true,"message":null}"#));
}

#[tokio::test]
async fn missing_fields_have_the_documented_defaults() {
    let proxy = Local::start(&[]).await;
    let body = json!({"key": "k", "uuid": null});
    let answer = proxy.client().acquire(body).await;
    let uuid = &answer.json["config"]["uuid"];
    let expected = json!({
        "key": "k", "lease": 10000, "retryAttempts": 10, "retryDelay": 500, "uuid": uuid,
        "retryJitter": 0, "fifo": false,
    });
    assert_eq!(answer.json["config"], expected);
    let validity = answer.json["validity"].as_u64().unwrap();
    assert!((5_000..10_000).contains(&validity), "{validity}");
    let token = answer.json["fencingToken"].as_u64().unwrap();
    assert!((1..1 << 53).contains(&token));
}

#[tokio::test]
async fn the_default_lease_does_not_exceed_the_maximum() {
    let proxy = Local::start(&[("max-lease", "4s")]).await;
    let answer = proxy.client().acquire(json!({"key": "k"})).await;
    assert_eq!(answer.json["config"]["lease"], 4000, "{answer:?}");
}

#[tokio::test]
async fn the_default_retries_fit_into_a_short_maximum_wait() {
    let proxy = Local::start(&[("max-wait", "1s")]).await;
    let answer = proxy.client().acquire(json!({"key": "k"})).await;
    assert_eq!(answer.status, 200, "{answer:?}");
    let answer = proxy.client().acquire(json!({"key": "k"})).await;
    assert_eq!(answer.status, 409, "{answer:?}");
}

#[tokio::test]
async fn only_the_error_for_a_long_wait_has_the_longest_wait() {
    let proxy = Local::start(&[("max-wait", "1s")]).await;
    for (field, value, status, max_wait) in [
        ("wait", 1_001, 400, Some(json!(1_000))),
        ("retryAttempts", 3, 400, Some(json!(1_000))),
        ("lease", 1, 400, None),
        ("wait", 1_000, 200, None),
    ] {
        let answer = proxy.client().acquire(json!({"key": "k", field: value})).await;
        assert_eq!(answer.status, status, "{answer:?}");
        assert_eq!(answer.json.get("maxWait"), max_wait.as_ref(), "{answer:?}");
    }
    let by_default = Local::start(&[]).await;
    let answer = by_default.client().acquire(json!({"key": "k", "wait": 300_001})).await;
    assert_eq!(answer.json["maxWait"], 300_000, "{answer:?}");
}

#[tokio::test]
async fn fifo_waiters_get_the_lock_in_order() {
    let proxy = Local::start(&[]).await;
    let client = proxy.client();
    let ask = |uuid: &str, attempts: u32, delay: u32| {
        json!({"key": "k", "uuid": uuid, "fifo": true, "lease": 8000, "retryAttempts": attempts,
            "retryDelay": delay})
    };
    let holder = client.acquire(ask("0", 0, 0)).await;
    assert_eq!((holder.status, &holder.json["config"]["fifo"]), (200, &json!(true)));
    let wait = |uuid: &'static str| {
        let (client, body) = (proxy.client(), ask(uuid, 2, 20_000));
        tokio::spawn(async move { client.acquire(body).await })
    };
    let queued = async |count: u32| {
        // An acquire without a wait returns the length of the queue.
        let probe = ask("probe", 0, 0);
        let reached = eventually(Duration::from_secs(10), || async {
            client.acquire(probe.clone()).await.json["position"] == count
        });
        assert!(reached.await, "{count}");
    };
    let first = wait("1");
    queued(1).await;
    let second = wait("2");
    queued(2).await;
    client.release("k", "0").await;
    assert_eq!(first.await.unwrap().status, 200);
    // The new holder leaves the queue, and the other waiter stays.
    queued(1).await;
    assert!(!second.is_finished());
    client.release("k", "1").await;
    assert_eq!(second.await.unwrap().status, 200);
}

#[tokio::test]
async fn a_contended_acquire_returns_the_remaining_time() {
    let proxy = Local::start(&[]).await;
    let client = proxy.client();
    client.acquire(json!({"key": "k", "uuid": "a", "lease": 8000})).await;
    let ask = json!({"key": "k", "uuid": "b", "retryAttempts": 2, "retryDelay": 1});
    let answer = client.acquire(ask.clone()).await;
    assert_eq!(answer.status, 409);
    assert_eq!(answer.json["acquired"], false);
    assert_eq!(answer.json["lockAcquisitionAttempts"], 3);
    assert_eq!(answer.json["config"]["uuid"], "b");
    assert_eq!(answer.message(), "the lock is held by others");
    let retry_after = answer.json["retryAfter"].as_u64().unwrap();
    assert!((1_000..=8_000).contains(&retry_after), "{retry_after}");

    let mut soft = ask;
    soft["softFail"] = json!(true);
    let inline = client.acquire(soft).await;
    assert_eq!((inline.status, &inline.json["acquired"]), (200, &json!(false)));
    assert_eq!(inline.json["message"], answer.json["message"]);
}

#[tokio::test]
async fn a_repeated_acquire_gives_a_higher_token_and_a_new_lease() {
    let proxy = Local::start(&[]).await;
    let client = proxy.client();
    let body = |lease| json!({"key": "k", "uuid": "mine", "lease": lease});
    let first = client.acquire(body(2_000)).await;
    let again = client.acquire(body(60_000)).await;
    assert_eq!((first.status, again.status), (200, 200));
    let tokens = [&first, &again].map(|answer| answer.json["fencingToken"].as_u64());
    assert!(tokens[0] < tokens[1], "{tokens:?}");
    assert!(again.json["validity"].as_u64().unwrap() > 30_000);
    let other = client.try_acquire("k", "other").await;
    assert_eq!(other.status, 409);
}

#[tokio::test]
async fn waiters_get_an_expired_lock_before_their_retry_delay_ends() {
    let proxy = Local::start(&[]).await;
    let client = proxy.client();
    client.acquire(json!({"key": "k", "uuid": "a", "lease": 500})).await;
    let waiting = client.acquire(json!({"key": "k", "retryAttempts": 1, "retryDelay": 60_000}));
    let (answer, took) = timed(waiting).await;
    assert_eq!(answer.status, 200);
    assert!(took.as_millis() < 500 + 1_000, "{took:?}");
    assert!(answer.json["lockAcquisitionAttempts"].as_u64().unwrap() <= 2);
}

#[tokio::test]
async fn wait_replaces_the_default_number_of_retries() {
    let proxy = Local::start(&[]).await;
    let client = proxy.client();
    let held = json!({"key": "k", "uuid": "a", "lease": 2_000});
    assert_eq!(client.acquire(held).await.status, 200);
    // One attempt.
    let ask = json!({"key": "k", "uuid": "b", "retryDelay": 20, "wait": 0});
    let answer = client.acquire(ask).await;
    assert_eq!((answer.status, answer.code()), (409, "contended"));
    assert_eq!(answer.json["lockAcquisitionAttempts"], 1);
    // The first limit that is reached ends the wait.
    let both = json!({
        "key": "k", "uuid": "b", "retryDelay": 20, "wait": 60_000, "retryAttempts": 2,
    });
    let answer = client.acquire(both).await;
    assert_eq!((answer.status, answer.code()), (409, "contended"));
    assert!(answer.json["lockAcquisitionAttempts"].as_u64().unwrap() <= 3);
    let config = &answer.json["config"];
    assert_eq!(config["wait"], 60_000);
    assert_eq!(config["retryAttempts"], 2);
    let short = json!({
        "key": "k", "uuid": "b", "retryDelay": 20, "wait": 300, "retryAttempts": 10_000,
    });
    let (answer, took) = timed(client.acquire(short)).await;
    assert_eq!((answer.status, answer.code()), (409, "contended"));
    assert!(took < Duration::from_millis(1_500), "{took:?}");
    // The default of ten retries would end this wait after 200 ms.
    let ask = json!({"key": "k", "uuid": "b", "retryDelay": 20, "wait": 60_000});
    let answer = client.acquire(ask).await;
    assert_eq!(answer.status, 200, "{answer:?}");
    let config = &answer.json["config"];
    assert_eq!(config["wait"], 60_000);
    assert_eq!(config.get("retryAttempts"), None, "it is unlimited");
}

#[tokio::test]
async fn any_text_up_to_512_bytes_is_a_key() {
    let proxy = Local::start(&[]).await;
    let client = proxy.client();
    let long = "k".repeat(512);
    let umlauts = "ä".repeat(256);
    for key in [
        "\0\n\r\t",
        "\"",
        "'",
        "{a}",
        "::",
        "a~fence:b",
        " ",
        "🔒",
        "\u{feff}",
        "../..",
        "%00",
        "anonymous:k",
        long.as_str(),
        umlauts.as_str(),
    ] {
        let answer = client.try_acquire(key, "me").await;
        assert_eq!(answer.status, 200, "{key:?}: {answer:?}");
        assert_eq!(answer.json["config"]["key"], key);
        let other = client.try_acquire(key, "other").await;
        assert_eq!(other.status, 409, "{key:?}");
        assert_eq!(client.release(key, "me").await.status, 200, "{key:?}");
    }
}

#[tokio::test]
async fn the_redis_key_contains_the_prefix_and_the_identity() {
    let nodes = RedisCluster::start(5);
    let flags = ["--global-prefix", "Acme"];
    let proxy = Proxy::over(&nodes, &flags).await.ready().await;
    let (client, name) = (proxy.client(), "orders: \"42\"\n");
    let answer = client.try_acquire(name, "my uuid").await;
    assert_eq!(answer.status, 200, "{answer:?}");
    let key = "Acme:anonymous:orders: \"42\"\n";
    let everywhere =
        eventually(Duration::from_secs(1), || async { nodes.count(key, "my uuid") == 5 });
    assert!(everywhere.await, "{:?}", nodes.get(key));
    let left = nodes[0].ttl_ms(key);
    assert!((1..=10_000).contains(&left), "{left}");
    assert_eq!(client.release(name, "my uuid").await.status, 200);
    let nowhere = eventually(Duration::from_secs(1), || async { nodes.count(key, "my uuid") == 0 });
    assert!(nowhere.await, "{:?}", nodes.get(key));
}

#[tokio::test]
async fn server_timing_shows_when_the_validity_starts() {
    let proxy = Local::start(&[]).await;
    let client = proxy.client();
    let timing = |answer: &Answer| -> Option<u128> {
        let millis = answer.header("server-timing")?.strip_prefix("everlock;dur=");
        Some(millis.unwrap().parse().unwrap())
    };
    let holder = client.try_acquire("k", "holder").await;
    assert!(timing(&holder).is_some());
    assert!(timing(&client.extend("k", "holder", 10).await).is_some());
    assert_eq!(timing(&client.try_acquire("k", "other").await), None);
    // The header includes the wait, and nothing after it.
    let waiter = client.clone();
    let body = json!({"key": "k", "uuid": "waiter", "retryAttempts": 1_000, "retryDelay": 50});
    let waiting = tokio::spawn(async move { timed(waiter.acquire(body)).await });
    let pause = Duration::from_millis(500);
    tokio::time::sleep(pause).await;
    client.release("k", "holder").await;
    let (answer, took) = waiting.await.unwrap();
    assert_eq!(answer.status, 200, "{answer:?}");
    let handled = timing(&answer).unwrap();
    // The test doesn't know when the request arrived, so the lower limit is generous.
    assert!(handled <= took.as_millis(), "{handled} of {took:?}");
    assert!(handled >= pause.as_millis() / 5, "{handled} of {took:?}");
}

#[tokio::test]
async fn redis_keys_of_other_types_are_reported_and_not_changed() {
    let nodes = RedisCluster::start(3);
    let proxy = Proxy::over(&nodes, &[]).await.ready().await;
    let client = proxy.client();
    let key = "Evermind:anonymous:k";
    for server in nodes.servers() {
        server.command(&["HSET", key, "field", "value"]);
    }
    let ask = json!({"key": "k", "uuid": "u", "wait": 60_000});
    let (acquired, took) = timed(client.acquire(ask)).await;
    assert!(took < Duration::from_secs(10), "{took:?}: no retries");
    assert_eq!(acquired.json["lockAcquisitionAttempts"], 1);
    let extended = client.extend("k", "u", 1_000).await;
    let released = client.release("k", "u").await;
    for answer in [acquired, extended, released] {
        assert_eq!((answer.status, answer.code()), (409, "not_a_lock"));
    }
    for server in nodes.servers() {
        assert_eq!(server.command(&["HGET", key, "field"]), "value");
    }
}
