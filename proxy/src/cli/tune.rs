//! `everlock tune`: reads `/insights` of the admin listener, and changes no settings.

use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

use clap::Args;
use hyper::{Method, StatusCode};

use super::http::{client, with_token};
use super::output::{Failure, JsonArg, Result, is_json};
use crate::config::{self, ADMIN_TOKEN_ENV};
use crate::insights::BusyKey;
use crate::printable;

/// Time for the proxy's response.
const TIMEOUT: Duration = Duration::from_secs(10);

#[derive(Args)]
pub(super) struct TuneArgs {
    /// Admin listener of a running proxy
    #[arg(long, value_name = "URL", env = "EVERLOCK_ADMIN_URL")]
    #[arg(default_value = "http://127.0.0.1:9090")]
    url: String,
    /// File with the token of the admin listener. Can be given in EVERLOCK_ADMIN_TOKEN instead
    #[arg(long, value_name = "FILE", env = "EVERLOCK_ADMIN_TOKEN_FILE")]
    admin_token_file: Option<PathBuf>,
    #[command(flatten)]
    json: JsonArg,
}

impl TuneArgs {
    pub(super) async fn run(self) -> Result<ExitCode> {
        let (flag, file) = ("admin-token-file", self.admin_token_file.as_ref());
        let token = config::command_secret(flag, file, ADMIN_TOKEN_ENV)?;
        let token = token.map(|token| config::text::trim(&token).to_owned());
        let server = with_token(client("url", &self.url, None)?, token, "the admin token");
        let response = server.request(Method::GET, "/insights", None, TIMEOUT);
        let response = response.await?;
        let url = &server.url;
        if response.status == StatusCode::UNAUTHORIZED {
            let message = format!("{url} needs the admin token: --{flag} or {ADMIN_TOKEN_ENV}");
            return Err(Failure::new("unauthenticated", message));
        }
        let report = response.json();
        let keys: Vec<BusyKey> = serde_json::from_value(report["keys"].clone()).map_err(|_| {
            let status = response.status.as_u16();
            let question = "is it the admin listener (--admin-listen)?";
            let message = format!("unexpected response from {url}: status {status}; {question}");
            Failure::new("unexpected_response", message)
        })?;
        if is_json() {
            println!("{report}");
            return Ok(ExitCode::SUCCESS);
        }
        for busy in &keys {
            let key = printable::line(&busy.key);
            let (identity, samples) = (&busy.identity, &busy.samples);
            let (acquires, attempts) = (samples.acquires, samples.attempts);
            println!("{key} of {identity}: {acquires} acquires, {attempts} attempts");
            let Some(options) = busy.suggestion else {
                println!("  too few holds for a suggestion");
                continue;
            };
            let times = [options.lease_ms, options.retry_delay_ms];
            let [lease, delay] = times.map(|time| config::shown(Duration::from_millis(time)));
            println!("  suggested: lease {lease}, retry delay {delay}");
        }
        let count = keys.len();
        println!("The proxy has recorded {count} keys, and only its own requests.");
        Ok(ExitCode::SUCCESS)
    }
}
