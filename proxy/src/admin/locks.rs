//! `POST /console/locks` and `/console/revoke`: the held locks of all identities, for the console.
//!
//! Invariant: one list is read at a time, and its memory does not depend on the number of locks.

use std::cmp::Reverse;

use everlock::Error;
use everlock::operator::LockPage;
use everlock_http_api::{
    Code, ListResponse, ListedLock, MAX_KEY_BYTES, check_acquisition, check_length, millis,
};
use hyper::StatusCode;
use serde::{Deserialize, Serialize};
use serde_json::json;
use tokio::sync::Mutex;

use super::inspect::NamedLock;
use crate::app::App;
use crate::printable;
use crate::problem::{Answer, Handled, Problem};
use crate::routes::common::{failure, pause};
use crate::routes::list::by_age;
use crate::routes::revoke::revoke_key;

/// The locks in each table.
const MAX_LOCKS: usize = 100;
/// The holders of each of them, except for the one that the operator has opened.
const MAX_HOLDERS: usize = 20;

#[derive(Deserialize)]
pub(super) struct LocksRequest {
    /// A part of an identity, a key or a note, in any case. Spaces around it are ignored.
    search: Option<String>,
    /// During the pause, return the known locks instead of an error.
    partial: Option<bool>,
    /// Put each lock in one table only: `held` leaves out the locks with waiters, and the search applies to both.
    split: Option<bool>,
    /// The lock that gets all of its holders and leftovers.
    opened: Option<Opened>,
}

#[derive(Deserialize)]
struct Opened {
    identity: String,
    key: String,
}

#[derive(Default)]
pub(super) struct Locks {
    reading: Mutex<()>,
}

