//! The HTTP client for Polar's API, and for commands that call a proxy.
//!
//! Invariant: a returned response is complete, within the size limit, and arrived before the timeout.
//! Redirects are not followed. No error contains a header or a body, since these may hold secrets.
//!
//! The variables `HTTPS_PROXY`, `HTTP_PROXY`, `ALL_PROXY` and `NO_PROXY` apply, except to loopback addresses.

use std::error::Error as StdError;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use everlock::internal::mistakes::{QUOTED_URL, certificate_remedy, has_quotes};
use everlock::internal::text::strict_pem;
use http_body_util::{BodyExt as _, Limited};
use hyper::body::Bytes;
use hyper::header::{ACCEPT, RETRY_AFTER};
use hyper::{HeaderMap, Method, StatusCode};
use reqwest::redirect::Policy;
use reqwest::{Body, Client, RequestBuilder, Url};
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject as _;
use rustls::{ClientConfig, RootCertStore};
use serde_json::Value;
use thiserror::Error;

/// The default limit for the body of a response.
const MAX_BODY: usize = 256 * 1024;

/// The TLS configuration of a client that trusts the authorities in this PEM, or the public ones.
pub(crate) fn client_tls(ca: Option<&[u8]>) -> Result<ClientConfig, String> {
    let mut roots = RootCertStore::empty();
    match ca {
        None => roots.extend(webpki_roots::TLS_SERVER_ROOTS.iter().cloned()),
        Some(pem) => {
            let authorities: Result<Vec<_>, _> =
                CertificateDer::pem_slice_iter(&strict_pem(pem)).collect();
            let authorities = authorities.unwrap_or_default();
            let found = authorities.len();
            if found == 0 || roots.add_parsable_certificates(authorities).0 != found {
                return Err("the authority is no certificate in PEM".to_owned());
            }
        }
    }
    #[allow(
        deprecated,
        reason = "`ring` lacks post-quantum algorithms, but builds for each target"
    )]
    let provider = Arc::new(rustls::crypto::ring::default_provider());
    let config = ClientConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .map_err(|error| error.to_string())?;
    Ok(config.with_root_certificates(roots).with_no_client_auth())
}

/// A complete response.
#[derive(Debug)]
pub(crate) struct HttpResponse {
    pub(crate) status: StatusCode,
    pub(crate) headers: HeaderMap,
    pub(crate) body: Bytes,
}

impl HttpResponse {
    /// The body. Null if it is not JSON.
    pub(crate) fn json(&self) -> Value {
        serde_json::from_slice(&self.body).unwrap_or_default()
    }

    /// The header `Retry-After`, if it has a number of seconds.
    pub(crate) fn retry_after(&self) -> Option<Duration> {
        let seconds = self.headers.get(RETRY_AFTER)?.to_str().ok()?;
        seconds.parse().ok().map(Duration::from_secs)
    }
}

/// No usable response arrived.
#[derive(Clone, Debug, Error)]
#[error("{message}")]
pub(crate) struct HttpError {
    /// `timeout`, `unavailable` or `unexpected_response`.
    pub(crate) code: &'static str,
    /// Whether no connection was made. Otherwise the server may have executed the request.
    pub(crate) is_unsent: bool,
    message: String,
}

/// A client for one base URL.
pub(crate) struct HttpClient {
    client: Client,
    /// The URL as it was given.
    pub(crate) url: String,
    /// The path of each request is appended to it.
    base: String,
    is_insecure: bool,
    /// Whether the server is on this machine, so that requests pass no forward proxy.
    is_local: bool,
    /// The token in the header `Authorization` of all requests.
    pub(crate) token: Option<String>,
    /// The limit for the body of a response.
    pub(crate) max_body: usize,
}

impl HttpClient {
    /// A client for the server at `base`: `http://host:port`, `https://host` or `unix:/path/to.sock`.
    /// A path can follow, as in `https://host/v1` or `unix:/path/to.sock:/v1`.
    /// TLS trusts the authorities in `ca`, or the public ones. The error does not repeat the URL.
    pub(crate) fn new(base: &str, ca: Option<&[u8]>) -> Result<Self, String> {
        let mut client = Client::builder()
            .tls_backend_preconfigured(client_tls(ca)?)
            .redirect(Policy::none())
            .user_agent(concat!("everlock/", env!("CARGO_PKG_VERSION")));
        let url = if let Some(socket) = base.strip_prefix("unix:") {
            let (path, below) = socket.split_once(":/").unwrap_or((socket, ""));
            if !path.starts_with('/') {
                let problem = "the path of a socket is absolute: write unix:/path/to.sock";
                return Err(problem.to_owned());
            }
            client = client.unix_socket(path);
            parse(&format!("http://localhost/{below}"))?
        } else {
            parse(base)?
        };
        let is_local = is_loopback(&url);
        if is_local {
            client = client.no_proxy();
        }
        Ok(Self {
            client: client.build().map_err(|error| error.to_string())?,
            url: base.to_owned(),
            base: url.as_str().trim_end_matches('/').to_owned(),
            is_insecure: url.scheme() == "http" && !is_local,
            is_local,
            token: None,
            max_body: MAX_BODY,
        })
    }

