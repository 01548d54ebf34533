//! The commands' requests to running proxies: their HTTP clients, the errors in the responses, and the choice of a
//! proxy.

use std::cell::Cell;
use std::path::PathBuf;
use std::time::Duration;

use hyper::{Method, StatusCode};
use serde_json::Value;

use crate::http_client::{HttpClient, HttpError, HttpResponse};
use crate::settings::{self, text};
use crate::terminal::output::{Failure, Result, print_stderr};

/// A lock may have 10,000 holders with notes, and a page of a list a thousand locks.
const MAX_RESPONSE_BYTES: usize = 64 << 20;

/// A client for the URL that was given with `flag`. TLS trusts the authorities in the PEM, or the public
/// ones.
pub(crate) fn client(flag: &str, url: &str, ca: Option<&[u8]>) -> Result<HttpClient> {
    let mut client = HttpClient::new(url, ca).map_err(|problem| format!("--{flag}: {problem}"))?;
    client.max_body = MAX_RESPONSE_BYTES;
    Ok(client)
}

/// Adds a token to all requests, and warns if that is not safe.
pub(crate) fn set_token(clients: &mut [HttpClient], token: Option<&str>, name: &str) {
    if token.is_some() {
        warn_about_plain(clients, name);
    }
    for client in clients {
        client.token = token.map(str::to_owned);
    }
}

/// Prints a warning if this secret would be sent to another machine without TLS.
pub(crate) fn warn_about_plain(clients: &[HttpClient], secret: &str) {
    if clients.iter().any(HttpClient::is_insecure) {
        print_stderr(&format!("warning: {secret} is sent without TLS"));
    }
}

impl From<HttpError> for Failure {
    fn from(error: HttpError) -> Self {
        Self::new(error.code, error)
    }
}

/// The error in a response of the API. `answer` is its body.
pub(crate) fn refusal(client: &HttpClient, response: &HttpResponse, answer: Value) -> Failure {
    let url = &client.url;
    match (answer["code"].as_str(), answer["message"].as_str()) {
        // The URL probably has a wrong path.
        (Some("not_found"), Some(message)) => {
            Failure::new("not_found", format!("{url}: {message}"))
        }
        (Some(_), Some(_)) => Failure(answer),
        _ => {
            let status = response.status.as_u16();
            let problem = "and not from the lock API to this request";
            let message = format!("unexpected response from {url}: status {status}, {problem}");
            Failure::new("unexpected_response", client.with_forward_proxy(message))
        }
    }
}

/// Reads the file that was given with this flag.
pub(crate) fn read_file(flag: &str, path: Option<&PathBuf>) -> Result<Option<Vec<u8>>, Failure> {
    let content = settings::read_file(&settings::text::read_file, path);
    Ok(content.map_err(|problem| format!("--{flag}: {problem}"))?)
}

/// The timeout of a health check.
pub(crate) const PROBE_WITHIN: Duration = Duration::from_secs(1);
/// A proxy that waits for a failed node needs about this long to respond.
const SHORTEST_TIMEOUT: Duration = Duration::from_millis(500);

/// One or more proxies, in the order in which the user has given them. A command uses one of them until that fails, and
/// then the next.
///
/// This type only chooses the proxy. Whether a request may be sent again is up to its caller.
pub(crate) struct Endpoints {
    all: Vec<HttpClient>,
    current: Cell<usize>,
}

impl Endpoints {
    /// The proxies in the values of `--base-url`, of which there is at least one.
    pub(crate) fn new(values: &[String], ca: Option<&[u8]>) -> Result<Self> {
        let urls: Vec<_> = values.iter().flat_map(|value| urls(value)).collect();
        let mut all = Vec::new();
        for (index, url) in urls.iter().enumerate() {
            // An error does not show the URL, which may have a password.
            let place = format!("base-url, URL {}", index + 1);
            if !urls[..index].contains(url) {
                all.push(client(if urls.len() == 1 { "base-url" } else { &place }, url, ca)?);
            }
        }
        Ok(Self { all, current: Cell::new(0) })
    }

    pub(crate) fn all(&self) -> &[HttpClient] {
        &self.all
    }

    pub(crate) fn all_mut(&mut self) -> &mut [HttpClient] {
        &mut self.all
    }

    /// The proxy for the next request.
    pub(crate) fn current(&self) -> &HttpClient {
        &self.all[self.current.get()]
    }

    /// Moves on from this proxy, unless the failure of another request has done so.
    pub(crate) fn avoid(&self, failed: &HttpClient) {
        if std::ptr::eq(failed, self.current()) {
            self.current.set((self.current.get() + 1) % self.all.len());
        }
    }

    /// The timeout of one request, so that a proxy that hangs leaves a part of `whole` to the others.
    pub(crate) fn share_of(&self, whole: Duration) -> Duration {
        let share = whole / u32::try_from(self.all.len()).unwrap_or(u32::MAX);
        share.max(SHORTEST_TIMEOUT.min(whole / 2))
    }

    /// The proxy for a request that must not be sent twice: the first one that is ready, or else the current one.
    pub(crate) async fn ready(&self) -> &HttpClient {
        if self.all.len() > 1 {
            for _ in &self.all {
                let proxy = self.current();
                let response = proxy.request(Method::GET, "/readyz", None, PROBE_WITHIN).await;
                if response.is_ok_and(|it| it.status == StatusCode::OK && it.json().is_object()) {
                    break;
                }
                self.avoid(proxy);
            }
        }
        self.current()
    }
}

/// Splits a list of URLs. A separator counts only before the next URL, since a path may have one.
fn urls(list: &str) -> Vec<&str> {
    let is_separator = |char: char| char == ',' || char == ';' || char.is_whitespace();
    let begins_url = |rest: &str| {
        let mut schemes = ["http://", "https://", "unix:"].into_iter();
        schemes.any(|it| rest.get(..it.len()).is_some_and(|start| start.eq_ignore_ascii_case(it)))
    };
    let list = text::trim(list).trim_matches(is_separator);
    let (mut urls, mut start) = (Vec::new(), 0);
    for (at, separator) in list.match_indices(is_separator) {
        let next = at + separator.len();
        if begins_url(&list[next..]) {
            urls.push(list[start..at].trim_end_matches(is_separator));
            start = next;
        }
    }
    urls.push(&list[start..]);
    urls
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn urls_have_the_usual_separators_and_paths_keep_theirs() {
        let all = ["http://a:1", "HTTPS://b/x,y", "unix:/run/my locks/a;b.sock", "http://[::1]:2"];
        for separator in [",", " ", ", ", ";", "\n", "\r\n", " ,\u{a0}"] {
            let list = format!("\u{feff}{separator}{}{separator}", all.join(separator));
            assert_eq!(urls(&list), all, "{separator:?}");
        }
        assert_eq!(urls(" , "), [""]);
    }

    #[test]
    fn two_failures_of_one_proxy_do_not_skip_the_next() {
        let values = ["http://a,http://b", "http://a", "http://c"].map(str::to_owned);
        let endpoints = Endpoints::new(&values, None).unwrap();
        let order = [(); 4].map(|()| {
            let proxy = endpoints.current();
            endpoints.avoid(proxy);
            endpoints.avoid(proxy);
            &*proxy.url
        });
        assert_eq!(order, ["http://a", "http://b", "http://c", "http://a"]);
    }
}
