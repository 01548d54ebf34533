//! `POST /lock/list`: a page of the held locks.
//!
//! Invariant: of a holder's uuid, a response contains only the note.

use std::cmp::Reverse;

use everlock::operator::LockPage;
use hyper::StatusCode;
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::common::failure::failure;
use super::common::fields::{MAX_KEY_BYTES, check_length};
use super::common::holders::{Leftover, ListedHolder};
use super::common::locks::identities;
use super::common::pause::of_failed_list;
use crate::app::App;
use crate::identity::Caller;
use crate::problem::{Answer, Handled, Problem};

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

pub(crate) async fn handle(app: &App, caller: &Caller, request: ListRequest) -> Handled {
    let with_leftovers = request.leftovers == Some(true);
    let (prefix, cursor) = request.check()?;
    let (identity, _) = identities(app, caller).await;
    let start = app.resource(&identity, &prefix);
    let page = if with_leftovers {
        app.redlock.list_with_leftovers(start.as_str(), cursor.as_deref()).await
    } else {
        app.redlock.list(start.as_str(), cursor.as_deref()).await
    };
    let page = match page {
        Ok(page) => page,
        Err(error) => {
            let mut problem = failure(app, "list", &error, false);
            if let Some(message) = Box::pin(of_failed_list(&app.redlock, &error)).await {
                problem.message = message.into();
            }
            return Err(problem);
        }
    };
    Ok(Answer::json(StatusCode::OK, &ListResponse::of(page, start.as_str().len() - prefix.len())))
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
