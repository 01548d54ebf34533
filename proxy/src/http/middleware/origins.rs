//! Decides which web pages may change or list locks.
//!
//! Browsers send some requests without a preflight request, and only hide the response from the page. A page can
//! also make the proxy its own origin, by letting its host name resolve to the proxy's address (DNS rebinding).
//!
//! Invariant: each route that shows or changes locks takes another method than GET. Browsers send `Origin` with
//! those, and other clients don't, so these may reach the proxy by any host name.

use std::net::IpAddr;

use everlock_http_api::Code;
use hyper::Method;
use hyper::header::{self, HeaderValue};
use hyper::http::request::Parts;
use hyper::http::uri::Authority;

use super::headers::{FETCH_SITE, allowed};
use crate::problem::Problem;

/// Returns an error if the request is from a page that may not send it. `origins` are those of `--allow-origin`.
pub(super) fn check(origins: &[String], has_keys: bool, parts: &Parts) -> Result<(), Problem> {
    let reads = [Method::GET, Method::HEAD].contains(&parts.method);
    if reads || allowed(origins, &parts.headers).is_some() {
        return Ok(());
    }
    let site = parts.headers.get(FETCH_SITE).map(HeaderValue::as_bytes);
    let is_foreign = matches!(site, Some(b"cross-site" | b"same-site"));
    let origin = parts.headers.get(header::ORIGIN);
    // A page of another site has no API key.
    if !is_foreign && (has_keys || origin.is_none_or(|origin| is_own(origin, parts))) {
        return Ok(());
    }
    let message = "web pages of this origin may not call the API: an operator must add the origin \
                   to --allow-origin";
    Err(Problem::new(Code::Forbidden, message))
}

/// Whether the page is on the browser's machine, or at the address under which it reaches the proxy.
fn is_own(origin: &HeaderValue, parts: &Parts) -> bool {
    let page = origin.to_str().ok().and_then(|origin| origin.split_once("://"));
    let Some(page) = page.and_then(|(_, page)| page.parse::<Authority>().ok()) else {
        return false;
    };
    let Ok(address) = page.host().trim_matches(['[', ']']).parse::<IpAddr>() else {
        return page.host().eq_ignore_ascii_case("localhost");
    };
    let host = parts.headers.get(header::HOST).and_then(|it| it.as_bytes().try_into().ok());
    let host: Option<Authority> = host.or_else(|| parts.uri.authority().cloned());
    // A gateway may replace the host. Browsers send `Sec-Fetch-Site` only with HTTPS or to loopback.
    address.is_loopback()
        || host.is_some_and(|host| host.host() == page.host())
        || parts.headers.get(FETCH_SITE).is_some_and(|site| site == "same-origin")
}
