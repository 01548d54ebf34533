//! The request and the response of `/lock/list`.
//!
//! Invariant: of a holder's uuid, a response contains only the note.

use everlock::operator::LockPage;
use serde::{Deserialize, Serialize};

use crate::fields::{Invalid, MAX_KEY_BYTES, check_length};
use crate::holders::{Leftover, ListedHolder};
use crate::job::LastRun;

/// A request for a page of the held locks.
#[derive(Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[cfg_attr(feature = "openapi", schema(example = json!({ "prefix": "orders:" })))]
pub struct ListRequest {
    /// Only keys that begin with this text: up to 512 bytes of UTF-8. No character has a special meaning.
    #[cfg_attr(feature = "openapi", schema(max_length = 512))]
    prefix: Option<String>,
    /// The `cursor` of the previous page. It is valid for ten minutes, with the same `prefix`.
    cursor: Option<String>,
    /// Also show the leftovers of each lock, and the keys that have only these. This reads all nodes instead of a
    /// quorum.
    #[cfg_attr(feature = "openapi", schema(default = false))]
    pub leftovers: Option<bool>,
}

impl ListRequest {
    /// Checks the request against the bounds of its fields. Returns the prefix and the cursor.
    pub fn check(self) -> Result<(String, Option<String>), Invalid> {
        let prefix = self.prefix.unwrap_or_default();
        if !prefix.is_empty() {
            check_length("prefix", &prefix, MAX_KEY_BYTES)?;
        }
        Ok((prefix, self.cursor))
    }
}

/// A page of the held locks.
#[derive(Debug, Deserialize, Serialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[cfg_attr(feature = "openapi", schema(example = json!({
    "locks": [{
        "key": "orders:42", "kind": "exclusive", "waiters": 3,
        "holders": [{
            "acquisition": "1797545602484352", "note": "web-1 import", "heldFor": 2_310,
            "remaining": 27_690, "revoked": false,
        }],
    }],
    "cursor": null,
})))]
pub struct ListResponse {
    /// Up to about 1,000 locks, in no order. It may be empty although more pages follow.
    pub locks: Vec<ListedLock>,
    /// The cursor for the next page. Null on the last one.
    #[cfg_attr(feature = "openapi", schema(required))]
    pub cursor: Option<String>,
}

impl ListResponse {
    /// A page whose names begin with this many bytes that are no part of the keys.
    pub fn of(page: LockPage, hidden: usize) -> Self {
        let lock = |lock: everlock::operator::ListedLock| ListedLock {
            key: lock.name.as_str()[hidden..].to_owned(),
            kind: lock.kind.to_string(),
            waiters: lock.waiters,
            holders: lock.holders.into_iter().map(Into::into).collect(),
            leftovers: lock.leftovers.into_iter().map(Into::into).collect(),
            last_run: lock.last_run.map(Into::into),
        };
        Self { locks: page.locks.into_iter().map(lock).collect(), cursor: page.cursor }
    }
}

/// A held lock.
#[derive(Clone, Debug, Deserialize, Serialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(rename_all = "camelCase")]
#[allow(missing_docs, reason = "comments on fields are part of the OpenAPI document")]
pub struct ListedLock {
    pub key: String,
    /// How it is held: `exclusive`, `shared`, `permits`, or `finished` during the minimum hold of a job that has ended. With `placeholder`, placeholders block it, and one holder stands for them. With `leftover`, it has no holder. More kinds may be added.
    pub kind: String,
    /// At least this many requests wait. Each one with `fifo` counts. Of the others, one counts for each proxy.
    pub waiters: u32,
    /// The earliest first.
    pub holders: Vec<ListedHolder>,
    /// Only if the request has `leftovers`, and there are any.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[cfg_attr(feature = "openapi", schema(required = false))]
    pub leftovers: Vec<Leftover>,
    /// Only for a job with a `period` whose last run is known.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(value_type = LastRun, required = false))]
    pub last_run: Option<LastRun>,
}