    /// Whether the URL has a path.
    pub(crate) fn has_path(&self) -> bool {
        self.base.matches('/').count() > 2
    }

    /// Whether requests leave this machine without TLS.
    pub(crate) const fn is_insecure(&self) -> bool {
        self.is_insecure
    }

    /// Adds a hint to the message of a failure that a forward proxy may have caused.
    pub(crate) fn with_forward_proxy(&self, message: String) -> String {
        let hint = "a forward proxy in HTTP_PROXY, HTTPS_PROXY or ALL_PROXY may be the cause; NO_PROXY avoids it";
        if self.is_local { message } else { format!("{message} ({hint})") }
    }

    /// Sends one request, without retries. If the future is dropped, the server may still execute the
    /// request.
    pub(crate) async fn request(
        &self,
        method: Method,
        path: &str,
        body: Option<&Value>,
        timeout: Duration,
    ) -> Result<HttpResponse, HttpError> {
        let request = self.client.request(method, format!("{}{path}", self.base));
        let mut request = request.header(ACCEPT, "application/json");
        if let Some(token) = &self.token {
            request = request.bearer_auth(token);
        }
        if let Some(body) = body {
            request = request.json(body);
        }
        let response = tokio::time::timeout(timeout, self.send(request)).await;
        response.unwrap_or_else(|_| Err(self.error("timeout", "no response in time")))
    }

    async fn send(&self, request: RequestBuilder) -> Result<HttpResponse, HttpError> {
        let response = request.send().await.map_err(|error| self.failure(&error.without_url()))?;
        let (status, headers) = (response.status(), response.headers().clone());
        let body = Limited::new(Body::from(response), self.max_body).collect().await;
        let body = body.map_err(|_| {
            self.error("unexpected_response", "the response is too large or incomplete")
        })?;
        Ok(HttpResponse { status, headers, body: body.to_bytes() })
    }

    fn failure(&self, error: &reqwest::Error) -> HttpError {
        let causes = std::iter::successors(Some(error as &dyn StdError), |&error| error.source());
        // The first cause is clear, such as "connection refused".
        let first = causes.last().map_or_default(ToString::to_string);
        let message = match certificate_remedy(&first) {
            Some(remedy) => format!("{} does not answer: {first}; {remedy}", self.url),
            None => self.error("unavailable", &first).message,
        };
        HttpError { code: "unavailable", is_unsent: error.is_connect(), message }
    }

    fn error(&self, code: &'static str, reason: &str) -> HttpError {
        let message = self.with_forward_proxy(format!("{} does not answer: {reason}", self.url));
        HttpError { code, is_unsent: false, message }
    }
}

fn parse(base: &str) -> Result<Url, String> {
    let url = Url::parse(base).ok().filter(|url| matches!(url.scheme(), "http" | "https"));
    if url.is_none() && has_quotes(base.trim()) {
        return Err(QUOTED_URL.to_owned());
    }
    if ["redis", "valkey"].iter().any(|it| base.trim().starts_with(it)) && base.contains("://") {
        return Err(
            "it is the URL of Redis, not of a proxy: give it as `--node`, or in EVERLOCK_NODES"
                .to_owned(),
        );
    }
    let url =
        url.ok_or("it is no URL: write http://host:port, https://host or unix:/path/to.sock")?;
    let has_user = !url.username().is_empty() || url.password().is_some();
    if has_user || url.query().is_some() || url.fragment().is_some() {
        return Err("the URL takes no user, password, query or fragment".to_owned());
    }
    Ok(url)
}

fn is_loopback(url: &Url) -> bool {
    let host = url.host_str().unwrap_or_default();
    let address: Result<IpAddr, _> = host.trim_matches(['[', ']']).parse();
    host == "localhost" || address.is_ok_and(|address| address.is_loopback())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_base_url_is_checked_and_an_error_does_not_repeat_it() {
        let base = |url| {
            let client = HttpClient::new(url, None);
            client.map(|client| (client.base.clone(), client.is_insecure()))
        };
        for (url, expected, plain) in [
            ("http://127.0.0.1:8080/", "http://127.0.0.1:8080", false),
            ("http://[::1]:8080", "http://[::1]:8080", false),
            ("http://locks.example.com", "http://locks.example.com", true),
            ("https://api.polar.sh/v1/", "https://api.polar.sh/v1", false),
            ("unix:/run/api.sock", "http://localhost", false),
            ("unix:/run/api.sock:/v1/", "http://localhost/v1", false),
        ] {
            assert_eq!(base(url), Ok((expected.to_owned(), plain)), "{url}");
        }
        for url in [
            "",
            "secret",
            "secret:1",
            "ftp://secret",
            "http://",
            "unix:secret",
            "https://secret@a",
            "https://user:secret@a",
            "https://a/?token=secret",
            "https://a/#secret",
        ] {
            let problem = base(url).unwrap_err();
            assert!(!problem.contains("secret"), "{url}: {problem}");
        }
    }
}
