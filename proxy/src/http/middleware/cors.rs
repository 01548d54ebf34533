//! Decides which web pages may use the API, and gives their responses the headers of CORS.

use std::net::IpAddr;

use everlock_http_api::Code;
use hyper::header::{self, HeaderName, HeaderValue};
use hyper::http::request::Parts;
use hyper::http::uri::Authority;
use hyper::{HeaderMap, Method, StatusCode};

use super::copy;
use crate::problem::{Answer, Problem};
use crate::routes::Route;

/// Allows all origins.
const ANY: &str = "*";
/// Response headers that pages can read in addition to those that browsers always allow.
const EXPOSED: &str = "retry-after, server-timing, x-request-id";
/// The seconds for which browsers may cache the response to a preflight request.
const MAX_AGE: &str = "7200";
/// How the origin of the page relates to that of the proxy. Only browsers send it.
pub(crate) const FETCH_SITE: HeaderName = HeaderName::from_static("sec-fetch-site");

/// The value of `Access-Control-Allow-Origin`, if the request is from an allowed origin.
pub(super) fn allowed(origins: &[String], request: &HeaderMap) -> Option<HeaderValue> {
    let origin = request.get(header::ORIGIN)?;
    if origins.iter().any(|allowed| allowed == ANY) {
        return Some(HeaderValue::from_static(ANY));
    }
    let is_listed = origins.iter().any(|allowed| origin == allowed.as_str());
    is_listed.then(|| copy(origin))
}

/// The response to a preflight request of an allowed page.
pub(super) fn preflight(origins: &[String], parts: &Parts, route: &Route) -> Option<Answer> {
    let request = &parts.headers;
    if parts.method != Method::OPTIONS || allowed(origins, request).is_none() {
        return None;
    }
    request.get(header::ACCESS_CONTROL_REQUEST_METHOD)?;
    let mut answer = Answer::empty(StatusCode::NO_CONTENT);
    let headers = &mut answer.headers;
    let methods = HeaderValue::try_from(route.allow()).expect("methods are visible ASCII");
    headers.insert(header::ACCESS_CONTROL_ALLOW_METHODS, methods);
    headers.insert(header::ACCESS_CONTROL_MAX_AGE, HeaderValue::from_static(MAX_AGE));
    // The proxy ignores unknown headers, so all are allowed.
    if let Some(wanted) = request.get(header::ACCESS_CONTROL_REQUEST_HEADERS) {
        headers.insert(header::ACCESS_CONTROL_ALLOW_HEADERS, wanted.clone());
    }
    Some(answer)
}

/// Lets the page that sent the request read the response, if its origin is [`allowed`].
pub(super) fn expose(origin: Option<HeaderValue>, response: &mut HeaderMap) {
    if let Some(origin) = origin {
        response.insert(header::ACCESS_CONTROL_ALLOW_ORIGIN, origin);
        let exposed = HeaderValue::from_static(EXPOSED);
        response.insert(header::ACCESS_CONTROL_EXPOSE_HEADERS, exposed);
    }
}

// These functions decide which web pages may change or list locks.
//
// Browsers send some requests without a preflight request, and only hide the response from the page. A page can
// also make the proxy its own origin, by letting its host name resolve to the proxy's address (DNS rebinding).
//
// Invariant: each route that shows or changes locks takes another method than GET. Browsers send `Origin` with
// those, and other clients don't, so these may reach the proxy by any host name.

/// Returns an error if the request is from a page that may not send it. `origins` are those of `--allow-origin`.
pub(super) fn check_origin(
    origins: &[String],
    has_keys: bool,
    parts: &Parts,
) -> Result<(), Problem> {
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
pub(super) fn is_own(origin: &HeaderValue, parts: &Parts) -> bool {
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
