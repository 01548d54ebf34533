//! Reads request bodies: JSON objects, with limits on size and time.
//!
//! A body without a content type is read as JSON, since simple clients send none. Unknown fields are
//! ignored, so that newer clients can use older proxies. A known field that occurs twice is an error,
//! since parsers differ on which value counts.

use std::error::Error;
use std::time::Duration;

use everlock_http_api::Code;
use http_body_util::{BodyExt as _, LengthLimitError, Limited};
use hyper::body::{Body as _, Incoming};
use hyper::{HeaderMap, header};
use serde::de::DeserializeOwned;

use crate::problem::Problem;
use crate::settings::Limits;

/// Bytes of an unread body that are read and dropped after an error. Otherwise a client that is still
/// writing would see a reset connection instead of the response.
const MAX_DISCARDED: usize = 1024 * 1024;
const DISCARD_TIME: Duration = Duration::from_secs(1);
/// Errors of the JSON parser can contain field names of any length. A response contains this much.
const MAX_ERROR_BYTES: usize = 160;

/// Reads a request from its body. The error says why the body is not accepted.
pub(crate) async fn json<T: DeserializeOwned>(
    headers: &HeaderMap,
    body: &mut Incoming,
    limits: &Limits,
) -> Result<T, Problem> {
    parse(&bytes(headers, body, limits).await?)
}

/// Reads a body of the type JSON, without parsing it.
pub(crate) async fn bytes(
    headers: &HeaderMap,
    body: &mut Incoming,
    limits: &Limits,
) -> Result<Vec<u8>, Problem> {
    check_type(headers)?;
    read(body, limits).await
}

/// Removes the byte order mark, with which some editors begin a file.
pub(crate) fn without_mark(body: &[u8]) -> &[u8] {
    body.strip_prefix("\u{feff}".as_bytes()).unwrap_or(body)
}

/// Returns an error if the content type is not JSON.
fn check_type(headers: &HeaderMap) -> Result<(), Problem> {
    let mut types = headers.get_all(header::CONTENT_TYPE).iter();
    let is_json = |value: &header::HeaderValue| {
        let essence = value.to_str().ok().and_then(|text| text.split(';').next());
        essence.is_some_and(|text| text.trim().eq_ignore_ascii_case("application/json"))
    };
    match (types.next(), types.next()) {
        (None, _) => Ok(()),
        (Some(only), None) if is_json(only) => Ok(()),
        _ => {
            let message = "the content type must be application/json: set the header Content-Type; \
                           with curl, use --json instead of -d";
            Err(Problem::new(Code::UnsupportedMediaType, message))
        }
    }
}

async fn read(body: &mut Incoming, limits: &Limits) -> Result<Vec<u8>, Problem> {
    let too_large = || {
        let most = limits.max_body;
        let message = format!("the body is too large: it takes up to {most} bytes");
        Problem::new(Code::BodyTooLarge, message)
    };
    // A body whose declared length is too large is not read.
    if body.size_hint().lower() > u64::try_from(limits.max_body).unwrap_or(u64::MAX) {
        return Err(too_large());
    }
    // The data is copied, since each small chunk would keep its whole read buffer in memory.
    let whole = async {
        let mut whole = Vec::new();
        let mut body = Limited::new(body, limits.max_body);
        while let Some(frame) = body.frame().await {
            whole.extend_from_slice(frame?.data_ref().map_or(&[], |data| data));
        }
        Ok::<_, Box<dyn Error + Send + Sync>>(whole)
    };
    match tokio::time::timeout(limits.body_timeout, whole).await {
        Ok(Ok(whole)) => Ok(whole),
        Ok(Err(error)) if error.is::<LengthLimitError>() => Err(too_large()),
        Ok(Err(_)) => Err(Problem::invalid("the body ends too early")),
        Err(_) => {
            let seconds = limits.body_timeout.as_secs_f64();
            let message = format!("the body did not arrive within {seconds} s");
            Err(Problem::new(Code::RequestTimeout, message))
        }
    }
}

/// Parses a JSON object. Errors name the field.
pub(crate) fn parse<T: DeserializeOwned>(body: &[u8]) -> Result<T, Problem> {
    let body = without_mark(body);
    // Types with a derived `Deserialize` would also accept an array of their fields.
    if !body.trim_ascii_start().starts_with(b"{") {
        return Err(Problem::invalid("the body must be a JSON object"));
    }
    serde_json::from_slice(body).map_err(|error| {
        // The body is parsed again to find the field. Only invalid requests pay for this.
        let json = &mut serde_json::Deserializer::from_slice(body);
        let in_field = serde_path_to_error::deserialize::<_, T>(json).err();
        let mut why = in_field.map_or_else(|| error.to_string(), |error| error.to_string());
        // The parser quotes strings of the wrong type. They may be secrets, so they are removed.
        if let Some((before, rest)) = why.split_once(" \"")
            && let Some((_, after)) = rest.rsplit_once("\", expected")
        {
            why = format!("{before}, expected{after}");
        }
        why.truncate(why.floor_char_boundary(MAX_ERROR_BYTES));
        Problem::invalid(format!("the body can't be read: {why}"))
    })
}

/// Reads and drops the rest of a body, within limits. A client that sent `Expect: 100-continue` has not
/// sent the body, so there is nothing to read.
pub(crate) async fn discard(body: &mut Incoming, headers: &HeaderMap) {
    let expects = headers.get(header::EXPECT);
    let waits = expects.is_some_and(|value| value.as_bytes().eq_ignore_ascii_case(b"100-continue"));
    if waits || body.is_end_stream() {
        return;
    }
    // The response is sent in any case, so errors and the timeout are ignored.
    let reading = async {
        let mut rest = Limited::new(body, MAX_DISCARDED);
        while let Some(Ok(_)) = rest.frame().await {}
    };
    let _ = tokio::time::timeout(DISCARD_TIME, reading).await;
}