/// A lock whose key begins with its identity.
#[derive(Clone)]
struct FoundLock {
    lock: ListedLock,
    limit: Option<u16>,
    permits_taken: u32,
    waited_ms: Option<u64>,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct LockRow {
    identity: String,
    #[serde(flatten)]
    lock: ListedLock,
    holder_count: usize,
    leftover_count: usize,
    /// The latest acquisition of all holders and leftovers, for a release by force.
    latest: String,
    /// The number of permits of a semaphore.
    limit: Option<u16>,
    permits_taken: u32,
    /// How long the earliest waiter at this proxy has waited. The nodes don't report that of the others.
    waited_ms: Option<u64>,
}

impl LockRow {
    /// If not all holders fit, those that the search has found come first.
    fn of(found: FoundLock, search: &str, opened: Option<&Opened>) -> Self {
        let FoundLock { mut lock, limit, permits_taken, waited_ms } = found;
        let (identity, key) = lock.key.split_once(':').unwrap_or(("", &lock.key));
        let (identity, key) = (identity.to_owned(), key.to_owned());
        let (holder_count, leftover_count) = (lock.holders.len(), lock.leftovers.len());
        let of_leftovers = lock.leftovers.iter().map(|it| &it.acquisition);
        let all = lock.holders.iter().map(|it| &it.acquisition).chain(of_leftovers);
        let latest = all.flatten().max().cloned().unwrap_or_else(|| format!("{:016}", 0));
        put_found_first(&mut lock.holders, |holder| holder.note.as_deref(), search);
        put_found_first(&mut lock.leftovers, |leftover| leftover.note.as_deref(), search);
        if opened.is_none_or(|it| it.identity != identity || it.key != key) {
            lock.holders.truncate(MAX_HOLDERS);
            lock.leftovers.truncate(MAX_HOLDERS);
        }
        let lock = ListedLock { key, ..lock };
        Self {
            identity,
            lock,
            holder_count,
            leftover_count,
            latest,
            limit,
            permits_taken,
            waited_ms,
        }
    }
}

fn put_found_first<T>(all: &mut [T], note: impl Fn(&T) -> Option<&str>, search: &str) {
    if all.len() > MAX_HOLDERS && !search.is_empty() {
        all.sort_by_cached_key(|one| !note(one).is_some_and(|note| contains(note, search)));
    }
}

fn matches(lock: &ListedLock, search: &str) -> bool {
    let of_leftovers = lock.leftovers.iter().map(|leftover| &leftover.note);
    let notes = lock.holders.iter().map(|holder| &holder.note).chain(of_leftovers).flatten();
    search.is_empty() || notes.chain([&lock.key]).any(|text| contains(text, search))
}

/// Whether a text contains the search, as it is or with the escapes that the console shows.
fn contains(text: &str, search: &str) -> bool {
    let text = text.to_lowercase();
    text.contains(search) || printable::line(&text).contains(search)
}

impl Locks {
    pub(super) async fn list(&self, app: &App, request: LocksRequest, can_revoke: bool) -> Handled {
        let search = request.search.as_deref().unwrap_or_default().trim();
        if !search.is_empty() {
            check_length("search", search, MAX_KEY_BYTES)?;
        }
        let (search, start) = (search.to_lowercase(), app.start_of_keys());
        let _reading = self.reading.lock().await;
        let is_split = request.split == Some(true);
        let (mut tables, mut cursor) = (Tables { is_split, ..Tables::default() }, None);
        let error = loop {
            match app.redlock.list_with_leftovers(&start, cursor.as_deref()).await {
                Ok(mut page) => {
                    cursor = page.cursor.take();
                    tables.add(app, page, &search);
                }
                Err(error) => break error,
            }
            if cursor.is_none() {
                return Ok(tables.answer(can_revoke, &search, request.opened.as_ref()));
            }
        };
        if request.partial == Some(true)
            && let Some(pause) = pause::behind(&app.redlock, &error).await
        {
            let mut tables = Tables { is_split, is_partial: true, ..Tables::default() };
            if pause.locks(&start, |page| tables.add(app, page, &search)).await.is_ok() {
                // Nodes that wait take no revocations.
                return Ok(tables.answer(false, &search, request.opened.as_ref()));
            }
        }
        if !matches!(error, Error::Unavailable { .. }) {
            return Err(failure(app, "list", &error, false));
        }
        // An open console repeats this request. It must not be recorded among the failures of clients.
        let message = pause::of_failed_list(&app.redlock, &error).await;
        let message = message.unwrap_or_else(|| "no quorum of nodes can list locks".to_owned());
        Err(Problem::new(Code::Unavailable, message))
    }
}

/// The first locks of the console's two tables, and the numbers of all.
#[derive(Default)]
struct Tables {
    held: Vec<FoundLock>,
    awaited: Vec<FoundLock>,
    total: usize,
    /// The locks that belong in `held`.
    matching: usize,
    /// The locks that belong in `awaited`.
    with_waiters: usize,
    is_split: bool,
    is_partial: bool,
}

impl Tables {
    fn add(&mut self, app: &App, page: LockPage, search: &str) {
        let permits: Vec<_> = page.locks.iter().map(|it| (it.limit, it.permits_taken)).collect();
        let locks = ListResponse::of(page, app.start_of_keys().len()).locks;
        for (lock, (limit, permits_taken)) in locks.into_iter().zip(permits) {
            self.total += 1;
            let is_match = matches(&lock, search);
            let mut found = FoundLock { lock, limit, permits_taken, waited_ms: None };
            let name = found.lock.key.split_once(':').filter(|_| found.lock.waiters > 0);
            if let Some((identity, key)) = name {
                // The nodes know only one waiter of this proxy.
                found.lock.waiters =
                    found.lock.waiters.max(app.insights.waiting_for(identity, key));
                found.waited_ms = app.insights.waited_for(identity, key).map(millis);
                if is_match || !self.is_split {
                    self.with_waiters += 1;
                    self.awaited.push(found.clone());
                }
                if self.is_split {
                    continue;
                }
            }
            if is_match {
                self.matching += 1;
                self.held.push(found);
            }
        }
        self.held.sort_by_cached_key(|found| by_age(&found.lock));
        self.held.truncate(MAX_LOCKS);
        self.awaited
            .sort_by_cached_key(|FoundLock { lock, .. }| (Reverse(lock.waiters), by_age(lock)));
        self.awaited.truncate(MAX_LOCKS);
    }

    fn answer(self, can_revoke: bool, search: &str, opened: Option<&Opened>) -> Answer {
        let rows = |locks: Vec<FoundLock>| {
            locks.into_iter().map(|lock| LockRow::of(lock, search, opened)).collect::<Vec<_>>()
        };
        let body = json!({
            "total": self.total, "matching": self.matching, "held": rows(self.held),
            "withWaiters": self.with_waiters, "awaited": rows(self.awaited),
            "canRevoke": can_revoke, "partial": self.is_partial,
        });
        Answer::json(StatusCode::OK, &body)
    }
}

#[derive(Deserialize)]
pub(super) struct Revoke {
    #[serde(flatten)]
    subject: NamedLock,
    acquisition: Option<String>,
}

/// Revokes the acquisition that the operator has seen. The page may be old, so it must be named.
pub(super) async fn revoke(app: &App, request: Revoke) -> Handled {
    let (identity, _) = request.subject.check(app)?;
    let missing = || Problem::invalid("acquisition is missing: nothing was revoked");
    let acquisition = check_acquisition(&request.acquisition.ok_or_else(missing)?)?;
    revoke_key(app, (&identity, None), &request.subject.key, Some(acquisition), "the console").await
}
