//! Hazard: a program puts the prefix into the name of a lock, and so locks another key than the proxy.

use crate::support::prelude::*;

async fn warnings(builder: RedlockBuilder, names: &[&str]) -> Vec<String> {
    let client = builder.memory_nodes(3).connect().await.unwrap();
    for name in names {
        let _grant = client.acquire(*name, once()).await.unwrap();
    }
    client.warnings()
}

#[tokio::test]
async fn a_doubled_prefix_is_a_warning() {
    let names = ["Evermind:anonymous:secret", "Evermind:anonymous:other"];
    let [warning] = &warnings(Redlock::builder(), &names).await[..] else { panic!() };
    assert!(warning.contains("`Evermind:anonymous:`") && warning.contains("global_prefix(\"\")"));
    assert!(!warning.contains("secret"), "{warning}");
}

#[tokio::test]
async fn only_names_that_look_like_keys_cause_the_warning() {
    let own = || Redlock::builder().global_prefix("Shop").identity("web");
    assert_eq!(warnings(own(), &["Shop:web:x"]).await.len(), 1);
    assert_eq!(warnings(Redlock::builder(), &["Evermind:tenant:x"]).await.len(), 1);
    assert_eq!(warnings(own(), &["Shop:orders:x", "Evermind:x", "x:Shop:web:y"]).await, [""; 0]);
    assert_eq!(warnings(bare(), &["Evermind:anonymous:x"]).await, [""; 0]);
}

#[test]
fn the_warning_is_written_to_standard_error_once() {
    let mut test = std::process::Command::new(std::env::current_exe().unwrap());
    test.args(["--exact", "acquire::doubled_prefix::a_doubled_prefix_is_a_warning"]);
    let written = String::from_utf8(test.output().unwrap().stderr).unwrap();
    assert_eq!(
        written.matches("everlock: the name of a lock has a prefix").count(),
        1,
        "{written}"
    );
}

#[tokio::test]
async fn the_remedy_shares_the_lock() {
    let (servers, without_prefix) = real(3).await;
    let with_prefix = Redlock::builder().node_urls(servers.urls()).connect().await.unwrap();
    let _grant = without_prefix.acquire("Evermind:anonymous:x", once()).await.unwrap();
    assert_contended(&with_prefix.acquire("x", once()).await);
}
