//! The settings of authentication: the mode, the secrets that sign API keys, and the source of licences.
//!
//! Invariant: no type with a secret implements `Debug`, so that no log contains one.

use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, ValueEnum};

use super::sources::{POLAR_TOKEN_ENV, Reader, SECRETS_ENV, read_file};
use super::{parse, secrets};

/// The longest grace period that can be configured.
const MAX_GRACE: Duration = Duration::from_hours(24 * 30);
const DAY_SECONDS: u64 = 86_400;

/// Which clients may use locks.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum AuthMode {
    /// All clients.
    None,
    /// Clients with an API key.
    Keys,
    /// Clients with an API key. They can create API keys from a valid licence.
    Licence,
}

/// The time after which an allowance is renewed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum Period {
    /// A calendar month in UTC.
    Month,
    /// It is never renewed.
    Total,
}

impl Period {
    /// The name of the period of an allowance that is never renewed.
    pub(crate) const TOTAL_NAME: &str = "total";

    /// The name of the period at this time since 1970: `2026-11` or `total`.
    pub(crate) fn name_at(self, time: Duration) -> String {
        if self == Self::Total {
            return Self::TOTAL_NAME.to_owned();
        }
        crate::timestamp::at(time).strftime("%Y-%m").to_string()
    }

    /// The time from this time since 1970 until the next period begins.
    pub(crate) fn left_at(self, time: Duration) -> Option<Duration> {
        let (name, today) = (self.name_at(time), time.as_secs() / DAY_SECONDS);
        let mut midnights = (1..=31).map(|days| Duration::from_secs((today + days) * DAY_SECONDS));
        midnights.find(|midnight| self.name_at(*midnight) != name)?.checked_sub(time)
    }
}

/// How clients authenticate.
#[derive(Args, Clone)]
pub struct Auth {
    /// Which clients may use locks: none (all clients), keys (clients with an API key) or licence
    /// (clients with an API key that they create from a valid licence)
    #[arg(id = "auth", long, value_name = "MODE")]
    #[arg(default_value = "none", ignore_case = true, hide_possible_values = true)]
    pub(crate) mode: AuthMode,
    /// Refuse /lock/revoke with status 403. Operators can still revoke locks with --node, or in the
    /// console
    #[arg(long)]
    pub(crate) forbid_revoke: bool,
    /// Secrets that sign API keys, one per line. The first signs new keys, and keys signed by any of
    /// them are valid. Can be given in EVERLOCK_API_KEY_SECRETS instead
    #[arg(long, value_name = "FILE")]
    api_key_secret_file: Option<PathBuf>,
    /// The content of the file or the variable. Empty without authentication.
    #[arg(skip)]
    pub(crate) secrets: Vec<String>,
    /// Mistakes that don't keep the service from starting.
    #[arg(skip)]
    pub(crate) warnings: Vec<String>,
    /// TOML file with licences and their limits. It is read again when it changes
    #[arg(long, value_name = "FILE")]
    pub(crate) licence_file: Option<PathBuf>,
    /// Check licences with Polar (polar.sh), where this organisation sells them
    #[arg(long, value_name = "ID", value_parser = organisation)]
    pub(crate) polar_organization: Option<String>,
    /// Access token of the organisation at Polar, with the scopes license_keys:write and
    /// events:write. Can be given in EVERLOCK_POLAR_TOKEN instead
    #[arg(long, value_name = "FILE")]
    polar_token_file: Option<PathBuf>,
    /// The content of the file or the variable.
    #[arg(skip)]
    pub(crate) polar_token: Option<String>,
    /// Accept only licences of the benefit with this id at Polar. May be given several times. By
    /// default, licences for all products of the organisation are valid
    #[arg(long, value_name = "ID", value_parser = benefit)]
    pub(crate) polar_benefit: Vec<String>,
    /// The period for the usage limit of a licence at Polar: month (a calendar month in UTC), or
    /// total (it is never renewed)
    #[arg(
        long,
        value_name = "PERIOD",
        default_value = "total",
        ignore_case = true,
        hide_possible_values = true
    )]
    pub(crate) polar_period: Period,
    /// Base URL of Polar's API
    #[arg(long, value_name = "URL", default_value = "https://api.polar.sh/v1")]
    pub(crate) polar_url: String,
    /// Trust these authorities (PEM) for Polar's API, instead of the public ones
    #[arg(long, value_name = "FILE")]
    polar_ca: Option<PathBuf>,
    /// The content of the file.
    #[arg(skip)]
    pub(crate) polar_authorities: Option<Vec<u8>>,
    /// How often a licence in use is checked again with Polar
    #[arg(long, value_name = "TIME", default_value = "60s")]
    #[arg(value_parser = parse::duration(Duration::from_secs(1), Duration::from_hours(1)))]
    pub(crate) licence_refresh: Duration,
    // The default leaves a night and a working day to repair the backend.
    /// How long a licence stays valid while it can't be checked with Polar
    #[arg(long, value_name = "TIME", default_value = "24h")]
    #[arg(value_parser = parse::duration(Duration::ZERO, MAX_GRACE))]
    pub(crate) licence_grace: Duration,
}

