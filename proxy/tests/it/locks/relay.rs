//! Forwards the requests of a command to a proxy. It records them, and delays or loses some responses.

use std::convert::Infallible;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use http_body_util::{BodyExt as _, Full};
use hyper::body::{Bytes, Incoming};
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper::{Request, Response};
use hyper_util::rt::TokioIo;
use serde_json::Value;
use tokio::net::TcpListener;

use crate::support::Client;

/// What happens to the response of the proxy.
#[derive(Clone, Copy)]
pub(super) enum Fate {
    Passed,
    /// A load balancer sends an error page instead.
    Replaced,
    /// The client gets no response.
    Withheld,
    Delayed(Duration),
}

/// A request that the proxy has answered.
#[derive(Clone, Debug)]
pub(super) struct Exchange {
    pub(super) operation: String,
    pub(super) request: Value,
    pub(super) response: Value,
}

pub(super) struct Relay {
    pub(super) url: String,
    exchanges: Arc<Mutex<Vec<Exchange>>>,
}

impl Relay {
    pub(super) async fn start(
        proxy: SocketAddr,
        fate: impl Fn(&Exchange) -> Fate + Send + Sync + 'static,
    ) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("http://{}", listener.local_addr().unwrap());
        let exchanges = Arc::new(Mutex::new(Vec::new()));
        let shared = Arc::new((Client::new(proxy), fate, Arc::clone(&exchanges)));
        let handle = move |request: Request<Incoming>| {
            let shared = Arc::clone(&shared);
            async move {
                let (client, fate, exchanges) = &*shared;
                let path = request.uri().path().to_owned();
                let Some(operation) = path.strip_prefix("/lock/").map(str::to_owned) else {
                    let answer = client.get(&path).await;
                    return Ok(respond(answer.status, answer.text));
                };
                let sent = request.into_body().collect().await.unwrap().to_bytes();
                let request: Value = serde_json::from_slice(&sent).unwrap();
                let answer = client.post(&path, request.to_string()).await;
                let exchange = Exchange { operation, request, response: answer.json };
                exchanges.lock().unwrap().push(exchange.clone());
                Ok::<_, Infallible>(match fate(&exchange) {
                    Fate::Passed => respond(answer.status, exchange.response.to_string()),
                    Fate::Delayed(time) => {
                        tokio::time::sleep(time).await;
                        respond(answer.status, exchange.response.to_string())
                    }
                    Fate::Replaced => respond(502, String::new()),
                    Fate::Withheld => std::future::pending().await,
                })
            }
        };
        tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                let service = service_fn(handle.clone());
                tokio::spawn(http1::Builder::new().serve_connection(TokioIo::new(stream), service));
            }
        });
        Self { url, exchanges }
    }

    /// The exchanges so far with this operation.
    pub(super) fn seen(&self, operation: &str) -> Vec<Exchange> {
        let exchanges = self.exchanges.lock().unwrap();
        exchanges.iter().filter(|exchange| exchange.operation == operation).cloned().collect()
    }
}

fn respond(status: u16, body: String) -> Response<Full<Bytes>> {
    Response::builder().status(status).body(Full::new(body.into())).unwrap()
}
