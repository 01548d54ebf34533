//! Warns of the fields of a lock request that have no effect, and names the field that was probably meant.
//!
//! Unknown fields are not errors, so that newer clients can use older proxies. Without a warning, a misspelt
//! `lease` would give a shorter lock than its client expects.
//!
//! Invariant: the size of the warnings is bounded, and they contain only ASCII and no values.

use std::borrow::Cow;
use std::fmt;
use std::sync::LazyLock;

use everlock_http_api::{
    AcquireRequest, ExtendRequest, ListRequest, ReleaseRequest, RevokeRequest, StatusRequest,
};
use serde::de::{Deserializer as _, IgnoredAny, MapAccess, Visitor};
use serde::{Deserialize, Serialize as _};
use utoipa::PartialSchema;
use utoipa::openapi::{RefOr, Schema};

use crate::http::body::without_mark;
use crate::problem::Answer;
use crate::routes::Operation;

const MAX_WARNINGS: usize = 8;
/// Longer names are cut off.
const MAX_NAME_CHARS: usize = 40;

/// The names that other lock services and clients have for each field.
const SYNONYMS: [(&str, &str); 15] = [
    ("key", "name resource lock lockname lockkey"),
    (
        "lease",
        "ttl duration expire expires expiry expiration expiresin leasetime leaseduration \
         lockduration timeout",
    ),
    ("wait", "timeout waittime waittimeout maxwait acquiretimeout"),
    ("retryAttempts", "retry retries retrycount attempts maxretries maxattempts"),
    ("retryDelay", "delay interval retryinterval"),
    ("retryJitter", "jitter"),
    ("uuid", "owner id lockid value token"),
    ("extendBy", "by extend extension"),
    ("fifo", "fair queue"),
    ("also", "keys resources"),
    ("permits", "limit concurrency"),
    ("shared", "read reader"),
    ("exclusive", "write writer"),
    ("take", "count weight"),
    ("upgradable", "upgradeable"),
];
/// Units of time at the end of a name, the longest first.
const UNITS: [&str; 8] =
    ["milliseconds", "inseconds", "seconds", "millis", "secs", "inms", "sec", "ms"];

/// The fields of one operation.
struct KnownFields {
    own: Vec<String>,
    /// Clients send the fields of earlier operations again, such as the `config` of an acquire.
    passed_on: Vec<String>,
}

/// Returns a warning for each unknown field in the body of this operation.
pub(super) fn warnings(operation: Operation, body: &[u8]) -> Vec<String> {
    static FIELDS: LazyLock<[(Operation, KnownFields); 6]> = LazyLock::new(|| {
        let earlier = [names::<AcquireRequest>(), names::<ExtendRequest>()].concat();
        let later = |own| KnownFields { own, passed_on: earlier.clone() };
        [
            (
                Operation::Acquire,
                KnownFields { own: names::<AcquireRequest>(), passed_on: Vec::new() },
            ),
            (Operation::Extend, later(names::<ExtendRequest>())),
            (Operation::Release, later(names::<ReleaseRequest>())),
            (Operation::Status, later(names::<StatusRequest>())),
            (Operation::List, KnownFields { own: names::<ListRequest>(), passed_on: Vec::new() }),
            (
                Operation::Revoke,
                KnownFields { own: names::<RevokeRequest>(), passed_on: Vec::new() },
            ),
        ]
    });
    let Some((_, fields)) = FIELDS.iter().find(|(known, _)| *known == operation) else {
        return Vec::new();
    };
    // A body that is not a JSON object gets an error instead.
    let mut json = serde_json::Deserializer::from_slice(without_mark(body));
    json.deserialize_map(fields).unwrap_or_default()
}

/// Adds the field `warnings` to a response that is a JSON object, if there are any.
pub(super) fn attach(warnings: &[String], answer: &mut Answer) {
    if !warnings.is_empty()
        && let Some(fields) = answer.body.strip_suffix(b"}")
    {
        let mut body = [fields, br#","warnings":"#].concat();
        let written = warnings.serialize(&mut serde_json::Serializer::new(&mut body));
        written.expect("strings can be written as JSON");
        body.push(b'}');
        answer.body = body.into();
    }
}

fn names<T: PartialSchema>() -> Vec<String> {
    match T::schema() {
        RefOr::T(Schema::Object(object)) => object.properties.into_keys().collect(),
        _ => unreachable!("a request is an object"),
    }
}

/// The name of a field. It is copied only if it has escapes.
#[derive(Deserialize)]
struct FieldName<'a>(#[serde(borrow)] Cow<'a, str>);

