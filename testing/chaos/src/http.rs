//! An HTTP client for the lock API.

use everlock_testkit::HaProxy;
use http_body_util::{BodyExt as _, Full};
use hyper::Request;
use hyper::body::Bytes;
use hyper_util::client::legacy;
use hyper_util::client::legacy::connect::HttpConnector;
use hyper_util::rt::TokioExecutor;
use serde_json::Value;

pub(crate) struct Client(legacy::Client<HttpConnector, Full<Bytes>>);

#[derive(Debug)]
pub(crate) struct Response {
    pub(crate) status: u16,
    pub(crate) body: Value,
    /// The milliseconds in the header `Server-Timing`, or 0.
    pub(crate) dur: u64,
    /// The proxy that the load balancer chose.
    pub(crate) proxy: Option<usize>,
}

impl Client {
    pub(crate) fn new() -> Self {
        let mut connector = HttpConnector::new();
        connector.set_nodelay(true);
        Self(legacy::Client::builder(TokioExecutor::new()).build(connector))
    }

    /// `None` if there was no response. Dropping the future closes its connection.
    pub(crate) async fn post(&self, address: &str, path: &str, body: &Value) -> Option<Response> {
        let request = Request::post(format!("http://{address}{path}"))
            .body(Full::new(body.to_string().into()))
            .unwrap();
        let response = self.0.request(request).await.ok()?;
        let status = response.status().as_u16();
        let header = |name| response.headers().get(name)?.to_str().ok();
        let dur = header("server-timing").and_then(|text| text.split_once("dur=")?.1.parse().ok());
        let proxy = header(HaProxy::PROXY_HEADER).and_then(|text| text.parse().ok());
        let body = response.into_body().collect().await.ok()?.to_bytes();
        Some(Response {
            status,
            body: serde_json::from_slice(&body).ok()?,
            dur: dur.unwrap_or(0),
            proxy,
        })
    }
}
