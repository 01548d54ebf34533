//! Licences from a TOML file, which has the hashes of their keys. docs/guides/api-keys.md describes its format.
//!
//! The file is read every [`READ_EVERY`]. A change is used when two readings agree, since an editor may
//! have written only a part. An invalid change is logged and ignored.
//!
//! Invariant: no request waits for the file system.

use std::collections::HashMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use data_encoding::HEXLOWER;
use ring::digest::{SHA256, SHA256_OUTPUT_LEN, digest};
use serde::de::Error as _;
use serde::{Deserialize, Deserializer};
use tokio::sync::watch;
use tokio::task::spawn_blocking;
use tokio_util::task::AbortOnDropHandle;
use toml::value::{Datetime, Offset};

use super::{Licence, LicenceLimits, Period, Unlicensed, parse_time};
use crate::identity::Identity;
use crate::settings::{any_duration, text, toml_problem};

const READ_EVERY: Duration = Duration::from_secs(2);
/// The limit of the text from one licence to the next. Parsing it takes up to 60 times as much memory.
const MAX_SECTION_MIB: usize = 1;
/// The digits of a hash that are the reference of its licence. API keys contain them.
const REFERENCE_CHARS: usize = 32;

/// The hash of each licence key with its licence, by reference.
type Listed = HashMap<String, (String, Arc<Licence>)>;
/// The text of the file, or why it can't be read.
type Reading = Result<Arc<str>, String>;

/// The last valid content of the file, which is watched until this is dropped.
pub(crate) struct LicenceFile {
    listed: watch::Receiver<Listed>,
    _watching: Option<AbortOnDropHandle<()>>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Document {
    #[serde(default, alias = "license")]
    licence: Vec<Entry>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields, rename_all = "kebab-case")]
struct Entry {
    #[serde(alias = "key_sha256")]
    key_sha256: String,
    identity: String,
    /// A string, or a time of TOML.
    expires: Option<toml::Value>,
    #[serde(default, deserialize_with = "number")]
    allowance: Option<u64>,
    period: Option<String>,
    #[serde(default, deserialize_with = "number")]
    rate: Option<u32>,
    #[serde(default, deserialize_with = "number", alias = "max_waiters")]
    max_waiters: Option<usize>,
    #[serde(alias = "max_lease")]
    max_lease: Option<String>,
    #[serde(alias = "max_wait")]
    max_wait: Option<String>,
}

/// A whole number, also in quotes.
fn number<'a, D: Deserializer<'a>, T: TryFrom<i64>>(value: D) -> Result<Option<T>, D::Error> {
    let value = toml::Value::deserialize(value)?;
    let number = value.as_integer().or_else(|| text::trim(value.as_str()?).parse().ok());
    let number = number.and_then(|number| T::try_from(number).ok());
    number.map(Some).ok_or_else(|| D::Error::custom("this takes a whole number, such as 100"))
}

impl LicenceFile {
    /// Reads the file, and starts to watch it. Needs a runtime.
    pub(super) fn open(path: &Path) -> Result<Self, String> {
        let text = read(path)?;
        let (sender, listed) = watch::channel(parse(&text)?);
        // A pipe can be read only once.
        let watching = path.is_file().then(|| tokio::spawn(follow(path.to_owned(), text, sender)));
        Ok(Self { listed, _watching: watching.map(AbortOnDropHandle::new) })
    }

    /// The licence with this key. Only hashes are compared, so the time reveals nothing about keys.
    pub(super) fn validate(&self, key: &str) -> Result<Arc<Licence>, Unlicensed> {
        let hash = hash(key);
        self.find(&hash[..REFERENCE_CHARS], |listed, _| listed == hash)
    }

    /// The licence with this reference, unless the file has given it to another identity.
    pub(super) fn get(
        &self,
        reference: &str,
        identity: &Identity,
    ) -> Result<Arc<Licence>, Unlicensed> {
        self.find(reference, |_, licence| licence.identity == *identity)
    }

    fn find(
        &self,
        reference: &str,
        matches: impl Fn(&str, &Licence) -> bool,
    ) -> Result<Arc<Licence>, Unlicensed> {
        match self.listed.borrow().get(reference) {
            Some((hash, licence)) if matches(hash, licence) && !licence.has_expired() => {
                Ok(Arc::clone(licence))
            }
            _ => Err(Unlicensed::Refused),
        }
    }
}

/// The readings of the file so far.
struct Changes {
    last: Reading,
    /// The last reading that was used or refused.
    handled: Reading,
}

impl Changes {
    /// Returns the reading if it is new, and the same as the one before.
    fn settled(&mut self, reading: Reading) -> Option<Reading> {
        if reading != self.last {
            self.last = reading;
            return None;
        }
        (reading != self.handled).then(|| {
            self.handled.clone_from(&reading);
            reading
        })
    }
}

