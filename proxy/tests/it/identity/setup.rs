//! Proxies that require API keys, and the `keys` commands.

use std::path::PathBuf;

use everlock_testkit::{RedisCluster, TempDir, eventually};
use serde_json::{Value, json};

use crate::support::{Answer, Client, Proxy, SOON, init, run};

pub(crate) const SECRET: &str = "the signing secret of these tests";
pub(crate) const OTHER_SECRET: &str = "another one that nobody here knows";
pub(crate) const SECRETS_ENV: &str = "EVERLOCK_API_KEY_SECRETS";

/// Starts a proxy with these secrets. The nodes must be initialised.
pub(crate) async fn guarded(urls: &[String], secrets: &str, flags: &[&str]) -> Proxy {
    let nodes = urls.join(",");
    let fixed = ["serve", "--listen", "127.0.0.1:0", "--auth", "keys"];
    let args: Vec<_> = fixed.iter().chain(flags).copied().collect();
    let env = [("EVERLOCK_NODES", nodes.as_str()), (SECRETS_ENV, secrets)];
    Proxy::spawn(&args, &env).await
}

/// Starts `n` proxies with five new nodes.
pub(crate) async fn deployment(n: usize) -> (RedisCluster, Vec<Proxy>) {
    let nodes = RedisCluster::start(5);
    init(&nodes.urls()).await;
    let mut proxies = Vec::new();
    for _ in 0..n {
        proxies.push(guarded(&nodes.urls(), SECRET, &[]).await.ready().await);
    }
    (nodes, proxies)
}

/// The API key that `everlock keys issue` prints.
pub(crate) async fn issue(identity: &str, secret: &str) -> String {
    let args = ["keys", "issue", "--identity", identity];
    let (status, output) = run(&args, &[(SECRETS_ENV, secret)]).await;
    assert!(status.success(), "{output}");
    output.trim().to_owned()
}

/// Runs `everlock keys revoke`. Returns its exit code and output.
pub(crate) async fn revoke(urls: &[String], key: &str) -> (Option<i32>, String) {
    let nodes = urls.join(",");
    let env = [("EVERLOCK_NODES", nodes.as_str()), (SECRETS_ENV, SECRET)];
    let (status, output) = run(&["keys", "revoke", key], &env).await;
    (status.code(), output)
}

/// A client with an API key.
pub(crate) struct Holder {
    pub(crate) client: Client,
    pub(crate) authorization: String,
}

impl Holder {
    pub(crate) fn new(client: Client, key: &str) -> Self {
        let authorization = format!("Bearer {key}");
        Self { client, authorization }
    }

    pub(crate) async fn post(&self, path: &str, body: &Value) -> Answer {
        let headers = [("authorization", self.authorization.as_str())];
        self.client.send("POST", path, &headers, body.to_string()).await
    }

    /// Like [`Holder::post`], but returns `None` if the proxy is down.
    pub(crate) async fn try_post(&self, path: &str, body: &Value) -> Option<Answer> {
        let headers = [("authorization", self.authorization.as_str())];
        let body = body.to_string();
        self.client.try_send("POST", path, &headers, body).await
    }

    pub(crate) async fn try_acquire(&self, key: &str, uuid: &str) -> Answer {
        let body = json!({"key": key, "uuid": uuid, "retryAttempts": 0});
        self.post("/lock/acquire", &body).await
    }

    pub(crate) async fn extend(&self, key: &str, uuid: &str) -> Answer {
        let body = json!({"key": key, "uuid": uuid, "extendBy": 1000});
        self.post("/lock/extend", &body).await
    }

    pub(crate) async fn release(&self, key: &str, uuid: &str) -> Answer {
        let body = json!({"key": key, "uuid": uuid});
        self.post("/lock/release", &body).await
    }

    /// Whether the API key is accepted.
    pub(crate) async fn is_admitted(&self) -> bool {
        self.release("no such lock", "nobody").await.status == 404
    }

    /// Waits until the API key gets this error status.
    pub(crate) async fn until_refused(&self, status: u16) {
        let refused = eventually(SOON, || async { self.release("k", "u").await.status == status });
        assert!(refused.await, "{:?}", self.release("k", "u").await);
    }
}

/// A temporary file. It is deleted on drop.
pub(crate) struct Scratch {
    path: PathBuf,
    _folder: TempDir,
}

impl Scratch {
    pub(crate) fn with(text: &(impl AsRef<[u8]> + ?Sized), name: &str) -> Self {
        let folder = TempDir::new("file");
        let path = folder.path().join(name);
        std::fs::write(&path, text).unwrap();
        Self { path, _folder: folder }
    }

    pub(crate) fn path(&self) -> &str {
        self.path.to_str().unwrap()
    }
}
