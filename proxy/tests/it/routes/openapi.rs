//! Hazard: the OpenAPI document differs from the responses, limits and defaults of the proxy.

use std::process::Command;

use everlock_testkit::RedisCluster;
use serde_json::{Value, json};

use crate::support::{Answer, BINARY, Client, Local, Proxy};

const LOCK_ROUTES: [&str; 3] = ["acquire", "extend", "release"];

/// The OpenAPI document that a proxy serves.
struct Document(Value);

impl Document {
    async fn of(client: &Client) -> Self {
        let answer = client.get("/openapi.json").await;
        assert_eq!(answer.status, 200, "{answer:?}");
        Self(answer.json)
    }

    /// Asserts that the document describes the response and all of its fields.
    fn validate(&self, method: &str, path: &str, answer: &Answer) {
        let status = answer.status.to_string();
        let response = &self.0["paths"][path][method]["responses"][&status];
        assert!(response.is_object(), "{method} {path} {status}: {answer:?}");
        for name in response["headers"].as_object().unwrap().keys() {
            // Only some reasons of a status have a `Retry-After`. Only responses with a validity have
            // a `Server-Timing`.
            let optional = match name.as_str() {
                "Retry-After" => true,
                "Server-Timing" => answer.json.get("validity").is_none(),
                _ => false,
            };
            assert!(answer.header(name).is_some() || optional, "{name}: {answer:?}");
        }
        let mut schema = response["content"]["application/json"]["schema"].clone();
        schema["components"] = self.0["components"].clone();
        close(&mut schema);
        let validator = jsonschema::validator_for(&schema).unwrap();
        let errors: Vec<_> =
            validator.iter_errors(&answer.json).map(|error| error.to_string()).collect();
        assert!(errors.is_empty(), "{method} {path} {status} {}: {errors:?}", answer.text);
    }

    /// The schema of a lock route's request.
    fn request(&self, route: &str) -> &Value {
        let operation = &self.0["paths"][format!("/lock/{route}")]["post"];
        let schema = &operation["requestBody"]["content"]["application/json"]["schema"];
        let name = schema["$ref"].as_str().unwrap().rsplit('/').next().unwrap();
        &self.0["components"]["schemas"][name]
    }
}

/// Forbids fields that an object's schema does not list.
fn close(schema: &mut Value) {
    match schema {
        Value::Object(fields) => {
            if fields.get("type") == Some(&json!("object")) && fields.contains_key("properties") {
                fields.insert("additionalProperties".to_owned(), json!(false));
            }
            fields.values_mut().for_each(close);
        }
        Value::Array(items) => items.iter_mut().for_each(close),
        _ => {}
    }
}

#[tokio::test]
async fn the_document_is_served_and_printed() {
    let proxy = Local::start(&[]).await;
    let served = Document::of(&proxy.client()).await.0;
    let printed = Command::new(BINARY).arg("openapi").output().unwrap();
    assert!(printed.status.success(), "{printed:?}");
    let printed: Value = serde_json::from_slice(&printed.stdout).unwrap();
    assert_eq!(printed, served);
    assert_eq!(served["openapi"], "3.1.0");
}

