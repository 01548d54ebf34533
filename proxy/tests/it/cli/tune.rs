//! Hazard: the advice for groups of keys is wrong, or programs can't read it.

use std::time::Duration;

use everlock_testkit::eventually;
use serde_json::{Value, json};

use crate::admin::{ADMIN, dev};
use crate::identity::Scratch;
use crate::support::{SOON, run};

/// What `everlock tune --json` of the first release printed for one group, without texts and predicted waits.
const RECORDED: &str = include_str!("../../tune/b389d16.json");

async fn tune(input: &str, flags: &[&str]) -> (Option<i32>, String) {
    let file = Scratch::with(input, "json");
    let (status, output) = run(&[&["tune", file.path()], flags].concat(), &[]).await;
    (status.code(), output)
}

async fn advice(input: &str, flags: &[&str]) -> Value {
    let (code, output) = tune(input, &[flags, &["--json"]].concat()).await;
    assert_eq!(code, Some(0), "{output}");
    serde_json::from_str::<Value>(&output).unwrap()["groups"][0]["advice"].take()
}

/// Fails unless the second value has all fields of the first, with the same content.
fn assert_contains(expected: &Value, actual: &Value, at: &str) {
    match expected {
        Value::Object(fields) => {
            for (name, value) in fields {
                assert!(actual.get(name).is_some(), "{at}.{name} is missing");
                assert_contains(value, &actual[name], &format!("{at}.{name}"));
            }
        }
        Value::Array(items) => {
            assert_eq!(Some(items.len()), actual.as_array().map(Vec::len), "{at}");
            for (index, item) in items.iter().enumerate() {
                assert_contains(item, &actual[index], &format!("{at}[{index}]"));
            }
        }
        Value::Number(number) if number.is_f64() => {
            let difference = number.as_f64().unwrap() - actual.as_f64().unwrap();
            assert!(difference.abs() < 1e-9, "{at}: {actual} instead of {number}");
        }
        _ => assert_eq!(expected, actual, "{at}"),
    }
}

#[tokio::test]
async fn the_samples_of_the_first_release_get_the_same_advice() {
    let recorded: Value = serde_json::from_str(RECORDED).unwrap();
    let samples = format!("\u{feff}{}\r\n", recorded["groups"][0]["samples"]);
    for input in [RECORDED, &samples] {
        let (_, output) = tune(input, &["--json"]).await;
        assert_contains(&recorded, &serde_json::from_str(&output).expect(&output), "");
    }
    let (_, text) = tune(RECORDED, &[]).await;
    for part in ["1320 acquires and 1300 holds in 60 min", "Use a lease of", "  advised\n"] {
        assert!(text.contains(part), "{text}");
    }
}

#[tokio::test]
async fn the_chosen_keys_have_all_fields_of_the_insights() {
    let (proxy, admin) = dev(&ADMIN, &[]).await;
    for key in ["invoices", "reports"] {
        assert_eq!(proxy.client().acquire(json!({"key": key, "uuid": "a"})).await.status, 200);
    }
    let insights = admin.get("/insights").await.json;
    let second = &insights["keys"][1];
    let flags = ["--json", "--group", second["key"].as_str().unwrap()];
    let (_, output) = tune(&insights.to_string(), &flags).await;
    let printed: Value = serde_json::from_str(&output).expect(&output);
    assert_eq!(printed["keys"].as_array().unwrap().len(), 1);
    assert_contains(second, &printed["keys"][0], "");
}

#[tokio::test]
async fn the_goals_change_the_advice() {
    let retries = async |failure| {
        advice(RECORDED, &["--failure", failure]).await["polling"]["advised"]["retries"].as_u64()
    };
    assert!(retries("0.01%").await > retries("0.05").await);
    let first = advice(RECORDED, &["--timeout", "1s"]).await["findings"][0].take();
    assert_eq!((&first["weight"], &first["about"]), (&json!("warning"), &json!("timeout")));
}

#[tokio::test]
async fn bad_input_is_named() {
    let many = json!({"groups": vec![json!({}); 1_001]}).to_string();
    for (input, flags, code, part) in [
        (r#"{"holds":3}"#, &[][..], 1, "holds: invalid type"),
        (r#"{"ready":true}"#, &[], 1, "no groups, keys or samples"),
        ("<html>", &[], 1, "not a copy of /insights"),
        (&many, &[], 1, "more than 1000 groups"),
        ("{}", &["--failure", "2"], 2, "between 0 and 1"),
    ] {
        let (status, output) = tune(input, flags).await;
        assert!(status == Some(code) && output.contains(part), "{input}: {status:?} {output}");
    }
}

#[tokio::test]
async fn a_proxy_records_waits_holds_and_late_releases_by_group() {
    let (proxy, admin) = dev(&ADMIN, &[]).await;
    let client = proxy.client();
    let acquire = async |key: &str, uuid: &str, lease: u64, wait: u64| {
        let body = json!({"key": key, "uuid": uuid, "lease": lease, "wait": wait});
        client.acquire(body).await.status
    };
    assert_eq!(acquire("order:1", "a", 60_000, 0).await, 200);
    assert_eq!(acquire("order:1", "b", 60_000, 0).await, 409);
    let release = async {
        let waits =
            || async { admin.get("/insights").await.json["longestWaitMs"].as_u64() > Some(100) };
        assert!(eventually(SOON, waits).await);
        assert_eq!(client.extend("order:1", "a", 1).await.status, 200);
        assert_eq!(client.release("order:1", "a").await.status, 200);
    };
    assert_eq!(tokio::join!(acquire("order:1", "b", 60_000, 60_000), release).0, 200);
    assert_eq!(acquire("order:22", "c", 500, 0).await, 200);
    tokio::time::sleep(Duration::from_millis(600)).await;
    // Only the first of these had held its lock until the lease ended.
    for (key, uuid) in [("order:22", "c"), ("order:22", "c"), ("order:1", "a")] {
        assert_ne!(client.release(key, uuid).await.status, 200);
    }
    assert_eq!(acquire("other\u{202e}", "d", 60_000, 0).await, 200);

    let insights = admin.get("/insights").await.json;
    let samples = json!({
        "keys": 2, "acquired": 3, "contended": 1, "lapsed": 1, "extensions": 1, "driftPpm": 10_000,
    });
    let group = json!({"identity": "anonymous", "group": "order:#", "samples": samples});
    let expected =
        json!({"scope": "this replica only", "groupsForgotten": 0, "groups": [group, {}]});
    assert_contains(&expected, &insights, "");
    for name in ["holds", "waits", "timeToFree"] {
        let buckets = &insights["groups"][0]["samples"][name];
        assert!(buckets[0][0].as_u64() >= Some(100) && buckets[0][1] == 1, "{name}: {buckets}");
    }
    assert_eq!(insights["groups"][0]["advice"]["acquires"], 4);

    let url = format!("http://{}/insights", admin.addr());
    let (_, text) = run(&["tune", "--url", &url, "--group", "other"], &[]).await;
    assert!(text.contains(r"Group other\u202e of anonymous"), "{text}");
    assert!(!text.contains("order") && !text.contains('\u{202e}'), "{text}");
}
