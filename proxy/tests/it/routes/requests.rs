//! Invalid requests are refused with a reason.

use serde_json::json;

use crate::support::{Local, Wire};

/// Routes with invalid bodies, and the expected messages. `openapi.rs` tests the types and bounds of all
/// fields.
const INVALID: &str = r#"
acquire  => the body must be a JSON object
acquire { => the body can't be read:
acquire [] => the body must be a JSON object
acquire ["k"] => the body must be a JSON object
acquire null => the body must be a JSON object
acquire {"key":"k"} x => the body can't be read:
acquire {"key":"k","key":"l"} => duplicate field `key`
acquire {"key":"k","lease":1000,"lease":null} => duplicate field `lease`
acquire {"key":"\ud800"} => the body can't be read:
acquire {} => missing field `key`
acquire {"softFail":true} => missing field `key`
acquire {"key":null} => key: invalid type: null, expected a string
acquire {"key":""} => key has 0 bytes: it takes a string of 1 to 512 bytes
acquire {"key":7} => key: invalid type: integer `7`, expected a string
acquire {"key":"k","uuid":""} => uuid has 0 bytes: it takes a string of 1 to 128 bytes
acquire {"key":"k","lease":9} => lease is 9: it takes a whole number from 10 to 300000
acquire {"key":"k","lease":-5000.0} => lease is -5000.0: it takes a whole number from 10 to 300000
acquire {"key":"k","lease":300001} => lease is 300001: it takes a whole number from 10 to 300000
acquire {"key":"k","lease":99999999999999999999999} => lease is 1e+23: it takes a whole number from 10 to 300000
acquire {"key":"k","lease":1e300} => lease is 1e+300: it takes a whole number from 10 to 300000
acquire {"key":"k","lease":1e999} => lease: number out of range
acquire {"key":"k","lease":NaN} => lease:
acquire {"key":"k","lease":5000.5} => lease is 5000.5: it takes a whole number from 10 to 300000
acquire {"key":"k","lease":"5000"} => lease: invalid type: string
acquire {"key":"k","retryAttempts":100001} => retryAttempts is 100001: it takes a whole number from 0 to 100000
acquire {"key":"k","retryDelay":3600001} => retryDelay is 3600001: it takes a whole number from 0 to 3600000
acquire {"key":"k","retryAttempts":601} => retryAttempts × (retryDelay + retryJitter) is 300500 ms, counting at least 1 ms each: the whole wait takes up to 300000 ms
acquire {"key":"k","retryAttempts":100,"retryDelay":1500,"retryJitter":1501} => retryAttempts × (retryDelay + retryJitter) is 300100 ms
acquire {"key":"k","wait":300001} => wait is 300001: it takes a whole number from 0 to 300000
extend {"uuid":"u","extendBy":1} => missing field `key`
extend {"key":"k","extendBy":1} => missing field `uuid`
extend {"key":"k","uuid":"u"} => lease and extendBy are missing: it takes one of them
extend {"key":"k","uuid":"u","lease":9} => lease is 9: it takes a whole number from 10 to 300000
extend {"key":"k","uuid":"u","extendBy":-10000} => extendBy is -10000: it takes a whole number from 1 to 300000
extend {"key":"k","uuid":"u","extendBy":300001} => extendBy is 300001: it takes a whole number from 1 to 300000
extend {"key":"k","uuid":"u","extendBy":1.5} => extendBy is 1.5: it takes a whole number from 1 to 300000
release {"uuid":"u"} => missing field `key`
release {"key":"k"} => missing field `uuid`
release {"key":"k","uuid":null} => uuid: invalid type: null, expected a string
release {"key":"k","uuid":"u","softFail":null,"key":"l"} => duplicate field `key`
"#;

#[tokio::test]
async fn invalid_bodies_are_refused_with_the_field_and_its_bounds() {
    let proxy = Local::start(&[]).await;
    let client = proxy.client();
    for row in INVALID.trim().lines() {
        let (request, message) = row.split_once(" => ").unwrap();
        let (route, body) = request.split_once(' ').unwrap();
        let outcome = match route {
            "acquire" => "acquired",
            "extend" => "extended",
            _ => "released",
        };
        let answer = client.post(&format!("/lock/{route}"), body).await;
        assert_eq!(answer.status, 400, "{row}: {answer:?}");
        assert!(answer.message().contains(message), "{row}: {answer:?}");
        let mut expected = json!({
            outcome: false, "code": "invalid_request", "message": answer.message(),
        });
        if message.starts_with("wait is") || message.starts_with("retryAttempts ×") {
            expected["maxWait"] = 300_000.into();
        }
        let time = message.strip_prefix("lease is ").or(message.strip_prefix("extendBy is "));
        let time = time.and_then(|rest| rest.split_once(':')?.0.parse::<f64>().ok());
        if time.is_some_and(|time| time > 300_000.0) {
            expected["maxLease"] = 300_000.into();
        }
        assert_eq!(answer.json, expected, "{row}");
    }
    let answer = client.try_acquire("k", "u").await;
    assert_eq!(answer.status, 200, "no lock was acquired");
}

#[tokio::test]
async fn string_lengths_are_counted_in_bytes() {
    let proxy = Local::start(&[]).await;
    let key = "ä".repeat(257);
    let answer = proxy.client().acquire(json!({"key": key})).await;
    let expected = "key has 514 bytes: it takes a string of 1 to 512 bytes";
    assert_eq!(answer.message(), expected);
}

#[tokio::test]
async fn text_that_is_not_utf8_is_refused() {
    let proxy = Local::start(&[]).await;
    let body = &b"{\"key\":\"\xff\"}"[..];
    let answer = proxy.client().post("/lock/acquire", body).await;
    assert_eq!(answer.status, 400, "{answer:?}");
    assert_eq!(answer.json["acquired"], false);
}

#[tokio::test]
async fn unknown_fields_are_ignored() {
    let proxy = Local::start(&[]).await;
    let body = json!({"key": "k", "newest": {"deep": [1, {}]}, "Lease": "x", "licence": null});
    assert_eq!(proxy.client().acquire(body).await.status, 200);
}

#[tokio::test]
async fn only_json_content_types_are_accepted() {
    let proxy = Local::start(&[]).await;
    let client = proxy.client();
    for (given, status) in [
        ("application/json", 200),
        ("application/json; charset=utf-8", 200),
        ("Application/JSON ;x", 200),
        ("text/plain", 415),
        ("application/x-www-form-urlencoded", 415),
        ("application/jsonp", 415),
        ("", 415),
    ] {
        let headers = [("content-type", given)];
        let body = r#"{"key":"k","uuid":"u"}"#;
        let answer = client.send("POST", "/lock/acquire", &headers, body).await;
        assert_eq!(answer.status, status, "{given:?}: {answer:?}");
        assert_eq!(answer.json["acquired"], status == 200, "{given:?}");
        assert!(status == 200 || answer.message().contains("--json"), "{answer:?}");
    }
}

#[tokio::test]
async fn unknown_paths_and_methods_get_json_errors() {
    let proxy = Local::start(&[]).await;
    let client = proxy.client();
    let unknown = json!({"code": "not_found", "message": "there is no such path"});
    for path in [
        "/",
        "/lock",
        "/lock/acquire/",
        "//lock/acquire",
        "/Lock/acquire",
        "/lock/%61cquire",
        "/healthz/",
    ] {
        let answer = client.post(path, "{}").await;
        assert_eq!((answer.status, &answer.json), (404, &unknown), "{path}");
    }
    for (method, path, allow) in [
        ("PUT", "/lock/release", "POST"),
        ("HEAD", "/lock/extend", "POST"),
        ("POST", "/readyz", "GET, HEAD"),
        ("BREW", "/healthz", "GET, HEAD"),
    ] {
        let answer = client.send(method, path, &[], "").await;
        let found = (answer.status, answer.header("allow"));
        assert_eq!(found, (405, Some(allow)), "{method} {path}");
    }
    let answer = client.get("/lock/acquire?x").await;
    let expected = json!({
        "acquired": false, "code": "method_not_allowed", "message": "/lock/acquire takes POST",
    });
    assert_eq!(answer.json, expected);
}

#[tokio::test]
async fn a_request_without_exactly_one_host_is_refused() {
    let proxy = Local::start(&[]).await;
    for (start, status) in [
        ("HTTP/1.1", "400"),
        ("HTTP/1.1\r\nHost: a\r\nHost: a", "400"),
        ("HTTP/1.1\r\nHost: a", "200"),
        ("HTTP/1.0", "200"),
    ] {
        let mut wire = Wire::open(proxy.addr).await;
        let request = format!("GET /healthz {start}\r\nConnection: close\r\n\r\n");
        wire.send(request).await;
        let answer = wire.read_to_end().await;
        assert_eq!(answer.split(' ').nth(1), Some(status), "{start:?}");
    }
}

#[tokio::test]
async fn invalid_request_ids_are_replaced() {
    let proxy = Local::start(&[]).await;
    let client = proxy.client();
    let answered = async |id: &str| {
        let headers = [("x-request-id", id)];
        let answer = client.send("GET", "/healthz", &headers, "").await;
        answer.header("x-request-id").unwrap().to_owned()
    };
    assert_eq!(answered("trace-0042/e").await, "trace-0042/e");
    for invalid in ["", "a b", &"x".repeat(129)] {
        let fresh = answered(invalid).await;
        assert!(fresh.len() == 32 && fresh != invalid, "{fresh}");
    }
}
