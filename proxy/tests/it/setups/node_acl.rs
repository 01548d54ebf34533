//! Hazard: the Redis user in docs/reference/redis.md has too few or too many permissions.
//!
//! The tests read the rules of the user from that document. The nodes use TLS.

use std::collections::BTreeSet;
use std::path::Path;

use everlock_testkit::{FakePolar, RedisCluster, RedisServer, Reply, TlsFiles, eventually};
use serde_json::{Value, json};

use crate::identity::licences::{LICENCE, delete, licence, licensed, made};
use crate::identity::setup::Holder;
use crate::support::{Proxy, SOON, cluster};

const DOCUMENT: &str = include_str!("../../../../docs/reference/redis.md");
const PASSWORD: &str = "s3cret";
/// Commands that the connection needs, besides those in scripts.
const CONNECTION: [&str; 9] = [
    "evalsha",
    "script|exists",
    "script|load",
    "info",
    "ping",
    "client|id",
    "client|kill",
    "subscribe",
    "unsubscribe",
];
/// Commands that the client tries, but doesn't need. They set the name of the client library, and
/// read whether every write is synced, and who is connected.
const OPTIONAL: [&str; 3] = ["client|setinfo", "config|get", "client|list"];

/// The rules of the user in the document.
fn rules() -> &'static str {
    let mut users = DOCUMENT.lines().filter_map(|line| line.strip_prefix("user everlock "));
    let (Some(user), None) = (users.next(), users.next()) else {
        panic!("the document has one user");
    };
    let rules = user.strip_prefix("on >PASSWORD ").expect("a password");
    assert!(rules.contains(" -@all ") && !rules.contains("+@"), "{rules}");
    rules
}

#[test]
fn the_user_has_exactly_the_needed_permissions() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).parent().unwrap();
    let mut needed: BTreeSet<_> = CONNECTION.map(str::to_owned).into();
    let mut texts =
        vec![std::fs::read_to_string(root.join("proxy/src/identity/usage/store.rs")).unwrap()];
    for folder in ["lib/src/node/redis/scripts", "proxy/src/identity/scripts"] {
        for file in std::fs::read_dir(root.join(folder)).unwrap() {
            texts.push(std::fs::read_to_string(file.unwrap().path()).unwrap());
        }
    }
    for text in &texts {
        for call in text.replace("try('", "call('").split("call('").skip(1) {
            let name = call.split('\'').next().unwrap();
            needed.insert(name.to_lowercase());
        }
    }
    // Only a Redis Cluster uses it, and Redis 6.2 refuses a rule for it.
    assert!(needed.remove("spublish") && DOCUMENT.contains("+spublish"));
    assert!(needed.remove("pubsub") && needed.insert("pubsub|numsub".to_owned()));
    assert!(needed.len() > CONNECTION.len() + 20, "{needed:?}");
    let permitted: BTreeSet<_> =
        rules().split(' ').filter_map(|rule| rule.strip_prefix('+').map(str::to_owned)).collect();
    assert_eq!(permitted, needed);
}

#[tokio::test]
async fn the_first_refusal_names_all_needed_commands() {
    let (_, commands) = rules().split_once("-@all ").unwrap();
    for lacking in ["-@all", "+@all -@scripting", "+@all -time", "+@all -set"] {
        let server = RedisServer::builder().acl_user("u", "p", &format!("~* {lacking}")).start();
        let (status, output) = cluster("init", &[server.url_as("u", "p")], &["--wait", "9s"]).await;
        assert!(!status.success() && output.contains(commands), "{lacking}: {output}");
    }
}

