//! Licences, which come from a file or from Polar.
//!
//! Invariant: no error, log line or `Debug` output contains a licence key.

mod cache;
mod file;
mod polar;

use std::sync::Arc;
use std::time::Duration;

use everlock::clock::{Clock as _, SystemClock};
use everlock_http_api::Code;
use hyper::header::RETRY_AFTER;
use jiff::civil::date;
use jiff::fmt::temporal::Pieces;
use jiff::tz::Offset;

use self::cache::Cache;
use self::file::LicenceFile;
use self::polar::Polar;
use super::Identity;
use super::endings::Endings;
use crate::problem::Problem;
use crate::settings::{Auth, Period};

/// The source of licences.
pub(crate) enum Licences {
    File(LicenceFile),
    Polar(Arc<Cache>),
}

impl Licences {
    /// Opens the source in these settings, and starts to follow its changes. Needs a runtime.
    pub(crate) fn start(auth: &Auth, endings: Endings) -> Result<Arc<Self>, String> {
        let (refresh, grace) = (auth.licence_refresh, auth.licence_grace);
        Ok(Arc::new(match &auth.licence_file {
            Some(path) => {
                let file = LicenceFile::open(path);
                Self::File(file.map_err(|problem| format!("--licence-file: {problem}"))?)
            }
            None => Self::Polar(Cache::start(Polar::new(auth, endings)?, refresh, grace)),
        }))
    }

    /// The licence with this key. May wait for Polar.
    pub(crate) async fn validate(&self, key: &str) -> Result<Arc<Licence>, Unlicensed> {
        match self {
            Self::File(file) => file.validate(key),
            Self::Polar(cache) => cache.validate(key).await,
        }
    }

    /// The licence with this reference, from which an API key of this identity was made.
    pub(crate) fn get(
        &self,
        reference: &str,
        identity: &Identity,
    ) -> Result<Arc<Licence>, Unlicensed> {
        match self {
            Self::File(file) => file.get(reference, identity),
            Self::Polar(cache) => cache.get(reference, identity),
        }
    }

    /// Returns the licence as Polar describes it, if Polar does so soon.
    pub(crate) async fn described(
        &self,
        licence: &Arc<Licence>,
    ) -> Result<Arc<Licence>, Unlicensed> {
        match self {
            Self::Polar(cache) if !licence.is_described => {
                cache.first_look_up(&licence.reference).await;
                cache.get(&licence.reference, &licence.identity)
            }
            _ => Ok(Arc::clone(licence)),
        }
    }

    /// Reports usage, and returns the events that need not be reported again.
    pub(crate) async fn report(&self, events: Vec<UsageEvent>) -> Vec<UsageEvent> {
        match self {
            Self::File(_) => events,
            Self::Polar(cache) => cache.report(events).await,
        }
    }
}

/// The longest licence key.
pub(crate) const MAX_LICENCE_KEY_BYTES: usize = 512;

/// A valid licence.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Licence {
    /// The id at Polar, or the beginning of the hash in the file. It is not secret.
    pub(crate) reference: String,
    /// The identity of API keys that are created from the licence.
    pub(crate) identity: Identity,
    /// Polar's `user_id`, which is the identity of API keys of the first release.
    pub(crate) user: Option<Identity>,
    /// False until Polar has responded. Until then, only the claims of an API key are known.
    pub(crate) is_described: bool,
    /// The expiry, in microseconds since 1970.
    pub(crate) expires: Option<u64>,
    /// The number of attempts to acquire in each period. `None` if it is unlimited.
    pub(crate) allowance: Option<u64>,
    pub(crate) period: Period,
    /// The part of the allowance that Polar counted itself.
    pub(crate) used_elsewhere: u64,
    pub(crate) limits: LicenceLimits,
}

/// The limits of one licence on each proxy. If the proxy has a lower limit, that one applies.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct LicenceLimits {
    /// Requests per second.
    pub(crate) rate: Option<u32>,
    /// Acquires in progress.
    pub(crate) max_waiters: Option<usize>,
    pub(crate) max_lease: Option<Duration>,
    pub(crate) max_wait: Option<Duration>,
}

impl Licence {
    /// A licence without limits, of which only the claims of an API key are known.
    pub(super) fn undescribed(reference: &str, identity: &Identity) -> Self {
        Self {
            reference: reference.to_owned(),
            identity: identity.clone(),
            user: None,
            is_described: false,
            expires: None,
            allowance: None,
            period: Period::Total,
            used_elsewhere: 0,
            limits: LicenceLimits::default(),
        }
    }

    /// The name of the current period, by the wall clock.
    pub(crate) fn period_name(&self) -> String {
        self.period.name_at(Duration::from_micros(SystemClock.wall().as_micros()))
    }