#[tokio::test]
async fn responses_match_the_document() {
    let proxy = Local::start(&[]).await;
    let client = proxy.client();
    let document = Document::of(&client).await;
    let check = async |route: &str, expected: u16, body: Value| {
        let path = format!("/lock/{route}");
        let answer = client.post(&path, body.to_string()).await;
        assert_eq!(answer.status, expected, "{route} {body}: {answer:?}");
        document.validate("post", &path, &answer);
    };
    let first = json!({"key": "k", "uuid": "a", "lease": 60_000});
    check("acquire", 200, first.clone()).await;
    check("acquire", 200, first).await;
    let mut second = json!({"key": "k", "uuid": "b", "retryAttempts": 0});
    check("acquire", 409, second.clone()).await;
    second["fifo"] = json!(true);
    check("acquire", 409, second.clone()).await;
    second["softFail"] = json!(true);
    check("acquire", 200, second).await;
    for (route, more) in [("extend", json!(1_000)), ("release", Value::Null)] {
        for (key, uuid, expected) in [("k", "b", 409), ("x", "a", 404), ("k", "a", 200)] {
            let mut body = json!({"key": key, "uuid": uuid, "extendBy": more});
            if expected != 200 {
                body["softFail"] = json!(true);
                check(route, 200, body.clone()).await;
                body["softFail"] = json!(false);
            }
            check(route, expected, body).await;
        }
    }
    for route in LOCK_ROUTES {
        check(route, 400, json!({})).await;
        check(route, 413, json!({"key": "k".repeat(100_000)})).await;
        let path = format!("/lock/{route}");
        let answer = client.send("POST", &path, &[("content-type", "text/plain")], "{}").await;
        assert_eq!(answer.status, 415);
        document.validate("post", &path, &answer);
    }
    for path in ["/usage", "/healthz", "/readyz", "/openapi.json"] {
        document.validate("get", path, &client.get(path).await);
    }
}

#[tokio::test]
async fn responses_during_an_outage_match_the_document() {
    let nodes = RedisCluster::start(3);
    let proxy = Proxy::over(&nodes, &[]).await.ready().await;
    let client = proxy.client();
    let document = Document::of(&client).await;
    (0..3).for_each(|node| nodes.kill(node));
    client.until_ready(503).await;
    document.validate("get", "/readyz", &client.get("/readyz").await);
    for route in LOCK_ROUTES {
        for (soft, expected) in [(false, 503), (true, 200)] {
            let body = json!({
                "key": "k", "uuid": "u", "extendBy": 10, "retryAttempts": 0, "softFail": soft,
            });
            let path = format!("/lock/{route}");
            let answer = client.post(&path, body.to_string()).await;
            assert_eq!(answer.status, expected, "{answer:?}");
            document.validate("post", &path, &answer);
        }
    }
}

#[tokio::test]
async fn the_documented_bounds_are_enforced() {
    let proxy = Local::start(&[]).await;
    let client = proxy.client();
    let document = Document::of(&client).await;
    let mut checked = 0;
    for route in LOCK_ROUTES {
        if route == "extend" {
            // The acquires have left the longest minimum hold, to which no time can be added.
            assert_eq!(client.release("k", "u").await.status, 200);
            let lock = json!({"key": "k", "uuid": "u", "lease": 60_000});
            assert_eq!(client.acquire(lock).await.status, 200);
        }
        let request = document.request(route);
        let required = request["required"].as_array().unwrap();
        for (field, schema) in request["properties"].as_object().unwrap() {
            let is_required = required.contains(&json!(field));
            for (value, fits) in probes(field, schema, is_required) {
                let mut body = json!({
                    "key": "k", "uuid": "u", "lease": 1_000, "extendBy": 10,
                    "retryAttempts": 0, "retryDelay": 0, "retryJitter": 0,
                });
                // An extension takes either `lease` or `extendBy`.
                if route == "extend" {
                    let left_out = match (field.as_str(), value.is_null()) {
                        ("lease", false) | ("extendBy", true) => "extendBy",
                        _ => "lease",
                    };
                    body.as_object_mut().unwrap().remove(left_out);
                }
                if field == "take" {
                    body["permits"] = json!(10_000);
                }
                // The fields of a job have an effect only together.
                if !value.is_null()
                    && ["period", "retries", "outcome", "exitCode", "reason"]
                        .contains(&field.as_str())
                {
                    body["period"] = json!(1_000);
                    body["outcome"] = json!(if field == "reason" { "stopped" } else { "failed" });
                }
                body["fifo"] = json!(["keepPlace", "place"].contains(&field.as_str()));
                body[field] = value;
                let path = format!("/lock/{route}");
                let answer = client.post(&path, body.to_string()).await;
                let sent = body.to_string();
                let sent = &sent[..sent.len().min(200)];
                assert_eq!(answer.status != 400, fits, "{route} {sent}: {answer:?}");
                assert!(fits || answer.message().contains(field.as_str()), "{answer:?}");
                checked += 1;
            }
        }
    }
    assert!(checked > 50, "only {checked} values were sent");
}

