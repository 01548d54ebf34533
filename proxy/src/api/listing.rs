//! The requests and responses of `/lock/list`, `/lock/revoke` and `/lock/force-release`.
//!
//! Invariant: of a holder's uuid, they contain only the note.

use std::cmp::Reverse;

use everlock::operator::{Acquisition, LockPage, Occupants, Revocation};
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::{MAX_KEY_BYTES, check_length};
use crate::millis::{millis, millis_up};
use crate::problem::Problem;

/// A request for a page of the held locks.
#[derive(Deserialize, ToSchema)]
#[schema(example = json!({ "prefix": "orders:" }))]
pub(crate) struct ListRequest {
    /// Only keys that begin with this text: up to 512 bytes of UTF-8. No character has a special meaning.
    #[schema(max_length = 512)]
    prefix: Option<String>,
    /// The `cursor` of the previous page. It is valid for ten minutes, with the same `prefix`.
    cursor: Option<String>,
    /// Also show the leftovers of each lock, and the keys that have only these. This reads all nodes instead of a
    /// quorum.
    #[schema(default = false)]
    pub(crate) leftovers: Option<bool>,
}

impl ListRequest {
    /// Checks the request against the bounds of its fields. Returns the prefix and the cursor.
    pub(crate) fn check(self) -> Result<(String, Option<String>), Problem> {
        let prefix = self.prefix.unwrap_or_default();
        if !prefix.is_empty() {
            check_length("prefix", &prefix, MAX_KEY_BYTES)?;
        }
        Ok((prefix, self.cursor))
    }
}

/// A page of the held locks.
#[derive(Debug, Deserialize, Serialize, ToSchema)]
#[schema(example = json!({
    "locks": [{
        "key": "orders:42", "kind": "exclusive", "waiters": 3,
        "holders": [{
            "acquisition": "1797545602484352", "note": "web-1 import", "heldFor": 2_310,
            "remaining": 27_690, "revoked": false,
        }],
    }],
    "cursor": null,
}))]
pub(crate) struct ListResponse {
    /// Up to about 1,000 locks, in no order. It may be empty although more pages follow.
    pub(crate) locks: Vec<ListedLock>,
    /// The cursor for the next page. Null on the last one.
    #[schema(required)]
    pub(crate) cursor: Option<String>,
}

/// A held lock.
#[derive(Clone, Debug, Deserialize, Serialize, ToSchema)]
pub(crate) struct ListedLock {
    pub(crate) key: String,
    /// How it is held: `exclusive`, `shared`, `permits`, or `finished` during the minimum hold of a job that has ended. With `placeholder`, placeholders block it, and one holder stands for them. With `leftover`, it has no holder. More kinds may be added.
    pub(crate) kind: String,
    /// At least this many requests wait. Each one with `fifo` counts. Of the others, one counts for each proxy.
    pub(crate) waiters: u32,
    /// The earliest first.
    pub(crate) holders: Vec<ListedHolder>,
    /// Only if the request has `leftovers`, and there are any.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schema(required = false)]
    pub(crate) leftovers: Vec<Leftover>,
}

/// What some nodes have of a lock, although it is no holder's. They grant the lock to nobody else meanwhile.
#[derive(Clone, Debug, Deserialize, Serialize, ToSchema)]
pub(crate) struct Leftover {
    /// `placeholder` if a rebuild has found several owners, or `leftover` for the value of an owner that too few nodes have.
    pub(crate) kind: String,
    /// The number of nodes that have it.
    pub(crate) nodes: usize,
    /// The acquisition that has left it. Null for a placeholder, and for the key of another Redlock client.
    #[schema(required)]
    pub(crate) acquisition: Option<String>,
    /// The part of its owner's `uuid` after the first `#`. Null if it has none.
    #[schema(required)]
    pub(crate) note: Option<String>,
    /// Milliseconds until it has expired on all of these nodes. Null if it never does.
    #[schema(required)]
    pub(crate) remaining: Option<u64>,
}

impl From<everlock::operator::Leftover> for Leftover {
    fn from(leftover: everlock::operator::Leftover) -> Self {
        Self {
            kind: if leftover.is_placeholder { "placeholder" } else { "leftover" }.to_owned(),
            nodes: leftover.nodes,
            acquisition: leftover.acquisition.map(|acquisition| acquisition.to_string()),
            note: leftover.note,
            remaining: leftover.remaining.map(millis_up),
        }
    }
}

/// A holder of a lock.
#[derive(Clone, Debug, Deserialize, Serialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct ListedHolder {
    /// Identifies this acquisition, for a revocation. Null if another Redlock client holds the lock.
    #[schema(required)]
    pub(crate) acquisition: Option<String>,
    /// The part of the holder's `uuid` after the first `#`. Null if it has none.
    #[schema(required)]
    pub(crate) note: Option<String>,
    /// Milliseconds since the acquisition. Null if another Redlock client holds the lock.
    #[schema(required)]
    pub(crate) held_for: Option<u64>,
    /// Milliseconds until its lease ends, unless it is extended. Null if it never ends.
    #[schema(required)]
    pub(crate) remaining: Option<u64>,
    /// Whether the acquisition is revoked.
    pub(crate) revoked: bool,
}

impl From<everlock::operator::ListedHolder> for ListedHolder {
    fn from(holder: everlock::operator::ListedHolder) -> Self {
        Self {
            acquisition: holder.acquisition.map(|acquisition| acquisition.to_string()),
            note: holder.note,
            held_for: holder.held_for.map(millis),
            remaining: holder.remaining.map(millis_up),
            revoked: holder.is_revoked,
        }
    }
}

