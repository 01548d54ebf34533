//! A minimal HTTP client with keep-alive connections, so that the results show the servers.

use std::net::SocketAddr;
use std::time::Duration;

use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::Value;
use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::TcpStream;
use uuid::Uuid;

/// A keep-alive connection.
#[derive(Debug)]
pub struct Connection {
    stream: Box<BufReader<TcpStream>>,
    addr: SocketAddr,
    /// The `Authorization` header line, or an empty string.
    authorization: String,
    /// The last line of a response.
    line: String,
}

impl Connection {
    /// Connects.
    pub async fn open(addr: SocketAddr) -> Self {
        let stream = TcpStream::connect(addr).await.expect("a server listens");
        stream.set_nodelay(true).expect("TCP has the option");
        Self {
            stream: Box::new(BufReader::new(stream)),
            addr,
            authorization: String::new(),
            line: String::new(),
        }
    }

    /// Sends an API key with every request.
    #[must_use]
    pub fn with_key(mut self, key: Option<&str>) -> Self {
        self.authorization = key.map_or_default(|key| format!("Authorization: Bearer {key}\r\n"));
        self
    }

    /// Sends a request. Returns the JSON of the response.
    pub async fn post(&mut self, path: &str, body: &str) -> Value {
        self.try_post(path, body).await.unwrap_or_else(|response| panic!("{response}"))
    }

    /// The same, but a status other than 200 is an error. The server may close the connection after that.
    pub async fn try_post(&mut self, path: &str, body: &str) -> Result<Value, String> {
        self.exchange(path, body).await
    }

    /// Sends an acquire or a release. Returns whether it has succeeded.
    pub async fn succeeds(&mut self, path: &str, body: &str) -> bool {
        self.exchange(path, body).await.is_ok_and(|it: Outcome| it.acquired || it.released)
    }

    /// If the server has closed the connection, the request fails, and the next one gets a new connection.
    async fn exchange<T: DeserializeOwned>(&mut self, path: &str, body: &str) -> Result<T, String> {
        match self.try_exchange(path, body).await {
            Ok(response) => response,
            Err(error) => {
                self.stream = Self::open(self.addr).await.stream;
                Err(format!("no response: {error}"))
            }
        }
    }

    async fn try_exchange<T: DeserializeOwned>(
        &mut self,
        path: &str,
        body: &str,
    ) -> std::io::Result<Result<T, String>> {
        let (length, authorization) = (body.len(), &self.authorization);
        let request = format!(
            "POST {path} HTTP/1.1\r\nHost: bench\r\nContent-Type: application/json\r\n\
             {authorization}Content-Length: {length}\r\n\r\n{body}"
        );
        self.stream.get_mut().write_all(request.as_bytes()).await?;
        let status = self.line().await?;
        let (failure, mut length) = ((!status.contains(" 200 ")).then(|| status.to_owned()), 0);
        while let Some((name, value)) = self.line().await?.split_once(':') {
            if name.eq_ignore_ascii_case("content-length") {
                length = value.trim().parse().expect("a length");
            }
        }
        let mut body = vec![0; length];
        self.stream.read_exact(&mut body).await?;
        Ok(match failure {
            Some(status) => Err(format!("{status} {}", String::from_utf8_lossy(&body))),
            None => Ok(serde_json::from_slice(&body).expect("the body is JSON")),
        })
    }

    async fn line(&mut self) -> std::io::Result<&str> {
        self.line.clear();
        match self.stream.read_line(&mut self.line).await? {
            0 => Err(std::io::ErrorKind::UnexpectedEof.into()),
            _ => Ok(&self.line),
        }
    }
}

/// The fields of a response that are checked. The client shares the cores with the servers, so it skips the others.
#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Outcome {
    acquired: bool,
    released: bool,
    fencing_token: Option<u64>,
    step: String,
}

/// A lock that one owner acquires and releases through a proxy.
#[derive(Debug)]
pub struct ProxyLock {
    connection: Connection,
    /// The connection for releases, if that is another one.
    other: Option<Box<Connection>>,
    /// As JSON.
    key: String,
    retry_delay: u64,
    /// A new one for each acquisition.
    owner: Uuid,
    last_token: u64,
    step: String,
    is_fifo: bool,
}

impl ProxyLock {
    /// A lock with this key.
    pub fn new(connection: Connection, key: &str, retry_delay: Duration) -> Self {
        Self {
            connection,
            other: None,
            key: Value::from(key).to_string(),
            retry_delay: u64::try_from(retry_delay.as_millis()).expect("a short time"),
            owner: Uuid::new_v4(),
            last_token: 0,
            step: String::new(),
            is_fifo: false,
        }
    }

    /// Whether it waits in the lock's queue.
    #[must_use]
    pub fn in_turn(self, is_fifo: bool) -> Self {
        Self { is_fifo, ..self }
    }

    /// Sends the releases over another connection, if there is one.
    #[must_use]
    pub fn releasing_over(self, other: Option<Connection>) -> Self {
        Self { other: other.map(Box::new), ..self }
    }

    /// Acquires the lock. Returns the fencing token, if the server has tokens.
    pub async fn acquire(&mut self) -> Option<u64> {
        self.owner = Uuid::from_u128(self.owner.as_u128().wrapping_add(1));
        let fifo = if self.is_fifo { r#","fifo":true"# } else { "" };
        let Self { key, owner, retry_delay: delay, .. } = self;
        let acquire = format!(
            r#"{{"key":{key},"uuid":"{owner}","lease":10000,"wait":10000,"retryDelay":{delay},"retryJitter":{delay}{fifo}}}"#
        );
        let outcome = self.connection.exchange("/lock/acquire", &acquire).await;
        let outcome: Outcome = outcome.expect("the lock is acquired");
        assert!(outcome.acquired, "{outcome:?}");
        self.step = outcome.step;
        let token = outcome.fencing_token?;
        assert!(token > self.last_token, "tokens rise");
        self.last_token = token;
        Some(token)
    }

    /// Releases the lock.
    pub async fn release(&mut self) {
        let Self { key, owner, step, .. } = self;
        let release = format!(r#"{{"key":{key},"uuid":"{owner}","step":"{step}"}}"#);
        let connection = self.other.as_deref_mut().unwrap_or(&mut self.connection);
        let outcome = connection.exchange("/lock/release", &release).await;
        let outcome: Outcome = outcome.expect("the lock is released");
        assert!(outcome.released, "{outcome:?}");
    }
}