/// Values of a field, and whether the document allows them.
fn probes(field: &str, schema: &Value, required: bool) -> Vec<(Value, bool)> {
    let of_type = |name: &str| schema["type"] == name || schema["type"] == json!([name, "null"]);
    let is_array = of_type("array");
    let mut probes = vec![(json!(null), !required), (json!([]), is_array)];
    if is_array {
        let keys = |count| json!(vec!["other"; count]);
        let most = usize::try_from(schema["maxItems"].as_u64().unwrap()).unwrap();
        probes.extend([(keys(most), true), (keys(most + 1), false), (json!("k"), false)]);
    } else if of_type("integer") {
        let bound = |name: &str| schema[name].as_i64().unwrap();
        let (least, most) = (bound("minimum"), bound("maximum"));
        let ends = [(least, true), (least - 1, false), (most + 1, false)];
        probes.extend(ends.map(|(value, fits)| (json!(value), fits)));
        #[allow(clippy::cast_precision_loss, reason = "the bounds are small")]
        probes.push((json!(least as f64), true));
        // A deployment can lower the maximum of these fields.
        if !["lease", "extendBy", "wait"].contains(&field) {
            probes.push((json!(most), true));
        }
    } else if field == "place" {
        assert_eq!([&schema["minLength"], &schema["maxLength"]], [32, 32]);
        probes.extend(
            [31, 32, 33].map(|length| (json!(format!("{:0<length$}", "0001")), length == 32)),
        );
    } else if field == "step" || field == "receipt" {
        assert!(schema["pattern"].is_string(), "{schema}");
        probes.extend(
            [("0", true), ("7.8", true), ("", false), ("7.", false)]
                .map(|(text, fits)| (json!(text), fits)),
        );
    } else if field == "outcome" || field == "reason" {
        let words = schema["pattern"].as_str().unwrap().trim_matches(['^', '(', ')', '$']);
        probes.extend(words.split('|').map(|word| (json!(word), true)));
        probes.extend([(json!("running"), false), (json!(""), false)]);
    } else if of_type("string") {
        let bound = |name: &str| usize::try_from(schema[name].as_u64().unwrap()).unwrap();
        assert_eq!(bound("minLength"), 1);
        let of = |length: usize| json!("x".repeat(length));
        let most = bound("maxLength");
        probes.extend([(of(most), true), (of(most + 1), false), (of(0), false)]);
    } else {
        assert!(of_type("boolean"), "{field}: {schema}");
        probes.extend([(json!(false), true), (json!("true"), false), (json!(0), false)]);
    }
    probes
}

#[tokio::test]
async fn the_documented_defaults_are_used() {
    let proxy = Local::start(&[]).await;
    let client = proxy.client();
    let document = Document::of(&client).await;
    let taken = client.acquire(json!({"key": "k"})).await.json["config"].clone();
    let mut compared = 0;
    for (field, schema) in document.request("acquire")["properties"].as_object().unwrap() {
        if let (Some(default), Some(taken)) = (schema.get("default"), taken.get(field)) {
            assert_eq!(default, taken, "{field}");
            compared += 1;
        }
    }
    assert_eq!(compared, 5, "{taken}");
}

#[tokio::test]
async fn the_examples_of_the_web_page_work() {
    let proxy = Local::start(&[]).await;
    let client = proxy.client();
    let page = client.get("/docs").await;
    assert_eq!((page.status, page.header("content-type")), (200, Some("text/html; charset=utf-8")));
    assert!(page.header("content-security-policy").unwrap().starts_with("default-src 'none'"));
    for route in ["acquire", "extend", "status", "release"] {
        let path = format!("/lock/{route}");
        let (_, rest) = page.text.split_once(&format!("{path} --json '")).unwrap();
        let answer = client.post(&path, rest.split_once('\'').unwrap().0.to_owned()).await;
        assert_eq!((answer.status, answer.json.get("warnings")), (200, None), "{answer:?}");
    }
}
