//! Reads and checks the headers of a request, also of those from web pages (CORS).
//!
//! hyper checks the length of the body. It refuses requests with contradictory lengths, and closes the
//! connection after a chunked body that also has a `Content-Length`.

use everlock::internal::{Entropy as _, SystemEntropy};
use everlock_http_api::Code;
use hyper::header::{self, HeaderName, HeaderValue};
use hyper::http::request::Parts;
use hyper::{HeaderMap, Method, StatusCode, Version};

use crate::problem::{Answer, Problem};
use crate::routes::Route;
use crate::settings::Limits;

pub(crate) const REQUEST_ID: HeaderName = HeaderName::from_static("x-request-id");
const MAX_REQUEST_ID: usize = 128;

/// Returns an error if the headers are too large, or if there is not exactly one host.
pub(super) fn check(parts: &Parts, limits: &Limits) -> Result<(), Problem> {
    let lines = parts.headers.iter();
    // Each line also has a colon, a space and two characters at its end.
    let sizes = lines.map(|(name, value)| name.as_str().len() + value.len() + 4);
    let path = parts.uri.path_and_query();
    let path = path.map_or(0, |path| path.as_str().len());
    let (most, most_lines) = (limits.max_header, limits.max_header_lines());
    if parts.headers.len() > most_lines || path + sizes.sum::<usize>() > most {
        let message = format!(
            "the request's header is too large: it takes up to {most_lines} lines and {most} bytes"
        );
        return Err(Problem::new(Code::HeadersTooLarge, message));
    }
    let hosts = parts.headers.get_all(header::HOST).iter().count();
    // HTTP/2 has a pseudo-header instead, and HTTP/1.0 does not require it.
    let least = usize::from(parts.version == Version::HTTP_11);
    if hosts < least || hosts > 1 {
        return Err(Problem::invalid("a request has one Host header"));
    }
    Ok(())
}

/// The id of a request, for the response and the log: the client's, or else a new one. The client's must be
/// visible ASCII, so that it can't forge a line of the log.
pub(crate) fn request_id(headers: &HeaderMap) -> HeaderValue {
    let is_valid = |id: &&HeaderValue| {
        (1..=MAX_REQUEST_ID).contains(&id.len()) && id.as_bytes().iter().all(u8::is_ascii_graphic)
    };
    let given = headers.get(REQUEST_ID).filter(is_valid);
    let new = || {
        let (high, low) = (SystemEntropy.bits(), SystemEntropy.bits());
        let id = format!("{high:016x}{low:016x}");
        HeaderValue::try_from(id).expect("hexadecimal digits are visible ASCII")
    };
    given.map_or_else(new, copy)
}

/// Copies a value. A clone would keep the whole buffer into which the request was read.
fn copy(value: &HeaderValue) -> HeaderValue {
    HeaderValue::from_bytes(value.as_bytes()).unwrap_or_else(|_| value.clone())
}

/// The token in `Authorization: Bearer`, if there is exactly one such header.
pub(crate) fn bearer(headers: &HeaderMap) -> Option<&str> {
    let mut given = headers.get_all(header::AUTHORIZATION).iter();
    let (only, None) = (given.next()?, given.next()) else {
        return None;
    };
    let (scheme, key) = only.to_str().ok()?.split_once(' ')?;
    let is_bearer = scheme.eq_ignore_ascii_case("bearer");
    is_bearer.then(|| key.trim_start_matches(' '))
}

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

#[cfg(test)]
mod tests {
    use super::*;

    fn of_text(text: &[u8]) -> HeaderValue {
        let mut headers = HeaderMap::new();
        headers.insert(REQUEST_ID, HeaderValue::from_bytes(text).unwrap());
        request_id(&headers)
    }

    #[test]
    fn a_valid_id_is_kept_and_any_other_replaced() {
        assert_eq!(of_text(b"abc-123"), "abc-123");
        let long = [b'x'; MAX_REQUEST_ID + 1];
        for invalid in [&b""[..], b"with space", b"t\tab", "\u{e4}".as_bytes(), &long] {
            let id = of_text(invalid);
            assert!(id.len() == 32 && id != invalid, "{invalid:?}");
        }
    }
}
