//! The servers that are compared through HTTP.

use std::collections::HashMap;
use std::convert::Infallible;
use std::net::SocketAddr;
use std::process::Command;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use everlock_benches::{LEASE, Server, runtime};
use everlock_testkit::{RedisCluster, ReservedPort, TempDir};
use http_body_util::{BodyExt as _, Full};
use hyper::body::{Bytes, Incoming};
use hyper::service::service_fn;
use hyper::{Request, Response};
use hyper_util::rt::TokioIo;
use serde_json::{Value, json};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};

use crate::etcd::{self, Folder};

pub(crate) const AUDITED: &str = "everlock serve, audit log";
const SERVER: &str = "EVERLOCK_BENCH_SERVER";

/// The API of a server.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Dialect {
    Evermind,
    Etcd,
}

/// A server that is compared.
pub(crate) struct Peer {
    pub(crate) server: Server,
    /// The server that gets the releases, if that is another one.
    pub(crate) other: Option<Server>,
    pub(crate) dialect: Dialect,
    /// The API key that the server requires.
    pub(crate) key: Option<String>,
    /// Removed after the server has ended.
    _data: Option<Folder>,
    _log: Option<TempDir>,
}

/// Starts all servers that are installed, with these nodes.
pub(crate) async fn all(nodes: &RedisCluster) -> Vec<(&'static str, Peer)> {
    let peer = |server, key| Peer {
        server,
        other: None,
        dialect: Dialect::Evermind,
        key,
        _data: None,
        _log: None,
    };
    let plain = Server::everlock(nodes, &[], &[]).await;
    let two_threads = Server::everlock(nodes, &["--threads", "2"], &[]).await;
    let (first, other) =
        (Server::everlock(nodes, &[], &[]).await, Server::everlock(nodes, &[], &[]).await);
    let (with_keys, key) = everlock_with_keys(nodes).await;
    let folder = TempDir::new("audit");
    let log = folder.path().join("audit.log").display().to_string();
    let audited = Server::everlock(nodes, &["--audit-log", &log], &[]).await;
    let mut all = vec![
        ("everlock serve", peer(plain, None)),
        ("everlock serve, two threads", peer(two_threads, None)),
        ("everlock serve, two proxies", Peer { other: Some(other), ..peer(first, None) }),
        ("everlock serve, keys, metrics", peer(with_keys, Some(key))),
        (AUDITED, Peer { _log: Some(folder), ..peer(audited, None) }),
        ("rslock behind hyper", peer(own(Some(nodes.urls())).await, None)),
        ("hyper alone", peer(own(None).await, None)),
    ];
    if etcd::is_installed() {
        let (data, mut members) = etcd::start(1).await;
        let server = members.remove(0);
        all.push((
            "etcd",
            Peer { dialect: Dialect::Etcd, _data: Some(data), ..peer(server, None) },
        ));
    }
    all
}

/// Starts a proxy that requires API keys, and reads its metrics each second. Returns it with a key.
async fn everlock_with_keys(nodes: &RedisCluster) -> (Server, String) {
    let secret = "0123456789abcdef".repeat(4);
    let variables = [("EVERLOCK_API_KEY_SECRETS", secret.as_str())];
    let issued = Server::everlock_command()
        .args(["keys", "issue", "--identity", "bench"])
        .envs(variables)
        .output()
        .expect("the proxy's program can be started");
    let key = String::from_utf8_lossy(&issued.stdout).trim().to_owned();
    let admin = ReservedPort::take().addr();
    let options = ["--auth", "keys", "--admin-listen", &admin.to_string()];
    let server = Server::everlock(nodes, &options, &variables).await;
    tokio::spawn(async move {
        // The listener accepts only its own address as the host.
        let get = format!("GET /metrics HTTP/1.1\r\nHost: {admin}\r\nConnection: close\r\n\r\n");
        // Until the server ends.
        while let Ok(mut stream) = TcpStream::connect(admin).await {
            let mut response = Vec::new();
            let asked = stream.write_all(get.as_bytes()).await;
            if asked.is_ok() && stream.read_to_end(&mut response).await.is_ok() {
                assert!(response.starts_with(b"HTTP/1.1 200"), "metrics are sent");
            }
            tokio::time::sleep(Duration::from_secs(1)).await;
        }
    });
    (server, key)
}

/// Starts this program again, as a server that uses rslock with these nodes, or no locks.
pub(crate) async fn own(urls: Option<Vec<String>>) -> Server {
    let addr = ReservedPort::take().addr();
    let program = std::env::current_exe().expect("this program has a path");
    let order = serde_json::to_string(&(addr, urls)).expect("settings are JSON");
    Server::start(addr, Command::new(program).env(SERVER, order)).await
}

/// Runs the server if this process was started as one, until it is killed. Otherwise returns `false`.
pub(crate) fn serve_if_asked() -> bool {
    let Ok(order) = std::env::var(SERVER) else {
        return false;
    };
    let (addr, urls): (SocketAddr, Option<Vec<String>>) =
        serde_json::from_str(&order).expect("valid settings");
    runtime(1).block_on(serve(addr, urls.map(rslock::LockManager::new)));
    true
}

/// The locks that are held, by their keys.
type Held = Arc<Mutex<HashMap<String, rslock::Lock>>>;

async fn serve(addr: SocketAddr, rslock: Option<rslock::LockManager>) {
    let listener = TcpListener::bind(addr).await.expect("the port is free");
    let held = Held::default();
    while let Ok((stream, _)) = listener.accept().await {
        let _ = stream.set_nodelay(true);
        let (rslock, held) = (rslock.clone(), Arc::clone(&held));
        tokio::spawn(async move {
            let service = service_fn(move |request| {
                let (rslock, held) = (rslock.clone(), Arc::clone(&held));
                async move { Ok::<_, Infallible>(respond(request, rslock, held).await) }
            });
            let connection = hyper::server::conn::http1::Builder::new();
            let _ = connection.serve_connection(TokioIo::new(stream), service).await;
        });
    }
}

async fn respond(
    request: Request<Incoming>,
    rslock: Option<rslock::LockManager>,
    held: Held,
) -> Response<Full<Bytes>> {
    let acquires = request.uri().path() == "/lock/acquire";
    let body = request.into_body().collect().await;
    let body = body.map(http_body_util::Collected::to_bytes);
    let body: Value = serde_json::from_slice(&body.unwrap_or_default()).unwrap_or_default();
    let key = body["key"].as_str().unwrap_or_default().to_owned();
    let held = || held.lock().unwrap_or_else(PoisonError::into_inner);
    let done = match rslock {
        None => true,
        Some(rslock) if acquires => match rslock.acquire_no_guard(key.as_bytes(), LEASE).await {
            Ok(lock) => {
                held().insert(key, lock);
                true
            }
            Err(_) => false,
        },
        Some(rslock) => {
            let lock = held().remove(&key);
            if let Some(lock) = &lock {
                rslock.unlock(lock).await;
            }
            lock.is_some()
        }
    };
    let body = if acquires {
        json!({"acquired": done, "lockAcquisitionAttempts": 1, "message": null})
    } else {
        json!({"released": done, "message": null})
    };
    Response::new(Full::new(body.to_string().into()))
}
