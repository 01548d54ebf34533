//! Decides which requests the admin listener serves.
//!
//! With a token, every request except health checks and files must contain it. Without a token, the
//! listener is on loopback or in a trusted network. Pages of other sites in the operator's browser could
//! then send requests to it, under a host name that resolves to this address (DNS rebinding). So on
//! loopback the host must be `localhost` or an IP address. On other addresses, such as that of a container
//! whose port is published on loopback, that applies only to browsers, since scrapers use any name.
//! `--admin-host` adds names, and applies the check to all clients on any address.

use std::net::{IpAddr, SocketAddr};

use everlock_http_api::Code;
use hyper::HeaderMap;
use hyper::header::{self, HeaderName};
use hyper::http::uri::Authority;
use subtle::ConstantTimeEq as _;

use crate::http::middleware::{FETCH_SITE, bearer};
use crate::problem::Problem;

/// Forms and links can't send this header, and scripts of other sites need a preflight request for it.
const CONSOLE: HeaderName = HeaderName::from_static("x-everlock-console");

pub(super) struct Access {
    pub(super) listen: SocketAddr,
    pub(super) token: Option<String>,
    /// The names of `--admin-host`.
    pub(super) hosts: Vec<String>,
}

impl Access {
    pub(super) fn check_token(&self, headers: &HeaderMap) -> Result<(), Problem> {
        let Some(token) = &self.token else {
            return Ok(());
        };
        let given = bearer(headers).unwrap_or_default();
        if bool::from(given.as_bytes().ct_eq(token.as_bytes())) {
            return Ok(());
        }
        let message = "the admin token is needed: Authorization: Bearer <token>";
        Err(Problem::new(Code::Unauthenticated, message))
    }

    pub(super) fn check_host(&self, headers: &HeaderMap) -> Result<(), Problem> {
        let mut hosts = headers.get_all(header::HOST).iter();
        let (host, more) = (hosts.next(), hosts.next());
        let host = host.and_then(|host| host.to_str().ok()).unwrap_or_default();
        if more.is_some() {
            return Err(Problem::invalid("a request has one Host header"));
        }
        let local = self.listen.ip().to_canonical().is_loopback();
        let allows_any =
            self.hosts.is_empty() && (self.token.is_some() || !local && !is_of_browser(headers));
        if allows_any || is_local_or_address(host) || self.is_listed(host) {
            return Ok(());
        }
        let message = "the admin listener answers for localhost and addresses only: add other host \
                       names with --admin-host";
        Err(Problem::invalid(message))
    }

    fn is_listed(&self, host: &str) -> bool {
        let Ok(authority) = host.parse::<Authority>() else { return false };
        self.hosts.iter().any(|name| name.eq_ignore_ascii_case(authority.host()))
    }

    /// Returns an error if a page of another site may have sent the request.
    pub(super) fn check_same_origin(&self, headers: &HeaderMap) -> Result<(), Problem> {
        let text = |name| headers.get(name).map(|value| value.to_str().unwrap_or("?"));
        if text(CONSOLE) != Some("1") {
            return Err(Problem::new(
                Code::Forbidden,
                format!("the header {CONSOLE}: 1 is needed"),
            ));
        }
        let host = text(header::HOST).unwrap_or_default();
        let is_own = |origin: &str| origin.split_once("://").is_some_and(|(_, own)| own == host);
        let is_same_origin = text(FETCH_SITE).is_none_or(|site| site == "same-origin")
            && text(header::ORIGIN).is_none_or(is_own);
        let is_trusted = self.token.is_some() || is_local_or_address(host) || self.is_listed(host);
        if is_same_origin && is_trusted {
            return Ok(());
        }
        let message = "pages of other sites may not send this request. Without an admin token, \
                       the host must be localhost, an address or a name in --admin-host";
        Err(Problem::new(Code::Forbidden, message))
    }
}

/// Whether a browser may have sent the request. A page can change `Accept-Language`, but can't remove it, and can't
/// set the other two. Node.js also sends a language, but with `Sec-Fetch-Mode` alone, which no browser does.
fn is_of_browser(headers: &HeaderMap) -> bool {
    headers.contains_key(FETCH_SITE)
        || headers.contains_key(header::ACCEPT_LANGUAGE) && !headers.contains_key("sec-fetch-mode")
}

/// Whether the host of a request is an address, `localhost` or empty.
fn is_local_or_address(host: &str) -> bool {
    let Ok(authority) = host.parse::<Authority>() else {
        return host.is_empty();
    };
    let name = authority.host().trim_matches(['[', ']']);
    name.eq_ignore_ascii_case("localhost") || name.parse::<IpAddr>().is_ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn host_names_of_other_sites_are_recognised() {
        for ours in
            ["", "localhost", "LocalHost:9090", "127.0.0.1:1", "10.0.0.1", "[::1]:9", "[::1]"]
        {
            assert!(is_local_or_address(ours), "{ours}");
        }
        for other in [
            "evil.example",
            "evil.example:9090",
            "localhost.evil.example",
            "127.0.0.1.evil.example:1",
            "[evil]",
            "127.0.0.1:80:x",
        ] {
            assert!(!is_local_or_address(other), "{other}");
        }
    }
}
