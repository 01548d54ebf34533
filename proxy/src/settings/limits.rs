//! The limits on clients and their connections. Each proxy applies them separately.

use std::time::Duration;

use clap::Args;
use everlock::internal::{LONGEST_MAX_LEASE, MIN_LEASE};

use super::parse::{Parser, duration, number, origin, size};

/// The highest `--max-wait`.
const MAX_MAX_WAIT: Duration = Duration::from_hours(24);
/// The longest timeout of a connection, and the longest shutdown.
const MAX_TIMEOUT: Duration = Duration::from_mins(10);
const MAX_COUNT: usize = 1_000_000;
/// RFC 9110 recommends that servers accept at least this much.
const MIN_MAX_HEADER: usize = 8 * 1024;
const MAX_SIZE: usize = 1024 * 1024;
/// The lowest limit on what an identity stores.
pub(crate) const MIN_MAX_STORED: usize = 64 << 10;

/// The limits on requests and connections, of one client or of all together.
#[derive(Args, Clone, Debug)]
pub struct Limits {
    /// Longest lease that clients can request, if shorter than the maximum of the cluster
    #[arg(long, value_name = "TIME", value_parser = duration(MIN_LEASE, LONGEST_MAX_LEASE))]
    pub max_lease: Option<Duration>,
    // The default is the default maximum lease of a cluster, and longer than most balancers wait.
    /// Longest time that an acquire may wait for a lock
    #[arg(long, value_name = "TIME", default_value = "300s")]
    #[arg(value_parser = duration(Duration::ZERO, MAX_MAX_WAIT))]
    pub max_wait: Duration,
    /// Let web pages of this origin call the API: `https://app.example.com`, or * for all.
    /// Without API keys, a page at the proxy's own host name needs it, too. May be given several times
    #[arg(long, value_name = "ORIGIN", value_parser = origin)]
    pub allow_origin: Vec<String>,
    // The default leaves room for holders while `--max-waiters` connections wait.
    /// Most connections open at once. Requests on further ones get status 429, except extensions,
    /// releases, /healthz and /readyz
    #[arg(long, value_name = "N", default_value = "12000", value_parser = number(1, MAX_COUNT))]
    pub max_connections: usize,
    /// Most acquires in progress at once. Further ones get status 429
    #[arg(long, value_name = "N", default_value = "10000", value_parser = number(1, MAX_COUNT))]
    pub max_waiters: usize,
    /// Most requests per second of one identity to this proxy. Further ones get status 429, unless
    /// they extend or release a lock that is held
    #[arg(long, value_name = "N", value_parser = number(1, 1_000_000_u32))]
    pub identity_rate: Option<u32>,
    /// Most acquires of one identity in progress at once on this proxy. Further ones get status 429
    #[arg(long, value_name = "N", value_parser = number(1, MAX_COUNT))]
    pub identity_max_waiters: Option<usize>,
    // nginx forwards headers of up to this size by default.
    /// Largest header of a request. It may have one line per 128 bytes: 256 lines by default
    #[arg(long, value_name = "SIZE", default_value = "32KiB")]
    #[arg(value_parser = size(MIN_MAX_HEADER, MAX_SIZE))]
    pub max_header: usize,
    // The default has room for a key of 512 bytes with each byte escaped.
    /// Largest body of a request
    #[arg(long, value_name = "SIZE", default_value = "16KiB", value_parser = size(1024, MAX_SIZE))]
    pub max_body: usize,
    // The default is longer than that of balancers, so that they don't send requests on connections
    // that are being closed.
    /// How long a connection is kept open without a complete request header
    #[arg(long, value_name = "TIME", default_value = "75s", value_parser = timeout())]
    pub idle_timeout: Duration,
    /// How long the body of a request may take to arrive
    #[arg(long, value_name = "TIME", default_value = "5s", value_parser = timeout())]
    pub body_timeout: Duration,
    // Only load balancers that check /readyz need this, and it makes every restart longer.
    /// How long to continue to serve after SIGTERM while /readyz returns 503, so that balancers can react
    #[arg(long, value_name = "TIME", default_value = "0s")]
    #[arg(value_parser = duration(Duration::ZERO, MAX_TIMEOUT))]
    pub drain_delay: Duration,
    // Container engines send SIGKILL ten seconds after SIGTERM.
    /// How long requests in progress may take to end after SIGTERM
    #[arg(long, value_name = "TIME", default_value = "8s", value_parser = timeout())]
    pub drain_timeout: Duration,
}

pub(super) fn timeout() -> impl Parser<Duration> {
    duration(Duration::from_millis(100), MAX_TIMEOUT)
}

/// A value of `--identity-max-stored`.
#[derive(Clone, Copy, Debug)]
pub(crate) enum MaxStored {
    Bytes(usize),
    Unlimited,
}

pub(super) fn max_stored(text: &str) -> Result<MaxStored, String> {
    if text.trim().eq_ignore_ascii_case("none") {
        return Ok(MaxStored::Unlimited);
    }
    let bytes = size(MIN_MAX_STORED, 1 << 31)(text);
    bytes.map(MaxStored::Bytes).map_err(|problem| format!("{problem}, or none"))
}

impl Limits {
    /// The most lines in the header of a request. Most lines are shorter than 128 bytes.
    pub(crate) const fn max_header_lines(&self) -> usize {
        self.max_header / 128
    }
}
