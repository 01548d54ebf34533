//! Decides which clients of the API may release locks by force.
//!
//! Invariant: if the proxy has an admin token, an API key alone never suffices.

use everlock_http_api::Code;
use subtle::ConstantTimeEq as _;

use crate::problem::Problem;
use crate::settings::Settings;

pub(crate) enum Forcing {
    /// None may, for this reason.
    Refused(&'static str),
    /// Those that also have the admin token.
    WithToken(String),
    /// Each may, for the locks of its identity.
    Allowed,
}

impl Forcing {
    pub(super) const OFF: Self = Self::Refused(
        "this proxy does not release locks by force: start it with --allow-force-release, or run \
         `everlock release --force` with --node",
    );

    pub(super) fn of(settings: &Settings) -> Self {
        let is_remote = settings.listen.iter().any(|listen| !listen.is_local());
        match &settings.admin_token {
            _ if !settings.allow_force_release => Self::OFF,
            Some(token) => Self::WithToken(token.clone()),
            None if settings.auth.forbid_revoke => Self::Refused(
                "this proxy has --forbid-revoke, so a release by force needs an admin token: start \
                 it with --admin-token-file, or run `everlock release --force` with --node",
            ),
            // Its operator has allowed it for this machine only.
            None if settings.admin_listen.is_some() && is_remote => Self::Refused(
                "this proxy releases locks by force only in its console: start it with \
                 --admin-token-file, or run `everlock release --force` with --node",
            ),
            None => Self::Allowed,
        }
    }

    pub(crate) fn check(&self, given: Option<&str>) -> Result<(), Problem> {
        let given = given.unwrap_or_default().as_bytes();
        let reason = match self {
            Self::Allowed => return Ok(()),
            Self::WithToken(token) if bool::from(given.ct_eq(token.as_bytes())) => return Ok(()),
            Self::WithToken(_) => {
                "a release by force needs the admin token of this proxy: give it as adminToken, or \
                 to `everlock release` with --admin-token-file or EVERLOCK_ADMIN_TOKEN"
            }
            Self::Refused(reason) => reason,
        };
        Err(Problem::new(Code::Forbidden, reason))
    }
}