/// Sends the licences after each change of the file, which had this text. Never completes.
async fn follow(path: PathBuf, text: Arc<str>, sender: watch::Sender<Listed>) {
    let mut changes = Changes { last: Ok(Arc::clone(&text)), handled: Ok(text) };
    loop {
        tokio::time::sleep(READ_EVERY).await;
        let path = path.clone();
        let reading = spawn_blocking(move || read(&path)).await.ok();
        let Some(reading) = reading.and_then(|reading| changes.settled(reading)) else {
            continue;
        };
        match spawn_blocking(move || parse(&reading?)).await {
            Ok(Ok(listed)) => {
                let licences = listed.len();
                sender.send_replace(listed);
                tracing::info!(licences, "the licence file was read again");
            }
            Ok(Err(problem)) => {
                tracing::error!(%problem, "the licence file is invalid: its earlier licences stay");
            }
            // The runtime is shutting down.
            Err(_) => {}
        }
    }
}

fn hash(key: &str) -> String {
    HEXLOWER.encode(digest(&SHA256, key.as_bytes()).as_ref())
}

fn read(path: &Path) -> Reading {
    let unread = |problem: String| format!("{} can't be read: {problem}", path.display());
    let bytes = text::read_file(path).map_err(|error| unread(error.to_string()))?;
    text::decode(&bytes).map(Arc::from).map_err(unread)
}

/// Parses one section at a time, so that the memory of the parser does not grow with the file.
fn parse(text: &str) -> Result<Listed, String> {
    let (mut listed, mut line) = (Listed::new(), 1);
    for section in sections(text) {
        if section.len() > MAX_SECTION_MIB << 20 {
            return Err(format!(
                "line {line}: more than {MAX_SECTION_MIB} MiB follow without a new licence: begin each licence with a \
                 line [[licence]]"
            ));
        }
        let document: Document =
            toml::from_str(section).map_err(|error| toml_problem(section, line, &error))?;
        for entry in document.licence {
            let number = listed.len() + 1;
            let at = |problem: &str| format!("licence {number}: {problem}");
            let (hash, licence) = entry.check().map_err(at)?;
            if listed.insert(licence.reference.clone(), (hash, Arc::new(licence))).is_some() {
                return Err(at("its key-sha256 is given twice"));
            }
        }
        line += section.matches('\n').count();
    }
    Ok(listed)
}

/// Cuts the text before each line that begins a licence. No valid value has such a line.
fn sections(mut rest: &str) -> impl Iterator<Item = &str> {
    std::iter::from_fn(move || {
        let mut lines = rest.split_inclusive('\n');
        let first = lines.next()?;
        let others = lines.take_while(|line| !line.trim_start().starts_with("[["));
        let section;
        (section, rest) = rest.split_at(first.len() + others.map(str::len).sum::<usize>());
        Some(section)
    })
}

/// A date or a time as TOML writes it, in microseconds since 1970. A date is its beginning, and the default zone is
/// UTC.
fn expiry(text: &str) -> Option<u64> {
    let text = text::trim(text);
    // `date +%z` writes the zone without a colon.
    let with_colon = || {
        let (before, minutes) = text.split_at_checked(text.len().checked_sub(2)?)?;
        let sign = before.as_bytes().get(before.len().checked_sub(3)?)?;
        format!("{before}:{minutes}").parse().ok().filter(|_| b"+-".contains(sign))
    };
    let Datetime { date, time, offset } = text.parse().ok().or_else(with_colon)?;
    let (hour, minute, second, nanos) = time.map_or((0, 0, 0, 0), |time| {
        (time.hour, time.minute, time.second.unwrap_or(0), time.nanosecond.unwrap_or(0))
    });
    let local = parse_time(&format!("{}T{hour:02}:{minute:02}:{second:02}.{nanos:09}Z", date?))?;
    let minutes = if let Some(Offset::Custom { minutes }) = offset { minutes } else { 0 };
    local.checked_add_signed(-i64::from(minutes) * 60_000_000)
}

