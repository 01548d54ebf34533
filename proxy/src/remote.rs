//! The commands' requests to a running proxy: their HTTP clients, and the errors in the responses.

pub(crate) mod endpoints;

use std::path::PathBuf;

use serde_json::Value;

use crate::http_client::{HttpClient, HttpError, HttpResponse};
use crate::settings;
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
