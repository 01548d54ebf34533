//! Hazard: one configuration gives this client other locks than it gives the command.

use serde_json::Value;

use crate::support::prelude::*;
use crate::support::programs::{argument, output_with};

#[tokio::test]
async fn each_prefix_of_the_table_is_used_or_refused() {
    let table = include_str!("../../../../testing/scenarios/prefixes.json");
    let (table, (cluster, _)) = (serde_json::from_str::<Value>(table).unwrap(), real(1).await);
    let with = |row: &Value| {
        Redlock::builder().node_urls(cluster.urls()).prefix(row["prefix"].as_str().unwrap())
    };
    for row in table["accepted"].as_array().unwrap() {
        let client = with(row).node_timeout(SLOW_STEP).connect().await.unwrap();
        let grant = client.acquire("job", once()).await.unwrap();
        let key = format!("Evermind:anonymous:{}job", row["before_names"].as_str().unwrap());
        assert!(cluster[0].get(&key).is_some(), "{row}");
        assert_eq!(client.list("", None).await.unwrap().locks[0].name.as_str(), "job");
        client.release(&grant).await.unwrap();
    }
    for row in table["refused"].as_array().unwrap() {
        let error = with(row).connect().await.unwrap_err().to_string();
        assert!(error.contains(row["cause"].as_str().unwrap()), "{row}: {error}");
    }
    let error = builder(&cluster).prefix("x".repeat(511)).connect().await.unwrap_err();
    assert!(error.to_string().contains("to 511"), "{error}");
}

/// Follows advice such as `prefix("staging")`.
fn following(builder: RedlockBuilder, advice: &str) -> RedlockBuilder {
    let (setting, value) = advice.trim_end_matches("\")").split_once("(\"").unwrap();
    match setting {
        "global_prefix" => builder.global_prefix(value),
        "identity" => builder.identity(value),
        "prefix" => builder.prefix(value),
        _ => panic!("{advice}"),
    }
}

#[tokio::test]
async fn a_variable_that_other_clients_follow_needs_a_decision() {
    const TEST: &str = "a_variable_that_other_clients_follow_needs_a_decision";
    if let Some(url) = argument() {
        let builder = || Redlock::builder().node_urls([&url]).node_timeout(SLOW_STEP);
        Redlock::builder().memory_nodes(1).connect().await.unwrap();
        let Err(error) = builder().connect().await else { return println!("no refusal") };
        let error = error.to_string();
        println!("{error}");
        for (name, advice) in
            ["kept", "shared"].into_iter().zip(error.split('`').skip(1).step_by(2))
        {
            let client = following(builder(), advice).connect().await.unwrap();
            let _grant = client.acquire(name, once().lease(MINUTE)).await.unwrap();
        }
        return;
    }
    for (variable, value, shared) in [
        ("EVERLOCK_PREFIX", "staging", "Evermind:anonymous:staging:shared"),
        ("EVERLOCK_GLOBAL_PREFIX", "App\r", "App:anonymous:shared"),
        ("EVERLOCK_GLOBAL_PREFIX", ":none", "shared"),
        ("EVERLOCK_API_KEY", "s3cret", "Evermind:ID:shared"),
        ("EVERMIND_API_KEY", "s3cret", "Evermind:ID:shared"),
    ] {
        let (cluster, _) = real(1).await;
        let said = output_with(module_path!(), TEST, &cluster[0].url(), &[(variable, value)]);
        assert!(said.contains(variable) && !said.contains("s3cret"), "{said}");
        for key in ["Evermind:anonymous:kept", shared] {
            assert!(cluster[0].get(key).is_some(), "{key}: {said}");
        }
    }
    let (cluster, _) = real(1).await;
    let harmless = [
        ("EVERLOCK_PREFIX", " "),
        ("EVERLOCK_GLOBAL_PREFIX", "Evermind"),
        ("EVERLOCK_API_KEY", ""),
    ];
    assert!(output_with(module_path!(), TEST, &cluster[0].url(), &harmless).contains("no refusal"));
}