impl Entry {
    /// The hash of the licence key, and the licence.
    fn check(self) -> Result<(String, Licence), &'static str> {
        // `sha256sum` prints a dash after the hash.
        let hash =
            text::trim(self.key_sha256.trim_end().trim_end_matches('-')).to_ascii_lowercase();
        if !HEXLOWER.decode(hash.as_bytes()).is_ok_and(|bytes| bytes.len() == SHA256_OUTPUT_LEN) {
            return Err("key-sha256 takes 64 hexadecimal digits: printf %s \"$KEY\" | sha256sum");
        }
        let identity = Identity::new(&self.identity)
            .filter(|identity| *identity != Identity::anonymous())
            .ok_or("identity takes 1 to 64 of A-Z a-z 0-9 _ - and is not anonymous")?;
        let expires = self.expires.map(|value| {
            let text = value.as_datetime().map(ToString::to_string);
            let time = text.as_deref().or(value.as_str()).and_then(expiry);
            time.ok_or("expires takes a time or a date, written 2027-01-01T00:00:00Z or 2027-01-01")
        });
        let period = match self.period.map(|period| period.to_ascii_lowercase()).as_deref() {
            None | Some("month") => Period::Month,
            Some("total") => Period::Total,
            Some(_) => return Err("period takes month or total"),
        };
        if self.rate == Some(0) || self.max_waiters == Some(0) {
            return Err("rate and max-waiters take numbers from 1");
        }
        let duration = |text: Option<String>, problem: &'static str| {
            text.map(|text| any_duration(&text).map_err(|_| problem)).transpose()
        };
        let limits = LicenceLimits {
            rate: self.rate,
            max_waiters: self.max_waiters,
            max_lease: duration(self.max_lease, "max-lease takes a duration, written 60s")?,
            max_wait: duration(self.max_wait, "max-wait takes a duration, written 30s")?,
        };
        let licence = Licence {
            reference: hash[..REFERENCE_CHARS].to_owned(),
            identity,
            user: None,
            is_described: true,
            expires: expires.transpose()?,
            allowance: self.allowance,
            period,
            used_elsewhere: 0,
            limits,
        };
        Ok((hash, licence))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn entry(more: &str) -> String {
        format!("[[licence]]\nkey-sha256 = \"{}\"\nidentity = \"a\"\n{more}\n", hash("L"))
    }

    #[test]
    fn problems_name_the_line_or_the_licence() {
        for (text, problem) in [
            ("licence = 3".to_owned(), "line 1: invalid type"),
            (entry("key = \"s3cret\""), "line 4: unknown field `key`"),
            (entry("").replace(&hash("L"), "s3cret"), "licence 1: key-sha256 takes 64"),
            (entry("").replace("\"a\"", "\"a:b\""), "licence 1: identity takes 1 to 64"),
            (entry("").replace("\"a\"", "\"anonymous\""), "is not anonymous"),
            (entry("expires = \"soon\""), "licence 1: expires takes a time"),
            (entry("expires = 2027"), "licence 1: expires takes a time"),
            (entry("expires = \"01/02/2027\""), "licence 1: expires takes a time"),
            (entry("expires = 12:00:00"), "licence 1: expires takes a time"),
            (entry("period = \"week\""), "licence 1: period takes month or total"),
            (entry("max-lease = \"x\""), "licence 1: max-lease takes a duration"),
            (entry("max-wait = \"x\""), "licence 1: max-wait takes a duration"),
            (entry("rate = \"s3cret\""), "line 4: this takes a whole number"),
            (entry("allowance = -1"), "line 4: this takes a whole number"),
            (entry("rate = 0"), "licence 1: rate and max-waiters take numbers from 1"),
            (entry("") + &entry("rate = true"), "line 8: this takes a whole number"),
            (entry("") + &entry(""), "licence 2: its key-sha256 is given twice"),
        ] {
            let error = parse(&text).unwrap_err();
            assert!(error.contains(problem) && !error.contains("s3cret"), "{error} for {text}");
        }
    }

    #[test]
    fn other_spellings_give_the_same_licence() {
        let text = entry("expires = \"2027-01-01T00:00:00Z\"");
        let listed = parse(&text).unwrap();
        let (_, licence) = &listed[&hash("L")[..REFERENCE_CHARS]];
        assert_eq!((licence.expires, licence.period), (Some(1_798_761_600_000_000), Period::Month));
        for other in [
            entry("expires = 2027-01-01T00:00:00Z"),
            entry("expires = \"2027-01-01T00:00:00+00:00\""),
            entry("expires = \"2027-01-01T05:30:00+05:30\""),
            entry("expires = \"2027-01-01T05:30:00+0530\""),
            entry("expires = 2026-12-31T16:00:00.000-08:00"),
            entry("expires = \"2027-01-01 00:00\""),
            entry("expires = 2027-01-01"),
            entry("expires = \"2027-01-01\"\nperiod = \"Month\""),
            text.replace("key-sha256", "key_sha256"),
            text.replace(&hash("L"), &format!("{}  -", hash("L"))),
            text.replace('\n', "\r\n"),
            text.replace("licence", "license"),
            text.replace(&hash("L"), &hash("L").to_uppercase()),
        ] {
            assert_eq!(parse(&other).as_ref(), Ok(&listed), "{other}");
        }
        assert_eq!(parse(""), Ok(Listed::new()));
        let numbers = parse(&entry("allowance = 9\nrate = 8\nmax-waiters = 7")).unwrap();
        let quoted = entry("allowance = \"9\"\nrate = \" 8\"\nmax_waiters = \"7\"");
        assert_eq!(parse(&quoted), Ok(numbers));
    }

    #[test]
    fn a_change_is_used_once_after_two_equal_readings() {
        let reading = |text: &str| -> Reading { Ok(text.into()) };
        let mut changes = Changes { last: reading("old"), handled: reading("old") };
        let settled = ["old", "", "old", "old", "ne", "new", "new", "new"]
            .map(|text| changes.settled(reading(text)).is_some());
        assert_eq!(settled, [false, false, false, false, false, false, true, false]);
    }
}
