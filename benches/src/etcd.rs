//! A client of etcd's mutex, through the server's own lock service and its JSON gateway.

use std::net::SocketAddr;
use std::sync::Arc;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Value, json};
use tokio::sync::Mutex;

use crate::Connection;

/// It has one connection, and one lease for all of its locks.
#[derive(Clone)]
pub struct Etcd {
    connection: Arc<Mutex<Connection>>,
    lease: Value,
}

impl Etcd {
    /// Connects to one member.
    pub async fn connect(addr: SocketAddr) -> Self {
        let mut connection = Connection::open(addr).await;
        let lease = connection.post("/v3/lease/grant", r#"{"TTL":3600}"#).await["ID"].take();
        Self { connection: Arc::new(Mutex::new(connection)), lease }
    }

    /// Waits for the lock, and returns the body of its release.
    pub(crate) async fn acquire(&self, key: &str) -> String {
        let body = json!({"name": STANDARD.encode(key), "lease": self.lease}).to_string();
        let response = self.connection.lock().await.post("/v3/lock/lock", &body).await;
        json!({"key": response["key"]}).to_string()
    }

    pub(crate) async fn release(&self, body: &str) {
        self.connection.lock().await.post("/v3/lock/unlock", body).await;
    }
}