/// The commands that the server refused, except the optional ones.
fn refused(server: &RedisServer) -> Vec<String> {
    let entries = server.command_bytes(&[b"ACL", b"LOG"]).into_array();
    let entries = entries.into_iter().map(Reply::into_array);
    let field = |entry: &[Reply], name: &str| {
        let at = entry.iter().position(|part| part.to_string() == name);
        at.and_then(|at| entry.get(at + 1)).map(Reply::to_string)
    };
    entries
        .map(|entry| field(&entry, "object").unwrap_or_default())
        // Before Redis 7, the log has no subcommands.
        .filter(|object| !OPTIONAL.iter().any(|optional| optional.starts_with(object)))
        .collect()
}

fn nodes(files: &TlsFiles) -> RedisCluster {
    RedisCluster::start_with(3, |_, server| {
        server
            .tls(&files.certificate(), &files.key(), &files.ca())
            .config("tls-auth-clients", "yes")
            .config("user", "default off")
            .acl_user("everlock", PASSWORD, rules())
    })
}

#[tokio::test]
async fn the_proxy_works_with_the_documented_user() {
    let (files, polar) = (TlsFiles::make(), FakePolar::start([licence(LICENCE, None)]).await);
    let nodes = nodes(&files);
    let servers = nodes.servers().iter();
    let urls: Vec<_> = servers.map(|server| server.url_as("everlock", PASSWORD)).collect();
    let paths = [files.ca(), files.certificate(), files.key()];
    let [ca, certificate, key] = paths.each_ref().map(|path| path.to_str().unwrap());
    let node_tls = ["--node-ca", ca, "--node-cert", certificate, "--node-key", key];
    for command in ["init", "status"] {
        let (status, output) = cluster(command, &urls, &node_tls).await;
        assert!(status.success(), "{command}: {output}");
    }
    let proxy = licensed(&urls, &polar, &node_tls).await;
    let api_key = made(&proxy.client(), LICENCE).await;
    use_all(&proxy, &api_key).await;
    let reported = eventually(SOON, || async { !polar.events().is_empty() });
    assert!(reported.await, "usage is reported");
    assert_eq!(delete(&proxy.client(), LICENCE, &api_key).await.status, 204);
    for server in nodes.servers() {
        assert_eq!(refused(server), [""; 0]);
    }
}

/// Uses locks with and without `fifo`, and reads the usage.
async fn use_all(proxy: &Proxy, api_key: &str) {
    let holder = Holder::new(proxy.client(), api_key);
    let acquire = async |uuid: &str, more: Value| {
        let mut body = json!({"key": "k", "uuid": uuid, "retryDelay": 200, "retryAttempts": 100});
        let fields = body.as_object_mut().unwrap();
        fields.extend(more.as_object().unwrap().clone());
        holder.post("/lock/acquire", &body).await
    };
    for fifo in [false, true] {
        let first = acquire("first", json!({"fifo": fifo})).await;
        assert_eq!(first.status, 200, "{first:?}");
        let contended = holder.try_acquire("k", "third").await;
        assert_eq!(contended.status, 409, "{contended:?}");
        let (second, released) = tokio::join!(acquire("second", json!({"fifo": fifo})), async {
            tokio::time::sleep(std::time::Duration::from_millis(300)).await;
            assert_eq!(holder.extend("k", "first").await.status, 200);
            let waits = async || {
                holder.post("/lock/list", &json!({})).await.json["locks"][0]["waiters"] == 1
            };
            assert!(eventually(SOON, waits).await);
            assert_eq!(holder.post("/lock/revoke", &json!({"key": "k"})).await.status, 200);
            assert_eq!(holder.extend("k", "first").await.code(), "revoked");
            holder.release("k", "first").await
        });
        assert_eq!((second.status, released.status), (200, 200), "{second:?}");
        // This waiter gives up while it is in the queue.
        let more = json!({"fifo": fifo, "retryAttempts": 2});
        assert_eq!(acquire("third", more).await.status, 409);
        assert_eq!(holder.release("k", "second").await.status, 200);
    }
    let headers = [("authorization", holder.authorization.as_str())];
    let usage = proxy.client().send("GET", "/usage", &headers, "").await;
    assert_eq!(usage.status, 200, "{usage:?}");
}
