//! `everlock health`: sends one request, for health checks in container images without a shell.
//!
//! It exits with 0 only after a response with status 200.

use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

use clap::Args;
use hyper::{Method, StatusCode};

use crate::remote::{client, read_file};
use crate::settings::is_blank;
use crate::terminal::output::{Failure, Result, print_stderr};

/// Service managers usually give a health check three seconds.
const CHECK_TIMEOUT: Duration = Duration::from_secs(2);
const DEFAULT_URL: &str = "http://127.0.0.1:8080/healthz";

#[derive(Args)]
pub(super) struct HealthArgs {
    /// URL to check. The default path is /healthz; use /readyz to check whether locks can be acquired. For a
    /// Unix socket: unix:/path/to.sock or unix:/path/to.sock:/readyz. EVERLOCK_ENDPOINT is not used, since it
    /// may be the address of a load balancer [default: http://127.0.0.1:8080/healthz]
    #[arg(long, value_name = "URL", env = "EVERLOCK_HEALTH_URL")]
    url: Option<String>,
    /// Trust these authorities (PEM) for an https:// URL, instead of the public ones
    #[arg(long, value_name = "FILE", env = "EVERLOCK_HEALTH_CA")]
    ca: Option<PathBuf>,
}

impl HealthArgs {
    pub(super) async fn run(self) -> Result<ExitCode> {
        let has_endpoint = std::env::var_os("EVERLOCK_ENDPOINT").is_some_and(|url| !is_blank(&url));
        if self.url.is_none() && has_endpoint {
            print_stderr(&format!(
                "warning: checking {DEFAULT_URL}, not EVERLOCK_ENDPOINT: use --url to check another \
                 proxy"
            ));
        }
        let url = self.url.unwrap_or_else(|| DEFAULT_URL.to_owned());
        if self.ca.is_some() && !url.starts_with("https://") {
            let problem = "--ca has an effect only with an https:// URL";
            return Err(problem.to_owned().into());
        }
        let ca = read_file("ca", self.ca.as_ref())?;
        // A base URL has no query, but the URL of a check may have one.
        let (url, query) = url.split_at(url.find('?').unwrap_or(url.len()));
        let server = client("url", url, ca.as_deref())?;
        let path = format!("{}{query}", if server.has_path() { "" } else { "/healthz" });
        let checking = server.request(Method::GET, &path, None, CHECK_TIMEOUT);
        let response = checking.await?;
        if response.status == StatusCode::OK {
            return Ok(ExitCode::SUCCESS);
        }
        let (status, body) = (response.status, String::from_utf8_lossy(&response.body));
        let message = format!("{url} answers with status {status}: {body}");
        let is_of_everlock = response.json().is_object();
        let message = if is_of_everlock { message } else { server.with_forward_proxy(message) };
        Err(Failure::new("unavailable", message))
    }
}