fn organisation(text: &str) -> Result<String, String> {
    let invalid = "is not the id of an organisation: it takes a UUID";
    parse::is_word(text, b"-").then(|| text.to_owned()).ok_or(invalid.to_owned())
}

/// Returns the id as Polar writes it.
fn benefit(text: &str) -> Result<String, String> {
    let invalid = |_| "is not the id of a benefit: it takes a UUID".to_owned();
    uuid::Uuid::parse_str(text).map(|id| id.to_string()).map_err(invalid)
}

impl Auth {
    /// Reads the secrets. Problems are added to `reader`.
    pub(super) fn load(&mut self, reader: &mut Reader<'_>) {
        let flag = "api-key-secret-file";
        let text = reader.secret(flag, self.api_key_secret_file.as_ref(), SECRETS_ENV);
        if self.mode == AuthMode::None {
            let problem = "has no effect: clients authenticate only with --auth keys or licence";
            reader.refuse(&[flag], problem);
        } else if !reader.is_given(flag) {
            let problem = format!(
                "needs the secret that signs API keys: give --{flag} FILE or {SECRETS_ENV}"
            );
            reader.problem("auth", &problem);
        }
        self.warnings = text.as_deref().map_or_default(secrets::warnings);
        let secrets = text.and_then(|text| reader.accept(flag, secrets::secrets(&text)));
        self.secrets = secrets.unwrap_or_default();
        self.load_licences(reader);
    }

    fn load_licences(&mut self, reader: &mut Reader<'_>) {
        let flag = "polar-token-file";
        self.polar_token = reader.token(flag, self.polar_token_file.as_ref(), POLAR_TOKEN_ENV);
        let (polar, times) = (
            [flag, "polar-url", "polar-ca", "polar-benefit", "polar-period"],
            ["licence-refresh", "licence-grace"],
        );
        if self.mode != AuthMode::Licence {
            let flags = [&["licence-file", "polar-organization"], &polar[..], &times].concat();
            return reader.refuse(&flags, "has no effect without --auth licence");
        }
        match (&self.licence_file, &self.polar_organization) {
            (None, Some(_)) => self.load_polar(reader, flag),
            (Some(_), None) => {
                reader.refuse(&polar, "has no effect without --polar-organization");
                let problem =
                    "has no effect with --licence-file, whose changes apply within five seconds";
                reader.refuse(&times, problem);
            }
            (Some(_), Some(_)) => {
                reader.problem("licence-file", "can't be combined with --polar-organization");
            }
            (None, None) => {
                reader.problem("auth", "needs --licence-file FILE or --polar-organization ID");
            }
        }
    }

    /// `flag` is that of the token.
    fn load_polar(&mut self, reader: &mut Reader<'_>, flag: &str) {
        if !reader.is_given(flag) {
            let problem = format!("needs a token: give --{flag} FILE or {POLAR_TOKEN_ENV}");
            reader.problem("polar-organization", &problem);
        }
        let ca = read_file(reader.files, self.polar_ca.as_ref());
        self.polar_authorities = reader.accept("polar-ca", ca).flatten();
    }
}
