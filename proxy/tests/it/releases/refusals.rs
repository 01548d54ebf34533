//! Hazard: a command uses or changes nodes of another format, or does not say what to do.

use everlock_testkit::{RedisCluster, ReservedPort};

use super::data_set::{MARKER, connect, contents, start};
use crate::identity::setup::{SECRET, SECRETS_ENV};
use crate::support::{cluster, run, words};

/// Asserts that each command but `cluster upgrade` fails with this remedy, as the library does.
async fn all_refuse(nodes: &RedisCluster, api_key: &str, remedy: &str) {
    let (urls, revoke) = (nodes.urls().join(","), format!("keys revoke {api_key}"));
    let commands = [
        "cluster init",
        "cluster status",
        "serve --listen 127.0.0.1:0 --auth keys",
        "acquire k",
        "lock k -- true",
        "status k",
        &revoke,
    ];
    for command in commands {
        let env = [("EVERLOCK_NODES", urls.as_str()), (SECRETS_ENV, SECRET)];
        let (status, output) = run(&words(command), &env).await;
        assert!(!status.success() && output.contains(remedy), "{command}: {output}");
    }
    let error = connect(&nodes.urls()).await.unwrap_err();
    assert!(error.to_string().contains(remedy), "{error}");
}

#[tokio::test]
async fn errors_about_an_old_format_name_the_upgrade() {
    for (name, format) in [("b389d16", 1), ("bc491ef", 2)] {
        let (nodes, facts) = start(name);
        let before: Vec<_> = nodes.servers().iter().map(contents).collect();
        all_refuse(
            &nodes,
            &facts.api_key,
            &format!("old format {format}: run `everlock cluster upgrade`"),
        )
        .await;
        assert_eq!(nodes.servers().iter().map(contents).collect::<Vec<_>>(), before);
    }
}

#[tokio::test]
async fn a_newer_format_is_refused_and_nothing_is_written() {
    const REMEDY: &str = "has format 6, and this version of everlock only knows formats up to 5";
    let (nodes, facts) = start("bc491ef");
    for server in nodes.servers() {
        server.command(&["FLUSHALL"]);
        server.command(&["SET", MARKER, "6 with other fields"]);
    }
    all_refuse(&nodes, &facts.api_key, REMEDY).await;
    let (status, output) = cluster("upgrade", &nodes.urls(), &[]).await;
    assert!(status.code() == Some(2) && output.contains(REMEDY), "{output}");
    for server in nodes.servers() {
        assert_eq!(server.keys(), [MARKER]);
        assert_eq!(server.get(MARKER).unwrap(), "6 with other fields");
    }
}

#[tokio::test]
async fn no_node_is_upgraded_without_a_quorum_or_beside_a_newer_format() {
    let (nodes, _) = start("b389d16");
    let refused = async |urls: &[String], problem: &str| {
        let before: Vec<_> = nodes.servers().iter().map(contents).collect();
        let (status, output) = cluster("upgrade", urls, &[]).await;
        assert!(status.code() == Some(2) && output.contains(problem), "{output}");
        assert_eq!(nodes.servers().iter().map(contents).collect::<Vec<_>>(), before);
    };
    refused(&nodes.urls()[..3], "its cluster has 5 nodes, but 3 are configured").await;
    let closed = [(); 3].map(|()| ReservedPort::take());
    let mut urls: Vec<_> = closed.iter().map(|port| format!("redis://{}", port.addr())).collect();
    urls.extend_from_slice(&nodes.urls()[..2]);
    refused(&urls, "a quorum is needed").await;
    nodes[0].command(&["SET", MARKER, "6 with other fields"]);
    refused(&nodes.urls(), "has format 6").await;
}