impl ListResponse {
    /// A page whose names begin with this many bytes that are no part of the keys.
    pub(crate) fn of(page: LockPage, hidden: usize) -> Self {
        let lock = |lock: everlock::operator::ListedLock| ListedLock {
            key: lock.name.as_str()[hidden..].to_owned(),
            kind: lock.kind.to_string(),
            waiters: lock.waiters,
            holders: lock.holders.into_iter().map(Into::into).collect(),
            leftovers: lock.leftovers.into_iter().map(Into::into).collect(),
        };
        Self { locks: page.locks.into_iter().map(lock).collect(), cursor: page.cursor }
    }
}

impl ListedLock {
    /// Sorts the locks that were held longest first. It does not depend on when their pages were read.
    pub(crate) fn by_age(&self) -> (bool, Option<String>) {
        let first = self.holders.first().and_then(|holder| holder.acquisition.clone());
        (first.is_none(), first)
    }

    /// Like [`ListedLock::by_age`], but locks with waiters are before all others.
    pub(crate) fn by_urgency(&self) -> impl Ord + use<> {
        (Reverse(self.waiters > 0), self.by_age())
    }
}

/// Keeps the first `count` locks of an order.
pub(crate) fn keep_first<K: Ord>(
    locks: &mut Vec<ListedLock>,
    count: usize,
    order: impl FnMut(&ListedLock) -> K,
) {
    locks.sort_by_cached_key(order);
    locks.truncate(count);
}

/// A request to revoke a lock.
#[derive(Deserialize, ToSchema)]
#[schema(example = json!({ "key": "orders:42" }))]
pub(crate) struct RevokeRequest {
    /// The resource that the lock is for: any text of 1 to 512 bytes of UTF-8.
    #[schema(min_length = 1, max_length = 512)]
    key: String,
    /// The `acquisition` of a holder in a list. Only that one is revoked, and never a later holder. Without it, all
    /// present holders are.
    #[schema(pattern = "^[0-9]{16}$")]
    acquisition: Option<String>,
}

impl RevokeRequest {
    /// Checks the request against the bounds of its fields.
    pub(crate) fn check(self) -> Result<(String, Option<Acquisition>), Problem> {
        check_length("key", &self.key, MAX_KEY_BYTES)?;
        Ok((self.key, self.acquisition.as_deref().map(check_acquisition).transpose()?))
    }
}

pub(crate) fn check_acquisition(text: &str) -> Result<Acquisition, Problem> {
    text.parse().map_err(|error: everlock::ConfigError| Problem::invalid(error.to_string()))
}

/// A lock was revoked.
#[derive(Debug, Deserialize, Serialize, ToSchema)]
pub(crate) struct RevokeResponse {
    /// Always true.
    revoked: bool,
    /// The revoked holders. Each keeps the lock until it releases it, or for its `remaining` time at most.
    pub(crate) holders: Vec<ListedHolder>,
}

impl From<Revocation> for RevokeResponse {
    fn from(revocation: Revocation) -> Self {
        Self { revoked: true, holders: revocation.holders.into_iter().map(Into::into).collect() }
    }
}

/// A request to release a lock by force.
#[derive(Deserialize, ToSchema)]
// A misspelt `dryRun` must not release the lock.
#[serde(rename_all = "camelCase", deny_unknown_fields)]
#[schema(example = json!({ "key": "orders:42", "dryRun": true }))]
pub(crate) struct ForceReleaseRequest {
    /// The resource that the lock is for: any text of 1 to 512 bytes of UTF-8.
    #[schema(min_length = 1, max_length = 512)]
    pub(crate) key: String,
    /// Only show what would be released.
    #[schema(default = false)]
    pub(crate) dry_run: Option<bool>,
    /// `latest` in the response to a dry run. If an owner has acquired the lock since, nothing is released.
    #[schema(pattern = "^[0-9]{16}$")]
    latest: Option<String>,
    /// The admin token, if the proxy has one.
    pub(crate) admin_token: Option<String>,
}

impl ForceReleaseRequest {
    /// Checks the request against the bounds of its fields. Returns the latest acquisition.
    pub(crate) fn check(&self) -> Result<Option<Acquisition>, Problem> {
        check_length("key", &self.key, MAX_KEY_BYTES)?;
        let invalid = |_| Problem::invalid("latest is not valid: it takes the latest of a dry run");
        self.latest.as_deref().map(|text| text.parse().map_err(invalid)).transpose()
    }
}

/// What a release by force has ended, or would end.
#[derive(Debug, Deserialize, Serialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct ForceReleaseResponse {
    /// False after a dry run.
    pub(crate) released: bool,
    /// How it was held, as in a list. It is `leftover` without holders.
    pub(crate) kind: String,
    /// The owners that may hold the lock. One that is alive works on until its next extension fails.
    pub(crate) holders: Vec<ListedHolder>,
    pub(crate) leftovers: Vec<Leftover>,
    /// The latest of their acquisitions.
    pub(crate) latest: String,
    /// The number of nodes that did not answer. They may keep the lock: repeat the request when they are back.
    pub(crate) silent_nodes: usize,
}

impl ForceReleaseResponse {
    pub(crate) fn of(occupants: Occupants, released: bool) -> Self {
        Self {
            released,
            kind: occupants.kind.to_string(),
            holders: occupants.holders.into_iter().map(Into::into).collect(),
            leftovers: occupants.leftovers.into_iter().map(Into::into).collect(),
            latest: occupants.latest.to_string(),
            silent_nodes: occupants.silent.len(),
        }
    }
}
