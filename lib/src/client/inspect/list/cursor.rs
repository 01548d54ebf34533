//! The place in a list at which the next page begins. It has all state of the list, so any client can continue.
//!
//! Invariant: a cursor is accepted only with the prefix of its first page, and only for a while.

use std::time::Duration;

use data_encoding::BASE64URL_NOPAD;
use sha1_smol::Sha1;

use crate::error::ConfigError;
use crate::time::micros;

/// After this time, most locks of the earlier pages have changed.
const LIFE: Duration = Duration::from_mins(10);

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Cursor {
    pub(super) group: usize,
    /// The nodes that voted when the list reached this group, in their order. Empty before that.
    pub(super) voters: Vec<usize>,
    /// The number of voters that were scanned completely.
    pub(super) pass: usize,
    /// The cursor of the next voter.
    pub(super) place: u64,
    /// A hash of the servers that are scanned.
    pub(super) servers: String,
}

/// A short hash, which shows changes. It is no signature: a cursor gives no access.
pub(super) fn hash(text: &str) -> String {
    Sha1::from(text).digest().to_string()[..10].to_owned()
}

pub(super) const fn unknown() -> ConfigError {
    ConfigError::BadCursor { problem: "is not from a list with this prefix" }
}

impl Cursor {
    /// The text for a list of the keys that begin with `start`, when the token clock reads `now`.
    pub(super) fn text(&self, start: &str, now: u64) -> String {
        let Self { group, pass, place, servers, .. } = self;
        let voters: Vec<_> = self.voters.iter().map(usize::to_string).collect();
        let fields = format!("{group} {} {pass} {place} {servers} {now}", voters.join(","));
        let check = hash(&format!("{fields} {start}"));
        BASE64URL_NOPAD.encode(format!("{fields} {check}").as_bytes())
    }

    pub(super) fn parse(text: &str, start: &str, now: u64) -> Result<Self, ConfigError> {
        let (cursor, made) = Self::read(text, start).ok_or_else(unknown)?;
        if now.saturating_sub(made) > micros(LIFE) {
            return Err(ConfigError::BadCursor { problem: "is older than ten minutes" });
        }
        Ok(cursor)
    }

    fn read(text: &str, start: &str) -> Option<(Self, u64)> {
        let text = String::from_utf8(BASE64URL_NOPAD.decode(text.as_bytes()).ok()?).ok()?;
        let (fields, check) = text.rsplit_once(' ')?;
        let [group, voters, pass, place, servers, made] = fields.split(' ').collect::<Vec<_>>()[..]
        else {
            return None;
        };
        let voters = voters.split_terminator(',').map(|node| node.parse().ok());
        let cursor = Self {
            group: group.parse().ok()?,
            voters: voters.collect::<Option<_>>()?,
            pass: pass.parse().ok()?,
            place: place.parse().ok()?,
            servers: servers.to_owned(),
        };
        (check == hash(&format!("{fields} {start}"))).then_some((cursor, made.parse().ok()?))
    }
}