    /// The error of an acquire after the allowance is used up.
    pub(super) fn used_up(&self) -> Problem {
        const USED_UP: &str = "the licence's allowance of lock acquisition attempts is used up";
        let now = Duration::from_micros(SystemClock.wall().as_micros());
        let Some(left) = self.period.left_at(now) else {
            return Problem::new(Code::AllowanceUsed, format!("{USED_UP}, and is not renewed"));
        };
        Problem {
            header: Some(Box::new((RETRY_AFTER, (left.as_secs() + 1).into()))),
            ..Problem::new(Code::AllowanceUsed, format!("{USED_UP} for this month"))
        }
    }

    /// The record that is kept for as long as the licence, whatever its period.
    pub(super) fn lasting_record(&self) -> UsageRecord {
        self.record().lasting()
    }

    /// The counter for attempts that are made now.
    pub(super) fn record(&self) -> UsageRecord {
        UsageRecord {
            licence: self.reference.clone(),
            period: self.period_name(),
            identity: self.identity.as_str().to_owned(),
        }
    }

    /// Whether the licence has expired, by the wall clock.
    pub(crate) fn has_expired(&self) -> bool {
        self.expires_in().is_some_and(|left| left.is_zero())
    }

    /// The time until the licence expires, if it has an expiry.
    fn expires_in(&self) -> Option<Duration> {
        let left = self.expires?.saturating_sub(SystemClock.wall().as_micros());
        Some(Duration::from_micros(left))
    }
}

/// Why there is no licence.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Unlicensed {
    /// It does not exist, was revoked or has expired.
    Refused,
    /// The backend has not answered.
    Unavailable,
}

impl From<Unlicensed> for Problem {
    fn from(why: Unlicensed) -> Self {
        match why {
            Unlicensed::Refused => {
                let message = "there is no such licence, or it was revoked or has expired";
                Self::new(Code::LicenceInvalid, message)
            }
            Unlicensed::Unavailable => {
                Self::new(Code::LicenceUnavailable, "the licence can't be looked up now")
            }
        }
    }
}

/// The name of a counter on the nodes: the usage of one licence in one period.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct UsageRecord {
    pub(crate) licence: String,
    pub(crate) period: String,
    pub(crate) identity: String,
}

impl UsageRecord {
    /// The record of the same licence that never expires.
    pub(super) fn lasting(self) -> Self {
        Self { period: Period::TOTAL_NAME.to_owned(), ..self }
    }

    /// The entry of the record in the index of unreported usage.
    pub(super) fn entry(&self) -> String {
        format!("{}:{}:{}", self.licence, self.period, self.identity)
    }

    pub(super) fn parse(entry: &str) -> Option<Self> {
        let (licence, rest) = entry.split_once(':')?;
        let (period, identity) = rest.split_once(':')?;
        let [licence, period, identity] = [licence, period, identity].map(str::to_owned);
        Some(Self { licence, period, identity })
    }
}

/// A report of usage: all attempts since the last one, up to a total of `up_to`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct UsageEvent {
    pub(crate) record: UsageRecord,
    pub(crate) up_to: u64,
    pub(crate) attempts: u64,
}

impl UsageEvent {
    /// The id of the event. The backend counts events with the same id once.
    pub(super) fn id(&self) -> String {
        format!("everlock:{}:{}:{}", self.record.licence, self.record.period, self.up_to)
    }
}

/// A time of RFC 3339, in microseconds since 1970.
fn parse_time(text: &str) -> Option<u64> {
    // jiff's `Timestamp` ends before 9999-12-31, which people write for a licence that never ends.
    let pieces = Pieces::parse(text).ok()?;
    let local = pieces.date().to_datetime(pieces.time()?).duration_since(date(1970, 1, 1).into());
    let offset = pieces.to_numeric_offset()?.duration_since(Offset::UTC);
    (local - offset).as_micros().try_into().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_time_may_have_an_offset_or_be_on_the_last_day_of_9999() {
        assert_eq!(parse_time("9999-12-31T23:59:59Z"), Some(253_402_300_799_000_000));
        assert_eq!(parse_time("1970-01-01T01:00:01.5+01:00"), Some(1_500_000));
        for text in ["1969-12-31T23:59:59Z", "2027-01-01T00:00:00", "2027-01-01", "never"] {
            assert_eq!(parse_time(text), None, "{text}");
        }
    }

    #[test]
    fn a_month_ends_at_midnight_in_utc() {
        let at = |time| Duration::from_micros(parse_time(time).unwrap());
        assert_eq!(Period::Month.name_at(at("2026-12-31T23:59:59.999Z")), "2026-12");
        assert_eq!(Period::Month.name_at(at("2027-01-01T00:00:00Z")), "2027-01");
        assert_eq!(Period::Total.name_at(at("2027-01-01T00:00:00Z")), "total");
        let left = |time| Period::Month.left_at(at(time));
        assert_eq!(left("2026-12-01T00:00:00Z"), Some(Duration::from_hours(31 * 24)));
        assert_eq!(left("2028-02-28T23:00:00Z"), Some(Duration::from_hours(25)));
        assert_eq!(Period::Total.left_at(at("2026-12-31T23:00:00Z")), None);
    }
}