impl<'de> Visitor<'de> for &KnownFields {
    type Value = Vec<String>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an object")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Vec<String>, A::Error> {
        let (mut warnings, mut has_retries, mut has_period) = (Vec::new(), false, false);
        while let Some((FieldName(name), IgnoredAny)) = map.next_entry()? {
            has_retries |= name == "retries";
            has_period |= name == "period";
            let is_known = self.own.iter().chain(&self.passed_on).any(|known| *known == name);
            if !is_known && warnings.len() < MAX_WARNINGS {
                warnings.push(self.warning(&name));
            }
        }
        let counts_attempts = self.own.iter().any(|field| field == "retryAttempts");
        if has_retries && !has_period && counts_attempts && warnings.len() < MAX_WARNINGS {
            warnings
                .push("'retries' is ignored without period: did you mean retryAttempts?".into());
        }
        Ok(warnings)
    }
}

impl KnownFields {
    fn warning(&self, name: &str) -> String {
        let name: String = name.chars().take(MAX_NAME_CHARS).collect();
        let shown = name.escape_default();
        let ignored = format!("'{shown}' is not a field of this request, and is ignored");
        match self.likely(&name).as_slice() {
            [] => ignored,
            likely => format!("{ignored}: did you mean {}?", likely.join(" or ")),
        }
    }

    /// The fields that mean the same as this name, or else those that differ from it by one typo.
    fn likely(&self, name: &str) -> Vec<&str> {
        let given = simplified(name);
        let means_the_same = |field: &&str| {
            let synonyms = SYNONYMS.iter().filter(|(known, _)| known == field);
            let synonyms = synonyms.flat_map(|(_, words)| words.split(' '));
            synonyms.chain([*field]).any(|word| simplified(word) == given)
        };
        let own = self.own.iter().map(String::as_str);
        let same: Vec<_> = own.clone().filter(means_the_same).collect();
        if !same.is_empty() {
            return same;
        }
        own.filter(|field| strsim::osa_distance(&given, &simplified(field)) <= 1).collect()
    }
}

/// A name without case, separators and unit of time.
fn simplified(name: &str) -> String {
    let letters = name.to_lowercase().replace(['_', '-', ' '], "");
    let stem = UNITS.iter().find_map(|unit| letters.strip_suffix(unit));
    stem.unwrap_or(&letters).to_owned()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn the_likely_field_is_named() {
        for (name, likely) in [
            ("ttl", "lease"),
            ("TTL_seconds", "lease"),
            ("leaseMs", "lease"),
            ("laese", "lease"),
            ("retry-attempts", "retryAttempts"),
            ("retryAttempt", "retryAttempts"),
            ("softfail", "softFail"),
            ("timeout", "lease or wait"),
            ("keys", "also"),
            ("retries", "retryAttempts"),
        ] {
            let body = json!({"key": "k", name: 1}).to_string();
            let warnings = warnings(Operation::Acquire, body.as_bytes());
            assert!(warnings[0].ends_with(&format!("did you mean {likely}?")), "{warnings:?}");
        }
    }

    #[test]
    fn warnings_are_short_and_ascii() {
        let name = |number| format!("{number}\u{202e}{}", "x".repeat(500));
        let body: serde_json::Value = (0..100).map(|number| (name(number), "secret")).collect();
        let warnings = warnings(Operation::Release, body.to_string().as_bytes());
        assert_eq!(warnings.len(), MAX_WARNINGS);
        for warning in warnings {
            assert!(warning.is_ascii() && warning.len() < 120, "{warning}");
            assert!(warning.ends_with("is ignored") && !warning.contains("secret"), "{warning}");
        }
    }

    #[test]
    fn escaped_names_are_known() {
        assert_eq!(warnings(Operation::Status, br#"{"\u006bey":"k"}"#), [""; 0]);
    }
}
