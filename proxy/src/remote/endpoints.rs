//! The proxies of a command. It uses one of them until that fails, and then the next.
//!
//! This file only chooses the proxy. Whether a request may be sent again is up to its caller.

use std::cell::Cell;
use std::time::Duration;

use hyper::{Method, StatusCode};

use super::client;
use crate::http_client::HttpClient;
use crate::settings::text;
use crate::terminal::output::Result;

/// The timeout of a health check.
pub(crate) const PROBE_WITHIN: Duration = Duration::from_secs(1);
/// A proxy that waits for a failed node needs about this long to respond.
const SHORTEST_TIMEOUT: Duration = Duration::from_millis(500);

/// One or more proxies, in the order in which the user has given them.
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
